//! What does not work in the discoveries of a process.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};

use health::Problem;
use parking_lot::Mutex;

type Slots = Arc<Mutex<Vec<Weak<Mutex<Option<Problem>>>>>>;

/// The problems of tasks. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Problems {
    own: Slots,
    /// If these are the problems of one job, those of the process. They get each new slot as well.
    of_process: Option<Slots>,
}

/// The current problem of one task. It ends when the task drops all clones.
#[derive(Clone)]
pub(crate) struct ProblemSlot {
    subject: String,
    problem: Arc<Mutex<Option<Problem>>>,
}

impl Problems {
    /// `subject` names what the task discovers, such as `dns_sd_configs of job web`.
    pub(crate) fn slot(&self, subject: String) -> ProblemSlot {
        let slot = self.own_slot(subject);
        if let Some(of_process) = &self.of_process {
            add(of_process, &slot);
        }
        slot
    }

    /// A slot that the process does not list.
    pub(crate) fn own_slot(&self, subject: String) -> ProblemSlot {
        let slot = ProblemSlot { subject, problem: Arc::default() };
        self.include(&slot);
        slot
    }

    /// Lists the problem of a task that several jobs share.
    pub(crate) fn include(&self, slot: &ProblemSlot) {
        add(&self.own, slot);
    }

    /// An empty list for one job.
    pub(crate) fn for_job(&self) -> Problems {
        Problems { own: Slots::default(), of_process: Some(self.own.clone()) }
    }

    /// One problem for each name and subject.
    pub(crate) fn current(&self) -> Vec<Problem> {
        let slots = self.own.lock();
        let all = slots.iter().filter_map(|slot| slot.upgrade()?.lock().clone());
        let by_subject: BTreeMap<_, _> = all.map(|one| ((one.name.clone(), one.subject.clone()), one)).collect();
        by_subject.into_values().collect()
    }
}

fn add(slots: &Slots, slot: &ProblemSlot) {
    let mut slots = slots.lock();
    slots.retain(|slot| slot.strong_count() > 0);
    slots.push(Arc::downgrade(&slot.problem));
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
