//! The delivery results of an alert's notifications.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// The result of a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The first Alertmanager that accepted the notification.
    Taken {
        alertmanager: Arc<str>,
    },
    /// No Alertmanager accepted the notification. The error is that of one of them.
    Failed {
        alertmanager: Arc<str>,
        error: Arc<str>,
    },
    /// `alert_relabel_configs` dropped the notification.
    Dropped,
    NoAlertmanager,
}

/// The result of an alert's newest finished notification. The copies of the alert and its notifications share it, so it
/// ends with them.
#[derive(Clone, Debug, Default)]
pub struct DeliverySlot(Arc<Mutex<Option<(Instant, Delivery)>>>);

impl DeliverySlot {
    /// Records the result of the notification that was queued at `queued`, unless a later one has finished before it.
    pub fn set(&self, queued: Instant, delivery: Delivery) {
        let mut newest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.as_ref().is_none_or(|(at, _)| *at <= queued) {
            *newest = Some((queued, delivery));
        }
    }

    pub fn get(&self) -> Option<Delivery> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|(_, delivery)| delivery.clone())
    }
}

/// The result is no part of the state of an alert.
impl PartialEq for DeliverySlot {
    fn eq(&self, _: &DeliverySlot) -> bool {
        true
    }
}
