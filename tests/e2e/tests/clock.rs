//! Clocks that are wrong for a while, simulated with libfaketime.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::narthex::{Server, Setup};
use e2e::process::Signal;
use e2e::write::{self, Series};
use e2e::{peer, wait};
use harness::now_ms;

const HOUR: i64 = 3600;

/// Sets the clock of processes that use this file, in seconds ahead of the machine's clock.
pub(crate) fn set_ahead(file: &Path, seconds: i64) -> Result<()> {
    // Atomically: the process reads the file whenever it reads the clock.
    let unfinished = file.with_extension("new");
    std::fs::write(&unfinished, format!("{seconds:+}"))?;
    Ok(std::fs::rename(unfinished, file)?)
}

/// Writes a sample with the machine's time, which the server must accept.
fn write_now(server: &mut Server) -> Result<()> {
    let mut series = Series::new("m", &[("a", "b")]);
    series.samples.push((now_ms(), 1.0));
    write::push(&mut server.client, &[series])
}

/// Makes the server close the ranges that are due.
fn close_ranges(server: &Server) -> Result<()> {
    let reloads = || server.process.log().matches("configuration reloaded").count();
    let before = reloads();
    server.process.signal(Signal::Hup)?;
    wait::until("the configuration is reloaded", Duration::from_secs(60), || Ok((reloads() > before).then_some(())))?;
    // A reload starts the closing, which takes milliseconds.
    std::thread::sleep(Duration::from_secs(2));
    Ok(())
}

#[test]
fn a_clock_that_is_ahead_for_a_moment_costs_no_sample() -> Result<()> {
    let Some(library) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let clock = folder.path().join("clock-offset");
    let mut setup = Setup::narthex(folder.path())?;
    setup.environment = [
        ("LD_PRELOAD", library.to_str().context("a path")?),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().context("a path")?),
        ("FAKETIME_NO_CACHE", "1"),
        ("DONT_FAKE_MONOTONIC", "1"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .to_vec();
    set_ahead(&clock, 0)?;
    let mut server = setup.start()?;
    write_now(&mut server)?;
    server.stop()?;

    // The hardware clock runs in another time zone until NTP corrects it, in two starts in a row.
    for _ in 0..2 {
        set_ahead(&clock, 6 * HOUR)?;
        let mut server = setup.start()?;
        close_ranges(&server)?;
        write_now(&mut server).context("while the clock is ahead")?;
        let text = String::from_utf8(server.client.get("/api/v1/notifications")?.success("notifications")?.body)?;
        ensure!(text.contains("the process was stopped for 6h"), "{text}");
        set_ahead(&clock, 0)?;
        write_now(&mut server).context("after the clock was set right")?;
        server.stop()?;
    }

    // A jump while the process runs.
    let mut server = setup.start()?;
    set_ahead(&clock, 400 * 24 * HOUR)?;
    close_ranges(&server)?;
    set_ahead(&clock, 0)?;
    write_now(&mut server).context("after a jump")?;
    let log = server.process.log();
    ensure!(!log.contains("range closed"), "{log}");
    let count = server.number("count_over_time(m[1h])", now_ms())?;
    ensure!(count == 6.0, "{count} of 6 samples");
    Ok(())
}
