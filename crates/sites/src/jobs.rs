//! Condenses `up` series into one entry for each job of each site. Of most series, it reads only the bounds of the chunks.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use model::{DurationMs, Labels, TimeRange, TimestampMs};
use storage::{Chunk, SelectError, Series};

pub(crate) const JOB: &str = "job";
const INSTANCE: &str = "instance";
/// The usual names of the label in which the servers of an HA pair differ.
pub(crate) const REPLICA_LABELS: [&str; 3] = ["__replica__", "prometheus_replica", "replica"];

/// Limits the memory of one tenant's jobs. That is about 100,000 of them.
const BYTES_MAX: usize = 20 << 20;
/// Number of a series' newest chunks that are decoded.
const CHUNKS_MAX: usize = 4;
/// The scrape interval is the median of this many distances between the newest samples.
const DISTANCES_MAX: usize = 7;
/// Older series do not count as replicas, because their server may have been renamed.
const REPLICA_AGE_MAX: DurationMs = DurationMs::mins(2);

#[derive(Debug, Default)]
pub(crate) struct SiteJob {
    pub(crate) name: Option<String>,
    pub(crate) newest: TimestampMs,
    pub(crate) series: usize,
    /// The newest sample of the series that stands for the job. `None` if all end in a staleness marker.
    pub(crate) live_at: Option<TimestampMs>,
    pub(crate) interval: Option<DurationMs>,
    pub(crate) last_gap: Option<TimeRange>,
    pub(crate) replica_label: Option<&'static str>,
}

pub(crate) struct SiteJobs {
    /// The jobs by site labels and `job`.
    pub(crate) by_key: HashMap<Labels, SiteJob>,
    site_labels: Vec<String>,
    replica_labels: Vec<&'static str>,
    /// For the hash of a target, the hash of the first replica that has it.
    replicas: HashMap<u64, u64>,
    hasher: RandomState,
    bytes: usize,
}

/// The site labels and the `job` of a series, a target or an alert.
pub(crate) fn key_of(labels: &Labels, site_labels: &[String]) -> Labels {
    labels.retain(|name| name == JOB || site_labels.iter().any(|site_label| site_label == name))
}

impl SiteJobs {
    pub(crate) fn new(site_labels: Vec<String>, replica_labels: Vec<&'static str>) -> SiteJobs {
        let hasher = RandomState::new();
        SiteJobs { by_key: HashMap::new(), site_labels, replica_labels, replicas: HashMap::new(), hasher, bytes: 0 }
    }

    /// The labels that [`SiteJobs::add`] reads, sorted.
    pub(crate) fn wanted_labels(&self) -> Vec<String> {
        let mut names = self.site_labels.clone();
        names.extend([JOB, INSTANCE].iter().chain(&self.replica_labels).map(|name| (*name).to_owned()));
        names.sort_unstable();
        names.dedup();
        names
    }

    pub(crate) fn add(&mut self, series: Series, now: TimestampMs) -> Result<(), SelectError> {
        let Some(newest) = series.chunks.iter().map(|chunk| chunk.maxt).max() else { return Ok(()) };
        let key = key_of(&series.labels, &self.site_labels);
        let is_recent = now - newest < REPLICA_AGE_MAX;
        let replica_label = if is_recent { self.differing_replica_label(&key, &series.labels) } else { None };
        let job = self.by_key.entry(key).or_insert_with_key(|key| {
            self.bytes += key.as_packed().len() + size_of::<SiteJob>();
            SiteJob { name: key.get(JOB).map(str::to_owned), ..SiteJob::default() }
        });
        if self.bytes > BYTES_MAX {
            return Err(SelectError::Limit(format!("the jobs of the sites take more than {BYTES_MAX} bytes")));
        }
        job.series += 1;
        job.newest = job.newest.max(newest);
        job.replica_label = job.replica_label.or(replica_label);
        if job.live_at.zip(job.interval).is_none_or(|(at, interval)| newest - at > interval) {
            job.read_samples(series.chunks)?;
        }
        Ok(())
    }

    /// Adds the jobs of the sites that only `older` has.
    pub(crate) fn add_other_sites(&mut self, older: SiteJobs) {
        let known: HashSet<Labels> = self.by_key.keys().map(|key| key.only(&self.site_labels)).collect();
        self.by_key.extend(older.by_key.into_iter().filter(|(key, _)| !known.contains(&key.only(&self.site_labels))));
    }

    /// The replica label in which an earlier series of the same target differs.
    fn differing_replica_label(&mut self, key: &Labels, labels: &Labels) -> Option<&'static str> {
        let (name, value) = self.replica_labels.iter().find_map(|name| Some((*name, labels.get(name)?)))?;
        let target = self.hasher.hash_one((key, labels.get(INSTANCE)));
        let replica = self.hasher.hash_one(value);
        (*self.replicas.entry(target).or_insert(replica) != replica).then_some(name)
    }
}

impl SiteJob {
    /// Lets a series stand for the job, unless it ends in a staleness marker.
    fn read_samples(&mut self, mut chunks: Vec<Chunk>) -> Result<(), SelectError> {
        chunks.sort_by_key(|chunk| chunk.maxt);
        let mut samples = Vec::new();
        for chunk in &chunks[chunks.len().saturating_sub(CHUNKS_MAX)..] {
            for sample in storage::values::SampleDecoder::new(chunk.encoding, &chunk.data)? {
                let (at, value) = sample?;
                samples.push((TimestampMs(at), value.is_stale()));
            }
        }
        samples.sort_unstable();
        samples.dedup_by_key(|(at, _)| *at);
        let Some(&(newest, false)) = samples.last() else { return Ok(()) };
        // The time after a staleness marker is not a gap: the site has reported that the target was gone.
        let mut steps = samples.windows(2).rev().filter_map(|pair| match *pair {
            [(from, false), (to, false)] => Some(TimeRange::new(from, to)),
            _ => None,
        });
        let mut distances = Vec::from_iter(steps.clone().take(DISTANCES_MAX).map(|step| step.maxt - step.mint));
        distances.sort_unstable();
        self.live_at = Some(newest);
        self.interval = distances.get(distances.len().saturating_sub(1) / 2).copied();
        // One missed scrape is not a gap.
        self.last_gap = self.interval.and_then(|usual| steps.find(|step| (step.maxt - step.mint).0 / 5 > usual.0 / 2));
        Ok(())
    }
}
