//! Checks the features of a cluster during an upgrade, without naming any: each released version knows other ones.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

/// The argument of the step `features`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Features {
    /// The node whose `/api/v1/status/cluster` is read.
    pub of: String,
    pub are: Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The node runs the released version. The features that it lists are recorded.
    Recorded,
    /// Only recorded features are enabled.
    OnlyReleased,
    /// No feature waits for a node.
    Supported,
    /// All automatic features are enabled, and none of the on-demand ones.
    Enabled,
}

/// The features that the released version knows.
#[derive(Debug, Default)]
pub struct ReleasedFeatures(BTreeSet<String>);

impl ReleasedFeatures {
    /// Checks the body of `/api/v1/status/cluster`.
    pub fn check(&mut self, condition: Condition, status: &str) -> Result<()> {
        let status: Value = serde_json::from_str(status).with_context(|| status.to_owned())?;
        ensure!(status["data"].is_object(), "{status}");
        let features = status["data"]["features"].as_array().map(Vec::as_slice).unwrap_or_default();
        let name = |feature: &Value| feature["name"].as_str().unwrap_or_default().to_owned();
        let is_enabled = |feature: &Value| feature["enabled"] == true;
        let holds = match condition {
            Condition::Recorded => {
                self.0 = features.iter().map(name).collect();
                true
            }
            Condition::OnlyReleased => features.iter().all(|one| !is_enabled(one) || self.0.contains(&name(one))),
            Condition::Supported => {
                !features.is_empty() && features.iter().all(|one| is_enabled(one) || one["missingCount"] == 0)
            }
            Condition::Enabled => e2e::features::are_defaults(&status["data"]),
        };
        ensure!(holds, "the released version knows {:?}; the cluster has {}", self.0, status["data"]["features"]);
        Ok(())
    }
}
