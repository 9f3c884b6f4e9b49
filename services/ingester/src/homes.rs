//! Finds the tenants that have left this group, and of which the head has no samples any more.

use model::{TimeRange, TimestampMs};
use proto::v1::HomesReport;
use replication::range::end_of;

use crate::Ingester;

/// Maximum bytes of tenant names in a report, which is part of each heartbeat. The next report has the remaining names.
const NAMES_BYTES_MAX: usize = 4 << 10;

impl Ingester {
    /// Reports the tenants that have left this group. `None` unless this is a filled member whose WAL works.
    pub(crate) async fn homes_report(&self) -> Option<HomesReport> {
        let homes = self.owners.read().as_ref()?.map.homes().clone();
        if self.is_filling() || self.entry().is_learner(self.replica()) {
            return None;
        }
        // Batches that were accepted under an earlier map must be in the head.
        self.settled().await.ok()?;
        self.check_complete().ok()?;
        let version = homes.version().0;
        let head = self.head().clone();
        let group = self.group;
        let find = move || {
            let always = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
            let left = homes.iter().filter(|(_, home)| home.former.contains(&group)).map(|(tenant, _)| tenant);
            let vacated = left.filter(|tenant| head.partitions(tenant, always).lowest().is_none());
            let mut bytes = 0;
            Vec::from_iter(vacated.map(ToString::to_string).take_while(|name| {
                bytes += name.len();
                bytes <= NAMES_BYTES_MAX
            }))
        };
        let vacated = tokio::task::spawn_blocking(find).await.ok()?;
        // Read the state after the search, so that it has every range that the head has freed.
        let state = self.state();
        let closed_before = state.dropped.keys().copied().map(end_of).fold(state.watermark, TimestampMs::max);
        Some(HomesReport { version, vacated, closed_before_ms: closed_before.0 })
    }
}
