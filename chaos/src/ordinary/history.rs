//! The recorded facts of a run. Times are in milliseconds since 1970.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rig::api::Labels;
use serde::{Deserialize, Serialize};

use super::events::Kind;
use super::site::Layout;
pub use crate::random::history::Notification;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    pub layout: Layout,
    /// The checks compare the time between these two.
    pub began_ms: i64,
    pub ended_ms: i64,
    pub events: Vec<Event>,
    pub subject: Observations,
    pub reference: Observations,
    /// Queries and writes to the subject.
    pub requests: usize,
    pub failed_requests: Vec<FailedRequest>,
    /// How often a response has had two series of one target to compare.
    pub compared_scrapes: usize,
    /// When a response of the subject without a warning has mixed two scrapes.
    pub mixed_ms: Vec<i64>,
    /// One for each time that a node of the subject has listed a warning or a critical problem.
    pub problems: Vec<Problem>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The nodes that the events happen to.
    Subject,
    /// The process that only gets the changes of files.
    Reference,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Event {
    pub kind: Kind,
    pub began_ms: i64,
    /// When the last file was loaded, or the last node was ready.
    pub ended_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Observations {
    /// All series.
    pub stored: Vec<Series>,
    /// A value for each second.
    pub sums: Vec<Series>,
    /// In the order of arrival.
    pub notifications: Vec<Notification>,
    /// The ascending timestamps that the destination has accepted, by `series_name`.
    pub forwarded: BTreeMap<String, Vec<i64>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Series {
    pub labels: Labels,
    pub samples: Vec<(i64, f64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FailedRequest {
    pub failed_ms: i64,
    pub error: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem {
    pub listed_ms: i64,
    pub name: String,
    pub description: String,
}

impl History {
    pub(super) fn side_mut(&mut self, side: Side) -> &mut Observations {
        match side {
            Side::Subject => &mut self.subject,
            Side::Reference => &mut self.reference,
        }
    }
}

pub(super) fn series_name(labels: &Labels) -> String {
    format!("{{{}}}", Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(", "))
}

/// The history, shared by the threads of a run.
pub(super) struct Recorder(Mutex<History>);

impl Recorder {
    pub(super) fn new(layout: Layout) -> Recorder {
        Recorder(Mutex::new(History { layout, ..History::default() }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
