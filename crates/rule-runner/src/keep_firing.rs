//! Sends the firing alerts of a group again while its evaluation is overdue.
//!
//! Rules send alerts after each evaluation. While nodes hang, an evaluation waits for a timeout for each rule. That can
//! take longer than the Alertmanager keeps an alert.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use rules::{GroupStatus, TimeNs};
use tokio::sync::watch;

use crate::runner::RunnerShared;

/// The shortest pause between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Clones share the time of the last notifications.
#[derive(Clone)]
pub(crate) struct KeepFiring {
    shared: Arc<RunnerShared>,
    /// The group's status. It has only those changes of alerts that are stored.
    status: Arc<Mutex<Arc<GroupStatus>>>,
    /// The time of the last notifications, in nanoseconds. Firing alerts expire three periods after it at the earliest.
    sent_at: Arc<AtomicI64>,
}

impl KeepFiring {
    /// `evaluated_at` is the last evaluation of a previous owner. The alerts are as old, however often owners change.
    pub(crate) fn new(
        shared: Arc<RunnerShared>,
        status: Arc<Mutex<Arc<GroupStatus>>>,
        evaluated_at: Option<TimeNs>,
    ) -> KeepFiring {
        let sent_at = evaluated_at.map_or(shared.now(), |at| at.min(shared.now()));
        KeepFiring { sent_at: Arc::new(AtomicI64::new(sent_at.0)), shared, status }
    }

    /// Records that the alerts of the evaluation at `at` were sent.
    pub(crate) fn sent(&self, at: TimeNs) {
        self.sent_at.fetch_max(at.0, Ordering::Relaxed);
    }

    pub(crate) fn set_back(&self, now: TimeNs) {
        self.sent_at.fetch_min(now.0, Ordering::Relaxed);
    }

    /// Never returns. Sends nothing once `stop` is true, because another ruler may have the group.
    pub(crate) async fn run(self, tenant: TenantId, stop: watch::Receiver<bool>) {
        let period = self.shared.period(self.status.lock().interval);
        let overdue_after = DurationMs(period.0.saturating_add(period.0 / 2));
        let mut was_overdue = false;
        loop {
            tokio::time::sleep((period.to_std() / 4).max(CHECK_INTERVAL_MIN)).await;
            let now = self.shared.now();
            let is_overdue = now.is_past(TimeNs(self.sent_at.load(Ordering::Relaxed)), overdue_after);
            // One more check gives a process that was suspended the time to learn that it has lost the group.
            if is_overdue && was_overdue && !*stop.borrow() && !self.shared.is_alone.load(Ordering::Relaxed) {
                let status = Arc::clone(&self.status.lock());
                self.shared.notify(&tenant, |sending| sending.firing(&status, now));
                self.sent(now);
            }
            was_overdue = is_overdue;
        }
    }
}
