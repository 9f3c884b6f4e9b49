//! Blocks that `tool tsdb convert` has written: a server returns the same results from them, and promtool reads blocks
//! that are converted back.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::api::{self, Range};
use e2e::compare::{self, Order};
use e2e::narthex::{Setup, binary};
use e2e::{peer, process};
use harness::now_ms;

const DAY_MS: i64 = 86_400_000;

/// Runs a binary in `folder`, and returns its output.
fn run(binary: &Path, folder: &Path, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<String> {
    let mut command = process::command(binary);
    let output = command.args(arguments).current_dir(folder).output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn tool(folder: &Path, arguments: &str) -> Result<String> {
    run(&binary()?, folder, ["tool"].into_iter().chain(arguments.split(' ')))
}

/// Writes one block with ten hours of a counter and a gauge into `folder/plain`, and converts it into `folder/parquet`.
/// Returns the time of its first sample.
fn write_blocks(folder: &Path) -> Result<i64> {
    const BLOCK_MS: i64 = 18 * 3_600_000;
    let start_ms = (now_ms() - 2 * DAY_MS) / BLOCK_MS * BLOCK_MS;
    let time = |n: i32| start_ms / 1000 + 15 * i64::from(n);
    let counter = (0..2400).map(|n| format!("requests {}.25 {}\n", n * n % 1_000_003, time(n)));
    let gauge = (0..2400).map(|n| format!("ratio {} {}\n", f64::from(n).sin(), time(n)));
    fs::write(folder.join("text"), counter.chain(gauge).collect::<String>() + "# EOF\n")?;
    tool(folder, "tsdb create-blocks-from openmetrics --max-block-duration=18h text plain")?;
    tool(folder, "tsdb convert --format=parquet plain parquet")?;
    Ok(start_ms)
}

/// A data directory whose bucket has the blocks of `folder/name`.
fn with_blocks(folder: &Path, name: &str) -> Result<Setup> {
    let setup = Setup::narthex(&folder.join(format!("server-{name}")))?;
    setup.start()?.stop()?;
    ensure!(e2e::blocks::copy(&folder.join(name), &setup.data().join("bucket"))? == 1);
    Ok(setup)
}

#[test]
fn queries_and_exports_are_the_same_from_both_formats() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let start_ms = write_blocks(folder)?;
    let mut plain = with_blocks(folder, "plain")?.start()?;
    let mut parquet = with_blocks(folder, "parquet")?.start()?;
    for expr in ["requests", "ratio", "rate(requests[5m])", "increase(requests[1h])", "max_over_time(ratio[1h])"] {
        for step_ms in [293_000, 3_600_000] {
            let range = Range { start_ms, end_ms: start_ms + DAY_MS / 2, step_ms };
            let expected = plain.query_range(expr, &range)?;
            let difference = compare::difference(&expected, &parquet.query_range(expr, &range)?, Order::Free);
            ensure!(!expected.is_empty() && difference.is_none(), "{expr} every {step_ms} ms: {difference:?}");
        }
    }
    let url = format!("--url=http://{}", parquet.setup.address());
    tool(folder, &format!("export {url} --start=-7d --format=blocks exported"))?;
    let lines = |name: &str| -> Result<Vec<String>> {
        let mut lines: Vec<String> = tool(folder, &format!("tsdb dump {name}"))?.lines().map(str::to_owned).collect();
        lines.retain(|line| line.contains("\"requests\"") || line.contains("\"ratio\""));
        lines.sort();
        Ok(lines)
    };
    let expected = lines("plain")?;
    ensure!(expected.len() == 4800 && lines("parquet")? == expected && lines("exported")? == expected);
    Ok(())
}

#[test]
fn a_corrupt_page_is_a_warning() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    write_blocks(folder)?;
    let block = fs::read_dir(folder.join("parquet"))?.next().context("no block")??;
    let file = block.path().join("chunks/integers-000001.parquet");
    let mut bytes = fs::read(&file)?;
    bytes[60] ^= 1;
    fs::write(&file, bytes)?;
    let mut server = with_blocks(folder, "parquet")?.start()?;
    let found = api::query(&mut server.client, "changes(requests[5d])", now_ms())?;
    let name = block.file_name().to_string_lossy().into_owned();
    ensure!(found.result.is_empty(), "{:?}", found.result);
    ensure!(found.annotations.iter().any(|warning| warning.contains(&name)), "{:?}", found.annotations);
    Ok(())
}

#[test]
fn promtool_reads_a_block_that_was_parquet() -> Result<()> {
    let Some(promtool) = peer::find("PROMTOOL")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    write_blocks(folder)?;
    tool(folder, "tsdb convert --format=prometheus parquet back")?;
    // promtool 2.42 dumps nothing without a folder `wal`, and 2.53 works in a folder `data`.
    for needed in ["plain/wal", "back/wal", "data"] {
        fs::create_dir(folder.join(needed))?;
    }
    let expected = run(&promtool, folder, ["tsdb", "dump", "plain"])?;
    ensure!(expected.lines().count() == 4800 && run(&promtool, folder, ["tsdb", "dump", "back"])? == expected);
    Ok(())
}
