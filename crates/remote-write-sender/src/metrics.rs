//! Metrics with Prometheus' names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use remote_write_queue::{DroppedCounts, ItemCounts, Position, QueueReport};

/// Upper bounds of the duration buckets, in seconds: Prometheus' default, and some for slow stores.
const DURATION_BOUNDS: [f64; 15] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 60.0, 120.0, 300.0];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct EntryLabels {
    /// The name of the entry, or a hash of its URL.
    remote_name: String,
    /// The URL without password.
    url: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DroppedLabels {
    reason: &'static str,
    remote_name: String,
    url: String,
}

/// Why samples were not sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UnsentReason {
    /// Older than `sample_age_limit`.
    TooOld,
    /// A rule drops the series.
    ByRules,
    UnknownSeries,
    CustomBuckets,
    /// The destination was unavailable for so long that its backlog in the WAL exceeded the limit.
    Backlog,
}

impl UnsentReason {
    const ALL: [UnsentReason; 5] = [
        UnsentReason::TooOld,
        UnsentReason::ByRules,
        UnsentReason::UnknownSeries,
        UnsentReason::CustomBuckets,
        UnsentReason::Backlog,
    ];

    /// The label value. All but `backlog_limit` are those of Prometheus.
    fn as_str(self) -> &'static str {
        match self {
            UnsentReason::TooOld => "too_old",
            UnsentReason::ByRules => "dropped_series",
            UnsentReason::UnknownSeries => "unintentionally_dropped_series",
            UnsentReason::CustomBuckets => "nhcb_in_rw1_not_supported",
            UnsentReason::Backlog => "backlog_limit",
        }
    }
}

type Seconds = Gauge<f64, AtomicU64>;

macro_rules! entry_metrics {
    (
        counters { $($counter:ident = $counter_name:literal, $counter_help:literal;)* }
        gauges { $($field:ident: $type:ty = $name:literal, $help:literal;)* }
    ) => {
        /// The metrics that each entry has.
        #[derive(Clone, Debug, Default)]
        struct Families {
            $($counter: Family<EntryLabels, Counter>,)*
            $($field: Family<EntryLabels, $type>,)*
        }

        impl Families {
            fn register(&self, r: &mut Registry) {
                $(r.register($counter_name, $counter_help, self.$counter.clone());)*
                $(r.register($name, $help, self.$field.clone());)*
            }

            fn remove_counters(&self, labels: &EntryLabels) {
                $(self.$counter.remove(labels);)*
            }

            fn remove_gauges(&self, labels: &EntryLabels) {
                $(self.$field.remove(labels);)*
            }
        }

        /// The metrics of one entry while it sends. Its gauges are removed when this is dropped.
        #[derive(Debug)]
        pub(crate) struct EntryMetrics {
            $(pub(crate) $counter: Counter,)*
            $(pub(crate) $field: $type,)*
            pub(crate) sent_batch_duration: Histogram,
            labels: EntryLabels,
            all: SenderMetrics,
        }

        impl SenderMetrics {
            /// The metrics of an entry. Labels must be unique.
            pub(crate) fn for_destination(&self, remote_name: &str, url: &str) -> EntryMetrics {
                let labels = EntryLabels { remote_name: remote_name.to_owned(), url: url.to_owned() };
                EntryMetrics {
                    $($counter: self.entries.$counter.get_or_create(&labels).clone(),)*
                    $($field: self.entries.$field.get_or_create(&labels).clone(),)*
                    sent_batch_duration: self.sent_batch_duration.get_or_create(&labels).clone(),
                    labels,
                    all: self.clone(),
                }
            }
        }
    };
}

