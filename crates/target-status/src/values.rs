//! Targets, and the metadata of their metric families.

use std::collections::BTreeMap;

use model::{Labels, Metadata, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::{JobStatus, ScrapeDetails, wire};

/// What the allocator and a growing list add to an entry with a few texts.
const ENTRY_BYTES: usize = 64;

/// The result of the last scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TargetHealth {
    /// The target was not scraped yet.
    #[default]
    Unknown,
    /// The last scrape succeeded.
    Up,
    /// The last scrape failed.
    Down,
}

impl TargetHealth {
    pub const ALL: [TargetHealth; 3] = [TargetHealth::Unknown, TargetHealth::Up, TargetHealth::Down];

    /// The value in the HTTP API.
    pub fn as_str(self) -> &'static str {
        match self {
            TargetHealth::Unknown => "unknown",
            TargetHealth::Up => "up",
            TargetHealth::Down => "down",
        }
    }
}

/// A scraped target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveTarget {
    /// Labels before relabelling.
    #[serde(with = "wire::labels")]
    pub discovered_labels: Labels,
    /// Labels after relabelling, which its series get.
    #[serde(with = "wire::labels")]
    pub labels: Labels,
    /// Name of the `scrape_config`.
    pub scrape_pool: String,
    /// The scraped URL with its parameters.
    pub scrape_url: String,
    /// The URL with a host name that is valid on other hosts.
    pub global_url: String,
    /// The error of the last scrape. Empty if it succeeded.
    pub last_error: String,
    /// Time of the last scrape. `None` before the first one.
    #[serde(with = "wire::last_scrape")]
    pub last_scrape: Option<TimestampMs>,
    /// Duration of the last scrape.
    #[serde(rename = "lastScrapeDuration")]
    pub last_scrape_seconds: f64,
    pub health: TargetHealth,
    /// The scrape interval as in the configuration, such as `15s`.
    pub scrape_interval: String,
    /// The scrape timeout as in the configuration, such as `10s`.
    pub scrape_timeout: String,
    /// The node that scrapes the target. `None` outside of a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scraper: Option<String>,
    #[serde(default, skip_serializing_if = "wire::is_default")]
    pub details: ScrapeDetails,
}

/// A target that relabelling dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DroppedTarget {
    /// Labels before relabelling.
    #[serde(with = "wire::labels")]
    pub discovered_labels: Labels,
    /// Name of the `scrape_config`.
    pub scrape_pool: String,
    /// Index of the rule in `relabel_configs` that dropped the target. `None` if the scraper did not report it.
    pub relabel_rule: Option<usize>,
}

/// All targets at a point in time.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct TargetsSnapshot {
    /// Sorted within each pool. The order of pools is not defined.
    #[serde(rename = "activeTargets")]
    pub active: Vec<ActiveTarget>,
    /// Sorted within each pool. The order of pools is not defined. May contain fewer targets than `dropped_counts`.
    #[serde(rename = "droppedTargets")]
    pub dropped: Vec<DroppedTarget>,
    /// Number of dropped targets that match, but exceed [`crate::DroppedSelection::limit`].
    #[serde(rename = "unlistedMatches", default)]
    pub unlisted_matches: usize,
    /// Number of dropped targets for every pool.
    #[serde(rename = "droppedTargetCounts", default, deserialize_with = "wire::nullable")]
    pub dropped_counts: BTreeMap<String, u64>,
    /// The status of each pool's job.
    #[serde(default)]
    pub jobs: BTreeMap<String, JobStatus>,
}

/// The metadata of a metric family of one target.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "wire::MetadataEntry")]
pub struct TargetMetadata {
    /// Labels of the target, which its series get.
    pub target: Labels,
    /// The name of the family.
    pub family: String,
    pub metadata: Metadata,
}

impl ActiveTarget {
    /// An estimate of its size, in memory or as JSON.
    pub fn bytes(&self) -> usize {
        let texts = [&self.scrape_pool, &self.scrape_url, &self.global_url, &self.last_error];
        let examples = self.details.refused_samples.iter().map(|rejected| &rejected.example);
        let texts = texts.into_iter().chain(&self.details.last_response).chain(examples);
        let labels = labels_bytes(&self.discovered_labels) + labels_bytes(&self.labels);
        size_of::<ActiveTarget>() + ENTRY_BYTES + labels + texts.map(String::len).sum::<usize>()
    }
}

impl DroppedTarget {
    /// An estimate of its size, in memory or as JSON.
    pub fn bytes(&self) -> usize {
        size_of::<DroppedTarget>() + ENTRY_BYTES + labels_bytes(&self.discovered_labels) + self.scrape_pool.len()
    }
}

impl TargetMetadata {
    /// An estimate of its memory, without the labels that all entries of a target share.
    pub fn own_bytes(&self) -> usize {
        let texts = self.family.len() + self.metadata.help.len() + self.metadata.unit.len();
        size_of::<TargetMetadata>() + ENTRY_BYTES + texts
    }
}

/// JSON adds quotes and separators.
fn labels_bytes(labels: &Labels) -> usize {
    labels.as_packed().len() * 9 / 8
}

impl TargetsSnapshot {
    /// Merges the targets of several scrapers, and adds the name of the scraper to each. They are sorted by pool, URL,
    /// labels and scraper. During a network partition, two scrapers can have the same target, which is then listed
    /// twice. Each scraper reports only its own share of dropped targets, so their counts are added.
    pub fn united(parts: impl IntoIterator<Item = (String, TargetsSnapshot)>) -> TargetsSnapshot {
        let mut all = TargetsSnapshot::default();
        for (scraper, part) in parts {
            let named = part.active.into_iter().map(|t| ActiveTarget { scraper: Some(scraper.clone()), ..t });
            all.active.extend(named);
            all.dropped.extend(part.dropped);
            all.unlisted_matches = all.unlisted_matches.saturating_add(part.unlisted_matches);
            for (pool, count) in part.dropped_counts {
                let sum = all.dropped_counts.entry(pool).or_default();
                *sum = sum.saturating_add(count);
            }
            for (pool, job) in part.jobs {
                all.jobs.entry(pool).or_default().merge(job);
            }
        }
        let place =
            |t: &ActiveTarget| (t.scrape_pool.clone(), t.scrape_url.clone(), t.labels.clone(), t.scraper.clone());
        all.active.sort_by_cached_key(place);
        all.dropped.sort_by(|a, b| {
            a.scrape_pool.cmp(&b.scrape_pool).then_with(|| a.discovered_labels.cmp(&b.discovered_labels))
        });
        all
    }
}
