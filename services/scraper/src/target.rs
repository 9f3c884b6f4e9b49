//! Converts an address of a target group to a target, a dropped target, or an error. Source: `PopulateLabels` and
//! `Target` of Prometheus `scrape/target.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{ScrapeConfig, TargetGroup};
use discovery::DiscoveredGroup;
use exposition::HistogramChoice;
use model::{DurationMs, Labels, LabelsBuilder, ParseDurationError};
use relabel::Rule;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use crate::url;

const ADDRESS: &str = "__address__";
const INSTANCE: &str = "instance";
const SCHEME: &str = "__scheme__";
const METRICS_PATH: &str = "__metrics_path__";
const SCRAPE_INTERVAL: &str = "__scrape_interval__";
const SCRAPE_TIMEOUT: &str = "__scrape_timeout__";
const PARAM_PREFIX: &str = "__param_";
const META_PREFIX: &str = "__meta_";
/// Labels with this prefix are not added to series.
const RESERVED_PREFIX: &str = "__";
/// Labels with a boolean value, and their names in errors.
const SWITCHES: [(&str, &str); 3] = [
    ("__convert_classic_histograms_to_nhcb__", "convert classic histograms to nhcb"),
    ("__always_scrape_classic_histograms__", "always scrape classic histograms"),
    ("__scrape_native_histograms__", "scrape native histograms"),
];

/// A target to scrape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// Labels from discovery, without the job's defaults, so that they can share the memory of their group.
    pub(crate) discovered: Labels,
    /// Labels that are added to its series.
    pub(crate) labels: Labels,
    pub(crate) url: String,
    pub(crate) interval: DurationMs,
    pub(crate) timeout: DurationMs,
    /// The interval and the timeout as their labels spell them. The API shows these.
    pub(crate) time_texts: [Box<str>; 2],
    /// Which histograms are read from its bodies.
    pub(crate) histograms: HistogramChoice,
    /// Identifies the target: hash of all labels after relabelling, and of the URL.
    pub(crate) hash: u64,
    /// Places the target on the ring of scrapers: hash of the job's name and `instance`. So the target keeps its scraper
    /// while nodes have different versions of its other settings.
    pub(crate) ring_hash: u64,
    pub(crate) host: TargetHost,
}

/// The host that a target's address leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TargetHost {
    /// The host is the same from every scraper, or `instance` does not come from the address.
    Fixed,
    /// The scraper's own host, because `instance` is a loopback address.
    Loopback,
    /// One copy of a loopback target, for the all-in-one node on this host.
    Pinned(Arc<str>),
}

impl Target {
    /// The copy of a loopback target for `host`.
    pub(crate) fn pinned_to(&self, host: &Arc<str>) -> Target {
        let (_, port) = cluster::split_port(self.labels.get(INSTANCE).unwrap_or_default());
        let mut labels = LabelsBuilder::from_labels(&self.labels);
        labels.set(INSTANCE, &format!("{host}{port}"));
        Target {
            labels: labels.build(),
            hash: xxh3_64_with_seed(host.as_bytes(), self.hash),
            ring_hash: xxh3_64_with_seed(host.as_bytes(), self.ring_hash),
            host: TargetHost::Pinned(host.clone()),
            ..self.clone()
        }
    }

    /// A hash that is equal for targets that write the same body into the same series, at whatever address they fetch
    /// it.
    pub(crate) fn page_hash(&self) -> u64 {
        hash(&self.labels, self.url.splitn(4, '/').nth(3).unwrap_or_default())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("no address")]
    NoAddress,
    #[error("{0:?} is not a valid hostname")]
    Address(String),
    #[error("error parsing scrape interval: {0}")]
    Interval(ParseDurationError),
    #[error("scrape interval cannot be 0")]
    NoInterval,
    #[error("error parsing scrape timeout: {0}")]
    Timeout(ParseDurationError),
    #[error("scrape timeout cannot be 0")]
    NoTimeout,
    #[error("scrape timeout cannot be greater than scrape interval ({timeout:?} > {interval:?})")]
    TimeoutAboveInterval { timeout: String, interval: String },
    #[error("error parsing {what}: strconv.ParseBool: parsing {value:?}: invalid syntax")]
    Switch { what: &'static str, value: String },
    #[error("a label without a name")]
    EmptyName,
}

impl TargetError {
    /// Advice for the user. The error itself has Prometheus' text.
    pub(crate) fn advice(&self) -> &'static str {
        match self {
            TargetError::Address(_) => ": write HOST:PORT and leave out the scheme and the path",
            _ => "",
        }
    }
}

