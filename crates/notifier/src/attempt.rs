//! One notification on its way to all Alertmanagers. It records its result at the alert.

use std::time::Instant;

use parking_lot::Mutex;
use rule_status::{Delivery, Notification};

#[derive(Debug)]
pub(crate) struct DeliveryAttempt {
    pub(crate) notification: Notification,
    queued: Instant,
    /// The result if nothing else is recorded. `None` once an Alertmanager has taken the notification. No other
    /// lock is taken while it is held.
    outcome: Mutex<Option<Delivery>>,
}

impl DeliveryAttempt {
    pub(crate) fn new(notification: Notification) -> DeliveryAttempt {
        DeliveryAttempt { notification, queued: Instant::now(), outcome: Mutex::new(Some(Delivery::Dropped)) }
    }

    /// Records the result of one Alertmanager. A success is published at once. Any other result is published on drop,
    /// when no Alertmanager can accept the notification any more.
    pub(crate) fn record(&self, delivery: &Delivery) {
        let is_taken = matches!(delivery, Delivery::Taken { .. });
        {
            let mut outcome = self.outcome.lock();
            match (&*outcome, delivery) {
                // Keep a success. Also keep a failure, which shows that another entry of `alertmanagers` has
                // Alertmanagers.
                (None, _) | (Some(Delivery::Failed { .. }), Delivery::NoAlertmanager) => return,
                _ => *outcome = (!is_taken).then(|| delivery.clone()),
            }
        }
        if is_taken {
            self.notification.delivery.set(self.queued, delivery.clone());
        }
    }
}

impl Drop for DeliveryAttempt {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome.get_mut().take() {
            self.notification.delivery.set(self.queued, outcome);
        }
    }
}
