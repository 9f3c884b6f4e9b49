//! Finds out why rules have no results: after loading and then hourly, one rule at a time, beside the evaluations.

use std::sync::Arc;
use std::time::Duration;

use model::TimestampMs;
use parking_lot::Mutex;
use rules::{Diagnosis, GroupDefinition, GroupStatus};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Storage;

const INTERVAL: Duration = Duration::from_secs(3600);
/// A finding about a new rule may only mean that its data has not arrived yet. So the rule is checked again after this
/// time at the earliest, and then at doubling intervals. A rule whose diagnosis is outdated waits as long.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Repeated diagnoses take this share of the time that evaluations take, beyond [`CREDIT_SECONDS`].
const SHARE: f64 = 0.02;
const CREDIT_SECONDS: f64 = 1.0;

/// The time budget for diagnoses, which all groups of a ruler share.
pub(crate) struct DiagnosisBudget {
    /// The seconds that repeated diagnoses may still take.
    seconds: Mutex<f64>,
    earned: Notify,
    /// The queue of repeated diagnoses. It is taken before `running`.
    repeating: tokio::sync::Mutex<()>,
    running: tokio::sync::Mutex<()>,
}

/// The diagnoses of one group.
pub(crate) struct GroupDiagnoses {
    group: Arc<GroupDefinition>,
    /// No other lock is taken while it is held.
    rules: Mutex<Vec<RuleDiagnosis>>,
    evaluated: Notify,
    loaded: Instant,
}

#[derive(Clone, Default)]
struct RuleDiagnosis {
    /// The time of the last query, if that was empty.
    empty_at: Option<TimestampMs>,
    /// Whether each selector of that query had series.
    matched: Vec<bool>,
    /// Counts the changes of `empty_at` and `matched` that make a diagnosis outdated.
    version: u64,
    diagnosis: Option<Arc<Diagnosis>>,
    diagnosed: Option<Instant>,
}

impl Default for DiagnosisBudget {
    fn default() -> DiagnosisBudget {
        DiagnosisBudget {
            seconds: Mutex::new(CREDIT_SECONDS),
            earned: Notify::new(),
            repeating: tokio::sync::Mutex::default(),
            running: tokio::sync::Mutex::default(),
        }
    }
}

impl DiagnosisBudget {
    /// Records how long the rules of an evaluation took.
    pub(crate) fn earn(&self, seconds: f64) {
        *self.seconds.lock() += SHARE * seconds;
        self.earned.notify_one();
    }

    async fn wait_for_credit(&self) {
        while *self.seconds.lock() <= 0.0 {
            self.earned.notified().await;
        }
    }
}

impl GroupDiagnoses {
    pub(crate) fn new(group: Arc<GroupDefinition>) -> GroupDiagnoses {
        let rules = Mutex::new(vec![RuleDiagnosis::default(); group.rules.len()]);
        GroupDiagnoses { group, rules, evaluated: Notify::new(), loaded: Instant::now() }
    }

    /// Records a query of a rule. `empty_at` is its time, if it has succeeded without results.
    pub(crate) fn record(&self, rule: usize, empty_at: Option<TimestampMs>, matched: Vec<bool>) {
        let state = &mut self.rules.lock()[rule];
        if empty_at.is_none() || matched != state.matched {
            state.version += 1;
            state.diagnosis = None;
        }
        state.empty_at = empty_at;
        state.matched = matched;
    }

    /// Starts the diagnoses that are due.
    pub(crate) fn end_evaluation(&self) {
        self.evaluated.notify_one();
    }

    pub(crate) fn add_to(&self, status: &mut GroupStatus) {
        for (rule, state) in status.rules.iter_mut().zip(self.rules.lock().iter()) {
            rule.diagnosis.clone_from(&state.diagnosis);
        }
    }

    /// Never ends. `status` gets each new diagnosis.
    pub(crate) async fn run(&self, storage: &dyn Storage, budget: &DiagnosisBudget, status: &Mutex<Arc<GroupStatus>>) {
        loop {
            self.evaluated.notified().await;
            for rule in 0..self.group.rules.len() {
                if self.is_due(rule) {
                    self.diagnose(rule, storage, budget).await;
                    let diagnosis = self.rules.lock()[rule].diagnosis.clone();
                    Arc::make_mut(&mut *status.lock()).rules[rule].diagnosis = diagnosis;
                }
            }
        }
    }

    fn is_due(&self, rule: usize) -> bool {
        let state = &self.rules.lock()[rule];
        let Some(diagnosed) = state.diagnosed else { return state.empty_at.is_some() };
        let interval = match &state.diagnosis {
            None => INTERVAL_MIN,
            Some(diagnosis) if diagnosis.reasons.iter().all(|reason| reason.all_is_well) => INTERVAL,
            Some(_) => (diagnosed - self.loaded).clamp(INTERVAL_MIN, INTERVAL),
        };
        state.empty_at.is_some() && diagnosed.elapsed() >= interval
    }

