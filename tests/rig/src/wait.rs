//! Waits for conditions.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Calls `request` until it returns a value. An error ends the wait at once.
pub fn until<T>(what: &str, most: Duration, mut request: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(response) = request()? {
            return Ok(response);
        }
        if began.elapsed() >= most {
            bail!("{what}: not within {most:?}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Calls `request` until it succeeds. After the time limit it returns the last error.
pub fn until_ok<T>(what: &str, most: Duration, mut request: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match request() {
            Ok(response) => return Ok(response),
            Err(e) if began.elapsed() >= most => return Err(e.context(format!("{what}: not within {most:?}"))),
            // A long wait polls less often, which leaves the CPU to the processes that it waits for.
            Err(_) => std::thread::sleep((began.elapsed() / 20).clamp(POLL_INTERVAL, 8 * POLL_INTERVAL)),
        }
    }
}
