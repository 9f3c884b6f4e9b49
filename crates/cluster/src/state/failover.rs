//! The start and the end of a group failover.

use model::TimestampMs;

use super::{CommandRejection, MapEvent, ReplicatedState};
use crate::{FailoverRecord, GroupId};

impl ReplicatedState {
    pub(super) fn fail_over(&mut self, failover: &FailoverRecord) -> Result<Option<MapEvent>, CommandRejection> {
        self.check_no_failover()?;
        failover.check(&self.map).map_err(CommandRejection::Failover)?;
        self.map.failover = Some(failover.clone());
        Ok(Some(MapEvent::FailedOver(failover.group)))
    }

    pub(super) fn end_failover(&mut self, group: GroupId, at: TimestampMs) -> Option<MapEvent> {
        let failover =
            self.map.failover.as_mut().filter(|failover| failover.group == group && failover.until.is_none())?;
        failover.until = Some(at);
        Some(MapEvent::FailoverEnded(group))
    }

    /// Substitutes must own partitions in every map that reroutes writes to them. Otherwise one could report itself empty,
    /// and still accept samples that no reader would find.
    pub(super) fn check_no_failover(&self) -> Result<(), CommandRejection> {
        self.map.failover().map_or(Ok(()), |failover| Err(CommandRejection::FailedOver(failover.group)))
    }
}
