//! Finds sites that only a standby sends. None of their samples are stored, as when several clusters form one pair.
//!
//! Owner and standby may write to different distributors. So distributors report hashes of sites, and the leader compares.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{PairKey, PairName};
use model::TimestampMs;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::labels::{self, PairSettings};

/// Limit of the compared sites of a pair. All nodes keep the lowest hashes, so they leave out the same sites.
pub const SITES_MAX: usize = 256;
/// Limit of the sites that the leader names in a reply.
pub const DISCARDED_SITES_MAX: usize = 3;
/// How long a standby must keep sending a site that the owner does not send.
const STANDBY_ONLY_MIN: Duration = Duration::from_secs(45);
/// How long the leader then waits for the owner, whose scrape may arrive just after the standby's.
const OWNER_DELAY_MAX: Duration = Duration::from_secs(15);
/// A site without `up` is forgotten after this time.
const IDLE: Duration = Duration::from_secs(150);

/// Hashes of the sites of a pair whose `up` has arrived since the last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SitesReport {
    /// A hash of the names of the site labels. Only reports that agree in it are compared.
    pub label_names: u64,
    pub of_owner: Vec<u64>,
    pub of_standbys: Vec<u64>,
}

/// Sites that a standby keeps sending, and the owner does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscardedSites {
    pub key: PairKey,
    pub owner: PairName,
    /// The names of the sites, such as `{cluster="paris"}`. The list may be incomplete.
    pub sites: Vec<String>,
}

/// The sites of one replica in a request.
#[derive(Default)]
pub(crate) struct SentSites {
    label_names: u64,
    names: BTreeMap<u64, PairName>,
}

impl SentSites {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Records the site of an `up` series.
    pub(crate) fn add(&mut self, packed: &[u8], settings: &PairSettings<'_>) {
        if self.names.is_empty() {
            self.label_names = xxh3_64(settings.site_labels.join(",").as_bytes());
        }
        let mut parts = Vec::new();
        for label in settings.site_labels.iter().filter(|label| *label != settings.replica_label) {
            if let Some(value) = labels::value_of(packed, label) {
                parts.push(format!("{label}={:?}", String::from_utf8_lossy(value)));
            }
        }
        let name = format!("{{{}}}", parts.join(", "));
        let hash = xxh3_64_with_seed(name.as_bytes(), self.label_names);
        self.names.entry(hash).or_insert_with(|| labels::shortened(&name));
        keep_lowest(&mut self.names);
    }
}

/// The sites of a pair at a distributor.
#[derive(Default)]
pub(crate) struct SeenSites {
    label_names: u64,
    by_hash: BTreeMap<u64, SeenSite>,
}

struct SeenSite {
    name: PairName,
    last_request: TimestampMs,
    /// Whether the owner, or a standby, has sent the site since the last report.
    is_of_owner: bool,
    is_of_standby: bool,
}

impl SeenSites {
    pub(crate) fn record(&mut self, sent: &SentSites, replica: &PairName, owner: &PairName, now: TimestampMs) {
        for (hash, name) in &sent.names {
            self.label_names = sent.label_names;
            let new = || SeenSite { name: name.clone(), last_request: now, is_of_owner: false, is_of_standby: false };
            let site = self.by_hash.entry(*hash).or_insert_with(new);
            site.last_request = now;
            site.is_of_owner |= replica == owner;
            site.is_of_standby |= replica != owner;
        }
        keep_lowest(&mut self.by_hash);
    }

    pub(crate) fn take_report(&mut self, now: TimestampMs) -> SitesReport {
        self.by_hash.retain(|_, site| (now - site.last_request).to_std() < IDLE);
        let mut report = SitesReport { label_names: self.label_names, ..SitesReport::default() };
        for (hash, site) in &mut self.by_hash {
            if std::mem::take(&mut site.is_of_owner) {
                report.of_owner.push(*hash);
            }
            if std::mem::take(&mut site.is_of_standby) {
                report.of_standbys.push(*hash);
            }
        }
        report
    }

    /// Returns the names for these hashes. Leaves out sites that only other distributors have seen.
    pub(crate) fn names(&self, hashes: &[u64]) -> Vec<String> {
        hashes.iter().filter_map(|hash| Some(self.by_hash.get(hash)?.name.to_string())).collect()
    }
}

/// The sites of a pair at the leader.
#[derive(Debug, Default)]
pub(crate) struct WatchedSites(BTreeMap<u64, WatchedSite>);

#[derive(Debug, Default)]
struct WatchedSite {
    label_names: u64,
    last_report: Duration,
    was_sent_by_owner: bool,
    /// The first report of a standby since the owner's last.
    standby_only_since: Option<Duration>,
    discarded_from: Option<Duration>,
}

impl WatchedSites {
    pub(crate) fn record(&mut self, report: &SitesReport, now: Duration) {
        self.0.retain(|_, site| now.saturating_sub(site.last_report) < IDLE);
        let new = || WatchedSite { label_names: report.label_names, last_report: now, ..WatchedSite::default() };
        for hash in &report.of_standbys {
            let site = self.0.entry(*hash).or_insert_with(new);
            site.last_report = now;
            if now.saturating_sub(*site.standby_only_since.get_or_insert(now)) >= STANDBY_ONLY_MIN {
                site.discarded_from.get_or_insert(now + OWNER_DELAY_MAX);
            }
        }
        for hash in &report.of_owner {
            self.0.insert(*hash, WatchedSite { was_sent_by_owner: true, ..new() });
        }
        keep_lowest(&mut self.0);
    }

    pub(crate) fn discarded(&self, now: Duration) -> Vec<u64> {
        // The owner may write to a distributor that has other site labels, or a version that reports no sites.
        let of_owner = self.0.values().filter(|site| site.was_sent_by_owner && site.discarded_from.is_none());
        let comparable = BTreeSet::from_iter(of_owner.map(|site| site.label_names));
        let discarded = self.0.iter().filter(|(_, site)| {
            site.discarded_from.is_some_and(|from| from <= now) && comparable.contains(&site.label_names)
        });
        discarded.map(|(hash, _)| *hash).take(DISCARDED_SITES_MAX).collect()
    }
}

fn keep_lowest<T>(sites: &mut BTreeMap<u64, T>) {
    while sites.len() > SITES_MAX {
        sites.pop_last();
    }
}
