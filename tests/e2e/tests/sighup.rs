//! SIGHUP requests a reload. Supervisors send it to every role, and at any time.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex;
use e2e::process::{self, Process, Signal};
use harness::free_address;

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn every_role_survives_sighup_from_its_start() -> Result<()> {
    for role in ["all", "ruler", "ingester", "distributor", "querier", "store", "compactor", "scraper"] {
        check(role, tempfile::tempdir()?.path()).context(role)?;
    }
    Ok(())
}

fn check(role: &str, folder: &Path) -> Result<()> {
    let web = free_address()?;
    let grpc = free_address()?;
    std::fs::write(folder.join("prometheus.yml"), "")?;
    std::fs::write(folder.join("bucket.yml"), "{type: FILESYSTEM, config: {directory: .}}")?;
    let mut flags = format!("--web.listen-address={web}\n");
    if role != "all" {
        // A ruler is its own control plane. The other roles wait for one.
        flags += &format!("--cluster.control-plane={grpc}\n--grpc.listen-address={grpc}\n");
        flags += "--cluster.node-id=a\n--cluster.zone=z\n--objstore.config-file=bucket.yml\n";
    }

    // The process reads its flags from a pipe, so it is at its very start when the pipe opens.
    let pipe = folder.join("flags");
    ensure!(Command::new("mkfifo").arg(&pipe).status()?.success(), "mkfifo");
    let mut command = process::command(&narthex::binary()?);
    command.current_dir(folder).args([role, "@flags"]);
    let mut process = Process::start(command, &folder.join("output"))?;
    let mut pipe = File::options().write(true).open(pipe)?;
    process.signal(Signal::Hup)?;
    pipe.write_all(flags.as_bytes())?;
    drop(pipe);

    for _ in 0..3 {
        process.until_ready(&web, "/-/healthy", TIMEOUT)?;
        process.signal(Signal::Hup)?;
    }
    process.until_ready(&web, "/-/healthy", TIMEOUT)
}
