//! The settled clock ([`SettledClock`]) of a data directory. A file keeps its time across restarts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::{Clock, DurationMs, TimestampMs};
use process::clock::{PendingJump, SettledClock};
use process::stopped;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::Error;

/// Name of the file with the settled time in ms.
const FILE: &str = "clock";

/// How often the clock is observed.
const INTERVAL: Duration = Duration::from_secs(30);
/// The file is rewritten when its time is off by this much. After a crash, a gap of up to five minutes is no clock jump.
const FILE_LAG_MAX: DurationMs = DurationMs::mins(3);

/// The clock by which ranges of a data directory are closed. Clones share it.
#[derive(Clone)]
pub struct SettledTime {
    clock: Arc<SettledClock>,
    file: PathBuf,
}

impl SettledTime {
    /// Starts the clock at the time of the last run.
    pub fn open(storage: &Path) -> Result<SettledTime, Error> {
        let file = storage.join(FILE);
        let last_known = match std::fs::read_to_string(&file) {
            // The file is written without a sync, so it can be empty after a power loss.
            Ok(text) => text.trim().parse().ok().map(TimestampMs),
            Err(e) if matches!(e.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::InvalidData) => None,
            Err(e) => return Err(e).map_err(Error::io("read", &file)),
        };
        let last_known = match last_known {
            Some(time) => Some(time),
            None => wal_modified_at(&storage.join("log"))?,
        };
        Ok(SettledTime { clock: Arc::new(SettledClock::new(last_known)), file })
    }

    /// The clock as a function.
    pub fn clock(&self) -> Clock {
        let clock = self.clock.clone();
        Arc::new(move || clock.now())
    }

    /// The settled time.
    pub fn now(&self) -> TimestampMs {
        self.clock.now()
    }

    /// A message for operators while the clock does not follow the wall clock.
    pub fn message(&self) -> Option<String> {
        self.clock.pending_jump().map(|PendingJump { ahead, left }| {
            format!(
                "the process was stopped for {}, or its clock was set ahead by that; no range is closed and no block deleted by the new \
                 time before the clock has stayed there for another {}",
                to_minutes(ahead),
                to_minutes(left)
            )
        })
    }

    /// Reports a problem until the new time is accepted. After a start, downtime is indistinguishable from a clock
    /// jump.
    pub fn report_to(&self, health: &health::ProblemRegistry) {
        let time = self.clone();
        health.add_source(move || {
            let description = format!("Blocks wait: {}.", time.message()?);
            let advice = "If the clock is wrong, correct it. After long downtime, no action is needed.";
            Some(health::Problem::info(health::ProblemName::ClockNotSettled, "", description, advice))
        });
    }

    /// Observes the clock and writes its time to the file until the process stops.
    pub async fn keep(self, mut stop: watch::Receiver<bool>) {
        let mut was_pending = false;
        let mut was_written = true;
        let mut in_file = None::<TimestampMs>;
        loop {
            let message = self.message();
            match &message {
                Some(message) if !was_pending => info!("{message}"),
                None if was_pending => info!("the new time of the clock is accepted"),
                _ => {}
            }
            was_pending = message.is_some();
            let now = self.now();
            let is_last = *stop.borrow();
            if is_last || in_file.is_none_or(|written| (now - written).0.abs() >= FILE_LAG_MAX.0) {
                // A hanging disk must not block a runtime thread, which is needed to send the alert about the disk.
                let time = self.clone();
                let written = tokio::task::spawn_blocking(move || time.write()).await.unwrap_or_else(|e| Err(e.into()));
                if let Err(error) = written.as_ref()
                    && was_written
                {
                    let file = self.file.display();
                    warn!(%error, %file, "write the current time failed: a wrong clock at the next start could close ranges too early");
                }
                process::rounds::record("settled clock", &written);
                was_written = written.is_ok();
                in_file = was_written.then_some(now);
            }
            if is_last {
                return;
            }
            tokio::select! {
                // Cancel-safe because both only wait.
                () = tokio::time::sleep(INTERVAL) => {}
                () = stopped(&mut stop) => {}
            }
        }
    }

    /// Writes the settled time to the file. Unlike [`disk::Disk::replace`], this does not sync: if the file is lost,
    /// the modification times of the WAL files replace it.
    fn write(&self) -> std::io::Result<()> {
        let unfinished = self.file.with_extension("tmp");
        std::fs::write(&unfinished, format!("{}\n", self.now()))?;
        std::fs::rename(unfinished, &self.file)
    }
}

/// The latest modification time of the WAL files. Data directories of earlier versions have no file with the settled
/// time.
fn wal_modified_at(log: &Path) -> Result<Option<TimestampMs>, Error> {
    let entries = match std::fs::read_dir(log) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(Error::io("read", log))?,
    };
    let written = entries.filter_map(|entry| entry.ok()?.metadata().ok()?.modified().ok());
    let since_epoch = written.max().map(|at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default());
    Ok(since_epoch.and_then(|since| Some(TimestampMs(i64::try_from(since.as_millis()).ok()?))))
}

/// Rounds down to minutes, but not to zero.
fn to_minutes(d: DurationMs) -> DurationMs {
    DurationMs::mins((d.0 / 60_000).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use process::clock;

    const DAY: DurationMs = DurationMs::hours(24);

    #[tokio::test]
    async fn the_clock_continues_from_the_time_before_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let new = SettledTime::open(dir.path()).unwrap();
        assert!(clock::now() - new.now() < DurationMs::mins(1));
        new.clone().keep(watch::channel(true).1).await;
        let file = dir.path().join(FILE);
        assert!(clock::now().0 - std::fs::read_to_string(&file).unwrap().trim().parse::<i64>().unwrap() < 60_000);

        std::fs::write(&file, format!("{}\n", clock::now() - DAY)).unwrap();
        let later = SettledTime::open(dir.path()).unwrap();
        assert!(clock::now() - later.now() > DurationMs::hours(23));
        let message = later.message().unwrap();
        assert!(
            message.starts_with("the process was stopped for 1d, or") && message.contains("another 30m"),
            "{message}"
        );
        let health = health::ProblemRegistry::default();
        later.report_to(&health);
        assert_eq!(health.own(clock::now())[0].problem.name, "NarthexClockNotSettled");
        // Another start with the same wrong clock does not confirm it.
        later.keep(watch::channel(true).1).await;
        let again = SettledTime::open(dir.path()).unwrap();
        assert!(clock::now() - again.now() > DurationMs::hours(23));
    }

    #[tokio::test(start_paused = true)]
    async fn the_file_is_not_written_at_each_observation_but_at_the_stop() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let (stop, stopped) = watch::channel(false);
        let check = async {
            tokio::time::sleep(INTERVAL / 2).await;
            std::fs::remove_file(&file).unwrap();
            tokio::time::sleep(INTERVAL * 3).await;
            assert!(!file.exists());
            stop.send_replace(true);
        };
        tokio::join!(SettledTime::open(dir.path()).unwrap().keep(stopped), check);
        assert!(file.exists());
    }

    #[test]
    fn without_the_file_the_clock_continues_from_the_last_write_to_the_log() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        let segment = std::fs::File::create(dir.path().join("log/1")).unwrap();
        segment.set_modified(UNIX_EPOCH + (clock::now() - DAY - TimestampMs(0)).to_std()).unwrap();
        for corrupt in [None, Some("")] {
            if let Some(text) = corrupt {
                std::fs::write(dir.path().join(FILE), text).unwrap();
            }
            let time = SettledTime::open(dir.path()).unwrap();
            assert!(clock::now() - time.now() > DurationMs::hours(23), "{corrupt:?}");
        }
    }
}
