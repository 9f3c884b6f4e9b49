//! Events on monitoring objects, which `kubectl describe` shows.

use aws_lc_rs::digest::{SHA256, digest};
use config::KubernetesSelector;
use model::TimestampMs;
use serde_json::{Value, json};

use super::Monitors;
use crate::kubernetes::{KubernetesError, Metadata, ObjectSelection, ResourceKind};

/// Maximum number of objects that get an event at a time. The others appear only in the logs.
const EVENTS_MAX: usize = 100;

/// Longest message, as in `events.k8s.io`.
const MESSAGE_CHARS_MAX: usize = 1024;

/// Maximum length of the object's name within an event's name. A name has at most 253 characters.
const NAME_BYTES_MAX: usize = 230;

/// Why a monitoring object has no effect.
#[derive(Clone, Debug, PartialEq)]
pub struct MonitorRejection {
    /// The name of the [`MonitoringObject`](super::MonitoringObject).
    pub object: String,
    /// The reason, such as `makes no job: …`.
    pub reason: String,
}

/// Why events were not created.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct EventError(KubernetesError);

impl Monitors {
    /// Creates an event on each of these objects that has none with this reason yet. The caller must repeat this,
    /// because Kubernetes deletes events after an hour. All processes that reject an object create the same event, so
    /// that there is only one.
    pub async fn create_events(&self, rejected: &[MonitorRejection], now: TimestampMs) -> Result<(), EventError> {
        let mut result = Ok(());
        for MonitorRejection { object, reason } in rejected.iter().take(EVENTS_MAX) {
            let Some((kind_name, name)) = object.split_once(' ') else { continue };
            let Some((kind, _, watch)) = self.kinds.iter().find(|(_, name, _)| *name == kind_name) else { continue };
            let objects = watch.objects();
            let Some(entry) = objects.get(name) else { continue };
            let metadata = &entry.object.metadata;
            let event = event(*kind, kind_name, metadata, reason, now);
            let namespace = Some(metadata.namespace.to_string());
            let events =
                ObjectSelection { kind: ResourceKind::Events, namespace, selector: KubernetesSelector::default() };
            match self.api.create(&events, &event).await {
                Ok(()) | Err(KubernetesError::Status { status: 409, .. }) => {}
                // The service account may have the permission in other namespaces.
                Err(error @ KubernetesError::Forbidden { .. }) => result = result.and(Err(EventError(error))),
                Err(error) => return Err(EventError(error)),
            }
        }
        result
    }
}

fn event(kind: ResourceKind, kind_name: &str, metadata: &Metadata, reason: &str, now: TimestampMs) -> Value {
    let Metadata { name, namespace, uid, .. } = metadata;
    let digest = digest(&SHA256, format!("{kind_name} {uid} {reason}").as_bytes());
    let id: String = digest.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    // Names of objects are ASCII.
    let own = name.get(..NAME_BYTES_MAX).unwrap_or(name).trim_end_matches(['.', '-']);
    let at = model::date::format(now);
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": format!("{own}.{id}"), "namespace": namespace},
        "involvedObject": {
            "apiVersion": kind.api_version(),
            "kind": kind_name,
            "namespace": namespace,
            "name": name,
            "uid": uid,
        },
        "type": "Warning",
        "reason": "NoEffect",
        "message": reason.chars().take(MESSAGE_CHARS_MAX).collect::<String>(),
        "source": {"component": "narthex"},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
    })
}
