//! The start and the end of a group failover.

use model::TimestampMs;

use super::{Event, Refusal, State};
use crate::{Failover, GroupId};

impl State {
    pub(super) fn fail_over(&mut self, failover: &Failover) -> Result<Option<Event>, Refusal> {
        self.check_no_failover()?;
        failover.check(&self.map).map_err(Refusal::Failover)?;
        self.map.failover = Some(failover.clone());
        Ok(Some(Event::FailedOver(failover.group)))
    }

    pub(super) fn end_failover(&mut self, group: GroupId, at: TimestampMs) -> Option<Event> {
        let failover =
            self.map.failover.as_mut().filter(|failover| failover.group == group && failover.until.is_none())?;
        failover.until = Some(at);
        Some(Event::FailoverEnded(group))
    }

    /// Substitutes must own partitions in every map that reroutes writes to them. Otherwise one could report itself empty,
    /// and still accept samples that no reader would find.
    pub(super) fn check_no_failover(&self) -> Result<(), Refusal> {
        self.map.failover().map_or(Ok(()), |failover| Err(Refusal::FailedOver(failover.group)))
    }
}
