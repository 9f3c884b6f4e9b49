//! Triggers reloads: on SIGHUP, when a file changes, and when the tenants file is no longer rejected.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use tokio::signal::unix::Signal;

use crate::{ActiveConfig, ConfigSource, files};

/// Minimum interval between checks for a changed configuration, as in Prometheus.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl ActiveConfig {
    pub(crate) async fn reload_on_sighup(&self, mut hang_ups: Signal) {
        while hang_ups.recv().await.is_some() {
            // Both calls log their outcome.
            if self.reload().await.is_ok() {
                self.reload_peers().await;
            }
        }
    }

    /// Reloads when the configuration file or a file that it references changes, if automatic reloads are enabled.
    pub(crate) async fn reload_on_change(&self) {
        let Some((interval, mut seen)) = self.source.auto_reload.zip(self.first_seen.clone()) else { return };
        loop {
            tokio::time::sleep(interval.max(RELOAD_INTERVAL_MIN)).await;
            if seen.is_outdated(&self.source) {
                seen = Fingerprint::take(&self.source);
                // `reload` logs its errors. An invalid file is read again when it changes.
                drop(self.reload().await);
            }
        }
    }

    /// Retries a reload that failed because of the tenants file, once that file has reloaded successfully.
    pub(crate) async fn reload_after_tenants(&self) {
        let mut waits = self.waits_for_tenants.subscribe();
        while waits.wait_for(|waits| *waits).await.is_ok() {
            tokio::time::sleep(RELOAD_INTERVAL_MIN).await;
            let is_accepted = self.tenants_file.get().is_some_and(|file| !(file.is_rejected)());
            if is_accepted && *waits.borrow() {
                // `reload` logs its errors.
                drop(self.reload().await);
            }
        }
    }
}

/// The state of the configuration file and of the files that it references, even if a reload rejects them. The
/// fingerprint is taken before the files are loaded, so that a change during the load triggers another reload.
#[derive(Clone, Debug)]
pub(crate) struct Fingerprint {
    of_main_file: u64,
    patterns: Vec<String>,
    of_named_files: u64,
}

impl Fingerprint {
    pub(crate) fn take(source: &ConfigSource) -> Fingerprint {
        let of_main_file = checksum([&source.file]);
        let patterns = source.patterns().unwrap_or_default();
        Fingerprint { of_main_file, of_named_files: checksum_of_matches(&patterns), patterns }
    }

    fn is_outdated(&self, source: &ConfigSource) -> bool {
        checksum([&source.file]) != self.of_main_file || checksum_of_matches(&self.patterns) != self.of_named_files
    }
}

fn checksum_of_matches(patterns: &[String]) -> u64 {
    checksum(patterns.iter().flat_map(|pattern| files(pattern)))
}

fn checksum(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths {
        (path.as_ref(), std::fs::read(&path).ok()).hash(&mut hasher);
    }
    hasher.finish()
}
