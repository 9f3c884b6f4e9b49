//! What a run has done and seen. The checkers read nothing else. All times are those of the machine, in milliseconds
//! since 1970.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use super::schedule::Kind;

pub const HOUR_MS: i64 = 3_600_000;
pub const DAY_MS: i64 = 24 * HOUR_MS;
/// The retention of the compactor.
pub const RETENTION_DAYS: i64 = 5;
/// `retention_by_series` keeps this series of each stream for longer than any sample is old.
pub const KEPT_SERIES: u32 = 1;
/// Each stream has this many series, with the label `i`.
pub const SERIES: u32 = 6;

/// A metric, and the way in which its samples arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stream {
    /// Written in order, at the current time.
    Live,
    /// Written in order, minutes late.
    Late,
    /// Written at random times of the last half hour.
    Unordered,
    /// As `Live`, and deleted in parts.
    Doomed,
    /// Days old and written first. It is closed into blocks, merged, deleted in parts, and its oldest part expires.
    Old,
    /// A counter with a sample each minute, in the blocks of `Old` that are merged. So these get skeletons.
    Dense,
    /// Each series is a target.
    Scraped,
    /// Each series is a rule group.
    Recorded,
}

impl Stream {
    pub const ALL: [Stream; 8] = [
        Stream::Live,
        Stream::Late,
        Stream::Unordered,
        Stream::Doomed,
        Stream::Old,
        Stream::Dense,
        Stream::Scraped,
        Stream::Recorded,
    ];

    pub fn metric(self) -> &'static str {
        match self {
            Stream::Live => "chaos_live",
            Stream::Late => "chaos_late",
            Stream::Unordered => "chaos_unordered",
            Stream::Doomed => "chaos_doomed",
            Stream::Old => "chaos_old",
            Stream::Dense => "chaos_dense_total",
            Stream::Scraped => "chaos_scraped",
            Stream::Recorded => "chaos:recorded",
        }
    }

    /// Whether the run writes the samples itself.
    pub fn is_written(self) -> bool {
        !matches!(self, Stream::Scraped | Stream::Recorded)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SampleId {
    pub stream: Stream,
    pub series: u32,
    pub at_ms: i64,
}

impl SampleId {
    /// The sample with these labels, if it belongs to a stream.
    pub fn from_labels(metric: &str, i: &str, at_ms: i64) -> Option<SampleId> {
        let stream = Stream::ALL.into_iter().find(|stream| stream.metric() == metric)?;
        Some(SampleId { stream, series: i.parse().ok()?, at_ms })
    }

    /// The value that the sample must have.
    pub fn value(self) -> f64 {
        match self.stream {
            Stream::Scraped => f64::from(self.series),
            Stream::Recorded => self.at_ms as f64 / 1000.0,
            // A reset every 50 minutes. Whole numbers, decimals and other fractions are stored in different ways.
            Stream::Dense => (self.at_ms % 3_000_000 / 1000 + 1) as f64 / [1.0, 10.0, 7.0][self.series as usize % 3],
            // A counter with a reset every 100 seconds.
            _ => (self.at_ms % 100_000 * i64::from(self.series + 1)) as f64,
        }
    }
}

impl std::fmt::Display for SampleId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{{i=\"{}\"}} @{} ({})", self.stream.metric(), self.series, self.at_ms, time_of_day(self.at_ms))
    }
}

/// A time as the logs of the nodes show it, without the date.
pub fn time_of_day(at_ms: i64) -> String {
    let ms = at_ms.rem_euclid(DAY_MS);
    format!("{:02}:{:02}:{:02}.{:03}", ms / HOUR_MS, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000)
}

/// Samples at the same times for all series of a stream. The request is repeated until it gets 2xx or 4xx.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Write {
    pub stream: Stream,
    pub times_ms: Vec<i64>,
    pub sent_ms: i64,
    pub acknowledged_ms: Option<i64>,
}

impl Write {
    pub fn samples(&self) -> impl Iterator<Item = SampleId> {
        let stream = self.stream;
        (0..SERIES).flat_map(move |series| self.times_ms.iter().map(move |&at_ms| SampleId { stream, series, at_ms }))
    }
}

/// A query result with the raw samples of a stream in `(after_ms, until_ms]`. Failed queries are not recorded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Read {
    pub querier: String,
    pub stream: Stream,
    pub after_ms: i64,
    pub until_ms: i64,
    pub sent_ms: i64,
    pub answered_ms: i64,
    pub samples: Vec<(SampleId, f64)>,
    pub warnings: Vec<String>,
}

impl Read {
    pub fn covers(&self, sample: SampleId) -> bool {
        sample.stream == self.stream && self.after_ms < sample.at_ms && sample.at_ms <= self.until_ms
    }
}

