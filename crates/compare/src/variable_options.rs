//! The options of a variable: parses custom lists, and filters and sorts the results of queries.
//!
//! Source: `CustomVariable.tsx` and `query/utils.ts` of Grafana Scenes.

use std::collections::HashSet;

use regexp::Regexp;
use serde_json::Value;

use crate::reason::OptionsError;

#[derive(Clone, Debug, Default)]
pub(crate) struct VariableOption {
    /// What Grafana shows.
    pub(crate) text: String,
    pub(crate) value: String,
    /// The object of an option that is defined in JSON.
    pub(crate) fields: Value,
}

/// Grafana's sort orders. The classic schema has the index, and schema v2 the name.
pub(crate) const SORT_ORDERS: [&str; 9] = [
    "disabled",
    "alphabeticalAsc",
    "alphabeticalDesc",
    "numericalAsc",
    "numericalDesc",
    "alphabeticalCaseInsensitiveAsc",
    "alphabeticalCaseInsensitiveDesc",
    "naturalAsc",
    "naturalDesc",
];

impl VariableOption {
    pub(crate) fn new(value: &str) -> VariableOption {
        VariableOption::with_text(value, value)
    }

    fn with_text(text: &str, value: &str) -> VariableOption {
        VariableOption { text: text.to_owned(), value: value.to_owned(), fields: Value::Null }
    }

    /// Reads `{"text": …, "value": …}`.
    pub(crate) fn from_json(json: &Value) -> VariableOption {
        let value = scalar_text(&json["value"]).unwrap_or_default();
        VariableOption {
            text: scalar_text(&json["text"]).unwrap_or_else(|| value.clone()),
            value,
            fields: json.clone(),
        }
    }

    /// The value, unless the option has the field at `path`.
    pub(crate) fn field(&self, path: Option<&str>) -> String {
        let field = path.map(|path| path.split('.').fold(&self.fields, |json, key| &json[key]));
        field.and_then(scalar_text).unwrap_or_else(|| self.value.clone())
    }
}

pub(crate) fn scalar_text(json: &Value) -> Option<String> {
    match json {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(json.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Parses `a, text : value, b\,c`.
pub(crate) fn parse_list(list: &str) -> Vec<VariableOption> {
    let option = |item: &str| {
        let item = item.replace('\0', ",");
        let (text, value) = item.rsplit_once(" : ").unwrap_or((&item, &item));
        VariableOption::with_text(text.trim(), value.trim())
    };
    list.replace("\\,", "\0").split(',').filter(|item| !item.is_empty()).map(option).collect()
}

pub(crate) fn parse_json_list(list: &str) -> Result<Vec<VariableOption>, OptionsError> {
    let items = serde_json::from_str::<Vec<Value>>(list).map_err(|_| OptionsError::Json)?;
    Ok(items.iter().map(VariableOption::from_json).collect())
}

/// `/a(.*)/` matches anywhere, and a pattern without slashes matches the whole line. A group replaces the line.
pub(crate) fn filter(lines: &[String], regex: &str) -> Result<Vec<VariableOption>, OptionsError> {
    let (pattern, flags) = match regex.strip_prefix('/').and_then(|rest| rest.rsplit_once('/')) {
        Some((pattern, flags)) if flags.contains('i') => (format!("(?i){pattern}"), flags),
        Some((pattern, flags)) => (pattern.to_owned(), flags),
        None if regex.is_empty() => (String::new(), ""),
        None => (format!("^{regex}$"), ""),
    };
    let pattern = Regexp::unanchored(&pattern).map_err(OptionsError::Regex)?;
    let matches_max = if flags.contains('g') { usize::MAX } else { 1 };
    let mut options = Vec::new();
    for line in lines {
        let Some(first_match) = pattern.captures(line) else { continue };
        // The texts of a group in all matches. The replacement puts each between two separators.
        let texts = |group: &str| {
            let marked = pattern.replace_all(line, &format!("\0${{{group}}}\0"));
            let texts = marked.split('\0').skip(1).step_by(2).take(matches_max);
            Vec::from_iter(texts.filter(|text| !text.is_empty()).map(str::to_owned))
        };
        match (&texts("text")[..], &texts("value")[..], &texts("1")[..]) {
            ([text, ..], [value, ..], _) => options.push(VariableOption::with_text(text, value)),
            ([only, ..], [], _) | ([], [only, ..], _) => options.push(VariableOption::new(only)),
            ([], [], []) => options.push(VariableOption::new(first_match.group(1).unwrap_or(line))),
            ([], [], values) => options.extend(values.iter().map(|value| VariableOption::new(value))),
        }
    }
    let mut seen = HashSet::new();
    options.retain(|option| seen.insert(option.value.clone()));
    Ok(options)
}

/// `order` is one of [`SORT_ORDERS`].
pub(crate) fn sort(options: &mut [VariableOption], order: &str) {
    match order.trim_end_matches("Asc").trim_end_matches("Desc") {
        "alphabetical" => options.sort_by_cached_key(|option| option.text.clone()),
        "alphabeticalCaseInsensitive" => options.sort_by_cached_key(|option| option.text.to_lowercase()),
        "numerical" => options.sort_by_cached_key(|option| runs(&option.text).into_iter().find_map(Result::ok)),
        "natural" => options.sort_by_cached_key(|option| runs(&option.text)),
        _ => {}
    }
    if order.ends_with("Desc") {
        options.reverse();
    }
}

/// Splits a text into numbers, and the lowercase bytes between them.
fn runs(text: &str) -> Vec<Result<u128, Vec<u8>>> {
    let runs = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| String::from_utf8_lossy(run).parse().map_err(|_| run.to_ascii_lowercase())).collect()
}
