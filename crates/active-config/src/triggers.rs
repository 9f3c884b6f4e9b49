//! Starts reloads: at SIGHUP, and when a file has changed.

use std::time::Duration;

use tokio::signal::unix::Signal;

use crate::ActiveConfig;

/// The shortest interval between two looks for a changed configuration, as in Prometheus.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl ActiveConfig {
    pub(crate) async fn reload_on_sighup(&self, mut hang_ups: Signal) {
        while hang_ups.recv().await.is_some() {
            // `reload` logs its errors.
            drop(self.reload().await);
        }
    }

    /// Reloads when the configuration or a file that it names has changed, if the source asks for that.
    pub(crate) async fn reload_on_change(&self) {
        let Some(interval) = self.source.auto_reload else { return };
        let mut active = self.source.checksum(&self.config());
        loop {
            tokio::time::sleep(interval.max(RELOAD_INTERVAL_MIN)).await;
            if self.source.checksum(&self.config()) != active {
                // `reload` logs its errors. A wrong file is read again when it changes.
                drop(self.reload().await);
                active = self.source.checksum(&self.config());
            }
        }
    }
}
