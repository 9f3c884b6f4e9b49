//! The current problems of a process's discoveries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, Weak};

use health::{Problem, ProblemName};
use parking_lot::Mutex;

use crate::feed::Subscribers;

type Slots = Arc<Mutex<Vec<Weak<Slot>>>>;

/// The problems of tasks. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Problems {
    own: Slots,
    /// In the list of one feed: the slots of the whole process, to which each new slot is added as well.
    of_process: Option<Slots>,
    subscribers: Option<Subscribers>,
}

/// The current problem of one task. It ends when the task drops all clones.
#[derive(Clone)]
pub(crate) struct ProblemSlot(Arc<Slot>);

struct Slot {
    subject: String,
    /// A failure of a feed is listed for each of its jobs.
    subscribers: Option<Subscribers>,
    state: Mutex<State>,
}

enum State {
    Starting,
    Working,
    /// No refresh has succeeded yet, so there are no last targets to keep.
    NeverWorked(String),
    Failed(String),
    Other(Problem),
}

impl Problems {
    /// `subject` names what the task discovers, such as `dns_sd_configs`.
    pub(crate) fn slot(&self, subject: String) -> ProblemSlot {
        let slot = self.own_slot(subject);
        if let Some(of_process) = &self.of_process {
            add(of_process, &slot);
        }
        slot
    }

    /// A slot that the process does not list.
    pub(crate) fn own_slot(&self, subject: String) -> ProblemSlot {
        let state = Mutex::new(State::Starting);
        let slot = ProblemSlot(Arc::new(Slot { subject, subscribers: self.subscribers.clone(), state }));
        self.include(&slot);
        slot
    }

    /// Lists the problem of a task that several feeds share.
    pub(crate) fn include(&self, slot: &ProblemSlot) {
        add(&self.own, slot);
    }

    /// An empty list for one feed.
    pub(crate) fn for_feed(&self, subscribers: Subscribers) -> Problems {
        Problems { own: Slots::default(), of_process: Some(self.own.clone()), subscribers: Some(subscribers) }
    }

    pub(crate) fn current(&self) -> Vec<Problem> {
        self.list(Subscribers::names)
    }

    /// The problems of one job. They name no other job, because that may belong to another tenant.
    pub(crate) fn for_job(&self, job: &Arc<str>) -> Vec<Problem> {
        self.list(|_| BTreeSet::from([job.clone()]))
    }

    /// One problem for each name and subject.
    fn list(&self, jobs: impl Fn(&Subscribers) -> BTreeSet<Arc<str>>) -> Vec<Problem> {
        let mut all = Vec::new();
        for slot in self.own.lock().iter().filter_map(Weak::upgrade) {
            let subjects = || match &slot.subscribers {
                None => vec![slot.subject.clone()],
                Some(subscribers) => {
                    jobs(subscribers).iter().map(|job| format!("{} of {job:?}", slot.subject)).collect()
                }
            };
            match &*slot.state.lock() {
                State::Starting | State::Working => {}
                State::Other(problem) => all.push(problem.clone()),
                State::Failed(error) => all.extend(subjects().iter().map(|subject| failure(subject, error))),
                State::NeverWorked(error) => all.extend(subjects().iter().map(|subject| first_failure(subject, error))),
            }
        }
        let by_subject = all.into_iter().map(|one| ((one.name.clone(), one.subject.clone()), one));
        BTreeMap::from_iter(by_subject).into_values().collect()
    }
}

fn add(slots: &Slots, slot: &ProblemSlot) {
    let mut slots = slots.lock();
    slots.retain(|slot| slot.strong_count() > 0);
    slots.push(Arc::downgrade(&slot.0));
}

fn failure(subject: &str, error: &str) -> Problem {
    let advice = "Fix the error. Until then, discovery keeps its last results and misses changes.";
    Problem::warning(ProblemName::DiscoveryFailing, subject, format!("Discovery of {subject} fails: {error}."), advice)
}

/// The problem of a discovery that has never succeeded. It has its own subject, so that the cluster does not merge it
/// with the failure of scrapers that know their targets.
fn first_failure(subject: &str, error: &str) -> Problem {
    let description = format!(
        "Discovery of {subject} fails: {error}. It has failed since it started, so targets may be unknown and not scraped."
    );
    let advice = "Fix the error. Until then, restart no other scraper: a scraper takes over its shard of the targets \
         even if it cannot discover them.";
    Problem::warning(ProblemName::DiscoveryFailing, format!("{subject}, since its start"), description, advice)
}

impl ProblemSlot {
    /// Like [`ProblemSlot::fail`], for a task that calls [`ProblemSlot::clear`] after each successful refresh.
    pub(crate) fn fail_refresh(&self, error: impl Display) {
        let mut state = self.0.state.lock();
        *state = match *state {
            State::Starting | State::NeverWorked(_) => State::NeverWorked(error.to_string()),
            State::Working | State::Failed(_) | State::Other(_) => State::Failed(error.to_string()),
        };
    }

    pub(crate) fn fail(&self, error: impl Display) {
        *self.0.state.lock() = State::Failed(error.to_string());
    }

    pub(crate) fn set(&self, problem: Problem) {
        *self.0.state.lock() = State::Other(problem);
    }

    pub(crate) fn clear(&self) {
        *self.0.state.lock() = State::Working;
    }
}
