//! Features that are not enabled yet, because older binaries cannot read them. The leader sends them in its replies to
//! heartbeats, so that each node can show them.

use cluster::{ClusterMap, Features, PendingFeature};
use proto::v1;
use serde_json::{Value, json};

/// Maximum number of node names in a message and in the web UI. If there are more, only their number is given.
const NAMES_MAX: usize = 16;

/// Encodes the features that wait.
pub fn upgrade(pending: &[PendingFeature]) -> v1::Upgrade {
    let one = |pending: &PendingFeature| v1::PendingFeature {
        name: pending.feature.as_str().to_owned(),
        missing: pending.missing.iter().take(NAMES_MAX).map(|id| id.as_str().to_owned()).collect(),
        missing_count: u32::try_from(pending.missing.len()).unwrap_or(u32::MAX),
        rest_ms: u64::try_from(pending.downgrade_left.as_millis()).unwrap_or(u64::MAX),
    };
    v1::Upgrade { pending: pending.iter().map(one).collect() }
}

/// The features for `/api/v1/status/cluster`: those that are enabled, and what the others wait for. `missing` is `null`
/// if the leader has not reported the feature.
pub(crate) fn features_as_json(map: &ClusterMap, upgrade: Option<&v1::Upgrade>) -> Value {
    let enabled = map.features().iter().map(|feature| json!({ "name": feature.as_str(), "enabled": true }));
    let reported = upgrade.map_or(&[][..], |upgrade| &upgrade.pending);
    let pending = reported.iter().filter(|one| !is_enabled(map, &one.name)).map(pending_as_json);
    let disabled = Features::AUTOMATIC.except(map.features()).iter();
    let unreported = disabled.filter(|feature| !reported.iter().any(|one| one.name == feature.as_str()));
    let unreported = unreported.map(|feature| json!({ "name": feature.as_str(), "enabled": false, "missing": null }));
    enabled.chain(pending).chain(unreported).collect()
}

/// Whether the map has the feature enabled. The map may be newer than the leader's last reply.
fn is_enabled(map: &ClusterMap, name: &str) -> bool {
    map.features().iter().any(|feature| feature.as_str() == name)
}

fn pending_as_json(pending: &v1::PendingFeature) -> Value {
    json!({
        "name": pending.name,
        "enabled": false,
        "missing": pending.missing,
        "missingCount": pending.missing_count,
        "downgradeSeconds": pending.rest_ms / 1000,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster::{Feature, NodeId};

    use super::*;

    #[test]
    fn a_page_names_some_of_the_nodes_that_a_feature_waits_for() {
        let map = crate::held::tests::map(3);
        let missing = (10..40).map(|i| NodeId::new(&format!("n{i}")).unwrap()).collect();
        let pending =
            PendingFeature { feature: Feature::NodeVersions, missing, downgrade_left: Duration::from_secs(3600) };
        let shown = features_as_json(&map, Some(&upgrade(&[pending])));
        assert_eq!((&shown[0]["name"], &shown[0]["enabled"]), (&json!("node-versions"), &json!(false)));
        assert_eq!(shown[0]["missing"].as_array().map(Vec::len), Some(NAMES_MAX));
        assert_eq!((&shown[0]["missingCount"], &shown[0]["downgradeSeconds"]), (&json!(30), &json!(3600)));
        let unknown = features_as_json(&map, None);
        let unreported = |feature: Feature| json!({ "name": feature.as_str(), "enabled": false, "missing": null });
        assert_eq!(unknown, Features::AUTOMATIC.iter().map(unreported).collect::<Value>());
        // An earlier leader reports only the features that it knows.
        assert_eq!(shown.as_array().unwrap()[1..], unknown.as_array().unwrap()[1..]);
    }
}
