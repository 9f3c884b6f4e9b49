//! Carries the reasons why alerts are held. They are not part of the record of an alert, which released versions read.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::v1::HeldAlerts;
use role_api::RulerStatus;

use crate::{MESSAGE_BYTES_MAX, deliveries};

/// Maximum size of all reasons, which are part of one message. Further alerts are shown without their reason.
const BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2;
/// Upper bound of the size of an alert's index and the framing of a reason.
const ALERT_BYTES: usize = 16;

pub(crate) fn collect(status: &[RulerStatus]) -> Vec<HeldAlerts> {
    let mut by_reason = BTreeMap::<&str, Vec<u32>>::new();
    let mut bytes = 0;
    for (index, alert) in (0..).zip(deliveries::alerts(status)) {
        let Some(reason) = alert.held_because.as_deref() else { continue };
        bytes += ALERT_BYTES + if by_reason.contains_key(reason) { 0 } else { reason.len() };
        if bytes > BYTES_MAX {
            break;
        }
        by_reason.entry(reason).or_default().push(index);
    }
    by_reason.into_iter().map(|(reason, indexes)| HeldAlerts { reason: reason.to_owned(), indexes }).collect()
}

/// The inverse of [`collect`].
pub(crate) fn set(status: &mut [RulerStatus], held: Vec<HeldAlerts>) {
    let groups = status.iter_mut().flat_map(|status| &mut status.groups);
    let rules = groups.flat_map(|group| &mut Arc::make_mut(group).rules).filter_map(|rule| rule.alerting.as_mut());
    let mut alerts = Vec::from_iter(rules.flat_map(|alerting| &mut alerting.alerts));
    for HeldAlerts { reason, indexes } in held {
        let reason = Arc::<str>::from(reason);
        for index in indexes {
            if let Some(alert) = alerts.get_mut(index as usize) {
                alert.held_because = Some(reason.clone());
            }
        }
    }
}
