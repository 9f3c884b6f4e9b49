//! Prints the result of a comparison, as text or JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use model::{DurationMs, METRIC_NAME, date};
use serde_json::{Value, json};

use crate::check::{ComparisonVerdict, Latencies, RawSamples};
use crate::difference::Difference;
use crate::files::FileError;
use crate::reason::SkipReason;
use crate::result::{PointValue, series_name};
use crate::scope::ComparisonScope;
use crate::series::SeriesDifference;

/// *All* can expand to thousands of values. The JSON has the whole query.
const LINE_CHARS_MAX: usize = 500;
/// The summary names this many readers of a metric.
const READERS_MAX: usize = 10;

const NATIVE_HISTOGRAMS: &str = "these are native histograms, so set `send_native_histograms: true` in `remote_write`";
const EQUAL_SAMPLES: &str = "the raw samples of that point are equal. Either an operand drops an external label (see \
                             `check rules --require-label`), or the servers evaluate the query differently";

pub struct ComparisonReport {
    /// The URLs of Narthex and of the reference.
    pub(crate) urls: [String; 2],
    pub(crate) scope: ComparisonScope,
    pub(crate) tolerance: f64,
    pub(crate) queries: Vec<CheckedQuery>,
    /// The number of distinct selectors.
    pub(crate) selector_count: usize,
    /// Excludes the selectors that find no series on either server, and those that fail.
    pub(crate) compared_selector_count: usize,
    pub(crate) metrics: BTreeMap<String, DifferingMetric>,
    pub(crate) file_errors: Vec<FileError>,
}

/// A metric with series that only one server has.
#[derive(Default)]
pub(crate) struct DifferingMetric {
    /// That of the selector with the most such series.
    difference: SeriesDifference,
    /// The panels, rules and variables that read such series.
    readers: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Equal,
    Different,
    Empty,
    Failed,
    Skipped,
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
    /// A query failed, or a file cannot be read.
    Failed,
    /// All queries were skipped, or found no series.
    NothingCompared,
    Equal,
}

impl ComparisonReport {
    pub fn conclusion(&self) -> Conclusion {
        if self.count(Status::Different) > 0 || !self.metrics.is_empty() {
            Conclusion::Different
        } else if self.count(Status::Failed) > 0 || !self.file_errors.is_empty() {
            Conclusion::Failed
        } else if self.compared_count() == 0 {
            Conclusion::NothingCompared
        } else {
            Conclusion::Equal
        }
    }

    /// Lists different queries and metrics, and the reasons of skipped and failed queries.
    pub fn write_summary(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_header(out)?;
        self.write_reasons(Status::Skipped, out)?;
        self.write_reasons(Status::Failed, out)?;
        for query in self.with_status(Status::Different).filter(|query| !self.is_explained_by_metric(query)) {
            query.write(out)?;
        }
        self.write_footer(READERS_MAX, out)
    }

    pub fn write_all_queries(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_header(out)?;
        for status in [Status::Equal, Status::Empty, Status::Skipped, Status::Failed, Status::Different] {
            self.with_status(status).try_for_each(|query| query.write(out))?;
        }
        self.write_footer(usize::MAX, out)
    }

    pub fn to_json(&self) -> Value {
        let mut json = json!({
            "narthex": {"url": self.urls[0]},
            "reference": {"url": self.urls[1]},
            "match": self.scope.site_labels,
            "unstoredLabels": self.scope.unstored_labels,
            "ignoredLabels": self.scope.ignored_labels,
            "start": date::format(self.scope.start),
            "end": date::format(self.scope.end),
            "tolerance": self.tolerance,
            "coverage": {
                "queries": self.queries.len(),
                "comparedQueries": self.compared_count(),
                "skippedForVariable": self.variable_skip_count(),
                "selectors": self.selector_count,
                "comparedSelectors": self.compared_selector_count,
            },
            "counts": BTreeMap::from(Status::ALL.map(|status| (status.name(), self.count(status)))),
            "unreadableFiles": Vec::from_iter(self.file_errors.iter().map(ToString::to_string)),
            "differentMetrics": Vec::from_iter(self.metrics.iter().map(|(name, metric)| metric.to_json(name))),
            "queries": Vec::from_iter(self.queries.iter().map(CheckedQuery::to_json)),
        });
        for (server, times) in ["narthex", "reference"].into_iter().zip(self.latency_statistics().into_iter().flatten())
        {
            let [median, p99, total] = times.map(|time| time.as_secs_f64());
            json[server]["latency"] = json!({"medianSeconds": median, "p99Seconds": p99, "totalSeconds": total});
        }
        json
    }

