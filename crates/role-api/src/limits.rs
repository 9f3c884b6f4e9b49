//! How much of its series limits an ingester uses.

use model::{TenantId, TimestampMs};

/// The series of an ingester and their limits. A limit of 0 means unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitStatus {
    /// Series in the partitions that its group owns.
    pub series: u64,
    /// The group's share of `--storage.max-series`.
    pub series_max: u64,
    /// Estimated memory of all its series.
    pub bytes: u64,
    /// The memory that its series may take.
    pub bytes_max: u64,
    /// Metrics with rejected series, the most rejected first.
    pub rejected: Vec<RejectedMetric>,
}

/// What an ingester holds of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantStatus {
    /// The name under which its data is stored.
    pub tenant: TenantId,
    /// Series in the partitions that the group owns.
    pub series: u64,
    /// Exemplars in its memory.
    pub exemplars: u64,
    /// Metric families with metadata.
    pub metadata: u64,
    /// Metrics with rejected series, the most rejected first.
    pub rejected: Vec<RejectedMetric>,
}

/// A metric of a job whose new series were rejected recently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedMetric {
    /// The value of the label `job`.
    pub job: String,
    /// The name of the metric.
    pub metric: String,
    /// The label with the most values. Empty if none has many.
    pub label: String,
    /// Number of the metric's series that the ingester holds.
    pub series: u64,
    /// How often one of the metric's series was rejected.
    pub rejections: u64,
    /// When a series was last rejected.
    pub last_rejected: TimestampMs,
    /// The message that senders get.
    pub why: String,
}
