//! Reads responses of one scraper. Unknown members are ignored. A missing member or one of another type is an error, so
//! that an incomplete response is not used.

use relabel::{Draft, Fields, NameValidation, Rule};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::{NextScrape, TargetMetadata, TargetsSnapshot};

/// Why a response could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The scraper rejected the request, with this message.
    #[error("{0}")]
    Rejected(String),
    /// The response is not JSON.
    #[error("the response is not JSON: {0}")]
    Json(String),
    /// A member is missing or has the wrong type.
    #[error("{0:?} in the response is missing or not what it should be")]
    Member(&'static str),
    /// The JSON does not fit the type of the response.
    #[error("the response is invalid: {0}")]
    Type(String),
}

/// Reads a response to `targets`.
pub fn targets(text: &str) -> Result<TargetsSnapshot, ReadError> {
    data(text)
}

/// Reads a response to `next_scrape`.
pub fn next_scrape(text: &str) -> Result<Option<NextScrape>, ReadError> {
    data(text)
}

/// Reads a response to `scrape_pools`.
pub fn scrape_pools(text: &str) -> Result<Vec<String>, ReadError> {
    let data = data(text)?;
    texts(array(object(&data, "data")?, "scrapePools")?, "scrapePools")
}

/// Reads a response to `targets/metadata`.
pub fn metadata(text: &str) -> Result<Vec<TargetMetadata>, ReadError> {
    data(text)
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

#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
struct Envelope<T> {
    status: Option<String>,
    error: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data: Option<T>,
}

/// Tells a member that is `null` from a missing one.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

fn data<T: DeserializeOwned>(text: &str) -> Result<T, ReadError> {
    let Envelope { status, error, data } = serde_json::from_str(text)
        .map_err(|e| if e.is_data() { ReadError::Type(e.to_string()) } else { ReadError::Json(e.to_string()) })?;
    match status.as_deref() {
        Some("success") => data.ok_or(ReadError::Member("data")),
        Some("error") => Err(ReadError::Rejected(error.unwrap_or_else(|| "an error without words".to_owned()))),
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
