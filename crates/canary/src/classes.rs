//! Compares the samples of a system with those of the ledger, and counts samples that are lost, duplicated, altered, phantom
//! or missing with a warning.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::account::{RequestOutcome, WriteAccount};
use crate::plan::{SeriesKey, WritePlan};

/// The most samples with an unexpected timestamp that are kept until all samples are known. Others count as phantoms.
const UNEXPECTED_MAX: usize = 1_000_000;

/// The result of a pass: counts, and an example of each class.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassSummary {
    /// The label `run` of the ledger.
    pub run: String,
    /// `promql` or `blocks`.
    pub pass: String,
    pub series: u64,
    /// Samples that may have been sent.
    pub sent: u64,
    /// Acknowledged samples, as far as the pass looked at their times.
    pub acked: u64,
    pub refused: u64,
    pub given_up: u64,
    /// Acknowledged samples that were found.
    pub found: u64,
    /// Samples that were found and not acknowledged, which is allowed.
    pub found_unacked: u64,
    /// Acknowledged samples that are missing without a warning.
    pub lost: u64,
    /// Additional copies of samples.
    pub duplicated: u64,
    /// Samples with another value or timestamp.
    pub altered: u64,
    /// Samples that were never sent.
    pub phantom: u64,
    /// Acknowledged samples that are missing with a warning.
    pub warned: u64,
    /// The first sample of each class.
    pub examples: BTreeMap<String, String>,
    /// When the first and the last of the lost samples were acknowledged.
    pub lost_acked_at: Option<(i64, i64)>,
}

impl PassSummary {
    /// Whether the system broke its promises. Samples may be missing if there is a warning.
    pub fn is_violated(&self) -> bool {
        self.lost + self.duplicated + self.altered + self.phantom > 0
    }

    /// Keeps the first example of a class.
    fn add_example(&mut self, class: &str, example: impl FnOnce() -> String) {
        if !self.examples.contains_key(class) {
            self.examples.insert(class.to_string(), example());
        }
    }
}

/// What a pass knows about a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PassScope {
    /// Acknowledged samples must be there.
    Complete,
    /// The system returned this warning for the time.
    Warned(String),
    /// The pass did not read this time.
    Outside,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Absent,
    Present,
    Altered,
}

/// Takes the samples of a system one by one, and counts them by class.
pub struct Classifier<'a> {
    plan: &'a WritePlan,
    /// Indexed by connection.
    accounts: &'a [WriteAccount],
    states: HashMap<SeriesKey, Vec<State>>,
    /// Samples whose timestamp is not in the plan.
    unexpected: Vec<(SeriesKey, i64, f64)>,
    summary: PassSummary,
}