entry_metrics! {
    counters {
        samples = "prometheus_remote_storage_samples", "Total number of samples sent to remote storage";
        exemplars = "prometheus_remote_storage_exemplars", "Total number of exemplars sent to remote storage";
        histograms = "prometheus_remote_storage_histograms", "Total number of histograms sent to remote storage";
        metadata = "prometheus_remote_storage_metadata", "Total number of metadata entries sent to remote storage";
        samples_failed = "prometheus_remote_storage_samples_failed", "Total number of samples which failed on send to remote storage, non-recoverable errors";
        exemplars_failed = "prometheus_remote_storage_exemplars_failed", "Total number of exemplars which failed on send to remote storage, non-recoverable errors";
        histograms_failed = "prometheus_remote_storage_histograms_failed", "Total number of histograms which failed on send to remote storage, non-recoverable errors";
        metadata_failed = "prometheus_remote_storage_metadata_failed", "Total number of metadata entries which failed on send to remote storage, non-recoverable errors";
        samples_retried = "prometheus_remote_storage_samples_retried", "Total number of samples which failed on send to remote storage but were retried because the send error was recoverable";
        exemplars_retried = "prometheus_remote_storage_exemplars_retried", "Total number of exemplars which failed on send to remote storage but were retried because the send error was recoverable";
        histograms_retried = "prometheus_remote_storage_histograms_retried", "Total number of histograms which failed on send to remote storage but were retried because the send error was recoverable";
        metadata_retried = "prometheus_remote_storage_metadata_retried", "Total number of metadata entries which failed on send to remote storage but were retried because the send error was recoverable";
        enqueue_retries = "prometheus_remote_storage_enqueue_retries", "Total number of times enqueue has failed because a shards queue was full";
        bytes = "prometheus_remote_storage_bytes", "The total number of bytes of data (not metadata) sent by the queue after compression";
        metadata_bytes = "prometheus_remote_storage_metadata_bytes", "The total number of bytes of metadata sent by the queue after compression";
        unconfirmed = "narthex_remote_write_unconfirmed_samples", "Samples, histograms and exemplars that the destination has rejected, and may have from an earlier request";
        lost_records = "narthex_forwarder_lost_records", "Records of the WAL that were corrupt or deleted before an entry of remote_write has read them";
    }
    gauges {
        samples_pending: Gauge = "prometheus_remote_storage_samples_pending", "The number of samples pending in the queues shards to be sent to the remote storage";
        exemplars_pending: Gauge = "prometheus_remote_storage_exemplars_pending", "The number of exemplars pending in the queues shards to be sent to the remote storage";
        histograms_pending: Gauge = "prometheus_remote_storage_histograms_pending", "The number of histograms pending in the queues shards to be sent to the remote storage";
        highest_timestamp: Seconds = "prometheus_remote_storage_queue_highest_timestamp_seconds", "Highest timestamp that waits to be sent or was sent, in seconds since epoch";
        highest_sent_timestamp: Seconds = "prometheus_remote_storage_queue_highest_sent_timestamp_seconds", "Highest timestamp successfully sent by this queue, in seconds since epoch";
        shards: Gauge = "prometheus_remote_storage_shards", "The number of shards used for parallel sending to the remote storage";
        shards_max: Gauge = "prometheus_remote_storage_shards_max", "The maximum number of shards that the queue is allowed to run";
        shards_min: Gauge = "prometheus_remote_storage_shards_min", "The minimum number of shards that the queue is allowed to run";
        shards_desired: Seconds = "prometheus_remote_storage_shards_desired", "The number of shards that the queues shard calculation wants to run based on the rate of samples in vs. samples out";
        shard_capacity: Gauge = "prometheus_remote_storage_shard_capacity", "The capacity of each shard of the queue used for parallel sending to the remote storage";
        samples_per_send_max: Gauge = "prometheus_remote_storage_max_samples_per_send", "The maximum number of samples to be sent, in a single request, to the remote storage";
        backlog_bytes: Gauge = "narthex_forwarder_backlog_bytes", "Size of the WAL that an entry of remote_write still has to send";
    }
}

/// The metrics of all entries. Clones share them.
#[derive(Clone, Debug)]
pub struct SenderMetrics {
    entries: Families,
    sent_batch_duration: Family<EntryLabels, Histogram>,
    samples_dropped: Family<DroppedLabels, Counter>,
    exemplars_dropped: Family<DroppedLabels, Counter>,
    histograms_dropped: Family<DroppedLabels, Counter>,
    samples_in: Counter,
    exemplars_in: Counter,
    histograms_in: Counter,
    pub(crate) highest_timestamp_in: Seconds,
    /// The WAL up to this position is counted in the `…_in` metrics. Several entries read the same WAL.
    counted: Arc<AtomicU64>,
}

impl Default for SenderMetrics {
    fn default() -> SenderMetrics {
        SenderMetrics {
            entries: Families::default(),
            sent_batch_duration: Family::new_with_constructor(|| Histogram::new(DURATION_BOUNDS)),
            samples_dropped: Family::default(),
            exemplars_dropped: Family::default(),
            histograms_dropped: Family::default(),
            samples_in: Counter::default(),
            exemplars_in: Counter::default(),
            histograms_in: Counter::default(),
            highest_timestamp_in: Seconds::default(),
            counted: Arc::default(),
        }
    }
}

