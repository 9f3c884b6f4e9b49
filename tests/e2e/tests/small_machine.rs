//! One process on a small machine: not root, 512 MiB, a small ext4 of its own, and `/proc` as with `ProcSubset=pid`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cgroup::Cgroup;
use e2e::narthex::{START_TIMEOUT, Server, Setup, binary};
use e2e::watchdog::Watchdog;
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::now_ms;

use crate::deleting::backfill;

const MEBIBYTES: u64 = 512;
const DAY_MS: i64 = 86_400_000;
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs the shell commands in `$BEFORE` and then Narthex, as the user `nobody` in a private mount namespace.
const MACHINE: &str = r#"#!/bin/sh
cd "$(dirname "$0")" && exec unshare --mount sh -ec '
mount -o loop disk.img data
mount --bind "$PROGRAM" narthex
mount -t proc -o subset=pid proc /proc
exec setpriv --reuid=65534 --regid=65534 --clear-groups --pdeathsig KILL sh -c "$BEFORE
exec ./narthex \"\$@\"" sh "$@"' sh "$@"
"#;
/// Deletes the imported folders, whose links would keep their blocks. Then another process fills the disk.
const FILL: &str = "rm -rf data/0*; cat /dev/zero >> data/other; sync -f data; cat /dev/zero >> data/other";

struct Machine {
    setup: Setup,
    watchdog: Watchdog,
    cgroup: Option<Cgroup>,
}

impl Machine {
    /// Its disk has the content of `folder/content`. `None` if this user cannot mount it.
    fn new(folder: &Path) -> Result<Option<Machine>> {
        let script = folder.join("machine");
        fs::write(&script, MACHINE)?;
        fs::write(folder.join("narthex"), "")?;
        fs::create_dir(folder.join("data"))?;
        for path in [folder, &script] {
            fs::set_permissions(path, Permissions::from_mode(0o755))?;
        }
        // A disk is nearly full below a twentieth of its size, which must be more than a released ballast.
        let make = "chown -R 65534:65534 content && truncate -s 400M disk.img && \
                    mkfs.ext4 -q -E root_owner=65534:65534 -d content disk.img && PROGRAM=/bin/true ./machine";
        if !Command::new("sh").args(["-c", make]).current_dir(folder).output()?.status.success() {
            harness::skip("root, mkfs.ext4 and a loop device");
            return Ok(None);
        }
        let watchdog = Watchdog::new(MEBIBYTES);
        let mut setup = Setup::narthex(folder)?.run_by(&script).with_flag(&watchdog.flag());
        setup.environment.push(("PROGRAM".to_owned(), fs::canonicalize(binary()?)?.display().to_string()));
        let cgroup = harness::variable("NARTHEX_CGROUP").map(|parent| Cgroup::new(Path::new(&parent), MEBIBYTES));
        Ok(Some(Machine { setup, watchdog, cgroup: cgroup.transpose()? }))
    }

    fn start(&self, before: &str, retention: &str) -> Result<Server> {
        let mut setup = self.setup.clone().with_flag(&format!("--storage.tsdb.retention.time={retention}"));
        setup.environment.push(("BEFORE".to_owned(), before.to_owned()));
        let mut process = setup.launch()?;
        if let Some(cgroup) = &self.cgroup {
            cgroup.add(&process)?;
        }
        self.watchdog.watch(&process, &setup.address());
        process.until_ready(&setup.address(), "/-/ready", START_TIMEOUT)?;
        Ok(Server { process, client: setup.client(), setup })
    }
}

fn until_count(server: &mut Server, metric: &str, expected: f64) -> Result<()> {
    let waited = wait::until_ok(metric, PATIENCE, || {
        let count = server.number(&format!("sum(count_over_time({metric}[1y]))"), now_ms())?;
        ensure!(count == expected, "{count} samples, not {expected}");
        Ok(())
    });
    waited.with_context(|| server.process.log_tail())
}

fn push(server: &mut Server) -> Result<()> {
    write::push(&mut server.client, &[Series::new("pushed", &[]).with_sample(now_ms(), 1.0)])
}

#[test]
fn a_small_machine_has_no_problem_and_starts_on_a_full_disk_to_free_it() -> Result<()> {
    let folder = tempfile::tempdir()?;
    backfill(&folder.path().join("content"), &[now_ms() - 100 * DAY_MS, now_ms() - DAY_MS], 1)?;
    let Some(machine) = Machine::new(folder.path())? else { return Ok(()) };

    let mut server = machine.start("", "1y")?;
    push(&mut server)?;
    until_count(&mut server, "sales", 2.0)?;
    let problems = api::get(&mut server.client, "/api/v1/status/problems")?.to_string();
    ensure!(!problems.contains("\"warning\"") && !problems.contains("\"critical\""), "{problems}");
    server.stop()?;

    // The second start finds the ballast that the first has taken back.
    for _ in 0..2 {
        let mut server = machine.start(FILL, "15d")?;
        until_count(&mut server, "sales", 1.0)?;
        server.stop()?;
    }

    let mut server = machine.start("rm data/other", "15d")?;
    push(&mut server)?;
    until_count(&mut server, "pushed", 2.0)?;
    server.stop()?;
    machine.watchdog.check()
}
