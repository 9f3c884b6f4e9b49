//! `test rules`: evaluates rules with the series in a test file, and compares alerts and samples with the expected
//! ones. Source: `cmd/promtool/unittest.go`.

mod compare;
mod diff;
mod print;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use config::rule_files::UnknownKeys;
use config::rule_tests::{RuleTest, RuleTests, parse_rule_tests};
use model::quote::Quoted;
use model::text::go_duration;
use model::{DurationMs, Labels, TimestampMs};
use promql::numbers::parse_time;
use promql::{ParseOptions, parse_metric};
use promql_engine::promqltest::ScriptError;
use regexp::Regexp;
use rules::simulation::{Settings, Simulation};
use rules::{AlertState, LoadOptions, RuleGroupState, TimeNs, load};

use crate::console::{CommandOutcome, Console};
use crate::files;
use crate::junit::{self, JunitCase, Suite};
use compare::Fired;

/// Options of the command.
#[derive(Clone, Debug)]
pub struct TestOptions {
    /// Patterns for the names of tests to run. Without any, all tests run.
    pub run: Vec<String>,
    /// Whether to print differing alerts as a coloured diff.
    pub diff: bool,
    /// Whether to print all samples.
    pub debug: bool,
    /// What to do with unknown keys in rule files.
    pub unknown_keys: UnknownKeys,
    /// The enabled features of PromQL.
    pub promql: ParseOptions,
    /// The current time, for the JUnit XML.
    pub now: TimestampMs,
}

/// The results of all files.
#[derive(Debug)]
pub struct Tested {
    pub outcome: CommandOutcome,
    /// The results as JUnit XML.
    pub junit: String,
}

pub fn run(files: &[String], options: &TestOptions, console: &mut Console<'_>) -> io::Result<Tested> {
    let chosen = match options.run.is_empty() {
        true => None,
        false => match Regexp::unanchored(&options.run.join("|")) {
            Ok(regexp) => Some(regexp),
            Err(e) => {
                writeln!(console.err, "--run: {e}")?;
                return Ok(Tested { outcome: CommandOutcome::Failed, junit: junit::document(&[]) });
            }
        },
    };
    let mut outcome = CommandOutcome::Good;
    let mut suites = Vec::new();
    for file in files {
        let mut suite = Suite { name: file.clone(), ..Suite::default() };
        let errors = run_file(file, chosen.as_ref(), options, &mut suite, console)?;
        suites.push(suite);
        if errors.is_empty() {
            writeln!(console.out, "  SUCCESS\n")?;
            continue;
        }
        outcome = CommandOutcome::Failed;
        writeln!(console.err, "  FAILED:")?;
        for error in errors {
            writeln!(console.err, "{error}")?;
            writeln!(console.out)?;
        }
        writeln!(console.out)?;
    }
    Ok(Tested { outcome, junit: junit::document(&suites) })
}

/// Runs the tests of a file. Returns their errors.
fn run_file(
    file: &str,
    chosen: Option<&Regexp>,
    options: &TestOptions,
    suite: &mut Suite,
    console: &mut Console<'_>,
) -> io::Result<Vec<String>> {
    let tests = match read_tests(file, console)? {
        Ok(tests) => tests,
        Err(error) => {
            suite.error = Some(error.clone());
            return Ok(vec![error]);
        }
    };
    let whole_second = TimestampMs(options.now.0.div_euclid(1000) * 1000);
    suite.timestamp = model::date::format(whole_second).trim_end_matches('Z').to_owned();
    let mut errors = Vec::new();
    for (index, test) in tests.file.tests.iter().enumerate() {
        if chosen.is_some_and(|regexp| !regexp.is_match(&test.name)) {
            continue;
        }
        let name = if test.name.is_empty() { format!("unnamed#{index}") } else { test.name.clone() };
        let began = Instant::now();
        if options.debug {
            writeln!(console.err, "DEBUG: Starting test {name}")?;
        }
        let failures = Run { test, tests: &tests, options }.run(console)?;
        if options.debug {
            let took = i64::try_from(began.elapsed().as_nanos()).unwrap_or(i64::MAX);
            writeln!(console.err, "DEBUG: Test {name} finished, took {}", go_duration(took))?;
        }
        errors.extend(failures.iter().cloned());
        suite.cases.push(JunitCase { name, failures });
    }
    Ok(errors)
}