    async fn diagnose(&self, rule: usize, storage: &dyn Storage, budget: &DiagnosisBudget) {
        let is_repeated = self.rules.lock()[rule].diagnosed.is_some();
        let _place = if is_repeated { Some(budget.repeating.lock().await) } else { None };
        if is_repeated {
            budget.wait_for_credit().await;
        }
        let _running = budget.running.lock().await;
        let RuleDiagnosis { empty_at: Some(at), version, .. } = self.rules.lock()[rule].clone() else { return };
        let began = Instant::now();
        self.rules.lock()[rule].diagnosed = Some(began);
        let reasons = storage.why_empty(&self.group.rules[rule], at).await;
        if is_repeated {
            *budget.seconds.lock() -= began.elapsed().as_secs_f64();
        }
        let state = &mut self.rules.lock()[rule];
        if state.version == version {
            state.diagnosis = (!reasons.is_empty()).then(|| Arc::new(Diagnosis { at, reasons }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt;
    use futures::future::BoxFuture;
    use model::{DurationMs, Labels};
    use process::Process;
    use promql::ast::Expr;
    use promql_engine::Value;
    use rules::{DiagnosisReason, LoadOptions, RejectedSample, RuleDefinition, RuleWrite, TimeNs};
    use tenants::Tenants;
    use tokio::time::sleep;

    use super::*;
    use crate::{Dependencies, Runner, RunnerSettings, SavedStates, StorageError};

    /// A query takes 10 ms.
    #[derive(Default)]
    struct EmptyStorage {
        has_results: AtomicBool,
        diagnosis_time: Duration,
        /// The start of each.
        diagnoses: Mutex<Vec<Instant>>,
    }

    impl Storage for EmptyStorage {
        fn across(self: Arc<Self>, _: &[model::TenantId]) -> Arc<dyn Storage> {
            self
        }

        fn query<'a>(
            &'a self,
            _: &'a Expr,
            _: &Arc<str>,
            at: TimestampMs,
            _: Option<DurationMs>,
        ) -> BoxFuture<'a, Result<Value, StorageError>> {
            let value = match self.has_results.load(Ordering::Relaxed) {
                true => Value::Scalar { at, value: 1.0 },
                false => Value::Vector { at, samples: Vec::new() },
            };
            sleep(Duration::from_millis(10)).map(|()| Ok(value)).boxed()
        }

        fn why_empty<'a>(&'a self, rule: &'a RuleDefinition, _: TimestampMs) -> BoxFuture<'a, Vec<DiagnosisReason>> {
            self.diagnoses.lock().push(Instant::now());
            let [kind, text, code] = [(); 3].map(|()| rule.name.clone());
            let reason = DiagnosisReason {
                kind,
                all_is_well: rule.name == "well",
                text,
                code,
                from: 0,
                to: 0,
                fixes: Vec::new(),
            };
            sleep(self.diagnosis_time).map(|()| vec![reason]).boxed()
        }

        fn write<'a>(
            &'a self,
            writes: &'a [RuleWrite],
        ) -> BoxFuture<'a, Result<Vec<Vec<RejectedSample>>, StorageError>> {
            futures::future::ready(Ok(vec![Vec::new(); writes.len()])).boxed()
        }

        fn end<'a>(&'a self, _: &'a [Labels], _: TimestampMs) -> BoxFuture<'a, Result<(), StorageError>> {
            futures::future::ready(Ok(())).boxed()
        }
    }

    /// Each rule has a group of its own, which is evaluated every 10 s.
    async fn start(names: &[&str], diagnosis_time: Duration) -> (Runner, Arc<EmptyStorage>) {
        let began = Instant::now();
        let storage = Arc::new(EmptyStorage { diagnosis_time, ..EmptyStorage::default() });
        let of_rules = Arc::clone(&storage);
        let dependencies = Dependencies {
            storage: Box::new(move |_| of_rules.clone()),
            send: Box::new(|_, _| {}),
            log: None,
            now: Box::new(move || TimeNs::from(TimestampMs(i64::try_from(began.elapsed().as_millis()).unwrap()))),
            window: Box::new(|| DurationMs::ZERO),
            tenants: Tenants::default(),
        };
        let runner = Runner::new(RunnerSettings::default(), dependencies, SavedStates::default(), &Process::default());
        let group = |(n, name)| format!("{{name: g{n}, interval: 10s, rules: [{{record: {name}, expr: x}}]}}");
        let text = format!("groups: [{}]", Vec::from_iter(names.iter().enumerate().map(group)).join(","));
        runner.apply(rules::load("r.yml", &text, &LoadOptions::default()).unwrap().groups, DurationMs::ZERO).await;
        (runner, storage)
    }

    #[tokio::test(start_paused = true)]
    async fn a_rule_is_diagnosed_after_loading_and_hourly_until_it_has_results() {
        for (name, in_first_hour) in [("well", 1), ("broken", 7)] {
            let (runner, storage) = start(&[name], Duration::ZERO).await;
            let shown = || runner.groups(&model::TenantId::anonymous())[0].rules[0].diagnosis.clone();
            sleep(Duration::from_secs(11)).await;
            assert_eq!(shown().unwrap().reasons[0].text, name);
            sleep(Duration::from_secs(3500)).await;
            assert_eq!(storage.diagnoses.lock().len(), in_first_hour, "{name}");
            sleep(3 * INTERVAL).await;
            assert_eq!(storage.diagnoses.lock().len(), in_first_hour + 3, "{name}");
            storage.has_results.store(true, Ordering::Relaxed);
            sleep(Duration::from_secs(11)).await;
            assert_eq!(shown(), None);
            runner.stop().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn diagnoses_run_one_at_a_time_and_take_two_per_cent_of_the_time_of_rules() {
        let diagnosis_time = Duration::from_millis(500);
        let (runner, storage) = start(&["well"; 4], diagnosis_time).await;
        sleep(10 * INTERVAL).await;
        runner.stop().await;
        let starts = storage.diagnoses.lock().clone();
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] >= diagnosis_time), "{starts:?}");
        // Rules took 144 s. 2.88 s and the credit pay for 8 of the 36 repetitions.
        assert_eq!(starts.len(), 4 + 8);
    }
}