impl<'a> Classifier<'a> {
    pub fn new(plan: &'a WritePlan, accounts: &'a [WriteAccount], pass: &str) -> Classifier<'a> {
        let mut summary = PassSummary {
            run: plan.run.clone(),
            pass: pass.to_string(),
            series: plan.connections * plan.series,
            ..PassSummary::default()
        };
        let mut states = HashMap::new();
        for (connection, account) in accounts.iter().enumerate() {
            let numbers = account.requests_sent() * plan.samples;
            summary.sent += numbers * plan.series;
            for record in &account.requests {
                match record.outcome {
                    RequestOutcome::Rejected(_) => summary.refused += plan.request_samples(),
                    RequestOutcome::GivenUp => summary.given_up += plan.request_samples(),
                    RequestOutcome::Acked | RequestOutcome::Finished => {}
                }
            }
            let numbers = usize::try_from(numbers).expect("24 bits");
            states.extend(plan.series_of(connection as u64).map(|key| (key, vec![State::Absent; numbers])));
        }
        Classifier { plan, accounts, states, unexpected: Vec::new(), summary }
    }

    /// Adds a sample that the system has.
    pub fn add(&mut self, key: SeriesKey, at_ms: i64, value: f64) {
        let plan = self.plan;
        let Some(number) = plan.number_at(key, at_ms).filter(|number| self.is_sent(key, *number)) else {
            if self.unexpected.len() < UNEXPECTED_MAX {
                self.unexpected.push((key, at_ms, value));
            } else {
                self.summary.phantom += 1;
            }
            return;
        };
        let expected = plan.value_of(key, number);
        let state = self.state(key, number);
        if value.to_bits() != expected.to_bits() {
            if *state == State::Absent {
                *state = State::Altered;
            }
            self.summary.altered += 1;
            self.summary.add_example("altered", || format!("{} is {value}", self::name(plan, key, number)));
        } else if *state == State::Present {
            self.summary.duplicated += 1;
            self.summary.add_example("duplicated", || format!("{} is there twice", self::name(plan, key, number)));
        } else {
            *state = State::Present;
        }
    }

    /// Adds a sample of a series that is not in the plan.
    pub fn add_phantom(&mut self, labels: &str, at_ms: i64, value: f64) {
        self.summary.phantom += 1;
        self.summary.add_example("phantom", || format!("{labels} has {value} at {at_ms}: there is no such series"));
    }

    /// Counts missing samples, when all samples of the system were added. `scope` says what is known about a time.
    pub fn finish(mut self, scope: &dyn Fn(SeriesKey, i64) -> PassScope) -> PassSummary {
        for (key, at_ms, value) in std::mem::take(&mut self.unexpected) {
            self.count_unexpected(key, at_ms, value);
        }
        for (connection, account) in self.accounts.iter().enumerate() {
            for key in self.plan.series_of(connection as u64) {
                self.count_expected(key, account, scope);
            }
        }
        self.summary
    }

    /// Counts a sample with an unexpected timestamp. Its value may show that it is a moved or copied sample.
    fn count_unexpected(&mut self, key: SeriesKey, at_ms: i64, value: f64) {
        let plan = self.plan;
        let number = plan.number_of(key, value).filter(|number| self.is_sent(key, *number));
        let Some(number) = number else {
            self.summary.phantom += 1;
            self.summary.add_example("phantom", || format!("{} has {value} at {at_ms}: never sent", labels(plan, key)));
            return;
        };
        let state = self.state(key, number);
        if *state == State::Absent {
            *state = State::Altered;
            self.summary.altered += 1;
            self.summary.add_example("altered", || format!("{} lies at {at_ms}", name(plan, key, number)));
        } else {
            self.summary.duplicated += 1;
            self.summary.add_example("duplicated", || format!("{} is there again at {at_ms}", name(plan, key, number)));
        }
    }

    fn count_expected(&mut self, key: SeriesKey, account: &WriteAccount, scope: &dyn Fn(SeriesKey, i64) -> PassScope) {
        let plan = self.plan;
        let states = self.states.get(&key).expect("made for all series");
        for (number, state) in states.iter().enumerate() {
            let number = number as u64;
            let Some(record) = account.acked(number / plan.samples) else {
                self.summary.found_unacked += u64::from(*state == State::Present);
                continue;
            };
            let scope = scope(key, plan.time_of(key, number));
            if scope == PassScope::Outside {
                continue;
            }
            self.summary.acked += 1;
            let describe = || {
                let request = record.request;
                let at_ms = record.at_ms;
                let attempts = record.attempts;
                let name = name(plan, key, number);
                format!("{name} is absent; request {request}, acknowledged at {at_ms}, sent {attempts} times")
            };
            match (state, scope) {
                (State::Present, _) => self.summary.found += 1,
                // The sample is already counted.
                (State::Altered, _) => {}
                (State::Absent, PassScope::Warned(warning)) => {
                    self.summary.warned += 1;
                    self.summary.add_example("warned", || format!("{}; warning: {warning}", describe()));
                }
                (State::Absent, PassScope::Complete | PassScope::Outside) => {
                    self.summary.lost += 1;
                    self.summary.add_example("lost", describe);
                    let (first, last) = self.summary.lost_acked_at.unwrap_or((record.at_ms, record.at_ms));
                    self.summary.lost_acked_at = Some((first.min(record.at_ms), last.max(record.at_ms)));
                }
            }
        }
    }

    fn is_sent(&self, key: SeriesKey, number: u64) -> bool {
        let account = usize::try_from(key.connection).ok().and_then(|connection| self.accounts.get(connection));
        account.is_some_and(|account| account.may_be_sent(number / self.plan.samples))
    }

    fn state(&mut self, key: SeriesKey, number: u64) -> &mut State {
        let states = self.states.get_mut(&key).expect("made for all series");
        &mut states[usize::try_from(number).expect("24 bits")]
    }
}

fn labels(plan: &WritePlan, key: SeriesKey) -> String {
    let SeriesKey { connection, index } = key;
    format!("{}{{connection=\"{connection}\",run=\"{}\",series=\"{index}\"}}", crate::plan::METRIC, plan.run)
}

