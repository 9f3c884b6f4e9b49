//! Converts discovered groups to URLs of Alertmanagers. Source: `AlertmanagerFromGroup` of `notifier/manager.go`.

use std::sync::Arc;

use config::AlertmanagerConfig;
use config::url::Url;
use discovery::DiscoveredGroup;
use model::LabelsBuilder;
use relabel::{Rule, Verdict};
use tracing::warn;

const ADDRESS: &str = "__address__";
const SCHEME: &str = "__scheme__";
const PATH: &str = "__alerts_path__";
/// The path at which Alertmanager receives alerts.
const API_PATH: &str = "/api/v2/alerts";

/// URLs of Alertmanagers, without duplicates, in the order of discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiscoveredUrls {
    /// Alertmanagers that receive alerts.
    pub(crate) active: Vec<String>,
    /// Alertmanagers that relabelling dropped.
    pub(crate) dropped: Vec<String>,
}

/// Returns the Alertmanagers of all `groups`. A group with an invalid address is ignored completely.
pub(crate) fn find(groups: &[Arc<DiscoveredGroup>], config: &AlertmanagerConfig, rules: &[Rule]) -> DiscoveredUrls {
    let mut found = DiscoveredUrls::default();
    for group in groups {
        match group_urls(group, config, rules) {
            Ok(of_group) => {
                add_new(&mut found.active, of_group.active);
                add_new(&mut found.dropped, of_group.dropped);
            }
            Err(address) => warn!(
                address,
                source = group.source,
                "the address of an Alertmanager is no host and port; nothing is sent to this group"
            ),
        }
    }
    found
}

fn add_new(all: &mut Vec<String>, urls: Vec<String>) {
    for url in urls {
        if !all.contains(&url) {
            all.push(url);
        }
    }
}

fn group_urls(group: &DiscoveredGroup, config: &AlertmanagerConfig, rules: &[Rule]) -> Result<DiscoveredUrls, String> {
    let mut found = DiscoveredUrls::default();
    for target in &group.targets {
        let mut labels = LabelsBuilder::default();
        labels.set(SCHEME, &config.scheme).set(PATH, &api_path(&config.path_prefix));
        for (name, value) in &group.labels {
            labels.set(name, value);
        }
        for label in target {
            labels.set(label.name, label.value);
        }
        labels.set(ADDRESS, target.get(ADDRESS).unwrap_or_default());
        let before = url(&labels);
        if relabel::process(rules, &mut labels) == Verdict::Drop {
            found.dropped.push(before);
            continue;
        }
        let address = labels.get(ADDRESS);
        if address.contains('/') {
            return Err(address.to_owned());
        }
        found.active.push(url(&labels));
    }
    Ok(found)
}

/// Appends the path of the API to a prefix, without double slashes.
fn api_path(prefix: &str) -> String {
    let parts: Vec<&str> = prefix.split('/').filter(|part| !part.is_empty()).collect();
    let prefix = parts.join("/");
    if prefix.is_empty() { API_PATH.to_owned() } else { format!("/{prefix}{API_PATH}") }
}

fn url(labels: &LabelsBuilder) -> String {
    let path = labels.get(PATH);
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    let text = format!("{}://{}{slash}{path}", labels.get(SCHEME), labels.get(ADDRESS));
    Url::parse(&text).map(|url| url.reveal()).unwrap_or(text)
}
