//! Logs the failures of an entry at a limited rate, because an unreachable destination fails several times per second.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use health::{Problem, ProblemName, Severity};
use parking_lot::Mutex;
use remote_write_queue::DeliveryRejection;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::transport::describe_response;

/// How often the same error, and drops for the same reason, are logged.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Requests that fail for this long are a problem.
const FAILING_AFTER: Duration = Duration::from_secs(30);
/// How long dropped samples stay a problem. Too short for a warning to become an alert after a single rejection.
const DROP_SHOWN_FOR: Duration = Duration::from_secs(120);
/// Unconfirmed samples that keep arising for this long are no repeats. A pause of [`DROP_SHOWN_FOR`] resets the time.
const UNCONFIRMED_FOR_MAX: Duration = Duration::from_secs(300);

/// Why samples that the configuration selects do not reach the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeliveryLoss {
    Backlog,
    /// Counts WAL records, not samples.
    Unreadable,
    /// Counts no samples.
    UnknownPosition,
    UnknownSeries,
    Rejected,
    TooOld,
    CustomBuckets,
    /// Rejected samples that may be repeats, but whose age or duration speaks against that, or that halving could not
    /// separate from valid ones.
    Unconfirmed,
    /// Other rejected samples that may be repeats. They are not reported as a problem.
    Repeated,
}

impl DeliveryLoss {
    fn reason(self) -> &'static str {
        match self {
            DeliveryLoss::Backlog => "the destination was away for so long that the waiting samples exceed their limit",
            DeliveryLoss::Unreadable => "records of the WAL are corrupt or were deleted before they were read",
            DeliveryLoss::UnknownPosition => {
                "remote_write.json was corrupt, so a backlog from before the start is skipped"
            }
            DeliveryLoss::UnknownSeries => "the labels of their series are no longer known",
            DeliveryLoss::Rejected => "the destination rejects them",
            DeliveryLoss::TooOld => "they are older than sample_age_limit",
            DeliveryLoss::CustomBuckets => "remote write 1.0 cannot express histograms with custom buckets",
            DeliveryLoss::Unconfirmed => "the destination rejects them, and may not have them from an earlier request",
            DeliveryLoss::Repeated => "the destination rejects them, and probably has them from an earlier request",
        }
    }

    fn severity(self) -> Severity {
        match self {
            DeliveryLoss::Backlog
            | DeliveryLoss::Unreadable
            | DeliveryLoss::UnknownPosition
            | DeliveryLoss::UnknownSeries => Severity::Critical,
            DeliveryLoss::Rejected | DeliveryLoss::TooOld | DeliveryLoss::CustomBuckets | DeliveryLoss::Unconfirmed => {
                Severity::Warning
            }
            DeliveryLoss::Repeated => Severity::Info,
        }
    }
}

/// The recent failures of an entry.
pub(crate) struct FailureLog {
    remote_name: String,
    url: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    failing: Option<OngoingFailure>,
    drops: BTreeMap<DeliveryLoss, Drops>,
    /// When unconfirmed samples began to arise, and when they last did.
    unconfirmed: Option<Range<Instant>>,
}

struct OngoingFailure {
    since: Instant,
    error: String,
    logged_at: Instant,
}

struct Drops {
    last: Instant,
    unlogged: u64,
    next_log: Instant,
    rejection: Option<DeliveryRejection>,
}

impl FailureLog {
    pub(crate) fn new(remote_name: &str, url: &str) -> FailureLog {
        FailureLog { remote_name: remote_name.to_owned(), url: url.to_owned(), state: Mutex::default() }
    }