    fn write_header(&self, out: &mut dyn Write) -> io::Result<()> {
        let (compared, all) = (self.compared_count(), self.queries.len());
        write!(out, "compared {compared} of {all} queries ({} %), ", compared * 100 / all.max(1))?;
        writeln!(out, "and the series of {} of {} selectors", self.compared_selector_count, self.selector_count)?;
        if self.variable_skip_count() > 0 {
            writeln!(out, "skipped for a variable: {} of the queries", self.variable_skip_count())?;
        }
        self.write_scope(out)?;
        let servers = ["Narthex:      ", "the reference:"];
        for (server, [median, p99, total]) in servers.into_iter().zip(self.latency_statistics().into_iter().flatten()) {
            writeln!(out, "latency of {server} median {median:.1?}, 99th percentile {p99:.1?}, in all {total:.1?}")?;
        }
        writeln!(out)
    }

    fn write_footer(&self, readers_max: usize, out: &mut dyn Write) -> io::Result<()> {
        for (name, metric) in &self.metrics {
            let readers = metric.readers.iter().take(readers_max).map(|reader| format!("read by {reader}"));
            let others = metric.readers.len().saturating_sub(readers_max);
            let others = (others > 0).then(|| format!("and {others} more, which --verbose lists"));
            write_item("different series", name, metric.reasons().into_iter().chain(readers).chain(others), out)?;
        }
        for error in &self.file_errors {
            write_item("unreadable", &error.to_string(), [], out)?;
        }
        let [equal, different, empty, failed, skipped] = Status::ALL.map(|status| self.count(status));
        write!(out, "{equal} equal, {different} different, {empty} empty on both, {failed} failed, {skipped} skipped")?;
        match self.file_errors.len() {
            0 => writeln!(out),
            count => writeln!(out, "; unreadable files: {count}"),
        }
    }

    fn write_reasons(&self, status: Status, out: &mut dyn Write) -> io::Result<()> {
        let mut by_reason = BTreeMap::<String, Vec<&str>>::new();
        for query in self.with_status(status) {
            by_reason.entry(query.reasons().concat()).or_default().push(&query.source);
        }
        for (reason, sources) in by_reason {
            let others = if sources.len() > 1 { format!(" and {} more", sources.len() - 1) } else { String::new() };
            write_item(status.name(), &format!("{}{others}", sources[0]), [reason], out)?;
        }
        Ok(())
    }

    /// Whether the query differs by series that the entry of their metric lists.
    fn is_explained_by_metric(&self, query: &CheckedQuery) -> bool {
        match &query.verdict {
            ComparisonVerdict::DifferentSeries(_) => true,
            ComparisonVerdict::Different { raw: RawSamples::Different(raw), .. } if raw.is_on_one_side => {
                let metric = raw.labels.get(METRIC_NAME).and_then(|name| self.metrics.get(name));
                metric.is_some_and(|metric| metric.readers.contains(&query.source))
            }
            _ => false,
        }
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

    /// The median, the 99th percentile and the sum, for Narthex and for the reference. `None` without latencies.
    fn latency_statistics(&self) -> Option<[[Duration; 3]; 2]> {
        let of_server = |time: fn(Latencies) -> Duration| {
            let mut all = Vec::from_iter(self.queries.iter().filter_map(|query| query.latencies.map(time)));
            all.sort_unstable();
            let percentile = |percent: usize| all.get(all.len() * percent / 100).copied();
            Some([percentile(50)?, percentile(99)?, all.iter().sum()])
        };
        Some([of_server(|both| both.narthex)?, of_server(|both| both.reference)?])
    }

    fn with_status(&self, status: Status) -> impl Iterator<Item = &CheckedQuery> {
        self.queries.iter().filter(move |query| query.status() == status)
    }

    fn count(&self, status: Status) -> usize {
        self.with_status(status).count()
    }

    /// The queries with a result, and the empty ones that read series.
    fn compared_count(&self) -> usize {
        let has_series = |query: &&CheckedQuery| matches!(query.verdict, ComparisonVerdict::EmptyWithEqualSeries);
        self.count(Status::Equal) + self.count(Status::Different) + self.queries.iter().filter(has_series).count()
    }

    fn variable_skip_count(&self) -> usize {
        let verdicts = self.queries.iter().map(|query| &query.verdict);
        verdicts.filter(|verdict| matches!(verdict, ComparisonVerdict::Skipped(SkipReason::Variable(_)))).count()
    }
}

impl Status {
    /// In the order of the last line.
    const ALL: [Status; 5] = [Status::Equal, Status::Different, Status::Empty, Status::Failed, Status::Skipped];

