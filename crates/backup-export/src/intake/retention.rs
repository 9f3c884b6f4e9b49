//! What the retention of the destination would delete of an import or a restore.

use config::ByteSize;
use model::{DurationMs, Labels, Matcher, TimeRange, TimestampMs};
use sample_transfer::{Connection, UploadLimits};

use super::Error;

#[derive(Clone, Copy)]
pub(crate) struct DestinationRetention {
    pub(crate) limits: UploadLimits,
    pub(crate) now: TimestampMs,
}

/// The server's `retention_by_series`. The first entry that matches a series applies. Empty if the server is too old to
/// list the entries.
#[derive(Clone, Default)]
pub(crate) struct DestinationSeriesRetentions(pub(super) Vec<(Vec<Matcher>, Option<DurationMs>)>);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RetentionPreview {
    /// The message for the user.
    pub(crate) text: String,
    pub(crate) deletes: bool,
}

impl DestinationSeriesRetentions {
    pub(crate) fn fetch(uploads: &Connection) -> Result<DestinationSeriesRetentions, Error> {
        let mut entries = Vec::new();
        for (selector, retention) in sample_transfer::series_retentions(uploads)? {
            let parsed = promql::parse_selectors(Some(selector).filter(|text| !text.is_empty()));
            entries.push((parsed.map_err(Error::Selector)?.concat(), retention));
        }
        Ok(DestinationSeriesRetentions(entries))
    }

    /// Whether a series is known to stay in a block of this age.
    pub(super) fn retains(&self, labels: &Labels, age: DurationMs) -> bool {
        let entry = self.0.iter().find(|(matchers, _)| matchers.iter().all(|matcher| matcher.matches_labels(labels)));
        entry.is_some_and(|(_, retention)| retention.is_none_or(|retention| age < retention))
    }
}

impl DestinationRetention {
    /// Whether a block with this range expires. A server counts back from its newest block, which is never later.
    pub(crate) fn expires(&self, block: TimeRange) -> bool {
        self.limits.retention.is_some_and(|retention| block.maxt <= self.now - retention)
    }

    /// Whether `retention_by_series` may remove some series from a block with this range.
    pub(crate) fn removes_series(&self, block: TimeRange) -> bool {
        !self.expires(block) && self.limits.retention_min.is_some_and(|shortest| block.maxt <= self.now - shortest)
    }

    pub(crate) fn is_exceeded_by(&self, bytes: u64) -> bool {
        self.limits.retention_bytes.is_some_and(|bytes_max| bytes > bytes_max)
    }

    /// `bytes` is the size of the blocks, or 0 if it is not known yet.
    pub(crate) fn preview(&self, blocks: &[TimeRange], bytes: u64) -> RetentionPreview {
        let expired = span(blocks.iter().copied().filter(|block| self.expires(*block)));
        let mut text = match (self.limits.retention, expired) {
            (None, _) if self.limits.retention_min.is_some() => "the server deletes no whole block by age".to_owned(),
            (None, _) => "the server deletes nothing by age".to_owned(),
            (Some(retention), None) => format!("the retention of {retention} deletes none of them now"),
            (Some(retention), Some(range)) => format!("the retention of {retention} would delete those {range}"),
        };
        let thinned = span(blocks.iter().copied().filter(|block| self.removes_series(*block)));
        if let Some(range) = thinned {
            text += &format!("\nretention_by_series may remove series from those {range}");
        }
        if let Some(bytes_max) = self.limits.retention_bytes {
            let size = |bytes: u64| ByteSize(i64::try_from(bytes).unwrap_or(i64::MAX));
            text += &format!("\nit deletes the oldest blocks when all together exceed {}", size(bytes_max));
            if bytes > 0 {
                text += &format!("; the import alone has {}", size(bytes));
            }
        }
        RetentionPreview { text, deletes: expired.or(thinned).is_some() || self.is_exceeded_by(bytes) }
    }
}

/// The shortest range that contains all.
pub(crate) fn span(ranges: impl Iterator<Item = TimeRange>) -> Option<TimeRange> {
    ranges.reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)))
}

#[cfg(test)]
mod tests {
    use sample_transfer::DAY;

    use super::*;

    #[test]
    fn blocks_that_lose_series_are_named_and_not_left_out() {
        let limits = UploadLimits { retention_min: Some(DAY), ..UploadLimits::default() };
        let retention = DestinationRetention { limits, now: TimestampMs(3 * DAY.0) };
        let block = TimeRange::new(TimestampMs(0), TimestampMs(DAY.0));
        let preview = retention.preview(&[block], 0);
        assert!(preview.deletes && preview.text.contains("may remove series") && !retention.expires(block));
    }

    #[test]
    fn whole_blocks_expire_and_the_size_counts_too() {
        let now = TimestampMs(3 * DAY.0 + 1);
        let days: Vec<_> = sample_transfer::days(TimeRange::new(TimestampMs(0), now)).collect();
        let preview = |days_max: Option<i64>, retention_bytes, bytes| {
            let retention = days_max.map(|days| DurationMs(days * DAY.0));
            DestinationRetention {
                limits: UploadLimits {
                    retention,
                    retention_min: retention,
                    retention_bytes,
                    ..UploadLimits::default()
                },
                now,
            }
            .preview(&days, bytes)
        };
        let text = "the retention of 1d would delete those between 1970-01-01T00:00:00Z and 1970-01-03T00:00:00Z";
        assert_eq!(preview(Some(1), None, 0), RetentionPreview { text: text.to_owned(), deletes: true });
        assert!(!preview(Some(3), None, 0).deletes);
        assert!(!preview(None, Some(1024), 1024).deletes);
        let too_large = preview(None, Some(1024), 2048);
        assert!(too_large.deletes && too_large.text.ends_with("exceed 1KiB; the import alone has 2KiB"));
    }
}
