//! Carries the deliveries of alerts. They are not part of the record of an alert, which released versions read.
//!
//! A ruler wraps its reply: [`MARK`], then a record of the deliveries in the order of the alerts, and of the status.
//! Rulers of version 0.9 do that only if the request has a header.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cluster::DecodeError;
use role_api::RulerStatus;
use rule_status::{Alert, Delivery};
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::record::{VERSION, decode, encode};

const HEADER: &str = "narthex-deliveries";

/// First byte of a wrapped reply. No record starts with it.
const MARK: u8 = 0;
const _: () = assert!(MARK != VERSION);

/// A kind, an Alertmanager and an error. Readers ignore kinds that they do not know.
pub(crate) type Deliveries = Vec<(u8, Arc<str>, Arc<str>)>;

pub(crate) fn with_header<M>(mut request: Request<M>) -> Request<M> {
    request.metadata_mut().insert(HEADER, MetadataValue::from_static("1"));
    request
}

pub(crate) fn collect(status: &[RulerStatus]) -> Deliveries {
    let none = Arc::<str>::from("");
    let fields = |alert: &Alert| match alert.delivery.get() {
        None => (0_u8, none.clone(), none.clone()),
        Some(Delivery::Taken { alertmanager }) => (1, alertmanager, none.clone()),
        Some(Delivery::Failed { alertmanager, error }) => (2, alertmanager, error),
        Some(Delivery::Dropped) => (3, none.clone(), none.clone()),
        Some(Delivery::NoAlertmanager) => (4, none.clone(), none.clone()),
    };
    alerts(status).map(fields).collect()
}

pub(crate) fn wrap(deliveries: Deliveries, reply: Bytes) -> Bytes {
    Bytes::from([&[MARK], &*encode(&(deliveries, reply))].concat())
}

/// The inverse of [`wrap`].
pub(crate) fn unwrap(pieces: &[Bytes]) -> Result<(Deliveries, Bytes), DecodeError> {
    let reply = Bytes::from(pieces.concat());
    decode(&reply.slice(reply.len().min(1)..))
}

/// The inverse of [`collect`].
pub(crate) fn set(status: &[RulerStatus], deliveries: Deliveries) {
    let now = Instant::now();
    for (alert, (kind, alertmanager, error)) in alerts(status).zip(deliveries) {
        let delivery = match kind {
            1 => Delivery::Taken { alertmanager },
            2 => Delivery::Failed { alertmanager, error },
            3 => Delivery::Dropped,
            4 => Delivery::NoAlertmanager,
            _ => continue,
        };
        alert.delivery.set(now, delivery);
    }
}

pub(crate) fn alerts(status: &[RulerStatus]) -> impl Iterator<Item = &Alert> {
    let rules = status.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
    rules.filter_map(|rule| rule.alerting.as_ref()).flat_map(|alerting| &alerting.alerts)
}