impl SenderMetrics {
    pub fn register(&self, r: &mut Registry) {
        self.entries.register(r);
        let help = "Duration of send calls to the remote storage";
        r.register("prometheus_remote_storage_sent_batch_duration_seconds", help, self.sent_batch_duration.clone());
        let help =
            "Total number of samples which were dropped after being read from the WAL before being sent, by reason";
        r.register("prometheus_remote_storage_samples_dropped", help, self.samples_dropped.clone());
        let help =
            "Total number of exemplars which were dropped after being read from the WAL before being sent, by reason";
        r.register("prometheus_remote_storage_exemplars_dropped", help, self.exemplars_dropped.clone());
        let help =
            "Total number of histograms which were dropped after being read from the WAL before being sent, by reason";
        r.register("prometheus_remote_storage_histograms_dropped", help, self.histograms_dropped.clone());
        let help = "Samples in to remote storage, compare to samples out for queue managers";
        r.register("prometheus_remote_storage_samples_in", help, self.samples_in.clone());
        let help = "Exemplars in to remote storage, compare to exemplars out for queue managers";
        r.register("prometheus_remote_storage_exemplars_in", help, self.exemplars_in.clone());
        let help = "Histograms in to remote storage, compare to histograms out for queue managers";
        r.register("prometheus_remote_storage_histograms_in", help, self.histograms_in.clone());
        let help = "Highest timestamp that was stored, in seconds since epoch";
        r.register("prometheus_remote_storage_highest_timestamp_in_seconds", help, self.highest_timestamp_in.clone());
    }

    /// Removes the counters of an entry. They outlive its turn to send, so that no drop goes unnoticed.
    pub(crate) fn remove(&self, remote_name: &str, url: &str) {
        let labels = EntryLabels { remote_name: remote_name.to_owned(), url: url.to_owned() };
        self.entries.remove_counters(&labels);
        self.sent_batch_duration.remove(&labels);
        for labels in UnsentReason::ALL.map(|reason| labels.with_reason(reason)) {
            self.samples_dropped.remove(&labels);
            self.exemplars_dropped.remove(&labels);
            self.histograms_dropped.remove(&labels);
        }
    }

    /// Counts the contents of a WAL record, unless another entry has read it before.
    pub(crate) fn read(&self, position: Position, counts: ItemCounts) {
        if self.counted.fetch_max(position, Ordering::Relaxed) < position {
            self.samples_in.inc_by(counts.samples);
            self.exemplars_in.inc_by(counts.exemplars);
            self.histograms_in.inc_by(counts.histograms);
        }
    }
}

impl EntryMetrics {
    pub(crate) fn report(&self, report: QueueReport) {
        self.samples.inc_by(report.sent.samples);
        self.exemplars.inc_by(report.sent.exemplars);
        self.histograms.inc_by(report.sent.histograms);
        self.samples_retried.inc_by(report.retried.samples);
        self.exemplars_retried.inc_by(report.retried.exemplars);
        self.histograms_retried.inc_by(report.retried.histograms);
        self.samples_failed.inc_by(report.failed.samples);
        self.exemplars_failed.inc_by(report.failed.exemplars);
        self.histograms_failed.inc_by(report.failed.histograms);
        self.unconfirmed.inc_by(report.unconfirmed.total());
        self.dropped(UnsentReason::TooOld, report.too_old);
        if let Some(newest) = report.newest_sent {
            let seconds = (newest / 1000) as f64;
            self.highest_sent_timestamp.set(seconds.max(self.highest_sent_timestamp.get()));
        }
    }

    pub(crate) fn pending(&self, counts: ItemCounts) {
        let number = |n| i64::try_from(n).unwrap_or(i64::MAX);
        self.samples_pending.set(number(counts.samples));
        self.exemplars_pending.set(number(counts.exemplars));
        self.histograms_pending.set(number(counts.histograms));
    }

    pub(crate) fn selected(&self, dropped: DroppedCounts) {
        self.dropped(UnsentReason::ByRules, dropped.by_rules);
        self.dropped(UnsentReason::UnknownSeries, dropped.unknown_series);
        self.dropped(UnsentReason::CustomBuckets, dropped.custom_buckets);
    }

    pub(crate) fn dropped(&self, reason: UnsentReason, counts: ItemCounts) {
        let SenderMetrics { samples_dropped, exemplars_dropped, histograms_dropped, .. } = &self.all;
        let counters = [
            (samples_dropped, counts.samples),
            (exemplars_dropped, counts.exemplars),
            (histograms_dropped, counts.histograms),
        ];
        for (family, count) in counters.into_iter().filter(|(_, count)| *count > 0) {
            family.get_or_create(&self.labels.with_reason(reason)).inc_by(count);
        }
    }
}

impl EntryLabels {
    fn with_reason(&self, reason: UnsentReason) -> DroppedLabels {
        let EntryLabels { remote_name, url } = self.clone();
        DroppedLabels { reason: reason.as_str(), remote_name, url }
    }
}

impl Drop for EntryMetrics {
    fn drop(&mut self) {
        self.all.entries.remove_gauges(&self.labels);
    }
}
