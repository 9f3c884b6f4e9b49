//! What users install works outside of the checkout: the Debian package, `make install`, and the files of the image.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use e2e::narthex::{REQUEST_TIMEOUT, START_TIMEOUT, binary};
use e2e::process::{self, Process};
use e2e::{api, wait};
use harness::checkout;
use harness::{Client, now_ms};

fn run(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(status.success(), "{command:?}: {status}: {}", String::from_utf8_lossy(&stderr));
    Ok(String::from_utf8(stdout)?)
}

/// Starts an installed binary with a command line of Prometheus. It scrapes itself and serves queries.
fn check_binary(binary: &Path, folder: &Path) -> Result<()> {
    harness::use_real_clock();
    let address = harness::free_address()?;
    let job = format!("scrape_configs: [{{job_name: own, static_configs: [{{targets: ['{address}']}}]}}]");
    std::fs::write(
        folder.join("prometheus.yml"),
        format!("global: {{scrape_interval: 1s, scrape_timeout: 1s}}\n{job}"),
    )?;
    let mut command = process::command(binary);
    command.current_dir(folder).env_clear().args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path",
        "metrics2",
        "--storage.tsdb.retention=30d",
        "--web.console.templates=consoles",
        "--web.external-url=http://localhost/prometheus/",
        "--no-storage.tsdb.wal-compression",
        &format!("--web.listen-address={address}"),
    ]);
    let mut process = Process::start(command, &folder.join("log"))?;
    process.until_ready(&address, "/-/ready", START_TIMEOUT)?;
    let mut client = Client::new(&address, REQUEST_TIMEOUT);
    wait::until("it scrapes itself", START_TIMEOUT, || {
        Ok(api::query(&mut client, "up", now_ms())?.result.number().filter(|up| *up == 1.0))
    })
    .with_context(|| process.log_tail())?;
    for path in ["/api/v1/query?query=up", "/prometheus/api/v1/query?query=up", "/prometheus/graph"] {
        client.get(path)?.success(path)?;
    }
    let log = process.plain_log();
    for flag in ["--web.console.templates", "--storage.tsdb.wal-compression"] {
        ensure!(log.matches(&format!("{flag} has no effect")).count() == 1, "{flag}: {log}");
    }
    ensure!(folder.join("metrics2/log").is_dir(), "the data is in --storage.tsdb.path");
    Ok(())
}

