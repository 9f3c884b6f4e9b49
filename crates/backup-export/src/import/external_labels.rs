//! The labels that a Prometheus adds to the series of remote read, and how its remote write relabels them.

use std::collections::HashMap;

use config::RelabelAction;
use model::{Labels, TimestampMs, is_legacy_label_name};
use relabel::Rule;
use sample_transfer::{Connection, RawSeries, api_data};
use serde_json::Value;

use crate::import::Error;
use crate::import::run::print_line;

/// Maximum number of `write_relabel_configs` lists that are tried. Each takes memory for every series of a day.
const RULE_LISTS_MAX: usize = 8;

/// Reads the server's external labels from its configuration. A server without this API, such as Mimir, has none.
pub(crate) fn fetch(connection: &Connection) -> Result<Labels, Error> {
    match api_data(connection, "/api/v1/status/config") {
        Err(sample_transfer::Error::Rejected { status: 404, .. }) => Ok(Labels::empty()),
        status => in_configuration(status?["yaml"].as_str().unwrap_or_default()),
    }
}

/// The `write_relabel_configs` of each destination, if the server shows them.
pub(crate) fn write_rules(connection: &Connection) -> Vec<Vec<Rule>> {
    let status = api_data(connection, "/api/v1/status/config").unwrap_or_default();
    let mut lists = Vec::new();
    for rest in status["yaml"].as_str().unwrap_or_default().split("\n  write_relabel_configs:\n").skip(1) {
        match leading_rules(rest) {
            Ok(rules) if rules.is_empty() || lists.len() == RULE_LISTS_MAX => {}
            Ok(rules) => lists.push(rules),
            Err(error) => print_line(&format!("WARNING: write_relabel_configs of the source are not applied: {error}")),
        }
    }
    lists
}

/// The names of the external labels that some series also have by themselves, with the same value. Remote read does not
/// tell the two apart.
pub(crate) fn also_stored<'a>(connection: &Connection, external: &'a Labels) -> Vec<&'a str> {
    let is_stored = |name: &str, value: &str| {
        let values = api_data(connection, &format!("/api/v1/label/{name}/values"));
        matches!(values, Ok(Value::Array(values)) if values.iter().any(|stored| stored == value))
    };
    let stored = external.iter().filter(|label| is_legacy_label_name(label.name) && is_stored(label.name, label.value));
    stored.map(|label| label.name).collect()
}

/// Finds two series that arrive with the same labels, by their overlapping times.
#[derive(Default)]
pub(crate) struct LabelCollisions(HashMap<Labels, TimestampMs>);

impl LabelCollisions {
    pub(crate) fn check(&mut self, series: &RawSeries) -> Result<(), Error> {
        let Some((first, last)) = series.chunks.first().zip(series.chunks.last()) else { return Ok(()) };
        match self.0.insert(series.labels.clone(), last.maxt) {
            Some(before) if first.mint <= before => Err(Error::Collision(series.labels.to_string())),
            _ => Ok(()),
        }
    }
}

/// Removes the external labels from a series. A label with another value is the series' own, and stays.
pub(crate) fn remove(labels: &Labels, external: &Labels) -> Labels {
    labels.retain(|name| external.get(name).is_none_or(|value| labels.get(name) != Some(value)))
}

/// Parses only the external labels, because this binary may not know the rest of the configuration. Servers always use
/// the same indentation.
fn in_configuration(yaml: &str) -> Result<Labels, Error> {
    let global = yaml.lines().skip_while(|line| *line != "global:").skip(1);
    let global = global.take_while(|line| line.is_empty() || line.starts_with(' '));
    let mut lines = global.skip_while(|line| !line.starts_with("  external_labels:"));
    let Some(key) = lines.next() else { return Ok(Labels::empty()) };
    let pairs: Vec<&str> = lines.take_while(|line| line.is_empty() || line.starts_with("   ")).collect();
    // The server has expanded the variables.
    let text = format!("global:\n{key}\n{}\n", pairs.join("\n")).replace('$', "$$");
    Ok(config::parse(&text, "", &config::Defaults::default(), &|_| None)?.global.external_labels)
}

/// Parses the list with which `yaml` begins. Rules that drop series are left out, because `--match` selects those.
fn leading_rules(yaml: &str) -> Result<Vec<Rule>, String> {
    let lines = yaml.lines().take_while(|line| line.is_empty() || line.starts_with("  - ") || line.starts_with("   "));
    let list = Vec::from_iter(lines).join("\n");
    let text = format!("remote_write:\n- url: http://unused.invalid\n  write_relabel_configs:\n{list}\n");
    let parsed = config::parse(&text, "", &config::Defaults::default(), &|_| None).map_err(|e| e.to_string())?;
    let mut rules = relabel::compile(&parsed.remote_write[0].write_relabel_configs)?;
    let dropping = [RelabelAction::Keep, RelabelAction::Drop, RelabelAction::KeepEqual, RelabelAction::DropEqual];
    rules.retain(|rule| !dropping.contains(&rule.action()));
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_series_pass_and_two_series_with_equal_labels_do_not() {
        let mut collisions = LabelCollisions::default();
        let mut passes = |name: &str, times: [i64; 2]| {
            let chunks = storage::chunks::encode(times.map(|at| (at, model::SampleValue::Float(1.0))).into());
            collisions.check(&RawSeries { labels: Labels::from_pairs([("a", name)]).unwrap(), chunks }).is_ok()
        };
        assert!(passes("x", [1, 2]) && passes("y", [1, 2]) && passes("x", [3, 4]) && !passes("x", [4, 5]));
    }

    #[test]
    fn only_labels_with_the_external_value_are_removed() {
        let yaml = "global:\n  new: 1\n  external_labels:\n    a: \"1\"\n    b: $x\n  newer: 2\nnewest: {}\n";
        let external = in_configuration(yaml).unwrap();
        assert_eq!(external, Labels::from_pairs([("a", "1"), ("b", "$x")]).unwrap());
        let served = Labels::from_pairs([("a", "1"), ("b", "own"), ("c", "1")]).unwrap();
        assert_eq!(remove(&served, &external), Labels::from_pairs([("b", "own"), ("c", "1")]).unwrap());
        assert!(in_configuration("global:\n  scrape_interval: 1m\n").unwrap().is_empty());
    }
}
