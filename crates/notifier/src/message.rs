//! Alerts in the format of Alertmanager's API v2. Source: `postableAlerts` in `api/v2/openapi.yaml` of Alertmanager.

use std::collections::HashMap;
use std::sync::Arc;

use limits::Reservation;
use model::{Labels, TimestampMs};
use rule_status::{Notification, TimeNs};
use serde_json::{Map, Value, json};

use crate::attempt::DeliveryAttempt;

/// An alert in the queue of an Alertmanager.
#[derive(Clone, Debug)]
pub(crate) struct QueuedAlert {
    /// The labels after relabelling.
    pub(crate) labels: Labels,
    /// The alert's other fields.
    pub(crate) alert: Arc<DeliveryAttempt>,
    /// One reservation, shared by all alerts that were queued together.
    pub(crate) memory: Arc<Reservation>,
}

/// Estimates the memory that a queued alert keeps after its rule has replaced it. Relabelling copies its labels twice.
pub(crate) fn memory_of(alert: &Notification) -> usize {
    const ENTRY_BYTES: usize = 64;
    let annotations: usize = alert.annotations.iter().map(|(name, text)| ENTRY_BYTES + name.len() + text.len()).sum();
    size_of::<DeliveryAttempt>() + 3 * alert.labels.as_packed().len() + annotations
}

/// Encodes the body of a request.
pub(crate) fn body(messages: &[QueuedAlert]) -> Vec<u8> {
    let alerts: Vec<Value> = messages.iter().map(alert).collect();
    serde_json::to_vec(&alerts).expect("texts and maps with texts as keys")
}

fn alert(message: &QueuedAlert) -> Value {
    let Notification { annotations, starts_at, ends_at, generator_url, .. } = &message.alert.notification;
    let labels: Map<String, Value> = message.labels.iter().map(|l| (l.name.to_owned(), l.value.into())).collect();
    let mut alert = json!({"startsAt": time(*starts_at), "endsAt": time(*ends_at), "labels": labels});
    if !annotations.is_empty() {
        alert["annotations"] = json!(**annotations);
    }
    if !generator_url.is_empty() {
        alert["generatorURL"] = json!(**generator_url);
    }
    alert
}

/// The end time of each alert that is active at an Alertmanager.
pub(crate) type Ends = HashMap<Labels, TimestampMs>;

/// Decodes the response to `GET /api/v2/alerts`.
pub(crate) fn ends_of(body: &[u8]) -> Option<Ends> {
    let end_of = |alert: &Value| {
        let labels =
            alert["labels"].as_object()?.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
        Some((Labels::from_pairs(labels)?, model::date::parse(alert["endsAt"].as_str()?)?))
    };
    Some(serde_json::from_slice::<Vec<Value>>(body).ok()?.iter().filter_map(end_of).collect())
}

fn time(at: TimeNs) -> String {
    model::date::format_millis(at.to_ms())
}