/// A request to delete `[mint, maxt]` of one series. It is repeated until it succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Deletion {
    pub stream: Stream,
    pub series: u32,
    pub mint: i64,
    pub maxt: i64,
    pub sent_ms: i64,
    /// The querier that responded with 2xx, and when.
    pub acknowledged: Option<(String, i64)>,
}

impl Deletion {
    pub fn covers(&self, sample: SampleId) -> bool {
        (sample.stream, sample.series) == (self.stream, self.series) && (self.mint..=self.maxt).contains(&sample.at_ms)
    }
}

/// A fault that was injected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub kind: Kind,
    pub nodes: Vec<String>,
    /// For ingesters: the other members of their group. For cut links: the nodes at the other ends.
    pub peers: Vec<String>,
    pub began_ms: i64,
    /// `i64::MAX` while it lasts.
    pub ended_ms: i64,
}

impl Fault {
    pub fn lasts_at(&self, at_ms: i64) -> bool {
        (self.began_ms..=self.ended_ms).contains(&at_ms)
    }
}

/// An alert as a ruler has sent it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notification {
    pub name: String,
    /// All labels as JSON.
    pub labels: String,
    pub starts_ms: i64,
    pub ends_ms: i64,
    pub received_ms: i64,
}

/// An alert as the Alertmanager has sent it to its webhook.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    pub name: String,
    pub labels: String,
    pub is_resolved: bool,
    pub received_ms: i64,
}

/// A `remote_write` request to which Prometheus has responded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Forwarded {
    pub samples: Vec<SampleId>,
    pub status: u16,
    /// Under remote write 2.0, Prometheus stores the valid samples of a request that it rejects.
    #[serde(default)]
    pub is_version_2: bool,
    pub received_ms: i64,
}

/// The response to a request beyond a limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Excess {
    pub name: String,
    /// Words that name the cause.
    pub cause: String,
    pub status: u16,
    pub message: String,
}

/// A process that ended although the run did not end it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Exit {
    pub node: String,
    pub status: String,
    /// Whether it is an ingester that has given its place to another one.
    pub was_replaced: bool,
    pub at_ms: i64,
}

/// The text of `/-/ready`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Readiness {
    pub node: String,
    pub text: String,
    pub sent_ms: i64,
}

impl Readiness {
    pub fn says_ready(&self) -> bool {
        self.text.lines().any(|line| line.starts_with("Narthex ") && line.ends_with(" is ready."))
    }

    pub fn says_repaired(&self) -> bool {
        self.text.lines().any(|line| line == "repaired")
    }
}

/// The subcommand of nodes with all roles, with which their names begin.
pub const ALL_ROLES: &str = "all";

/// Whether the node of this name has the role.
pub fn has_role(node: &str, role: &str) -> bool {
    node.starts_with(role) || node.starts_with(ALL_ROLES)
}

/// One expression over the same samples, in Narthex and in Prometheus.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Comparison {
    pub expression: String,
    /// Points by labels.
    pub narthex: BTreeMap<String, Vec<(i64, f64)>>,
    pub prometheus: BTreeMap<String, Vec<(i64, f64)>>,
}

/// A range query with tasks and the result cache, between two without. Those that fail or warn are not recorded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Refresh {
    pub querier: String,
    pub stream: Stream,
    pub expression: String,
    /// Each step reads the samples of this time before it.
    pub window_ms: i64,
    /// When the first of the three was sent.
    pub sent_ms: i64,
    /// When the response to the last query arrived.
    pub answered_ms: i64,
    /// The number of points.
    pub compared: usize,
    pub differences: Vec<Difference>,
    /// Whether `explain` says that the query reads skeletons.
    #[serde(default)]
    pub has_skeletons: bool,
}

/// A point at which the two plain results agree, and the result between them differs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Difference {
    pub labels: String,
    pub at_ms: i64,
    pub plain: Option<f64>,
    pub found: Option<f64>,
}

/// The blocks of the cluster that are complete and not marked for deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Bucket {
    /// What promtool reads in them.
    pub samples: Vec<(SampleId, f64)>,
    /// Why promtool or Thanos cannot read blocks.
    pub defects: Vec<String>,
    pub merged_blocks: usize,
    /// Those of all tenants. promtool does not get them.
    #[serde(default)]
    pub parquet_blocks: usize,
    /// Objects in the block of another system that were added, changed or deleted.
    pub foreign_changes: Vec<String>,
}

/// A write of a named tenant that got 4xx.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RejectedWrite {
    pub tenant: String,
    pub status: u16,
    pub message: String,
}

/// The interval at which each replica of the HA pair has a sample.
pub const PAIR_STEP_MS: i64 = 1000;

