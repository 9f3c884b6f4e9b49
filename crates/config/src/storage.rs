//! What the block `storage` means for Narthex.

use model::DurationMs;

use crate::{ByteSize, StorageConfig};

/// How old accepted samples can be by default. After an outage, a Prometheus with default settings resends two hours or
/// more.
const WINDOW_DEFAULT: DurationMs = DurationMs::hours(3);
/// Prometheus accepts samples of this age without an out-of-order window.
const WINDOW_MIN: DurationMs = DurationMs::hours(1);

impl StorageConfig {
    /// How old accepted samples can be.
    pub fn window(&self) -> DurationMs {
        self.out_of_order_time_window.map_or(WINDOW_DEFAULT, |configured| configured.max(WINDOW_MIN))
    }

    /// How long blocks are kept; `None` is forever.
    pub fn retention(&self) -> Option<DurationMs> {
        self.retention_time.filter(|time| *time > DurationMs::ZERO)
    }

    /// Maximum size of blocks; `None` is no limit. `disk_bytes` is the size of the disk that has them, if it is known.
    /// As in Prometheus, a share of the disk wins over a size.
    pub fn retention_bytes(&self, disk_bytes: Option<u64>) -> Option<u64> {
        let share = self.retention_percentage.zip(disk_bytes);
        let share = share.map(|(percentage, bytes)| (bytes as f64 * percentage / 100.0) as u64);
        share.or_else(|| self.retention_size.and_then(ByteSize::as_limit))
    }
}

impl ByteSize {
    /// `None` for 0, which is no limit.
    pub fn as_limit(self) -> Option<u64> {
        u64::try_from(self.0).ok().filter(|bytes| *bytes > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Defaults;

    #[test]
    fn a_share_of_the_disk_wins_over_a_size() {
        let limit = |retention: &str, disk_bytes| {
            let text = format!("storage: {{tsdb: {{retention: {{{retention}}}}}}}");
            let config = crate::parse(&text, "", &Defaults::default(), &|_| None).unwrap();
            config.storage.retention_bytes(disk_bytes)
        };
        assert_eq!(limit("size: 1KiB, percentage: 12.5", Some(4000)), Some(500));
        assert_eq!(limit("size: 1KiB, percentage: 12.5", None), Some(1024));
        assert_eq!(limit("size: 1KiB", Some(4000)), Some(1024));
        assert_eq!(limit("time: 1d", Some(4000)), None);
    }

    #[test]
    fn the_window_has_a_minimum() {
        for (configured, expected) in [
            ("", DurationMs::hours(3)),
            ("out_of_order_time_window: 0", DurationMs::hours(1)),
            ("out_of_order_time_window: 0s", DurationMs::hours(1)),
            ("out_of_order_time_window: 30m", DurationMs::hours(1)),
            ("out_of_order_time_window: 2h", DurationMs::hours(2)),
            ("out_of_order_time_window: 4y", DurationMs::hours(4 * 365 * 24)),
        ] {
            let text = format!("storage: {{tsdb: {{{configured}}}}}");
            let config = crate::parse(&text, "", &Defaults::default(), &|_| None).unwrap();
            assert_eq!(config.storage.window(), expected, "{configured}");
        }
    }
}
