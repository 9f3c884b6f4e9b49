//! Writes responses of one scraper, in the format of the HTTP API.

use std::iter::once;

use relabel::Rule;
use serde::Serialize;
use serde_json::{Value, json};

use crate::wire::MetadataEntry;
use crate::{NextScrape, TargetMetadata, TargetsSnapshot};

fn success(data: Value) -> String {
    json!({ "status": "success", "data": data }).to_string()
}

/// An error response to a rejected request.
pub fn rejection(error: &str) -> String {
    json!({ "status": "error", "errorType": "bad_data", "error": error }).to_string()
}

/// Response to `targets`, in parts. Each target is written and freed when its part is requested.
pub fn targets(snapshot: TargetsSnapshot) -> impl Iterator<Item = String> {
    let TargetsSnapshot { active, dropped, unlisted_matches, dropped_counts, jobs } = snapshot;
    let mut end = format!(r#"],"droppedTargetCounts":{},"jobs":{}"#, text(&dropped_counts), text(&jobs));
    if unlisted_matches > 0 {
        end = format!(r#"{end},"unlistedMatches":{unlisted_matches}"#);
    }
    once(r#"{"status":"success","data":{"activeTargets":["#.to_owned())
        .chain(entries(active))
        .chain(once(r#"],"droppedTargets":["#.to_owned()))
        .chain(entries(dropped))
        .chain(once(end + "}}"))
}

/// The entries of a list, with commas between them.
fn entries<T: Serialize>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = String> {
    all.into_iter().enumerate().map(|(at, entry)| if at == 0 { text(&entry) } else { format!(",{}", text(&entry)) })
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

/// Response to `next_scrape`. `None` if the scraper does not have the target.
pub fn next_scrape(scrape: &Option<NextScrape>) -> String {
    success(json!(scrape))
}

/// Response to `scrape_pools`.
pub fn scrape_pools(names: &[String]) -> String {
    success(json!({ "scrapePools": names }))
}

/// Response to `targets/metadata`, in parts. It always contains the name of the family, even if the request named one.
pub fn metadata(all: Vec<TargetMetadata>) -> impl Iterator<Item = String> {
    once(r#"{"status":"success","data":["#.to_owned())
        .chain(entries(all.into_iter().map(MetadataEntry::from)))
        .chain(once("]}".to_owned()))
}

/// Response to `targets/relabel_steps` without labels: each step contains its rule.
pub fn relabel_rules(rules: &[Rule]) -> String {
    let steps: Vec<Value> = rules.iter().map(|r| json!({ "rule": rule(r), "output": {}, "keep": true })).collect();
    success(json!({ "steps": steps }))
}

fn rule(rule: &Rule) -> Value {
    let mut json = json!({
        "separator": rule.separator(),
        "regex": rule.regex(),
        "replacement": rule.replacement(),
        "action": rule.action().as_str(),
    });
    if !rule.source_labels().is_empty() {
        json["source_labels"] = json!(rule.source_labels());
    }
    if rule.modulus() != 0 {
        json["modulus"] = json!(rule.modulus());
    }
    if !rule.target_label().is_empty() {
        json["target_label"] = json!(rule.target_label());
    }
    json
}
