//! Details about jobs and scrapes that Prometheus' API lacks. Nodes and users get the same JSON.

use serde::{Deserialize, Serialize};

/// Maximum number of entries in each list of a [`JobStatus`].
pub const JOB_EXAMPLES_MAX: usize = 10;

/// What has become of the targets that discovery found for a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobStatus {
    /// The targets before relabelling.
    pub found: u64,
    /// The targets that relabelling kept, but that cannot be scraped.
    pub refused: u64,
    pub refused_examples: Vec<RejectedTarget>,
    pub discovery_errors: Vec<String>,
    /// Whether a mechanism has not looked for targets yet.
    pub is_discovering: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedTarget {
    /// The group of the target, such as `file:index`.
    pub source: String,
    pub error: String,
}

impl JobStatus {
    /// Adds the view of another scraper. Each scraper discovers all targets, so the numbers are not added.
    pub(crate) fn merge(&mut self, other: JobStatus) {
        if (other.found, other.refused) > (self.found, self.refused) {
            self.found = other.found;
            self.refused = other.refused;
            self.refused_examples = other.refused_examples;
        }
        self.discovery_errors.extend(other.discovery_errors);
        self.discovery_errors.sort_unstable();
        self.discovery_errors.dedup();
        self.discovery_errors.truncate(JOB_EXAMPLES_MAX);
        self.is_discovering |= other.is_discovering;
    }
}

/// What went wrong in the last scrape of a target, or with its scraper.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScrapeDetails {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_kind: Option<ScrapeErrorKind>,
    /// The line of the response that cannot be parsed, counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_line: Option<usize>,
    /// That line, or the start of a response that has no metrics. It can hold secrets, so only operators may see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_response: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_samples: Vec<RejectedSamples>,
    /// The silent scraper that owns the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub covering_for: Option<String>,
}

/// Why a scrape failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ScrapeErrorKind {
    /// The name of the host was not resolved.
    Lookup,
    ConnectionRefused,
    Unreachable,
    Timeout,
    Tls,
    Proxy,
    /// The connection ended early, or the peer does not speak HTTP.
    Connection,
    /// A file or token that the request needs is not available.
    Credentials,
    /// Status 401 or 403.
    AccessDenied,
    /// Status 404.
    NotFound,
    /// Any other status but 200.
    HttpStatus,
    /// The response starts like HTML.
    WebPage,
    ContentType,
    InvalidLine,
    /// The labels of a series are invalid, before or after relabelling.
    InvalidSeries,
    /// The compression, a protobuf message, a histogram or the end of the response is invalid.
    InvalidBody,
    /// The scrape exceeded a limit of the job.
    Limit,
    /// The scraper has no memory for the response.
    Memory,
    /// The only node that reaches the target is down.
    NodeDown,
    /// Any other error, including the kinds of later versions.
    #[serde(other)]
    Other,
}

/// The samples of one scrape that were not stored for one reason, although the scrape succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedSamples {
    pub reason: SampleRejectionReason,
    pub count: u64,
    /// The labels of one of their series.
    pub example: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SampleRejectionReason {
    /// The series already has a value for that time.
    Duplicate,
    /// The series has a newer sample.
    OutOfOrder,
    TooOld,
    TooFarInFuture,
    /// The series is new, and the ingesters have no capacity for it.
    SeriesLimit,
    /// The reasons of later versions.
    #[serde(other)]
    Other,
}
