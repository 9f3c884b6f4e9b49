//! `backfill`: lets a server evaluate recording rules over the past, and uploads the results that it lacks as blocks.
//!
//! No state outlasts a run. Rules are evaluated at the multiples of their interval, so the next run finds what is done
//! in the stored series.

mod differences;
mod evaluation;
mod order;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use model::{DurationMs, Labels, Matcher, TimeRange, TimestampMs, date};
use rules::{GroupDefinition, LoadOptions, RuleDefinition};
use sample_transfer::{BlockBuilder, Connection, ScratchFolder, TransferProgress};
use serde_json::Value;
use ulid::Ulid;

use crate::console::{CommandOutcome, Console};
use crate::files;
use evaluation::{RuleEvaluation, stored_samples};

/// Pause between two reads of a sample that queries do not see yet.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How far back the newest live result of a rule is looked for.
const LIVE_LOOKBACK: DurationMs = DurationMs::hours(1);

#[derive(Clone, Debug)]
pub struct OnlineBackfill {
    pub files: Vec<String>,
    pub load: LoadOptions,
    pub start: TimestampMs,
    pub end: TimestampMs,
    pub now: TimestampMs,
    /// How long queries may take to see an uploaded block.
    pub compare_timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Input(String),
    #[error(transparent)]
    Transfer(#[from] sample_transfer::Error),
    #[error("read the response of the server")]
    Response(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the server does not return native histograms exactly: upgrade it")]
    OldServer,
    #[error("the result for {labels} at {} is no valid histogram", date::format(*.at))]
    Histogram { labels: Labels, at: TimestampMs, source: model::HistogramError },
    #[error("two series of the result become {labels} at {}", date::format(*.at))]
    Duplicate { labels: Labels, at: TimestampMs },
    #[error("rule {name}")]
    Rule { name: String, source: Box<Error> },
    #[error("queries do not see the stored samples of {0} within --compare-timeout; run the command again")]
    NotVisible(Labels),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A sample of an uploaded block.
struct Probe {
    labels: Labels,
    at: TimestampMs,
}

impl OnlineBackfill {
    pub fn run(&self, server: &Connection, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        match self.fill(server, console) {
            Ok(()) => Ok(CommandOutcome::Good),
            Err(error) => console.fail(format!("FAILED: {}", storage::chain(&error))),
        }
    }

    fn fill(&self, server: &Connection, console: &mut Console<'_>) -> Result<(), Error> {
        let groups = self.groups()?;
        let levels = order::levels(&groups).map_err(Error::Input)?;
        let range = self.range(server, console)?;
        let loaded = sample_transfer::api_data(server, "/api/v1/rules?type=record")?;
        let scratch = ScratchFolder::new(&std::env::temp_dir())?;
        for level in levels {
            let mut evaluations = Vec::new();
            for (group, rule) in level {
                evaluations.push(self.plan(server, group, rule, &loaded, range, console)?);
            }
            let probes = store(server, &mut evaluations, range, scratch.path())?;
            self.until_visible(server, &probes)?;
            for RuleEvaluation { rule, new_samples, old_samples, differences, .. } in evaluations {
                writeln!(console.out, "{}: {new_samples} samples stored, {old_samples} were there before", rule.name)?;
                differences.report(rule, server, console)?;
                if new_samples + old_samples == 0 {
                    writeln!(console.err, "{} has no result in this time: check its query, and the tenant", rule.name)?;
                }
            }
        }
        Ok(())
    }

    fn groups(&self) -> Result<Vec<GroupDefinition>, Error> {
        let mut groups = Vec::new();
        for file in &self.files {
            groups.extend(
                files::rule_groups(file, &self.load).map_err(Error::Input)?.into_iter().map(|(group, _)| group),
            );
        }
        files::check_backfill(&groups).map_err(Error::Input)?;
        Ok(groups)
    }

    /// Leaves out the future, and what the retention would remove.
    fn range(&self, server: &Connection, console: &mut Console<'_>) -> Result<TimeRange, Error> {
        let mut start = self.start.max(TimestampMs(0));
        let end = self.end.min(self.now);
        let limits = match sample_transfer::upload_limits(server) {
            // Other errors of the first request mean a wrong URL, token or flag, so they end the command at once.
            Err(sample_transfer::Error::Rejected { status: 503, .. }) => {
                sample_transfer::with_retries(&TransferProgress::new("backfill", 0, ""), || {
                    sample_transfer::upload_limits(server)
                })?
            }
            limits => limits?,
        };
        if let Some(retention) = limits.retention.filter(|kept| start < self.now - *kept) {
            start = self.now - retention;
            writeln!(console.err, "the retention is {retention}, so the results begin at {}", date::format(start))?;
        }
        if start >= end {
            return Err(Error::Input(
                "--start must be in the past, and --end after it and within the retention".to_owned(),
            ));
        }
        Ok(TimeRange::new(start, end))
    }

    /// A rule that the server has loaded takes its interval from there, and ends at its newest live result.
    fn plan<'a>(
        &self,
        server: &'a Connection,
        group: &GroupDefinition,
        rule: &'a RuleDefinition,
        loaded: &Value,
        range: TimeRange,
        console: &mut Console<'_>,
    ) -> Result<RuleEvaluation<'a>, Error> {
        let is_same = |live: &&Value| live["name"] == *rule.name && live["query"] == *rule.query;
        let mut loaded_groups = loaded["groups"].as_array().into_iter().flatten();
        let live = loaded_groups.find_map(|group| Some((group, group["rules"].as_array()?.iter().find(is_same)?)));
        let end = range.maxt.min(self.now - group.query_offset.unwrap_or_default());
        let Some((live_group, live_rule)) = live else {
            writeln!(console.err, "{} is not loaded. If you load it later, run this again to leave no gap", rule.name)?;
            let mut evaluation = RuleEvaluation::new(server, rule, group.interval, end);
            evaluation.is_loaded = false;
            return Ok(evaluation);
        };
        let interval = live_group["interval"].as_f64().map(|seconds| DurationMs((seconds * 1000.0).round() as i64));
        let mut newest = None;
        if live_rule["health"] == "ok" {
            let recent = TimeRange::new(self.now - LIVE_LOOKBACK, self.now);
            newest = stored_samples(server, evaluation::selector(rule), recent)?
                .into_values()
                .flatten()
                .map(|(at, _)| at)
                .max();
        }
        let end = newest.map_or(end, |newest| end.min(TimestampMs(newest + 1)));
        Ok(RuleEvaluation::new(server, rule, interval.unwrap_or(group.interval), end))
    }

    /// In a cluster, queries see a block when a store has listed it. The next level of rules must wait for that.
    fn until_visible(&self, server: &Connection, probes: &[Probe]) -> Result<(), Error> {
        let deadline = Instant::now() + self.compare_timeout;
        let mut progress =
            TransferProgress::new("waiting for queries to see the blocks", probes.len() as u64, "blocks");
        for Probe { labels, at } in probes {
            let selector = Vec::from_iter(labels.iter().map(|label| Matcher::equal(label.name, label.value)));
            let range = TimeRange::new(*at, *at + DurationMs(1));
            while !stored_samples(server, selector.clone(), range)?.contains_key(labels) {
                if Instant::now() > deadline {
                    return Err(Error::NotVisible(labels.clone()));
                }
                progress.advance(0, 0);
                std::thread::sleep(POLL_INTERVAL);
            }
            progress.advance(1, 1);
        }
        if !probes.is_empty() {
            let limits = sample_transfer::with_retries(&progress, || sample_transfer::upload_limits(server))?;
            std::thread::sleep(limits.spreads_within);
        }
        Ok(())
    }
}

/// Uploads a block for each day with new results of rules that do not read each other.
fn store(
    server: &Connection,
    evaluations: &mut [RuleEvaluation<'_>],
    range: TimeRange,
    scratch: &Path,
) -> Result<Vec<Probe>, Error> {
    let steps = sample_transfer::days(range).count() * evaluations.len();
    let mut progress = TransferProgress::new("backfill", steps as u64, "samples");
    let mut probes = Vec::new();
    for day in sample_transfer::days(range) {
        // Each block gets a new name, so that results which were deleted can be computed again.
        let name = Ulid::generate();
        let mut block = BlockBuilder::new(scratch, name)?;
        let mut probe = None;
        for evaluation in &mut *evaluations {
            let added = evaluation.add_to(&mut block, day, &mut progress);
            probe = added.map_err(|e| Error::Rule { name: evaluation.rule.name.clone(), source: e.into() })?.or(probe);
            progress.advance(1, 0);
        }
        if let Some(meta) = block.finish()? {
            let folder = scratch.join(name.to_string());
            sample_transfer::upload(server, &folder, &meta, None, &progress)?;
            std::fs::remove_dir_all(folder)?;
            probes.extend(probe);
        }
    }
    Ok(probes)
}
