//! The recent outages of a tenant. A rule with a query offset meets an outage after later ones have begun.

use std::collections::VecDeque;

use model::DurationMs;
use rules::{Outage, TimeNs};

/// Maximum number of outages that are kept. Outages that follow each other within their settling time are merged, so
/// this many span more than any usual query offset.
const OUTAGES_MAX: usize = 32;
/// An outage is forgotten when another begins this much later.
const RETENTION: DurationMs = DurationMs::hours(24);

/// The outages, oldest first. Only the last one can be open.
#[derive(Clone, Default)]
pub(super) struct OutageLog(VecDeque<Outage>);

impl OutageLog {
    pub(super) fn iter(&self) -> impl Iterator<Item = Outage> {
        self.0.iter().copied()
    }

    pub(super) fn add(&mut self, mut outage: Outage) {
        // An outage can be reported after a later one, and then counts until the end of that one.
        while let Some(last) = self.0.back().copied().filter(|last| !last.is_settled(outage.since)) {
            self.0.pop_back();
            outage = outage.union(last);
        }
        self.0.retain(|old| old.until.is_none_or(|until| !outage.since.is_past(until, RETENTION)));
        if self.0.len() == OUTAGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(outage);
    }

    pub(super) fn close(&mut self, now: TimeNs) {
        if let Some(last) = self.0.back_mut() {
            last.until.get_or_insert(now);
        }
    }

    pub(super) fn set_back(&mut self, now: TimeNs) {
        self.0.iter_mut().for_each(|outage| *outage = outage.not_after(now));
    }
}
