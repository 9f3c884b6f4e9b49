//! Targets, and the metadata of their metric families.

use std::collections::BTreeMap;

use model::{Labels, Metadata, TimestampMs};

use crate::{JobStatus, ScrapeDetails};

/// The result of the last scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ActiveTarget {
    /// Labels before relabelling.
    pub discovered_labels: Labels,
    /// Labels after relabelling, which its series get.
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
    pub last_scrape: Option<TimestampMs>,
    /// Duration of the last scrape.
    pub last_scrape_seconds: f64,
    pub health: TargetHealth,
    /// The scrape interval as in the configuration, such as `15s`.
    pub scrape_interval: String,
    /// The scrape timeout as in the configuration, such as `10s`.
    pub scrape_timeout: String,
    /// The node that scrapes the target. `None` outside of a cluster.
    pub scraper: Option<String>,
    pub details: ScrapeDetails,
}

/// A target that relabelling dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DroppedTarget {
    /// Labels before relabelling.
    pub discovered_labels: Labels,
    /// Name of the `scrape_config`.
    pub scrape_pool: String,
    /// Index of the rule in `relabel_configs` that dropped the target. `None` if the scraper did not report it.
    pub relabel_rule: Option<usize>,
}

/// All targets at a point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetsSnapshot {
    /// Sorted within each pool. The order of pools is not defined.
    pub active: Vec<ActiveTarget>,
    /// Sorted within each pool. The order of pools is not defined. May contain fewer targets than `dropped_counts`.
    pub dropped: Vec<DroppedTarget>,
    /// Number of dropped targets for every pool.
    pub dropped_counts: BTreeMap<String, u64>,
    /// The status of each pool's job.
    pub jobs: BTreeMap<String, JobStatus>,
}

/// The metadata of a metric family of one target.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetMetadata {
    /// Labels of the target, which its series get.
    pub target: Labels,
    /// The name of the family.
    pub family: String,
    pub metadata: Metadata,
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