#[test]
fn the_debian_package_has_what_its_unit_names_and_works() -> Result<()> {
    if Command::new("dpkg-deb").arg("--version").output().is_err() {
        harness::skip("dpkg-deb");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let package = run(Command::new(checkout().join("tools/release/deb.sh")).arg(binary()?).arg(folder.path()))?;
    let root = folder.path().join("root");
    run(Command::new("dpkg-deb").arg("-x").arg(package.trim()).arg(&root))?;
    let read = |path: &str| std::fs::read_to_string(root.join(path)).with_context(|| path.to_owned());
    let unit = read("lib/systemd/system/narthex.service")?;
    ensure!(unit.contains("ExecStart=/usr/bin/narthex $ARGS\n") && unit.contains("User=narthex\n"), "{unit}");
    let flags = read("etc/default/narthex")?;
    ensure!(flags.contains("--config.file=/etc/narthex/prometheus.yml"), "{flags}");
    let program = root.join("usr/bin/narthex");
    run(Command::new(&program).args(["tool", "check", "config"]).arg(root.join("etc/narthex/prometheus.yml")))?;
    let config = read("etc/narthex/prometheus.yml")?;
    ensure!(config.contains("\"alerts.yml\"") && read("etc/narthex/alerts.yml")?.contains("runbook"), "{config}");
    let licenses = read("usr/share/doc/narthex/third-party-licenses")?;
    for linked in ["tokio v", "librocksdb-sys v", "tikv-jemalloc-sys v", "Jason Evans", "The LevelDB Authors"] {
        ensure!(licenses.contains(linked), "the licences lack {linked}");
    }
    ensure!(read("usr/share/bash-completion/completions/narthex")?.contains("--web.listen-address"));
    let manual = run(Command::new("gzip").arg("-dc").arg(root.join("usr/share/man/man1/narthex-all.1.gz")))?;
    ensure!(manual.contains("storage.path"), "{manual}");
    let control = folder.path().join("control");
    run(Command::new("dpkg-deb").arg("-e").arg(package.trim()).arg(&control))?;
    for script in ["postinst", "prerm", "postrm"] {
        run(Command::new("sh").arg("-n").arg(control.join(script)))?;
    }
    ensure!(std::fs::metadata(&root)?.mode() & 0o777 == 0o755, "the package leaves the mode of / alone");
    check_binary(&program, folder.path())
}

#[test]
fn the_unit_is_hardened_and_hides_nothing_that_narthex_needs() -> Result<()> {
    let unit = std::fs::read_to_string(checkout().join("deploy/debian/narthex.service"))?;
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    for (key, expected) in [
        ("CapabilityBoundingSet", Some("CAP_NET_BIND_SERVICE")),
        ("NoNewPrivileges", Some("true")),
        ("PrivateDevices", Some("true")),
        ("RestrictNamespaces", Some("true")),
        ("SystemCallFilter", Some("@system-service")),
        // The data may be in any directory, and the boot id is in /proc/sys.
        ("ProtectSystem", Some("full")),
        ("ProcSubset", None),
    ] {
        ensure!(value(key) == expected, "{key}: {:?}", value(key));
    }
    Ok(())
}

#[test]
fn make_install_puts_the_program_where_it_is_told() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let release = folder.path().join("target/release");
    std::fs::create_dir_all(&release)?;
    std::os::unix::fs::symlink(binary()?, release.join("narthex"))?;
    let set = |name: &str, part: &str| format!("{name}={}", folder.path().join(part).display());
    let mut make = Command::new("make");
    // `-o build`: the binary is built already.
    make.current_dir(checkout()).args(["-o", "build", "install", "PREFIX=/usr"]);
    run(make.args([set("TARGET", "target"), set("DESTDIR", "root")]))?;
    let program = folder.path().join("root/usr/bin/narthex");
    ensure!(run(Command::new(program).arg("--version"))?.starts_with("narthex "), "it runs");
    Ok(())
}

/// Writes an executable script.
fn script(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, format!("#!/bin/sh\n{text}\n"))?;
    Ok(std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755))?)
}

/// A `PATH` on which the folder comes first.
fn path_with(folder: &Path) -> String {
    format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", folder.display())
}

#[test]
fn the_entry_point_of_the_image_takes_command_lines_of_prometheus_and_of_released_versions() -> Result<()> {
    let folder = tempfile::tempdir()?;
    // The user `nobody` must reach it.
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))?;
    script(&folder.path().join("narthex"), r#"echo "$(id -u) $*""#)?;
    script(&folder.path().join("findmnt"), "")?;
    let own = run(Command::new("id").arg("-u"))?.trim().to_owned();
    let nobody = if own == "0" { "65534" } else { &own };
    for (arguments, expected) in [
        (
            &["--config.file=/etc/prometheus/prometheus.yml"][..],
            format!("{nobody} --config.file=/etc/prometheus/prometheus.yml"),
        ),
        (&[], format!("{nobody} ")),
        (&["ingester", "--storage.path=data"], format!("{nobody} ingester --storage.path=data")),
        (&["all", "--web.page-title=a  b"], format!("{nobody} all --web.page-title=a  b")),
        (&["tool", "backup"], format!("{own} tool backup")),
    ] {
        let mut command = Command::new(checkout().join("deploy/image/entrypoint.sh"));
        let found = run(command.args(arguments).env("PATH", path_with(folder.path())).current_dir(&folder))?;
        ensure!(found.trim_end_matches('\n') == expected, "{arguments:?}: {found:?}");
    }
    Ok(())
}