/// A valid test file.
struct Tests {
    file: RuleTests,
    /// The existing rule files that match the patterns in the test file.
    rule_files: Vec<String>,
    interval: DurationMs,
    /// The position of each group in `group_eval_order`.
    order: HashMap<String, usize>,
}

fn read_tests(path: &str, console: &mut Console<'_>) -> io::Result<Result<Tests, String>> {
    let parsed = files::read(path).and_then(|text| parse_rule_tests(&text).map_err(|e| e.to_string()));
    let file = match parsed {
        Ok(file) => file,
        Err(e) => return Ok(Err(e)),
    };
    if let Some(bad) = file.tests.iter().map(|test| &test.start_timestamp).find(|text| start(text).is_none()) {
        return Ok(Err(format!("cannot parse {} to a valid timestamp", Quoted(bad.as_bytes()))));
    }
    let folder = Path::new(path).parent().map(|folder| folder.to_string_lossy().into_owned()).unwrap_or_default();
    let mut rule_files = Vec::new();
    for pattern in &file.rule_files {
        let is_relative = !pattern.is_empty() && !pattern.starts_with('/') && !folder.is_empty();
        let pattern = if is_relative { format!("{folder}/{pattern}") } else { pattern.clone() };
        match files::matching(&pattern) {
            Ok(found) if found.is_empty() => writeln!(console.err, "  WARNING: no file match pattern {pattern}")?,
            Ok(found) => rule_files.extend(found),
            Err(e) => return Ok(Err(e.to_string())),
        }
    }
    let mut order = HashMap::new();
    for (index, name) in file.group_eval_order.iter().enumerate() {
        if order.insert(name.clone(), index).is_some() {
            return Ok(Err(format!("group name repeated in evaluation order: {name}")));
        }
    }
    let default = DurationMs::mins(1);
    let interval = if file.evaluation_interval == DurationMs::ZERO { default } else { file.evaluation_interval };
    Ok(Ok(Tests { file, rule_files, interval, order }))
}

/// Parses the start time of a test.
fn start(text: &str) -> Option<TimestampMs> {
    if text.is_empty() { Some(TimestampMs(0)) } else { parse_time(text).map(|time| TimestampMs(time.millis())) }
}

/// A test with the options that apply to it.
struct Run<'a> {
    test: &'a RuleTest,
    tests: &'a Tests,
    options: &'a TestOptions,
}

