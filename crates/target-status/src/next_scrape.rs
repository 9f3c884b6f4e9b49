//! The next scrape of a target, with the fate of each line. Nodes and users get the same JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::SampleRejectionReason;

/// Selects a target, and lines of its response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NextScrapeRequest {
    pub scrape_pool: String,
    /// Some or all labels of the target.
    pub labels: BTreeMap<String, String>,
    /// Empty for any URL.
    pub scrape_url: String,
    /// Only the lines that contain this text are listed.
    pub search: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NextScrape {
    pub scrape_url: String,
    /// The labels of the target.
    pub labels: BTreeMap<String, String>,
    /// The time of the scrape, in RFC 3339 format.
    pub time: String,
    /// Why no sample was stored. Empty if the scrape and its write succeeded.
    pub error: String,
    /// Samples that storage rejected in a write that this scrape shared with others. They may be listed as stored.
    pub write_refusals: Vec<String>,
    /// The number of all lines that match the search, by fate.
    pub counts: BTreeMap<SampleFate, u64>,
    /// The first matching lines of each fate, in the order of the response.
    pub lines: Vec<ScrapedLine>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SampleFate {
    Stored,
    /// Another line has the same series and time, so only one value is stored.
    Mixed,
    /// `metric_relabel_configs` dropped the line.
    Dropped,
    Refused,
    /// The line fails the scrape.
    Invalid,
    /// The line is valid, but the scrape or its write failed.
    Discarded,
    /// The fates of later versions.
    #[serde(other)]
    Other,
}

/// A line with a sample, or one that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrapedLine {
    /// The line number, counted from 1.
    pub number: usize,
    pub text: String,
    pub fate: SampleFate,
    /// The labels after relabelling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<String>,
    /// The rule that dropped the line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<DroppingRule>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<SampleRejectionReason>,
    /// Why the line is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppingRule {
    /// The rule's index in `metric_relabel_configs`.
    pub index: usize,
    /// The rule as text, such as `drop __name__ =~ go_.*`.
    pub text: String,
}
