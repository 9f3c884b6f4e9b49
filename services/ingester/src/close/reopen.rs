//! Lets a single process accept samples again after a clock that was ahead has closed the current range.
//!
//! The manifests and blocks of that time stay, and new samples become further blocks. A cluster cannot do this: its
//! queriers read only the blocks of dropped ranges, and a member would discard what it pulls from a member that has
//! reopened a range.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use disk::{Disk, RealDisk};
use health::{Problem, ProblemName};
use model::{Clock, DurationMs, TimestampMs, date};
use process::clock::SETTLING;
use replication::ReplicaWalState;
use replication::range::{end_of, range_of};
use tokio::time::Instant;
use tracing::warn;

use super::{CloseError, CloseState, RangeCloser};
use crate::Ingester;

/// How much of the past is reopened too, for the backlog of senders. Without this limit, a long window would reopen
/// years of long-term storage.
const REOPENED_PAST_MAX: DurationMs = DurationMs::hours(3);
/// The file in the scratch folder that lists the reopened ranges.
const REOPENED_FILE: &str = "reopened.json";

impl RangeCloser {
    /// Enables reopening, for a single process. Reopening uses the wall clock, because the settled clock stays behind
    /// after a jump.
    #[must_use]
    pub fn reopening(self, wall_clock: Clock) -> RangeCloser {
        RangeCloser { wall_clock: Some(wall_clock), ..self }
    }

    /// Reopens the current range if it is closed. Each run of the closer does that too. Reopening needs no bucket.
    pub async fn reopen(&self) -> Result<(), CloseError> {
        self.reopen_present(&mut *self.state.lock().await).await
    }

    /// The starts of the ranges that had a manifest when they were reopened, and are not freed again. The head lacks their
    /// earlier samples.
    pub(super) fn reopened(&self) -> BTreeSet<i64> {
        let read = std::fs::read(self.scratch.join(REOPENED_FILE)).ok();
        read.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Updates the file of reopened ranges: removes those that are freed in `state`, and adds `starts`.
    fn note_reopened(&self, state: &ReplicaWalState, starts: impl IntoIterator<Item = TimestampMs>) {
        let before = self.reopened();
        let is_freed = |start| state.dropped.get(&start).map_or(start < state.watermark, |drop| drop.freed);
        let mut all: BTreeSet<i64> = before.iter().copied().filter(|start| !is_freed(TimestampMs(*start))).collect();
        all.extend(starts.into_iter().map(|start| start.0));
        if all == before {
            return;
        }
        let path = self.scratch.join(REOPENED_FILE);
        let write = || {
            if all.is_empty() {
                return RealDisk.remove(&path);
            }
            std::fs::create_dir_all(&self.scratch)?;
            RealDisk.replace(&path, &serde_json::to_vec(&all)?)
        };
        if let Err(error) = write() {
            warn!(%error, "note the reopened ranges failed: closing them again may raise a warning");
        }
    }

    pub(super) async fn reopen_present(&self, closing: &mut CloseState) -> Result<(), CloseError> {
        let state = self.ingester.state();
        self.note_reopened(&state, []);
        let Some(now) = self.wall_clock.as_ref().map(|clock| clock()).filter(|now| *now < state.sealed_before) else {
            closing.closed_ahead_since = None;
            return Ok(());
        };
        // If the current range was closed over a day ago, the clock is more likely behind now, as after a boot.
        if now < state.watermark
            && closing.closed_ahead_since.get_or_insert_with(Instant::now).elapsed() < SETTLING.to_std()
        {
            return Ok(());
        }
        let from = range_of(now - (self.ingester.window)().min(REOPENED_PAST_MAX));
        // The replica's state does not list the ranges before its watermark.
        let unnamed = std::iter::successors(Some(from), |start| Some(end_of(*start))).take_while(|start| *start <= now);
        let named = state.dropped.range(from..).map(|(start, _)| *start);
        self.note_reopened(&state, unnamed.filter(|start| state.is_dropped(*start)).chain(named));
        // Discard an attempt in progress, because it has cut its range without the samples that are still to come.
        *closing = CloseState::new(self.cluster, &self.ingester);
        self.closed.set(BTreeMap::new());
        self.ingester.reopen(from).await?;
        warn!(
            from = from.0,
            closed_before = state.sealed_before.0,
            "the clock was set back; closed ranges take samples again"
        );
        Ok(())
    }
}

impl Ingester {
    /// Reports a problem while the current range is closed.
    pub(crate) fn report_closed_present(self: &Arc<Ingester>, health: &health::ProblemRegistry) {
        let ingester = Arc::downgrade(self);
        health.add_source(move || {
            let before = ingester.upgrade()?.shared.lock().core.durable().sealed_before;
            (process::clock::now() < before).then(|| {
                let description = format!(
                    "Samples before {} are rejected, and that time is in the future: this clock is behind, or was \
                     ahead.",
                    date::format(before)
                );
                Problem::critical(
                    ProblemName::PresentClosed,
                    "",
                    description,
                    "Correct the clock. If it is right, see the runbook.",
                )
            })
        });
    }
}