impl Run<'_> {
    fn run(&self, console: &mut Console<'_>) -> io::Result<Vec<String>> {
        let mut simulation = match self.simulation() {
            Ok(simulation) => simulation,
            Err(e) => return Ok(vec![e]),
        };
        let mut groups = match self.groups() {
            Ok(groups) => groups,
            Err(errors) => return Ok(errors),
        };
        let mut errors = Vec::new();
        if let Err(fatal) = self.evaluate(&mut simulation, &mut groups, &mut errors) {
            errors.extend(fatal);
            return Ok(errors);
        }
        errors
            .extend(self.test.expressions.iter().filter_map(|test| compare::expression(test, self, &simulation).err()));
        if self.options.debug {
            print::all_data(&simulation, self.begin(), self.end(), console)?;
        }
        Ok(errors)
    }

    fn begin(&self) -> TimestampMs {
        start(&self.test.start_timestamp).unwrap_or(TimestampMs(0))
    }

    /// The last expected evaluation, as time since the start.
    fn end(&self) -> DurationMs {
        let alerts = self.test.alerts.iter().map(|test| test.eval_time);
        let expressions = self.test.expressions.iter().map(|test| test.eval_time);
        alerts.chain(expressions).max().unwrap_or(DurationMs::ZERO)
    }

    /// The interval between the samples of series.
    fn interval(&self) -> DurationMs {
        if self.test.interval == DurationMs::ZERO { self.tests.interval } else { self.test.interval }
    }

    fn simulation(&self) -> Result<Simulation, String> {
        // If a series is repeated, only the last definition counts.
        let names = self.test.input_series.iter().map(|(series, _)| parse_metric(series).ok().and_then(|m| m.labels()));
        let names: Vec<Option<Labels>> = names.collect();
        let is_last = |index: &usize| names[*index].is_none() || !names[index + 1..].contains(&names[*index]);
        let mut script = format!("load {}\n", self.interval());
        for (index, (series, values)) in self.test.input_series.iter().enumerate() {
            script += &format!("  {series} {}\n", if is_last(&index) { values.as_str() } else { "_" });
        }
        let settings = Settings {
            external_url: self.test.external_url.clone(),
            subquery_step: self.tests.interval,
            duration: self.end(),
            promql: self.options.promql,
            ..Settings::default()
        };
        Simulation::new(settings, &script, self.begin()).map_err(|e| match &e {
            // The position refers to the generated script.
            ScriptError::Series { line, source } => {
                let text = source.to_string();
                text.split_once(':').map_or(text.clone(), |(_, rest)| format!("{line}:{rest}"))
            }
            _ => e.to_string(),
        })
    }

    fn groups(&self) -> Result<Vec<RuleGroupState>, Vec<String>> {
        let labels = self.test.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let options = LoadOptions {
            unknown_keys: self.options.unknown_keys,
            promql: self.options.promql,
            interval: self.interval(),
            external_labels: Labels::from_pairs(labels).unwrap_or_else(Labels::empty),
            ..LoadOptions::default()
        };
        let mut groups = Vec::new();
        for file in &self.tests.rule_files {
            let text = files::read(file).map_err(|e| vec![format!("{file}: {e}")])?;
            let loaded = load(file, &text, &options);
            let loaded = loaded.map_err(|errors| errors.iter().map(|e| e.prometheus_text()).collect::<Vec<_>>())?;
            groups.extend(loaded.groups.into_iter().map(|group| RuleGroupState::new(Arc::new(group))));
        }
        groups.sort_by_key(|group| self.tests.order.get(&group.definition().name).copied().unwrap_or(0));
        Ok(groups)
    }

    /// Evaluates all groups at all times and compares alerts. Returns the errors that prevent the test from continuing.
    fn evaluate(
        &self,
        simulation: &mut Simulation,
        groups: &mut [RuleGroupState],
        errors: &mut Vec<String>,
    ) -> Result<(), Vec<String>> {
        let mut expected: BTreeMap<DurationMs, Vec<_>> = BTreeMap::new();
        for test in &self.test.alerts {
            if test.alertname.is_empty() {
                let name = &self.test.name;
                let of_test = if name.is_empty() { String::new() } else { format!(" (in TestGroup {name})") };
                return Err(vec![format!(
                    "an item under alert_rule_test misses required attribute alertname at eval_time {}{of_test}",
                    test.eval_time
                )]);
            }
            expected.entry(test.eval_time).or_default().push(test);
        }
        let begin = self.begin();
        let end = self.end();
        let step = self.tests.interval;
        let mut since = DurationMs::ZERO;
        while since <= end {
            let at = TimeNs::from(TimestampMs(begin.0 + since.0));
            simulation.advance(at.to_ms());
            let mut failed = Vec::new();
            for group in groups.iter_mut() {
                simulation.evaluate(group, at);
                failed.extend(failures(group, at));
            }
            if !failed.is_empty() {
                return Err(failed);
            }
            let next = DurationMs(since.0 + step.0);
            for test in expected.range(since..next).flat_map(|(_, tests)| tests) {
                let fired = fired(groups, &test.alertname);
                errors.extend(compare::alerts(test, &self.test.name, fired, self.options.diff).err());
            }
            since = next;
        }
        Ok(())
    }
}

/// The errors of all rules in an evaluation.
fn failures(group: &RuleGroupState, at: TimeNs) -> Vec<String> {
    let time = go_duration(at.0);
    let of_rule = |rule: rules::RuleStatus| {
        rule.last_error.map(|error| format!("    rule: {}, time: {time}, err: {error}", rule.name))
    };
    group.status().rules.into_iter().filter_map(of_rule).collect()
}

/// The firing alerts of all rules with this name.
fn fired(groups: &[RuleGroupState], name: &str) -> Vec<Fired> {
    let has_rule = |group: &&RuleGroupState| group.definition().rules.iter().any(|rule| rule.name == name);
    let rules = groups.iter().filter(has_rule).flat_map(|group| group.status().rules);
    let alerting = rules.filter(|rule| rule.name == name).filter_map(|rule| rule.alerting);
    let alerts = alerting.flat_map(|alerting| alerting.alerts).filter(|alert| alert.state == AlertState::Firing);
    alerts
        .map(|alert| Fired {
            labels: alert.labels.iter().map(|label| (label.name.to_owned(), label.value.to_owned())).collect(),
            annotations: alert.annotations.as_ref().clone(),
        })
        .collect()
}
