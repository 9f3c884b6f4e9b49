//! Reads responses of one scraper. Unknown members are ignored. A missing member or one of another type is an error, so
//! that an incomplete response is not used.

use std::collections::BTreeMap;

use model::{Labels, Metadata, MetricType, date};
use relabel::{Draft, Fields, NameValidation, Rule};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{ActiveTarget, DroppedTarget, NextScrape, TargetHealth, TargetMetadata, TargetsSnapshot};

/// Why a response could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The scraper rejected the request, with this message.
    #[error("{0}")]
    Rejected(String),
    /// The response is not JSON.
    #[error("the answer is not JSON: {0}")]
    Json(String),
    /// A member is missing or has the wrong type.
    #[error("{0:?} in the answer is missing or not what it should be")]
    Member(&'static str),
}

/// Reads a response to `targets`.
pub fn targets(text: &str) -> Result<TargetsSnapshot, ReadError> {
    let data = data(text)?;
    let all = object(&data, "data")?;
    let mut snapshot = TargetsSnapshot::default();
    for target in array(all, "activeTargets")? {
        snapshot.active.push(active_target(object(target, "activeTargets")?)?);
    }
    for target in array(all, "droppedTargets")? {
        let target = object(target, "droppedTargets")?;
        snapshot.dropped.push(DroppedTarget {
            discovered_labels: labels(target, "discoveredLabels")?,
            scrape_pool: text_of(target, "scrapePool")?,
            relabel_rule: target.get("relabelRule").and_then(Value::as_u64).and_then(|n| usize::try_from(n).ok()),
        });
    }
    if let Some(counts) = all.get("droppedTargetCounts").and_then(Value::as_object) {
        for (pool, count) in counts {
            let count = count.as_u64().ok_or(ReadError::Member("droppedTargetCounts"))?;
            snapshot.dropped_counts.insert(pool.clone(), count);
        }
    }
    snapshot.jobs = optional(all, "jobs")?;
    Ok(snapshot)
}

/// Reads a member that is left out if it is empty.
fn optional<'a, T: Deserialize<'a> + Default>(
    of: &'a Map<String, Value>,
    member: &'static str,
) -> Result<T, ReadError> {
    of.get(member).map_or(Ok(T::default()), T::deserialize).map_err(|_| ReadError::Member(member))
}

fn active_target(target: &Map<String, Value>) -> Result<ActiveTarget, ReadError> {
    let last_scrape = date::parse(&text_of(target, "lastScrape")?).ok_or(ReadError::Member("lastScrape"))?;
    let word = text_of(target, "health")?;
    let health = TargetHealth::ALL.into_iter().find(|h| h.as_str() == word).ok_or(ReadError::Member("health"))?;
    let seconds = target.get("lastScrapeDuration").and_then(Value::as_f64);
    Ok(ActiveTarget {
        discovered_labels: labels(target, "discoveredLabels")?,
        labels: labels(target, "labels")?,
        scrape_pool: text_of(target, "scrapePool")?,
        scrape_url: text_of(target, "scrapeUrl")?,
        global_url: text_of(target, "globalUrl")?,
        last_error: text_of(target, "lastError")?,
        last_scrape: Some(last_scrape).filter(|at| date::format(*at) != date::NEVER),
        last_scrape_seconds: seconds.ok_or(ReadError::Member("lastScrapeDuration"))?,
        health,
        scrape_interval: text_of(target, "scrapeInterval")?,
        scrape_timeout: text_of(target, "scrapeTimeout")?,
        scraper: target.get("scraper").and_then(Value::as_str).map(str::to_owned),
        details: optional(target, "details")?,
    })
}

/// Reads a response to `next_scrape`.
pub fn next_scrape(text: &str) -> Result<Option<NextScrape>, ReadError> {
    serde_json::from_value(data(text)?).map_err(|_| ReadError::Member("data"))
}

/// Reads a response to `scrape_pools`.
pub fn scrape_pools(text: &str) -> Result<Vec<String>, ReadError> {
    let data = data(text)?;
    texts(array(object(&data, "data")?, "scrapePools")?, "scrapePools")
}

/// Reads a response to `targets/metadata`.
pub fn metadata(text: &str) -> Result<Vec<TargetMetadata>, ReadError> {
    #[derive(Deserialize)]
    #[serde(from = "Value")]
    struct Entry(Result<TargetMetadata, ReadError>);

    impl From<Value> for Entry {
        fn from(item: Value) -> Entry {
            Entry(object(&item, "data").and_then(metadata_entry))
        }
    }

    /// Only one entry at a time is a tree.
    #[derive(Deserialize)]
    struct Envelope {
        status: String,
        data: Vec<Entry>,
    }

    match serde_json::from_str(text) {
        Ok(Envelope { status, data }) if status == "success" => data.into_iter().map(|entry| entry.0).collect(),
        _ => data(text).and(Err(ReadError::Member("data"))),
    }
}

