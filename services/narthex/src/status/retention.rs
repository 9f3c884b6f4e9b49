//! The retention of a cluster, which its compactors report, in the status of a querier.

use std::sync::{Arc, OnceLock};

use config::ByteSize;
use model::DurationMs;
use proto::v1::CompactorReport;
use tokio::sync::watch;

/// Set when the node begins to join.
pub(crate) type CompactorReports = Arc<OnceLock<watch::Receiver<Vec<CompactorReport>>>>;

/// The retention limits of a cluster. `None` means no limit.
pub(super) struct ClusterRetention {
    pub(super) time: Option<DurationMs>,
    size: Option<ByteSize>,
}

impl ClusterRetention {
    /// The lowest limits, because any compactor may become the one that removes blocks. `None` if none has reported.
    pub(super) fn from_reports(reports: &CompactorReports) -> Option<ClusterRetention> {
        let reports = reports.get()?.borrow();
        let all = Vec::from_iter(reports.iter().filter_map(|report| report.status.as_ref()?.retention));
        let time = all.iter().filter_map(|one| one.time_ms).min().map(DurationMs);
        let size = all.iter().filter_map(|one| i64::try_from(one.bytes?).ok()).min().map(ByteSize);
        (!all.is_empty()).then_some(ClusterRetention { time, size })
    }

    /// The retention as Prometheus' flags, where clients such as pint look for it.
    pub(super) fn flags(&self) -> [(String, String); 2] {
        [
            ("storage.tsdb.retention.time".to_owned(), self.time.unwrap_or(DurationMs::ZERO).to_string()),
            ("storage.tsdb.retention.size".to_owned(), self.size.unwrap_or(ByteSize(0)).to_string()),
        ]
    }

    pub(super) fn text(&self) -> String {
        let limits = [self.time.map(|time| time.to_string()), self.size.map(|size| size.to_string())];
        Vec::from_iter(limits.into_iter().flatten()).join(" or ")
    }
}
