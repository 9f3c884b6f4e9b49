//! Keeps groups in order while they catch up side by side: an evaluation waits for the earlier evaluations of the groups
//! whose recording rules it reads. It waits for no later or simultaneous one, so a cycle of groups cannot deadlock.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::{RuleGroupId, RuleGroupRecord};
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use rules::{GroupDefinition, TimeNs};
use tokio::time::Instant;

use super::{CHECK_INTERVAL, EvaluationWait, Stopped};
use crate::assignment::id_of;
use crate::grid::EvaluationGrid;
use crate::runner::RunnerShared;

/// Groups catch up for this long after a delay, and each waits at most this long in all.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// How far the groups of this process are. No other lock is taken with its locks.
#[derive(Default)]
pub(crate) struct GroupProgress {
    /// The time of the next evaluation of each group, in nanoseconds.
    next_evaluations: Mutex<HashMap<RuleGroupId, Weak<AtomicI64>>>,
    /// When a long delay of a group that reads the tenant last ended. It has probably delayed other rulers, too.
    delayed_at: Mutex<HashMap<TenantId, Instant>>,
}

impl GroupProgress {
    pub(crate) fn begin_catch_up(&self, tenants: &[TenantId]) {
        self.delayed_at.lock().extend(tenants.iter().map(|tenant| (tenant.clone(), Instant::now())));
    }

    fn is_catching_up(&self, tenants: &[TenantId]) -> bool {
        let delayed_at = self.delayed_at.lock();
        tenants.iter().filter_map(|tenant| delayed_at.get(tenant)).any(|at| at.elapsed() < CATCH_UP_MAX)
    }
}

/// Publishes the progress of one group until it is dropped, and waits for that of others.
pub(crate) struct RecorderWait {
    shared: Arc<RunnerShared>,
    next_evaluation: Arc<AtomicI64>,
    /// How long the group has waited since it was last on time.
    waited: Duration,
}

impl RecorderWait {
    pub(crate) fn new(shared: Arc<RunnerShared>, group: &GroupDefinition) -> RecorderWait {
        let next_evaluation = Arc::new(AtomicI64::new(i64::MIN));
        {
            let mut all = shared.progress.next_evaluations.lock();
            if all.len() == all.capacity() {
                all.retain(|_, next| next.strong_count() > 0);
            }
            all.insert(id_of(group), Arc::downgrade(&next_evaluation));
        }
        RecorderWait { shared, next_evaluation, waited: Duration::ZERO }
    }

    /// Publishes that all evaluations before `at` are written or skipped.
    pub(crate) fn advance(&self, at: TimeNs) {
        self.next_evaluation.store(at.0, Ordering::Relaxed);
    }

    pub(crate) fn record_on_time(&mut self) {
        self.waited = Duration::ZERO;
    }

    /// Waits before the evaluation at `at`, if groups are catching up.
    pub(crate) async fn wait(&mut self, evaluation: &EvaluationWait, at: TimeNs) -> Result<(), Stopped> {
        if !self.shared.progress.is_catching_up(&evaluation.tenants) {
            return Ok(());
        }
        for (recorder, interval) in self.shared.recorders().groups_read_by(&evaluation.group) {
            while self.waited < CATCH_UP_MAX
                && self.next_evaluation_of(recorder, interval).is_some_and(|next| next < at)
            {
                evaluation.wait_a_moment().await?;
                self.waited += CHECK_INTERVAL;
            }
        }
        Ok(())
    }

    /// `None` if that is unknown.
    fn next_evaluation_of(&self, group: RuleGroupId, interval: DurationMs) -> Option<TimeNs> {
        if let Some(next) = self.shared.progress.next_evaluations.lock().get(&group).and_then(Weak::upgrade) {
            return Some(TimeNs(next.load(Ordering::Relaxed)));
        }
        let committed =
            self.shared.control_plane.get().filter(|view| view.has_leader_contact())?.committed_group(group)?;
        let last = Some(committed.evaluated_at).filter(|at| *at != RuleGroupRecord::NEVER)?;
        Some(EvaluationGrid::from_committed(&committed).after(TimeNs(last), interval))
    }
}