fn metadata_entry(item: &Map<String, Value>) -> Result<TargetMetadata, ReadError> {
    let metric_type = metric_type(&text_of(item, "type")?).ok_or(ReadError::Member("type"))?;
    let metadata = Metadata { metric_type, help: text_of(item, "help")?, unit: text_of(item, "unit")? };
    Ok(TargetMetadata { target: labels(item, "target")?, family: text_of(item, "metric")?, metadata })
}

fn metric_type(word: &str) -> Option<MetricType> {
    use MetricType::{Counter, Gauge, GaugeHistogram, Histogram, Info, StateSet, Summary, Unknown};
    let all = [Unknown, Counter, Gauge, Histogram, GaugeHistogram, Summary, Info, StateSet];
    all.into_iter().find(|t| t.as_str() == word)
}

/// Reads the rules in a response to `targets/relabel_steps`.
pub fn relabel_rules(text: &str) -> Result<Vec<Rule>, ReadError> {
    let data = data(text)?;
    let mut rules = Vec::new();
    for step in array(object(&data, "data")?, "steps")? {
        let step = object(step, "steps")?;
        rules.push(rule(object(step.get("rule").unwrap_or(&Value::Null), "rule")?)?);
    }
    Ok(rules)
}

fn rule(json: &Map<String, Value>) -> Result<Rule, ReadError> {
    // Some actions reject fields that are set, so fields with their default value count as not set.
    let unless = |name: &'static str, default: &str| -> Result<Option<String>, ReadError> {
        Ok(Some(text_of(json, name)?).filter(|value| value != default))
    };
    let source_labels = match json.get("source_labels") {
        None => None,
        Some(_) => Some(texts(array(json, "source_labels")?, "source_labels")?),
    };
    let fields = Fields {
        source_labels,
        separator: unless("separator", ";")?,
        regex: unless("regex", "(.*)")?,
        modulus: json.get("modulus").and_then(Value::as_u64).filter(|m| *m != 0),
        target_label: json.get("target_label").and_then(Value::as_str).map(str::to_owned),
        replacement: unless("replacement", "$1")?,
        action: Some(Some(text_of(json, "action")?)),
    };
    // The scraper has already checked the names with the scheme of its configuration.
    let draft = Draft::new(fields).map_err(|_| ReadError::Member("rule"))?;
    draft.validate(NameValidation::Utf8).map_err(|_| ReadError::Member("rule"))
}

fn data(text: &str) -> Result<Value, ReadError> {
    let mut envelope: BTreeMap<String, Value> =
        serde_json::from_str(text).map_err(|e| ReadError::Json(e.to_string()))?;
    match envelope.get("status").and_then(Value::as_str) {
        Some("success") => envelope.remove("data").ok_or(ReadError::Member("data")),
        Some("error") => {
            let error = envelope.get("error").and_then(Value::as_str).unwrap_or("an error without words");
            Err(ReadError::Rejected(error.to_owned()))
        }
        _ => Err(ReadError::Member("status")),
    }
}

fn object<'a>(value: &'a Value, member: &'static str) -> Result<&'a Map<String, Value>, ReadError> {
    value.as_object().ok_or(ReadError::Member(member))
}

fn array<'a>(of: &'a Map<String, Value>, member: &'static str) -> Result<&'a [Value], ReadError> {
    of.get(member).and_then(Value::as_array).map(Vec::as_slice).ok_or(ReadError::Member(member))
}

fn text_of(of: &Map<String, Value>, member: &'static str) -> Result<String, ReadError> {
    of.get(member).and_then(Value::as_str).map(str::to_owned).ok_or(ReadError::Member(member))
}

fn texts(values: &[Value], member: &'static str) -> Result<Vec<String>, ReadError> {
    values.iter().map(|v| v.as_str().map(str::to_owned).ok_or(ReadError::Member(member))).collect()
}

fn labels(of: &Map<String, Value>, member: &'static str) -> Result<Labels, ReadError> {
    let mut pairs = Vec::new();
    for (name, value) in object(of.get(member).unwrap_or(&Value::Null), member)? {
        pairs.push((name.as_str(), value.as_str().ok_or(ReadError::Member(member))?));
    }
    Labels::from_pairs(pairs).ok_or(ReadError::Member(member))
}