/// Two replicas send one counter, and the owner stops again and again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Pair {
    /// The times of the samples that were acknowledged, and not with 202.
    pub stored_ms: Vec<i64>,
    /// The owners that the status has shown, one after the other.
    pub owners: Vec<String>,
    /// The start and end of each restart of a writer that is no fault of the schedule.
    #[serde(default)]
    pub restarts_ms: Vec<(i64, i64)>,
    /// The final samples, by labels. `None` without a complete result.
    pub end: Option<BTreeMap<String, Vec<(i64, f64)>>>,
}

/// The state after all faults and writes have ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct End {
    /// When the faults and writes ended.
    pub calm_ms: i64,
    /// Each stream in full, from each querier.
    pub reads: Vec<Read>,
    /// The samples that Prometheus holds.
    pub received: Vec<SampleId>,
    pub comparisons: Vec<Comparison>,
    pub bucket: Bucket,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    pub began_ms: i64,
    /// See [`super::Binaries::is_recent`].
    pub is_recent: bool,
    pub faults: Vec<Fault>,
    pub writes: Vec<Write>,
    /// For each querier in the order of time.
    pub reads: Vec<Read>,
    pub refreshes: Vec<Refresh>,
    pub deletions: Vec<Deletion>,
    pub notifications: Vec<Notification>,
    pub pages: Vec<Page>,
    /// In the order in which Prometheus got them.
    pub forwarded: Vec<Forwarded>,
    /// Whether Prometheus has read a request of remote write 2.0 as an empty one.
    #[serde(default)]
    pub receiver_lacks_version_2: bool,
    /// The last known value of each counter of rejected samples, in each process.
    #[serde(default)]
    pub refusal_counters: BTreeMap<String, BTreeMap<u32, f64>>,
    pub excesses: Vec<Excess>,
    pub exits: Vec<Exit>,
    /// Lines of logs that report a panic.
    pub panics: Vec<String>,
    pub readiness: Vec<Readiness>,
    /// The highest value of some counters on any node, by name.
    pub counters: BTreeMap<String, f64>,
    /// The writes, reads and last reads of each named tenant. A value is recorded without the tenant's offset.
    pub tenants: BTreeMap<String, History>,
    pub refusals: Vec<RejectedWrite>,
    /// How often the nodes got a broken file of tenants, and how many lines of their logs name its mistake.
    pub broken_reloads: usize,
    pub refused_reloads: usize,
    /// How often the cluster has given all named tenants other homes.
    #[serde(default)]
    pub home_changes: usize,
    pub pair: Pair,
    /// Changes of `--compactor.format`.
    pub format_switches: usize,
    /// Requests of stores for samples of [`Stream::Dense`] in Parquet blocks.
    pub parquet_reads: usize,
    /// `None` if the run did not get that far.
    pub end: Option<End>,
}

impl History {
    /// The samples of the writes that were acknowledged before a time.
    pub fn acknowledged(&self, before_ms: i64) -> impl Iterator<Item = SampleId> {
        let is_acknowledged = move |write: &&Write| write.acknowledged_ms.is_some_and(|at_ms| at_ms < before_ms);
        self.writes.iter().filter(is_acknowledged).flat_map(Write::samples)
    }

    pub fn is_beyond_retention(&self, sample: SampleId) -> bool {
        self.is_past_retention_of_cluster(sample) && !(self.is_recent && sample.series == KEPT_SERIES)
    }

    /// The samples in the last blocks that only `retention_by_series` has kept.
    pub fn kept_by_series(&self) -> usize {
        let is_kept = |id: SampleId| self.is_past_retention_of_cluster(id) && !self.is_beyond_retention(id);
        self.end.iter().flat_map(|end| &end.bucket.samples).filter(|(id, _)| is_kept(*id)).count()
    }

    fn is_past_retention_of_cluster(&self, sample: SampleId) -> bool {
        sample.at_ms < self.began_ms - RETENTION_DAYS * DAY_MS
    }

    /// Whether the retention or a deletion may have removed the sample by this time.
    pub fn may_be_gone(&self, sample: SampleId, at_ms: i64) -> bool {
        let is_deleted = self.deletions.iter().any(|deletion| deletion.sent_ms <= at_ms && deletion.covers(sample));
        is_deleted || self.is_beyond_retention(sample)
    }

    pub fn tenant(&mut self, name: &str) -> &mut History {
        let History { began_ms, is_recent, .. } = *self;
        self.tenants.entry(name.to_owned()).or_insert_with(|| History { began_ms, is_recent, ..History::default() })
    }

    pub fn counter(&self, name: &str) -> f64 {
        self.counters.get(name).copied().unwrap_or(0.0)
    }
}

/// The history of a run, shared by its threads.
#[derive(Debug, Default)]
pub struct Recorder(Mutex<History>);

impl Recorder {
    pub fn lock(&self) -> MutexGuard<'_, History> {
        // The panic of another thread is reported when that thread is joined.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