#[test]
fn a_role_in_the_image_is_not_root_and_can_use_the_volumes_of_root() -> Result<()> {
    // Each case has commands that prepare the folder as root, arguments, what the role does, and whether it needs a capability.
    const CASES: [(&str, &str, &str, bool); 9] = [
        ("mkdir -p data/log; touch data/log/1; chmod -R go= data", "all", "echo >>data/log/1", false),
        ("echo --storage.path=new/a >flags", "store @flags", "touch new/a/1", false),
        ("", "all --agent", "touch data-agent/1", false),
        ("mkdir other; touch other/1", "all --storage.path other", "echo >>other/1; [ ! -O other/1 ]", true),
        ("mkdir host; touch host/1", "--storage.tsdb.path=host", "echo >>host/1", true),
        ("touch socket; chgrp 4242 socket; chmod 660 socket", "", "echo >>socket; ! id -G | grep -w 0 || exit", false),
        ("mkdir bucket; echo rw bucket >mounts", "store", "touch bucket/1", true),
        ("mkdir tls; touch tls/key; chmod 600 tls/key; echo ro tls >mounts", "querier", "cat tls/key", true),
        ("mkdir tls; $0 tool certificate tls; echo ro tls >mounts", "querier", "cat tls/key", false),
    ];
    if run(Command::new("id").arg("-u"))?.trim() != "0" {
        harness::skip("root");
        return Ok(());
    }
    for (prepare, arguments, action, needs_capability) in CASES {
        let folder = tempfile::tempdir()?;
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))?;
        script(&folder.path().join("findmnt"), "cat mounts")?;
        let tool = "if [ $1 = tool ]; then umask 077; touch $3/key; exit; fi";
        let role = format!("set -e; {tool}; {action}; id -u; grep CapEff /proc/self/status");
        script(&folder.path().join("narthex"), &role)?;
        let mut command = Command::new("sh");
        command
            .arg("-ec")
            .arg(format!("umask 022; touch mounts\n{prepare}\nsetpriv --groups=0,4242 $0 {arguments} 2>&1"));
        command.arg(checkout().join("deploy/image/entrypoint.sh"));
        let found = run(command.env("PATH", path_with(folder.path())).current_dir(&folder))?;
        // The last digit has the bits of DAC_OVERRIDE and FOWNER.
        let ending = if needs_capability { "a\n" } else { "0\n" };
        ensure!(found.contains("65534\nCapEff") && found.ends_with(ending), "{prepare}: {found}");
        ensure!(found.contains("lacks access") == needs_capability, "{prepare}: {found}");
    }
    Ok(())
}

#[test]
fn without_a_new_enough_rust_the_setup_says_which_is_needed() -> Result<()> {
    let folder = tempfile::tempdir()?;
    for (cargo, expected) in [("exit 127", "has none"), ("echo 'cargo 1.63.0 (fd9c4297c 2022-07-01)'", "has 1.63.0")] {
        script(&folder.path().join("cargo"), cargo)?;
        let mut setup = Command::new(checkout().join("tools/setup.sh"));
        let Output { status, stderr, .. } = setup.env("PATH", path_with(folder.path())).output()?;
        let text = String::from_utf8(stderr)?;
        let says = ["Rust 1.100 or newer", expected, "https://sh.rustup.rs"].iter().all(|part| text.contains(part));
        ensure!(status.code() == Some(1) && says, "{cargo}: {status}: {text}");
    }
    Ok(())
}

#[test]
fn a_peer_gets_its_libraries_although_ldd_lists_more_after_the_missing_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    script(&folder.path().join("apt-get"), "touch haproxy_1.deb")?;
    script(&folder.path().join("dpkg-deb"), "true")?;
    script(&folder.path().join("dpkg"), "mkdir -p $3/usr/sbin; touch $3/usr/sbin/haproxy")?;
    // The output exceeds a pipe's buffer, so ldd fails if its reader stops at the first line.
    script(&folder.path().join("ldd"), "echo 'liblua.so => not found'; seq 100000")?;
    let mut peers = Command::new(checkout().join("tools/peers.sh"));
    run(peers
        .args(["--require", "haproxy"])
        .env("PATH", path_with(folder.path()))
        .env("XDG_CACHE_HOME", folder.path()))?;
    let wrapped = folder.path().join("narthex-peers/haproxy/usr/sbin/haproxy.unwrapped");
    ensure!(wrapped.exists(), "HAProxy has no wrapper that finds its libraries");
    Ok(())
}
