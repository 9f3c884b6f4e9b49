//! Reads the queries of a Grafana-managed rule, as provisioning files and exports have it.
//!
//! Source: <https://grafana.com/docs/grafana/latest/alerting/set-up/provision-alerting-resources/file-provisioning/>

use model::DurationMs;
use serde_json::Value;

use crate::dashboard::{foreign_datasource, target_query};
use crate::documents::text;
use crate::input::{DEFAULT_RANGE, InputQuery};
use crate::reason::SkipReason;

pub(crate) struct GrafanaRule {
    pub(crate) group: String,
    pub(crate) title: String,
    /// Leaves out Grafana's own expressions, such as thresholds.
    pub(crate) queries: Vec<InputQuery>,
}

/// Returns `None` if `json` is not such a rule.
pub(crate) fn parse(file: &str, group: &str, json: &Value) -> Option<GrafanaRule> {
    let steps = json["data"].as_array().filter(|steps| steps.iter().any(|step| step["model"].is_object()))?;
    let group = json["ruleGroup"].as_str().unwrap_or(group);
    let title = json["title"].as_str()?;
    let query = |step: &Value| {
        let target = &step["model"];
        let seconds = |end: &str| step["relativeTimeRange"][end].as_u64().and_then(|s| u32::try_from(s).ok());
        let range_s = seconds("from").unwrap_or(0).saturating_sub(seconds("to").unwrap_or(0));
        let datasource = foreign_datasource(text(&target["datasource"]["type"]), text(&step["datasourceUid"]));
        Some(InputQuery {
            range: if range_s == 0 { DEFAULT_RANGE } else { DurationMs::secs(range_s.into()) },
            skipped: datasource.map(SkipReason::DataSource),
            ..target_query(&format!("{file}: {group} / {title}"), &step["refId"], target)?
        })
    };
    Some(GrafanaRule {
        group: group.to_owned(),
        title: title.to_owned(),
        queries: steps.iter().filter_map(query).collect(),
    })
}