/// The result for one address of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Relabeling {
    Target(Box<Target>),
    Dropped(DroppedAddress),
}

/// An address that relabelling dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DroppedAddress {
    pub(crate) discovered: Labels,
    /// Index of the rule that dropped it.
    pub(crate) rule: usize,
}

/// The labels of a target with those of its group.
fn discovered(target: &Labels, group: &DiscoveredGroup) -> Labels {
    if group.labels.is_empty() {
        return target.clone();
    }
    let mut builder = LabelsBuilder::from_labels(target);
    for (name, value) in &group.labels {
        set_if_absent(&mut builder, name, value);
    }
    // The address of the target takes precedence, even if it is empty.
    builder.set(ADDRESS, target.get(ADDRESS).unwrap_or_default()).build()
}

/// The labels of a target before relabelling.
pub(crate) fn with_defaults(discovered: &Labels, job: &ScrapeConfig) -> LabelsBuilder {
    let mut builder = LabelsBuilder::from_labels(discovered);
    let interval = job.scrape_interval.to_string();
    let timeout = job.scrape_timeout.to_string();
    let switch = |on: bool| if on { "true" } else { "false" };
    for (name, value) in [
        ("job", job.job_name.as_str()),
        (SCRAPE_INTERVAL, &interval),
        (SCRAPE_TIMEOUT, &timeout),
        (METRICS_PATH, &job.metrics_path),
        (SCHEME, &job.scheme),
        (SWITCHES[0].0, switch(job.convert_classic_histograms_to_nhcb)),
        (SWITCHES[1].0, switch(job.always_scrape_classic_histograms)),
        (SWITCHES[2].0, switch(job.scrape_native_histograms)),
    ] {
        set_if_absent(&mut builder, name, value);
    }
    for (name, values) in &job.params {
        if let Some(first) = values.first() {
            set_if_absent(&mut builder, &format!("{PARAM_PREFIX}{name}"), first);
        }
    }
    builder
}

fn set_if_absent(builder: &mut LabelsBuilder, name: &str, value: &str) {
    if builder.get(name).is_empty() {
        builder.set(name, value);
    }
}

/// Applies the relabelling rules to one target of a group.
pub(crate) fn find(
    target: &Labels,
    group: &DiscoveredGroup,
    job: &ScrapeConfig,
    rules: &[Rule],
) -> Result<Relabeling, TargetError> {
    let discovered = discovered(target, group);
    find_with(&mut with_defaults(&discovered, job), discovered, job, rules)
}

/// Like [`find`]. Leaves the labels after relabelling in `builder`.
fn find_with(
    builder: &mut LabelsBuilder,
    discovered: Labels,
    job: &ScrapeConfig,
    rules: &[Rule],
) -> Result<Relabeling, TargetError> {
    if let Some(rule) = relabel::dropping_rule(rules, builder) {
        return Ok(Relabeling::Dropped(DroppedAddress { discovered, rule }));
    }
    let address = builder.get(ADDRESS).to_owned();
    if address.is_empty() {
        return Err(TargetError::NoAddress);
    }
    if address.contains('/') {
        return Err(TargetError::Address(address));
    }
    let (interval, timeout) = times(builder)?;
    let time_texts = [SCRAPE_INTERVAL, SCRAPE_TIMEOUT].map(|name| builder.get(name).into());
    let histograms = histogram_choice(builder, job)?;
    let meta: Vec<String> =
        builder.iter().map(|(name, _)| name).filter(|n| n.starts_with(META_PREFIX)).map(str::to_owned).collect();
    for name in &meta {
        builder.del(name);
    }
    set_if_absent(builder, INSTANCE, &address);
    // Relabelling often copies the address into `instance`, without the port.
    let is_loopback =
        discovered.get(INSTANCE).is_none() && [&address, builder.get(INSTANCE)].into_iter().all(cluster::is_loopback);
    let host = if is_loopback { TargetHost::Loopback } else { TargetHost::Fixed };
    let ring_hash = xxh3_64_with_seed(builder.get(INSTANCE).as_bytes(), xxh3_64(job.job_name.as_bytes()));
    let full = Labels::from_pairs(builder.iter()).ok_or(TargetError::EmptyName)?;
    let public = full.iter().filter(|l| !l.name.starts_with(RESERVED_PREFIX)).map(|l| (l.name, l.value));
    let labels = Labels::from_pairs(public).expect("a part of a label set is one");
    let url = url_of(&full, &job.params);
    let hash = hash(&full, &url);
    let target = Target { discovered, labels, url, interval, timeout, time_texts, histograms, hash, ring_hash, host };
    Ok(Relabeling::Target(Box::new(target)))
}

