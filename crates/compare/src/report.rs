//! Prints the result of a comparison, as text or JSON.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use model::{DurationMs, date};
use serde_json::{Value, json};

use crate::check::{ComparisonVerdict, Latencies, RawSamples};
use crate::difference::Difference;
use crate::result::{PointValue, series_name};
use crate::scope::ComparisonScope;

/// The statuses, in the order of the summary.
const STATUSES: [&str; 5] = ["equal", "different", "empty", "failed", "skipped"];
/// *All* can expand to thousands of values. The JSON has the whole query.
const LINE_CHARS_MAX: usize = 500;

const EQUAL_SAMPLES: &str = "the raw samples of that point are equal. Either an operand drops an external label (see \
                             `check rules --require-label`), or the servers evaluate the query differently";

pub struct ComparisonReport {
    /// The URLs of Narthex and of the reference.
    pub(crate) urls: [String; 2],
    pub(crate) scope: ComparisonScope,
    pub(crate) tolerance: f64,
    pub(crate) queries: Vec<CheckedQuery>,
}

pub(crate) struct CheckedQuery {
    pub(crate) source: String,
    pub(crate) text: String,
    pub(crate) verdict: ComparisonVerdict,
    pub(crate) latencies: Option<Latencies>,
}

/// The overall result of a comparison: the first variant that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    Different,
    Failed,
    /// All queries were empty or skipped.
    NothingCompared,
    Equal,
}

impl ComparisonReport {
    pub fn conclusion(&self) -> Conclusion {
        match ["different", "failed", "equal"].map(|status| self.count(status) > 0) {
            [true, ..] => Conclusion::Different,
            [_, true, _] => Conclusion::Failed,
            [.., false] => Conclusion::NothingCompared,
            [.., true] => Conclusion::Equal,
        }
    }

    /// Lists different queries, and the reasons of skipped and failed ones.
    pub fn write_summary(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_reasons("skipped", out)?;
        self.write_reasons("failed", out)?;
        self.write_text(&["different"], out)
    }

    pub fn write_all_queries(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_text(&["equal", "empty", "skipped", "failed", "different"], out)
    }

    pub fn to_json(&self) -> Value {
        let latency = |of_server| {
            let [median, p99, total] = self.latency_statistics(of_server).map(|time| time.as_secs_f64());
            json!({"medianSeconds": median, "p99Seconds": p99, "totalSeconds": total})
        };
        json!({
            "narthex": {"url": self.urls[0], "latency": latency(|both| both.narthex)},
            "reference": {"url": self.urls[1], "latency": latency(|both| both.reference)},
            "match": self.scope.site_labels,
            "unstoredLabels": self.scope.unstored_labels,
            "ignoredLabels": self.scope.ignored_labels,
            "start": date::format(self.scope.start),
            "end": date::format(self.scope.end),
            "tolerance": self.tolerance,
            "counts": BTreeMap::from(STATUSES.map(|status| (status, self.count(status)))),
            "queries": Vec::from_iter(self.queries.iter().map(CheckedQuery::to_json)),
        })
    }

    fn write_text(&self, listed: &[&str], out: &mut dyn Write) -> io::Result<()> {
        for query in listed.iter().flat_map(|status| self.with_status(status)) {
            writeln!(out, "{}: {}", query.status(), printable(&query.source))?;
            for line in [query.text.clone()].into_iter().chain(query.reasons()).filter(|line| !line.is_empty()) {
                writeln!(out, "    {}", printable(&line))?;
            }
            writeln!(out)?;
        }
        self.write_scope(out)?;
        if self.queries.iter().any(|query| query.latencies.is_some()) {
            let describe = |of_server| {
                let [median, p99, total] = self.latency_statistics(of_server);
                format!("median {median:.1?}, 99th percentile {p99:.1?}, in all {total:.1?}")
            };
            writeln!(out, "latency of Narthex:       {}", describe(|both| both.narthex))?;
            writeln!(out, "latency of the reference: {}", describe(|both| both.reference))?;
        }
        let [equal, different, empty, failed, skipped] = STATUSES.map(|status| self.count(status));
        writeln!(out, "{equal} equal, {different} different, {empty} empty on both, {failed} failed, {skipped} skipped")
    }

    fn write_reasons(&self, status: &str, out: &mut dyn Write) -> io::Result<()> {
        let mut by_reason = BTreeMap::<String, Vec<&str>>::new();
        for query in self.with_status(status) {
            by_reason.entry(query.reasons().concat()).or_default().push(&query.source);
        }
        for (reason, sources) in &by_reason {
            let others = if sources.len() > 1 { format!(" and {} more", sources.len() - 1) } else { String::new() };
            writeln!(out, "{status}: {}{others}\n    {}\n", printable(sources[0]), printable(reason))?;
        }
        Ok(())
    }

