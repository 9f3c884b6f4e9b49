//! Three equal nodes with Garage on the same machines, by the steps of `docs/start/cluster.md`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::{self, Process};
use e2e::{peer, wait};
use harness::{free_address, now_ms};

use crate::documents::{PAGE, code_after, script};
use crate::equal_nodes::NODES;
use crate::object_store::{CLOSE_TIMEOUT, HOUR_MS, LONG_WINDOW, NO_WINDOW, history};

const S3_ADDRESS: &str = "127.0.0.1:3900";

/// Returns the process and the address of its S3.
fn start_garage(binary: &Path, home: &Path) -> Result<(Process, String)> {
    let rpc = free_address()?;
    let s3 = free_address()?;
    let config = code_after(PAGE, "`garage.toml`", "toml")?.replace("HOST:3901", &rpc).replace("[::]:3901", &rpc);
    fs::create_dir(home)?;
    fs::write(home.join("garage.toml"), config.replace("SECRET", &"a".repeat(64)).replace(S3_ADDRESS, &s3))?;
    let mut command = process::command(binary);
    command.args(["-c", "garage.toml", "server"]).current_dir(home);
    let process = Process::start(command, &home.join("log"))?;
    for address in [&rpc, &s3] {
        wait::until_ok("Garage listens", PATIENCE, || {
            std::net::TcpStream::connect(address).with_context(|| process.log())
        })?;
    }
    Ok((process, s3))
}

/// Runs the script that follows `text` in the guide.
fn run_on_a(binary: &Path, folder: &Path, text: &str) -> Result<()> {
    let binaries = binary.parent().context("the program lies in a folder")?.display();
    let steps = format!("PATH='{binaries}':\"$PATH\"; ssh() {{ (cd ../$1; shift; \"$@\"); }}\n{}", script(text)?);
    let output = process::command(Path::new("sh")).args(["-ec", &steps]).current_dir(folder.join("a")).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn three_machines_with_garage_close_and_read_ranges_after_the_loss_of_one_and_replace_it() -> Result<()> {
    harness::use_real_clock();
    let Some(binary) = peer::find("GARAGE")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let garages = ["a", "b", "c"].into_iter().map(|host| start_garage(&binary, &folder.path().join(host)));
    let mut garages = garages.collect::<Result<Vec<_>>>()?;
    run_on_a(&binary, folder.path(), "this joins them")?;

    let bucket = fs::read_to_string(folder.path().join("a/bucket.yml"))?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.config = LONG_WINDOW.to_owned();
    cluster.flags.push("--web.enable-lifecycle".to_owned());
    for (name, (_, s3)) in NODES.iter().zip(&garages) {
        cluster.bucket_config = bucket.replace(S3_ADDRESS, s3);
        cluster.launch(name)?;
    }
    NODES.iter().try_for_each(|name| cluster.until_repaired(name))?;
    let from_ms = (now_ms() - 24 * HOUR_MS) / (2 * HOUR_MS) * (2 * HOUR_MS);
    let series = history(from_ms, from_ms + HOUR_MS);
    cluster.write("all-1", &series)?;

    cluster.kill("all-3")?;
    garages[2].0.kill()?;
    for name in &NODES[..2] {
        fs::write(cluster.config_file(name), NO_WINDOW)?;
    }
    for name in &NODES[..2] {
        cluster.post(name, "/-/reload")?;
    }
    let samples: usize = series.iter().map(|series| series.samples.len()).sum();
    for name in &NODES[..2] {
        wait::until_ok("the range is closed", CLOSE_TIMEOUT, || {
            let log = cluster.log(name);
            ensure!(log.contains("range closed"), "{log}");
            Ok(())
        })?;
        cluster.until_number(name, "sum(count_over_time(s3_test[2d]))", samples as f64)?;
        let problems = cluster.data_of(name, "/api/v1/status/problems")?.to_string();
        ensure!(!problems.contains("Bucket"), "{problems}");
    }

    fs::remove_dir_all(folder.path().join("c"))?;
    fs::remove_dir_all(cluster.data("all-3"))?;
    garages[2] = start_garage(&binary, &folder.path().join("c"))?;
    run_on_a(&binary, folder.path(), "replace the node")?;
    cluster.config = NO_WINDOW.to_owned();
    cluster.bucket_config = bucket.replace(S3_ADDRESS, &garages[2].1);
    cluster.launch("all-3")?;
    cluster.until_repaired("all-3")?;
    // Only the new node can read the bucket now, whose quorum needs the new Garage. The response warns of recent
    // samples.
    cluster.kill("all-1")?;
    cluster.kill("all-2")?;
    garages[0].0.kill()?;
    wait::until_ok("the new machine reads the closed range", PATIENCE, || {
        let found = cluster.query("all-3", "sum(count_over_time(s3_test[2d]))")?;
        ensure!(found.result.number() == Some(samples as f64), "{:?} {:?}", found.result, found.annotations);
        Ok(())
    })
}
