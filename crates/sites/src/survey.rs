//! The sites of a tenant at one time, and which of them a series or an alert belongs to.

use std::collections::{BTreeMap, HashMap, HashSet};

use model::{Labels, TimestampMs};
use parking_lot::Mutex;

use crate::Site;
use crate::jobs::{JOB, SiteJob, key_of};
use crate::skew::LagContext;

/// Limits the memory of remembered look-ups.
const LOOK_UPS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct SiteSurvey {
    /// When the reading began.
    pub at: TimestampMs,
    /// The names of the site labels, sorted.
    site_labels: Vec<String>,
    /// Sorted by labels.
    sites: Vec<Site>,
    /// The site labels and `job` of Narthex' own targets.
    own: HashSet<Labels>,
    /// Cached indexes of `sites` by site labels and `job`. In an outage, thousands of alerts look up the same ones.
    look_ups: Mutex<HashMap<Labels, Vec<usize>>>,
}

impl SiteSurvey {
    /// `own` has the site labels and `job` of Narthex' own targets.
    pub fn new(
        at: TimestampMs,
        mut site_labels: Vec<String>,
        mut sites: Vec<Site>,
        own: HashSet<Labels>,
    ) -> SiteSurvey {
        site_labels.sort_unstable();
        sites.sort_by(|a, b| a.labels.cmp(&b.labels));
        SiteSurvey { at, site_labels, sites, own, look_ups: Mutex::default() }
    }

    /// The survey after this one.
    pub(crate) fn next(
        &self,
        at: TimestampMs,
        site_labels: Vec<String>,
        jobs: HashMap<Labels, SiteJob>,
        own: HashSet<Labels>,
        context: LagContext,
    ) -> SiteSurvey {
        let mut by_site = BTreeMap::<Labels, Vec<SiteJob>>::new();
        for (key, job) in jobs.into_iter().filter(|(key, _)| !own.contains(key)) {
            by_site.entry(key.only(&site_labels)).or_default().push(job);
        }
        by_site.remove(&Labels::empty());
        let sites = by_site.into_iter().map(|(labels, jobs)| {
            let before = self.sites.binary_search_by(|site| site.labels.cmp(&labels)).ok();
            Site::new(labels, &jobs, before.map(|index| &self.sites[index]), context, at)
        });
        SiteSurvey::new(at, site_labels, sites.collect(), own)
    }

    /// Adds the sites of a tenant whose senders route series to this one. The `up` of a routed series may be in either.
    pub fn with_sites_of(&self, router: &SiteSurvey) -> SiteSurvey {
        let times = [self, router].into_iter().filter(|survey| !survey.sites.is_empty()).map(|survey| survey.at);
        let sites = [&self.sites[..], &router.sites[..]].concat();
        SiteSurvey::new(times.min().unwrap_or(self.at), self.site_labels.clone(), sites, self.own.clone())
    }

    pub fn sites(&self) -> &[Site] {
        &self.sites
    }

    /// The sites that contradict none of these labels, and have the most of them. With a `job`, only sites that have it.
    pub fn sites_of(&self, labels: &Labels) -> Vec<&Site> {
        let wanted = labels.only(&self.site_labels);
        if wanted.is_empty() || self.is_own(labels) {
            return Vec::new();
        }
        let mut look_ups = self.look_ups.lock();
        if look_ups.len() >= LOOK_UPS_MAX {
            look_ups.clear();
        }
        let indexes = look_ups.entry(key_of(labels, &self.site_labels)).or_insert_with(|| {
            let job = labels.get(JOB);
            let is_candidate = |site: &Site| site.is_recent(self.at) && job.is_none_or(|job| site.jobs.contains(job));
            let count = |site: &Site| if is_candidate(site) { agreeing_labels(&site.labels, &wanted) } else { 0 };
            let counts = Vec::from_iter(self.sites.iter().map(count));
            let most = counts.iter().copied().max().unwrap_or(0).max(1);
            (0..counts.len()).filter(|index| counts[*index] == most).collect()
        });
        indexes.iter().map(|index| &self.sites[*index]).collect()
    }

    /// Whether one of Narthex' own targets has this `job`, and these site labels if there are any.
    pub fn is_own(&self, labels: &Labels) -> bool {
        let key = key_of(labels, &self.site_labels);
        match key.get(JOB) {
            Some(job) if key.len() == 1 => self.own.iter().any(|own| own.get(JOB) == Some(job)),
            _ => self.own.contains(&key),
        }
    }

    pub fn has_own_targets(&self) -> bool {
        !self.own.is_empty()
    }

    /// Whether Narthex scrapes targets for the tenant, and no site has sent anything lately.
    pub fn has_only_own_targets(&self) -> bool {
        !self.own.is_empty() && self.sites.is_empty()
    }
}

/// The number of labels that both have. It is 0 if any of them differs.
fn agreeing_labels(site: &Labels, wanted: &Labels) -> usize {
    let mut common = site.iter().filter_map(|label| Some(wanted.get(label.name)? == label.value));
    common.try_fold(0, |count, agrees| agrees.then_some(count + 1)).unwrap_or(0)
}