fn name(plan: &WritePlan, key: SeriesKey, number: u64) -> String {
    let at_ms = plan.time_of(key, number);
    let value = plan.value_of(key, number);
    format!("{} number {number} ({value} at {at_ms})", labels(plan, key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::WriteRecord;
    use crate::plan::tests::plan;

    /// Requests 0 and 1 are acknowledged, 2 is rejected, 3 given up, and 4 may have been sent. The other connection
    /// sent nothing.
    fn accounts() -> Vec<WriteAccount> {
        let outcomes =
            [RequestOutcome::Acked, RequestOutcome::Acked, RequestOutcome::Rejected(400), RequestOutcome::GivenUp];
        let record = |(request, outcome)| WriteRecord { outcome, attempts: 1, request: request as u64, at_ms: 5 };
        let requests = outcomes.into_iter().enumerate().map(record).collect();
        let nothing = WriteAccount { finished: true, ..WriteAccount::default() };
        vec![WriteAccount { requests, ..WriteAccount::default() }, nothing]
    }

    const KEY: SeriesKey = SeriesKey { connection: 0, index: 1 };

    /// All acknowledged samples are there, except that `change` changes those of series 1.
    fn check(change: impl FnOnce(&WritePlan, &mut Vec<(i64, f64)>), expected: [u64; 5], example: &str) {
        let plan = plan();
        let accounts = accounts();
        let mut classifier = Classifier::new(&plan, &accounts, "test");
        let sample = |key, number| (plan.time_of(key, number), plan.value_of(key, number));
        for key in plan.series_of(0).filter(|key| *key != KEY) {
            (0..4).map(|number| sample(key, number)).for_each(|(at, value)| classifier.add(key, at, value));
        }
        let mut samples: Vec<(i64, f64)> = (0..4).map(|number| sample(KEY, number)).collect();
        change(&plan, &mut samples);
        samples.iter().for_each(|(at, value)| classifier.add(KEY, *at, *value));
        // Sample 3 has a warning.
        let warned_at = plan.time_of(KEY, 3);
        let scope =
            |_, at| if at == warned_at { PassScope::Warned("half of it".to_string()) } else { PassScope::Complete };
        let summary = classifier.finish(&scope);
        let counts = [summary.lost, summary.duplicated, summary.altered, summary.phantom, summary.warned];
        assert_eq!(counts, expected, "{summary:?}");
        assert_eq!(summary.is_violated(), expected[..4].iter().sum::<u64>() > 0);
        assert_eq!((summary.acked, summary.refused, summary.given_up, summary.sent), (12, 6, 6, 30));
        assert!(summary.examples.values().any(|text| text.contains(example)) || example.is_empty(), "{summary:?}");
    }

    fn remove(all: &mut Vec<(i64, f64)>, index: usize) {
        all.remove(index);
    }

    #[test]
    fn every_sample_is_counted_in_its_class() {
        check(|_, _| (), [0; 5], "");
        check(|_, all| remove(all, 1), [1, 0, 0, 0, 0], "number 1 (16777217 at 1700000000");
        check(|_, all| remove(all, 3), [0, 0, 0, 0, 1], "warning: half of it");
        check(|_, all| all.push(all[2]), [0, 1, 0, 0, 0], "number 2 (16777218");
        check(|_, all| all.push((all[2].0 + 1, all[2].1)), [0, 1, 0, 0, 0], "is there again at 1700000000");
        check(|_, all| all[0].1 += 1.0, [0, 0, 1, 0, 0], "is 16777217");
        check(|_, all| all[0].1 = f64::NAN, [0, 0, 1, 0, 0], "is NaN");
        check(|_, all| all[0].0 += 1, [0, 0, 1, 0, 0], "lies at");
        check(|_, all| all.push((all[0].0 + 1, 0.5)), [0, 0, 0, 1, 0], "never sent");
    }

    #[test]
    fn unacknowledged_samples_are_allowed_and_unsent_ones_are_phantoms() {
        let push = |numbers: std::ops::Range<u64>| {
            move |plan: &WritePlan, all: &mut Vec<(i64, f64)>| {
                all.extend(numbers.map(|number| (plan.time_of(KEY, number), plan.value_of(KEY, number))));
            }
        };
        check(push(4..10), [0; 5], "");
        check(push(4..11), [0, 0, 0, 1, 0], "never sent");
    }

    #[test]
    fn samples_of_unknown_series_and_of_idle_connections_are_phantoms() {
        let plan = plan();
        let accounts = accounts();
        let mut classifier = Classifier::new(&plan, &accounts, "test");
        classifier.add_phantom("x", 1, 2.0);
        // This connection sent nothing.
        let key = SeriesKey { connection: 1, index: 0 };
        classifier.add(key, plan.time_of(key, 0), plan.value_of(key, 0));
        let summary = classifier.finish(&|_, _| PassScope::Outside);
        assert_eq!((summary.phantom, summary.lost, summary.acked), (2, 0, 0));
    }
}