    fn write_scope(&self, out: &mut dyn Write) -> io::Result<()> {
        let ComparisonScope { site_labels, unstored_labels, ignored_labels, start, end, .. } = &self.scope;
        writeln!(out, "Narthex: {}; the reference: {}", self.urls[0], self.urls[1])?;
        match site_labels.is_empty() {
            true => writeln!(out, "Narthex is not restricted to any external label")?,
            false => writeln!(out, "Narthex is restricted to {}", printable(&series_name(site_labels)))?,
        }
        if !unstored_labels.is_empty() {
            let labels = printable(&series_name(unstored_labels));
            writeln!(
                out,
                "Narthex does not store {labels}; unless that names a replica, check the tenant and remote write"
            )?;
        }
        if !ignored_labels.is_empty() {
            let names = Vec::from_iter(ignored_labels.iter().map(String::as_str)).join(", ");
            writeln!(out, "ignored labels: {}", printable(&names))?;
        }
        let length = DurationMs::secs((*end - *start).0 / 1000);
        writeln!(out, "samples of {length}, from {} to {}", date::format(*start), date::format(*end))?;
        if self.tolerance > 0.0 {
            writeln!(out, "values that differ by a share of up to {} count as equal", self.tolerance)?;
        }
        Ok(())
    }

    /// The median, the 99th percentile and the sum, of the queries with a result from both servers.
    fn latency_statistics(&self, of_server: fn(Latencies) -> Duration) -> [Duration; 3] {
        let mut all = Vec::from_iter(self.queries.iter().filter_map(|query| query.latencies.map(of_server)));
        all.sort_unstable();
        let percentile = |percent: usize| all.get(all.len() * percent / 100).copied().unwrap_or_default();
        [percentile(50), percentile(99), all.iter().sum()]
    }

    fn with_status(&self, status: &str) -> impl Iterator<Item = &CheckedQuery> {
        self.queries.iter().filter(move |query| query.status() == status)
    }

    fn count(&self, status: &str) -> usize {
        self.with_status(status).count()
    }
}

impl CheckedQuery {
    fn status(&self) -> &'static str {
        match self.verdict {
            ComparisonVerdict::Equal | ComparisonVerdict::EqualButForTies => "equal",
            ComparisonVerdict::Different { .. } => "different",
            ComparisonVerdict::Empty => "empty",
            ComparisonVerdict::Failed(_) => "failed",
            ComparisonVerdict::Skipped(_) => "skipped",
        }
    }

    fn reasons(&self) -> Vec<String> {
        match &self.verdict {
            ComparisonVerdict::Equal => Vec::new(),
            ComparisonVerdict::EqualButForTies => vec!["topk or bottomk breaks a tie differently".to_owned()],
            ComparisonVerdict::Empty => vec!["neither server has a result".to_owned()],
            ComparisonVerdict::Failed(reason) | ComparisonVerdict::Skipped(reason) => vec![reason.clone()],
            ComparisonVerdict::Different { difference, raw, warnings } => {
                let raw = match raw {
                    RawSamples::Equal => EQUAL_SAMPLES.to_owned(),
                    RawSamples::Different(difference) if difference.has_other_timestamps => format!(
                        "the raw samples have other timestamps, as those of another scraper or ruler do: {}",
                        series_name(&difference.labels)
                    ),
                    RawSamples::Different(difference) => {
                        format!("the raw samples differ too: {}", describe(difference))
                    }
                    RawSamples::Unknown(reason) => format!("the raw samples could not be compared: {reason}"),
                };
                [describe(difference), raw].into_iter().chain(warnings.iter().cloned()).collect()
            }
        }
    }

    fn to_json(&self) -> Value {
        let mut json = json!({"source": self.source, "query": self.text, "status": self.status()});
        json["reason"] = self.reasons().join("; ").into();
        if let Some(Latencies { narthex, reference }) = self.latencies {
            json["seconds"] = json!({"narthex": narthex.as_secs_f64(), "reference": reference.as_secs_f64()});
        }
        if let ComparisonVerdict::Different { difference, raw, .. } = &self.verdict {
            json["difference"] = json!({
                "labels": difference.labels,
                "time": date::format(difference.at),
                "narthex": texts(&difference.narthex),
                "reference": texts(&difference.reference),
                "seriesCount": difference.series_count,
                "rawSamples": match raw {
                    RawSamples::Equal => "equal",
                    RawSamples::Different(_) => "different",
                    RawSamples::Unknown(_) => "unknown",
                },
            });
        }
        json
    }
}

fn describe(difference: &Difference) -> String {
    let [narthex, reference] = [&difference.narthex, &difference.reference].map(|values| match values.len() {
        0 => "nothing".to_owned(),
        1 => values[0].to_string(),
        count => format!("{count} series that differ only in ignored labels"),
    });
    let others = match difference.series_count {
        1 => String::new(),
        count => format!(" ({count} series differ)"),
    };
    let at = date::format(difference.at);
    format!(
        "at {at}, Narthex has {narthex} and the reference {reference}{others} for {}",
        series_name(&difference.labels)
    )
}

fn texts(values: &[PointValue]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

/// One line without control characters.
fn printable(text: &str) -> String {
    let words = text.split(|c: char| c.is_control()).map(str::trim).filter(|part| !part.is_empty());
    let line = Vec::from_iter(words).join(" ");
    match line.char_indices().nth(LINE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}