    fn name(self) -> &'static str {
        match self {
            Status::Equal => "equal",
            Status::Different => "different",
            Status::Empty => "empty",
            Status::Failed => "failed",
            Status::Skipped => "skipped",
        }
    }
}

impl DifferingMetric {
    pub(crate) fn add(&mut self, difference: &SeriesDifference, reader: &str) {
        if difference.count() > self.difference.count() {
            self.difference = difference.clone();
        }
        self.readers.insert(reader.to_owned());
    }

    fn reasons(&self) -> Vec<String> {
        let SeriesDifference { window, reference_count, missing_count, extra_count, example, .. } = &self.difference;
        let missing = (*missing_count > 0).then(|| format!("lacks {missing_count} of {reference_count} series"));
        let extra = (*extra_count > 0).then(|| format!("has {extra_count} series that the reference lacks"));
        let counts = Vec::from_iter(missing.into_iter().chain(extra)).join(", and ");
        let example = if example.len() > 1 { format!(", such as {}", series_name(example)) } else { String::new() };
        let hint = self.difference.lacks_native_histograms.then(|| NATIVE_HISTOGRAMS.to_owned());
        [format!("in the last {window}, Narthex {counts}{example}")].into_iter().chain(hint).collect()
    }

    fn to_json(&self, name: &str) -> Value {
        json!({
            "metric": name,
            "missingSeries": self.difference.missing_count,
            "extraSeries": self.difference.extra_count,
            "example": self.difference.example,
            "reason": self.reasons().join("; "),
            "readBy": self.readers,
        })
    }
}

impl CheckedQuery {
    pub(crate) fn status(&self) -> Status {
        match self.verdict {
            ComparisonVerdict::Equal | ComparisonVerdict::EqualButForTies => Status::Equal,
            ComparisonVerdict::Different { .. } | ComparisonVerdict::DifferentSeries(_) => Status::Different,
            ComparisonVerdict::Empty | ComparisonVerdict::EmptyWithEqualSeries => Status::Empty,
            ComparisonVerdict::Failed(_) => Status::Failed,
            ComparisonVerdict::Skipped(_) => Status::Skipped,
        }
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_item(self.status().name(), &self.source, [self.text.clone()].into_iter().chain(self.reasons()), out)
    }

    fn reasons(&self) -> Vec<String> {
        match &self.verdict {
            ComparisonVerdict::Equal => Vec::new(),
            ComparisonVerdict::EqualButForTies => vec!["topk or bottomk breaks a tie differently".to_owned()],
            ComparisonVerdict::Empty => vec!["neither server has a result".to_owned()],
            ComparisonVerdict::EmptyWithEqualSeries => {
                vec!["neither server has a result, and both have the same series for it".to_owned()]
            }
            ComparisonVerdict::DifferentSeries(metrics) => {
                let metrics = Vec::from_iter(metrics.iter().map(String::as_str)).join(", ");
                vec![format!("it reads series that only one server has, of {metrics}")]
            }
            ComparisonVerdict::Failed(failure) => vec![failure.to_string()],
            ComparisonVerdict::Skipped(reason) => vec![reason.to_string()],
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
        let mut json = json!({"source": self.source, "query": self.text, "status": self.status().name()});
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

fn write_item(kind: &str, title: &str, lines: impl IntoIterator<Item = String>, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{kind}: {}", printable(title))?;
    for line in lines.into_iter().filter(|line| !line.is_empty()) {
        writeln!(out, "    {}", printable(&line))?;
    }
    writeln!(out)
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