/// The labels of a target before relabelling, and after it with those that start with `__`. The latter are empty if
/// `rules` drop the target.
pub fn relabel_target(
    target: &Labels,
    group: &DiscoveredGroup,
    job: &ScrapeConfig,
    rules: &[Rule],
) -> (Labels, Result<Labels, impl std::error::Error + use<>>) {
    let discovered = discovered(target, group);
    let mut builder = with_defaults(&discovered, job);
    let before = builder.build();
    let after = find_with(&mut builder, discovered, job, rules).map(|found| match found {
        Relabeling::Target(_) => builder.build(),
        Relabeling::Dropped(_) => Labels::empty(),
    });
    (before, after)
}

/// Checks that each address of a group gives a valid target, as promtool does. The error text is Prometheus'.
pub fn check_group(group: &TargetGroup, source: &str, job: &ScrapeConfig) -> Result<(), String> {
    let rules = relabel::compile(&job.relabel_configs)?;
    let targets = group.targets.iter().map(|address| discovery::target(address)).collect();
    let group = DiscoveredGroup { source: source.to_owned(), targets, labels: group.labels.clone() };
    for (index, target) in group.targets.iter().enumerate() {
        find(target, &group, job, &rules).map_err(|e| format!("instance {index} in group {source}: {e}"))?;
    }
    Ok(())
}

fn times(builder: &LabelsBuilder) -> Result<(DurationMs, DurationMs), TargetError> {
    let interval_text = builder.get(SCRAPE_INTERVAL);
    let timeout_text = builder.get(SCRAPE_TIMEOUT);
    let interval = DurationMs::parse(interval_text).map_err(TargetError::Interval)?;
    if interval == DurationMs::ZERO {
        return Err(TargetError::NoInterval);
    }
    let timeout = DurationMs::parse(timeout_text).map_err(TargetError::Timeout)?;
    if timeout == DurationMs::ZERO {
        return Err(TargetError::NoTimeout);
    }
    if timeout > interval {
        let timeout = timeout_text.to_owned();
        let interval = interval_text.to_owned();
        return Err(TargetError::TimeoutAboveInterval { timeout, interval });
    }
    Ok((interval, timeout))
}

/// The job's settings for histograms after relabelling. If a label was removed, the setting of the job applies.
fn histogram_choice(builder: &LabelsBuilder, job: &ScrapeConfig) -> Result<HistogramChoice, TargetError> {
    let switch = |at: usize, of_job: bool| {
        let (name, what) = SWITCHES[at];
        let value = builder.get(name);
        if value.is_empty() {
            return Ok(of_job);
        }
        model::parse_bool(value.as_bytes()).ok_or_else(|| TargetError::Switch { what, value: value.to_owned() })
    };
    Ok(HistogramChoice {
        to_custom_buckets: switch(0, job.convert_classic_histograms_to_nhcb)?,
        classic_too: switch(1, job.always_scrape_classic_histograms)?,
        native: switch(2, job.scrape_native_histograms)?,
    })
}

fn url_of(labels: &Labels, params: &BTreeMap<String, Vec<String>>) -> String {
    let mut params = params.clone();
    for label in labels {
        let Some(name) = label.name.strip_prefix(PARAM_PREFIX) else { continue };
        let values = params.entry(name.to_owned()).or_default();
        match values.first_mut() {
            Some(first) => label.value.clone_into(first),
            None => values.push(label.value.to_owned()),
        }
    }
    let get = |name| labels.get(name).unwrap_or("");
    url::build(get(SCHEME), get(ADDRESS), get(METRICS_PATH), &params)
}

/// The hash must be the same in every scraper, because the phase depends on it.
fn hash(labels: &Labels, url: &str) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(labels.as_packed());
    hasher.update(url.as_bytes());
    hasher.digest()
}

#[cfg(test)]
pub(crate) mod tests;
