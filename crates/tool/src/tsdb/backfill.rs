//! `tsdb create-blocks-from rules`: evaluates recording rules over the past on a server, and writes the results as
//! blocks.

use std::fs;
use std::io;
use std::path::PathBuf;

use model::{DurationMs, LabelsBuilder, METRIC_NAME, SampleValue, TimeRange, TimestampMs};
use rules::{GroupDefinition, LoadOptions, RuleDefinition, TimeNs};
use ulid::Ulid;

use super::create::{BySeries, range_ms, write};
use super::{Stop, end, folder_of, reason, row, write_rows};
use crate::console::{CommandOutcome, Console};
use crate::files;
use crate::progress;
use crate::query::print::At;
use crate::query::{HttpSender, matrix, seconds, shown, time_or};

/// The default end is this long ago, because a server still holds newer samples in its head.
const END_AGO: DurationMs = DurationMs::hours(3);
/// Number of evaluations in one request. Servers reject more than 11,000.
const STEPS_MAX: i64 = 10_000;

/// Options of the command.
#[derive(Clone, Debug)]
pub struct OfflineBackfill {
    /// The server that has the samples which the rules read.
    pub url: String,
    pub files: Vec<String>,
    pub load: LoadOptions,
    /// Seconds since the Unix epoch, RFC 3339, or relative to `now`. `end` may be empty.
    pub start: String,
    pub end: String,
    pub now: TimestampMs,
    /// The data directory.
    pub output: PathBuf,
    /// Maximum time range of a block, as in [`Creation`](super::create::Creation).
    pub block_duration_max: DurationMs,
    pub human_readable: bool,
    pub quiet: bool,
}

/// Writes one block for each time range, with the series of all rules. A rule that fails stops no other. `name` returns
/// the name of each block.
pub fn run(
    backfill: &OfflineBackfill,
    send: HttpSender<'_>,
    name: &mut dyn FnMut() -> Ulid,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let made = backfill.create(send, name, console);
    end(made, console)
}

impl OfflineBackfill {
    fn create(
        &self,
        send: HttpSender<'_>,
        name: &mut dyn FnMut() -> Ulid,
        console: &mut Console<'_>,
    ) -> Result<(), Stop> {
        let whole = self.range()?;
        let groups = self.groups()?;
        let all = groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
        let mut rules: Vec<_> = all.filter(|(_, rule)| rule.alerting().is_none()).collect();
        let rule_count = rules.len();
        let rejected = |e| Stop::Message(format!("create output dir: mkdir {}: {}", self.output.display(), reason(&e)));
        fs::create_dir_all(&self.output).map_err(rejected)?;
        let folder = folder_of(&self.output);
        let range_ms = range_ms(self.block_duration_max);
        let mut with_header = true;
        for number in whole.mint.0.div_euclid(range_ms)..=(whole.maxt.0 - 1).div_euclid(range_ms) {
            let start = TimestampMs(number * range_ms);
            let end = TimestampMs((number + 1) * range_ms);
            let range = TimeRange::new(start.max(whole.mint), end.min(whole.maxt));
            let mut series = BySeries::new();
            for (group, rule) in std::mem::take(&mut rules) {
                match self.evaluate(group, rule, range, send, &mut series, console) {
                    Ok(()) => rules.push((group, rule)),
                    Err(Stop::Message(problem)) => {
                        writeln!(console.err, "rule importer error: {} {range}: {problem}", rule.name)?
                    }
                    Err(output) => return Err(output),
                }
            }
            if series.is_empty() {
                continue;
            }
            let name = name();
            let progress = progress::line_beside_stdout("writing a block", series.len() as u64);
            write(&folder, name, series, &progress)?;
            if !self.quiet {
                let folder = folder.join(name.to_string());
                let row = row(&folder, super::open(&folder)?.meta(), self.human_readable);
                write_rows(std::mem::take(&mut with_header), &[row], console.out)?;
            }
        }
        if rules.len() < rule_count { Err(Stop::Message("error importing rules".to_owned())) } else { Ok(()) }
    }

    fn range(&self) -> Result<TimeRange, Stop> {
        let time = |text, what| time_or(text, seconds((self.now - END_AGO).0), self.now, what).map_err(Stop::Message);
        let start = time(&self.start, "start")?.millis();
        let end = time(&self.end, "end")?.millis();
        if start >= end {
            return Err(Stop::Message("start time is not before end time".to_owned()));
        }
        // Schedules count in nanoseconds since the epoch.
        if start < 0 || end > i64::MAX / 2_000_000 {
            return Err(Stop::Message("the times must lie between 1970 and 2116".to_owned()));
        }
        Ok(TimeRange::new(TimestampMs(start), TimestampMs(end + 1)))
    }

    fn groups(&self) -> Result<Vec<GroupDefinition>, Stop> {
        let rejected = |problem: String| Stop::Message(format!("rule importer parse error: {problem}"));
        let mut groups = Vec::new();
        for file in &self.files {
            let loaded = rules::load(file, &files::read(file).map_err(rejected)?, &self.load);
            let first = |errors: Vec<_>| errors.first().map(ToString::to_string).unwrap_or_default();
            groups.extend(loaded.map_err(|errors| rejected(first(errors)))?.groups);
        }
        files::check_backfill(&groups).map_err(Stop::Message)?;
        Ok(groups)
    }

    /// Adds the samples that a server would have recorded in `range`.
    fn evaluate(
        &self,
        group: &GroupDefinition,
        rule: &RuleDefinition,
        range: TimeRange,
        send: HttpSender<'_>,
        into: &mut BySeries,
        console: &mut Console<'_>,
    ) -> Result<(), Stop> {
        let step = group.interval.0.max(1);
        let before = group.schedule().last(TimeNs::from(range.mint)).to_ms().0;
        let mut start = if before < range.mint.0 { before + step } else { before };
        while start < range.maxt.0 {
            let last = (start + (STEPS_MAX - 1) * step).min(range.maxt.0 - 1);
            let from = shown(seconds(start));
            let to = shown(seconds(last));
            let fields =
                vec![("query", rule.query.to_string()), ("start", from), ("end", to), ("step", format!("{step}ms"))];
            let (found, warnings) = matrix(&self.url, "/api/v1/query_range", &fields, send).map_err(Stop::Message)?;
            let has_histograms = found.iter().any(|series| !series.histograms.is_empty());
            let left_out = has_histograms.then(|| "native histograms are left out".to_owned());
            for warning in warnings.into_iter().chain(left_out) {
                writeln!(console.err, "query warning: {}: {warning}", rule.name)?;
            }
            for series in found.into_iter().filter(|series| !series.values.is_empty()) {
                let mut labels = LabelsBuilder::default();
                for (name, value) in series.metric.iter().chain(&rule.labels) {
                    labels.set(name, value);
                }
                labels.set(METRIC_NAME, &rule.name);
                #[expect(clippy::cast_possible_truncation, reason = "the time of a sample")]
                let samples =
                    series.values.into_iter().map(|At(at, v)| ((at * 1000.0).round() as i64, SampleValue::Float(v.0)));
                into.entry(labels.build()).or_default().extend(samples);
            }
            start += STEPS_MAX * step;
        }
        Ok(())
    }
}
