//! Lets a single process accept samples again after a clock that was ahead has closed the present.
//!
//! The manifests and blocks of that time stay, and new samples become further blocks. A cluster cannot do this: its
//! queriers read only the blocks of dropped ranges, and a member would discard what it pulls from one that has reopened.

use std::collections::BTreeMap;
use std::sync::Arc;

use health::Problem;
use model::{Clock, DurationMs, date};
use process::clock::SETTLING;
use replication::range::range_of;
use tokio::time::Instant;
use tracing::warn;

use super::{CloseError, CloseState, Closer};
use crate::Ingester;

/// How much of the past is opened too, for the backlog of senders. A longer window would open years of history.
const REOPENED_PAST_MAX: DurationMs = DurationMs::hours(3);

impl Closer {
    /// For a single process. It goes by the wall clock, because the settled one stays behind after a jump.
    #[must_use]
    pub fn reopening(self, wall_clock: Clock) -> Closer {
        Closer { wall_clock: Some(wall_clock), ..self }
    }

    /// Reopens the present if it is closed. Each run does that too. It needs no bucket.
    pub async fn reopen(&self) -> Result<(), CloseError> {
        self.reopen_present(&mut *self.state.lock().await).await
    }

    pub(super) async fn reopen_present(&self, closing: &mut CloseState) -> Result<(), CloseError> {
        let state = self.ingester.state();
        let Some(now) = self.wall_clock.as_ref().map(|clock| clock()).filter(|now| *now < state.sealed_before) else {
            closing.closed_ahead_since = None;
            return Ok(());
        };
        // If the present was closed over a day ago, the clock is more likely behind now, as after a boot.
        if now < state.watermark
            && closing.closed_ahead_since.get_or_insert_with(Instant::now).elapsed() < SETTLING.to_std()
        {
            return Ok(());
        }
        let from = range_of(now - (self.ingester.window)().min(REOPENED_PAST_MAX));
        // An attempt under way has cut its range without the samples to come.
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
    /// Lists a present that is closed.
    pub(crate) fn report_closed_present(self: &Arc<Ingester>, health: &health::Registry) {
        let ingester = Arc::downgrade(self);
        health.add_source(move || {
            let before = ingester.upgrade()?.shared.lock().core.durable().sealed_before;
            (process::clock::now() < before).then(|| {
                let description = format!(
                    "Samples before {} are refused, which is in the future: this clock is behind, or was ahead.",
                    date::format(before)
                );
                Problem::critical(
                    "NarthexPresentClosed",
                    "",
                    description,
                    "Correct the clock. If it is right, see the runbook.",
                )
            })
        });
    }
}