    /// Records that a request or a WAL read has failed and will be retried.
    pub(crate) fn retried(&self, error: &str) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let known = state.failing.as_ref();
        if known.is_none_or(|known| known.error != error || now - known.logged_at >= REPEAT_INTERVAL) {
            let since = known.map_or(now, |known| known.since);
            state.failing = Some(OngoingFailure { since, error: error.to_owned(), logged_at: now });
            let FailureLog { remote_name, url, .. } = self;
            warn!(remote_name, url, error, "remote write failed, it is tried again; samples wait in the WAL");
        }
    }

    /// Records that the destination has accepted a request.
    pub(crate) fn succeeded(&self) {
        if self.state.lock().failing.take().is_some() {
            info!(remote_name = self.remote_name, url = self.url, "remote write works again");
        }
    }

    pub(crate) fn record_rejection(&self, rejection: DeliveryRejection) {
        let mut state = self.state.lock();
        state.failing = None;
        let loss = if rejection.is_unconfirmed {
            let now = Instant::now();
            let ongoing = state.unconfirmed.take().filter(|times| now - times.end < DROP_SHOWN_FOR);
            let since = ongoing.map_or(now, |times| times.start);
            state.unconfirmed = Some(since..now);
            let is_problem = now - since >= UNCONFIRMED_FOR_MAX
                || rejection.response.is_about_age()
                || rejection.is_halving_exhausted;
            if is_problem { DeliveryLoss::Unconfirmed } else { DeliveryLoss::Repeated }
        } else {
            DeliveryLoss::Rejected
        };
        self.record(&mut state, loss, rejection.counts.total(), Some(rejection));
    }

    /// Records that the destination has rejected a request with metadata.
    pub(crate) fn record_metadata_rejection(&self, error: &str) {
        self.state.lock().failing = None;
        warn!(remote_name = self.remote_name, url = self.url, error, "the destination rejected metadata");
    }

    pub(crate) fn dropped(&self, loss: DeliveryLoss, count: u64) {
        if count > 0 {
            self.record(&mut self.state.lock(), loss, count, None);
        }
    }

    /// Logs drops that came too soon after the last line. To be called regularly.
    pub(crate) fn tick(&self) {
        self.log_drops(&mut self.state.lock(), Instant::now());
    }

    /// Records that the entry sends no more requests for now.
    pub(crate) fn pause(&self) {
        let mut state = self.state.lock();
        state.failing = None;
        self.log_drops(&mut state, Instant::now() + REPEAT_INTERVAL);
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let state = self.state.lock();
        let url = &self.url;
        let failing = state.failing.as_ref().filter(|failing| failing.since.elapsed() >= FAILING_AFTER);
        let failing = failing.map(|OngoingFailure { error, .. }| Problem {
            name: ProblemName::RemoteWriteFailing,
            severity: Severity::Warning,
            subject: self.remote_name.clone(),
            description: format!("Sending to {url} fails, and samples are buffered in the WAL: {error}"),
            advice: "Restore the destination, or correct its entry in remote_write.".to_owned(),
            facts: health::Facts::default(),
        });
        let worst = state.drops.iter().find(|(_, drops)| drops.last.elapsed() < DROP_SHOWN_FOR);
        let dropping = worst.filter(|(loss, _)| **loss != DeliveryLoss::Repeated).map(|(loss, drops)| {
            let rejection = drops.rejection.as_ref();
            let response = rejection.map_or(".".to_owned(), |one| format!(": {}", describe_response(&one.response)));
            let advice = if rejection.is_some_and(|one| one.lacks_version_2) {
                "The destination does not support remote write 2.0, so one bad sample can cause others to be dropped. \
                 If it is a Prometheus, set out_of_order_time_window there, or upgrade it."
            } else {
                "Fix that cause. The logs and metrics show how many samples were dropped."
            };
            Problem {
                name: ProblemName::RemoteWriteLosesSamples,
                severity: loss.severity(),
                subject: self.remote_name.clone(),
                description: format!("Samples are not sent to {url}, because {}{response}", loss.reason()),
                advice: advice.to_owned(),
                facts: health::Facts::default(),
            }
        });
        failing.into_iter().chain(dropping).collect()
    }

    fn record(&self, state: &mut State, loss: DeliveryLoss, count: u64, rejection: Option<DeliveryRejection>) {
        let now = Instant::now();
        let drops = state.drops.entry(loss).or_insert(Drops { last: now, unlogged: 0, next_log: now, rejection: None });
        drops.last = now;
        drops.unlogged += count;
        drops.rejection = rejection;
        self.log_drops(state, now);
    }

    fn log_drops(&self, state: &mut State, due: Instant) {
        let FailureLog { remote_name, url, .. } = self;
        for (loss, drops) in state.drops.iter_mut().filter(|(_, drops)| drops.unlogged > 0 && drops.next_log <= due) {
            let count = std::mem::take(&mut drops.unlogged);
            let reason = loss.reason();
            drops.next_log = Instant::now() + REPEAT_INTERVAL;
            let error = drops.rejection.as_ref().map(|rejection| describe_response(&rejection.response));
            if *loss == DeliveryLoss::Repeated {
                info!(remote_name, url, count, reason, error, "samples of remote write are unconfirmed");
            } else {
                error!(remote_name, url, count, reason, error, "remote write dropped samples; they are not sent again");
            }
        }
    }
}
