//! Lists a loop whose rounds keep failing as a problem. A loop calls [`record`] with the result of each round.
//!
//! The state is global, as that of [`crate::task`] is, so that a loop needs no wiring. Times are those of the monotonic
//! clock, so the time in which the host is stopped or suspended does not count as failure.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, Instant};

use health::{Problem, ProblemName};
use parking_lot::Mutex;

/// A problem needs this many failures in a row, and this time between the first and the last.
const FAILURES_MIN: u32 = 3;
const FAILING_TIME_MIN: Duration = Duration::from_mins(15);
/// A loop that has not retried for this long has no more work. The slowest loop, that of snapshots, runs each hour.
const PAUSE_MAX: Duration = Duration::from_mins(75);

static FAILING: Mutex<FailingLoops> = Mutex::new(FailingLoops(BTreeMap::new()));

/// Loops whose last round has failed, by name.
struct FailingLoops(BTreeMap<&'static str, Failures>);

struct Failures {
    first: Instant,
    last: Instant,
    count: u32,
    last_error: String,
}

/// Records the result of a round. `name` says what the loop does, such as `closing ranges`. Waiting for something that
/// is expected is no error.
pub fn record<T, E: Error>(name: &'static str, round: &Result<T, E>) {
    FAILING.lock().record(name, round.as_ref().err().map(|error| describe(error)), Instant::now());
}

/// Calls [`record`], and returns `round`.
pub fn recorded<T, E: Error>(name: &'static str, round: Result<T, E>) -> Result<T, E> {
    record(name, &round);
    round
}

pub(crate) fn problems() -> Vec<Problem> {
    FAILING.lock().problems(Instant::now())
}

fn describe(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", describe(source)),
        None => error.to_string(),
    }
}

impl FailingLoops {
    fn record(&mut self, name: &'static str, error: Option<String>, now: Instant) {
        let before = self.0.remove(name).filter(|before| now - before.last <= PAUSE_MAX);
        let Some(last_error) = error else { return };
        let (first, count) = before.map_or((now, 1), |before| (before.first, before.count.saturating_add(1)));
        self.0.insert(name, Failures { first, last: now, count, last_error });
    }

    fn problems(&self, now: Instant) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, Failures { first, last, count, last_error }) in &self.0 {
            if *count >= FAILURES_MIN && *last - *first >= FAILING_TIME_MIN && now - *last <= PAUSE_MAX {
                let minutes = (*last - *first).as_secs() / 60;
                let description = format!("The task {name:?} has failed each time for {minutes}m: {last_error}.");
                let advice = "Fix the reported error. The task retries automatically.";
                problems.push(Problem::warning(ProblemName::TaskFailing, *name, description, advice));
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments are minutes since the start.
    #[track_caller]
    fn check(failed: &[u64], succeeded: &[u64], now: u64, is_listed: bool) {
        let start = Instant::now();
        let at = |minute: u64| start + Duration::from_mins(minute);
        let mut loops = FailingLoops(BTreeMap::new());
        for minute in (0..=now).filter(|minute| failed.contains(minute) || succeeded.contains(minute)) {
            loops.record("loop", failed.contains(&minute).then(|| "full".to_owned()), at(minute));
        }
        assert_eq!(loops.problems(at(now)).len(), usize::from(is_listed));
    }

    #[test]
    fn only_a_loop_that_keeps_failing_is_a_problem() {
        check(&[0, 5, 15], &[], 15, true);
        check(&[0, 60, 120], &[], 180, true);
        check(&[0, 1, 2, 14], &[], 60, false);
        check(&[0, 60], &[], 60, false);
        check(&[0, 5, 15], &[16], 16, false);
        check(&[0, 5, 15, 16], &[10], 16, false);
        check(&[0, 5, 15], &[], 91, false);
        check(&[0, 5, 100], &[], 100, false);
    }
}
