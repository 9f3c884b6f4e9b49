//! The member `delivery` of a firing alert, an addition to Prometheus.

use rules::{Alert, AlertState, Delivery};

use super::rules::put_member;

/// The JSON without its texts.
const MEMBER_BYTES: usize = 64;

fn firing_delivery(alert: &Alert) -> Option<Delivery> {
    // A longer `for` can make a firing alert pending again.
    alert.delivery.get().filter(|_| alert.state == AlertState::Firing)
}

pub(super) fn bytes(alert: &Alert) -> usize {
    match firing_delivery(alert) {
        None => 0,
        Some(Delivery::Taken { alertmanager }) => MEMBER_BYTES + alertmanager.len(),
        Some(Delivery::Failed { alertmanager, error }) => MEMBER_BYTES + alertmanager.len() + error.len(),
        Some(Delivery::Dropped | Delivery::NoAlertmanager) => MEMBER_BYTES,
    }
}

pub(super) fn put(out: &mut Vec<u8>, alert: &Alert) {
    let Some(delivery) = firing_delivery(alert) else { return };
    out.extend_from_slice(b",\"delivery\":{\"state\":");
    match delivery {
        Delivery::Taken { alertmanager } => {
            out.extend_from_slice(b"\"taken\"");
            put_member(out, "alertmanager", &alertmanager);
        }
        Delivery::Failed { alertmanager, error } => {
            out.extend_from_slice(b"\"failed\"");
            put_member(out, "alertmanager", &alertmanager);
            put_member(out, "error", &error);
        }
        Delivery::Dropped => out.extend_from_slice(b"\"dropped\""),
        Delivery::NoAlertmanager => out.extend_from_slice(b"\"noAlertmanager\""),
    }
    out.push(b'}');
}
