//! Waits for conditions.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Calls `ask` until it returns a value. An error ends the wait at once.
pub fn until<T>(what: &str, most: Duration, mut ask: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask()? {
            return Ok(answer);
        }
        if began.elapsed() >= most {
            bail!("{what}: not within {most:?}");
        }
        pause(began);
    }
}

/// Calls `ask` until it succeeds. After the time limit it returns the last error.
pub fn until_ok<T>(what: &str, most: Duration, mut ask: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match ask() {
            Ok(answer) => return Ok(answer),
            Err(e) if began.elapsed() >= most => return Err(e.context(format!("{what}: not within {most:?}"))),
            Err(_) => pause(began),
        }
    }
}

/// A long wait polls less often, which leaves the CPU to the processes that it waits for.
fn pause(began: Instant) {
    std::thread::sleep((began.elapsed() / 20).clamp(Duration::from_millis(25), Duration::from_millis(200)));
}
