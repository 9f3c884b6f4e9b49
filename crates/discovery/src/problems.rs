//! What does not work in the discoveries of a process.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};

use health::Problem;
use parking_lot::Mutex;

/// The problems of all tasks. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Problems(Arc<Mutex<Vec<Weak<Mutex<Option<Problem>>>>>>);

/// The current problem of one task. It ends when the task drops all clones.
#[derive(Clone)]
pub(crate) struct ProblemSlot {
    subject: String,
    problem: Arc<Mutex<Option<Problem>>>,
}

impl Problems {
    /// `subject` names what the task discovers, such as `dns_sd_configs of job web`.
    pub(crate) fn slot(&self, subject: String) -> ProblemSlot {
        let problem = Arc::default();
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&problem));
        ProblemSlot { subject, problem }
    }

    /// One problem for each name and subject.
    pub(crate) fn current(&self) -> Vec<Problem> {
        let slots = self.0.lock();
        let all = slots.iter().filter_map(|slot| slot.upgrade()?.lock().clone());
        let by_subject: BTreeMap<_, _> = all.map(|one| ((one.name.clone(), one.subject.clone()), one)).collect();
        by_subject.into_values().collect()
    }
}

impl ProblemSlot {
    pub(crate) fn fail(&self, error: impl Display) {
        let description = format!("Discovery of {} fails: {error}.", self.subject);
        let advice = "Remove the cause. Until then, what was found stays, and changes are missed.";
        self.set(Problem::warning("NarthexDiscoveryFailing", &self.subject, description, advice));
    }

    pub(crate) fn set(&self, problem: Problem) {
        *self.problem.lock() = Some(problem);
    }

    pub(crate) fn clear(&self) {
        *self.problem.lock() = None;
    }
}
