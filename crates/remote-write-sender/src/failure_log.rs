//! Logs what fails for an entry, but not each time: a store that is away fails several times per second.

use std::collections::BTreeMap;
use std::time::Duration;

use health::{Problem, Severity};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};

/// How often the same error, and drops for the same reason, are logged.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Requests that fail for this long are a problem.
const FAILING_AFTER: Duration = Duration::from_secs(30);
/// How long dropped samples stay a problem. Too short for a warning to become an alert after a single refusal.
const DROP_SHOWN_FOR: Duration = Duration::from_secs(120);

/// Why samples do not reach the store, although the configuration asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Loss {
    Backlog,
    /// Counts records of the log, not samples.
    Unreadable,
    /// Counts no samples.
    UnknownPosition,
    UnknownSeries,
    Refused,
    TooOld,
    CustomBuckets,
}

impl Loss {
    fn reason(self) -> &'static str {
        match self {
            Loss::Backlog => "the destination was away for so long that the waiting samples exceed their limit",
            Loss::Unreadable => "records of the log are damaged or were deleted before they were read",
            Loss::UnknownPosition => "remote_write.json was damaged, so a backlog from before the start is skipped",
            Loss::UnknownSeries => "the labels of their series are no longer known",
            Loss::Refused => "the destination refuses them",
            Loss::TooOld => "they are older than sample_age_limit",
            Loss::CustomBuckets => "remote write 1.0 cannot express histograms with custom buckets",
        }
    }

    fn severity(self) -> Severity {
        match self {
            Loss::Backlog | Loss::Unreadable | Loss::UnknownPosition | Loss::UnknownSeries => Severity::Critical,
            // Without a checkpoint, samples that the store has already count as refused.
            Loss::Refused | Loss::TooOld | Loss::CustomBuckets => Severity::Warning,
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
    /// The last response with which the store refused something.
    refusal: String,
    drops: BTreeMap<Loss, Drops>,
    /// Number of samples since the last tick that the store had already.
    repeated: u64,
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
}

impl FailureLog {
    pub(crate) fn new(remote_name: &str, url: &str) -> FailureLog {
        FailureLog { remote_name: remote_name.to_owned(), url: url.to_owned(), state: Mutex::default() }
    }

    /// A request or a read of the log failed and is repeated.
    pub(crate) fn retried(&self, error: &str) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let known = state.failing.as_ref();
        if known.is_none_or(|known| known.error != error || now - known.logged_at >= REPEAT_INTERVAL) {
            let since = known.map_or(now, |known| known.since);
            state.failing = Some(OngoingFailure { since, error: error.to_owned(), logged_at: now });
            let FailureLog { remote_name, url, .. } = self;
            warn!(remote_name, url, error, "remote write failed, it is tried again; samples wait in the log");
        }
    }

    /// The store has accepted a request.
    pub(crate) fn succeeded(&self) {
        if self.state.lock().failing.take().is_some() {
            info!(remote_name = self.remote_name, url = self.url, "remote write works again");
        }
    }

    /// The store has refused a request. [`FailureLog::dropped`] follows if that costs samples.
    pub(crate) fn refused(&self, response: String) {
        let mut state = self.state.lock();
        state.failing = None;
        state.refusal = response;
    }

    /// The store has refused a request with metadata.
    pub(crate) fn refused_metadata(&self, error: &str) {
        self.state.lock().failing = None;
        warn!(remote_name = self.remote_name, url = self.url, error, "the destination refused metadata");
    }

    pub(crate) fn repeated(&self, count: u64) {
        self.state.lock().repeated += count;
    }

    pub(crate) fn dropped(&self, loss: Loss, count: u64) {
        if count == 0 {
            return;
        }
        let mut state = self.state.lock();
        let now = Instant::now();
        let drops = state.drops.entry(loss).or_insert(Drops { last: now, unlogged: 0, next_log: now });
        drops.last = now;
        drops.unlogged += count;
        self.log_drops(&mut state, now);
    }

    /// Logs drops that came too soon after the last line. To be called regularly.
    pub(crate) fn tick(&self) {
        self.log_drops(&mut self.state.lock(), Instant::now());
    }

    /// The entry sends no more requests for now.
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
            name: "NarthexRemoteWriteFailing".to_owned(),
            severity: Severity::Warning,
            subject: self.remote_name.clone(),
            description: format!("Sending to {url} fails, and samples wait in the log: {error}"),
            advice: "Bring the destination back, or correct its entry in remote_write.".to_owned(),
        });
        let worst = state.drops.iter().find(|(_, drops)| drops.last.elapsed() < DROP_SHOWN_FOR);
        let dropping = worst.map(|(loss, _)| {
            let response = if *loss == Loss::Refused { format!(": {}", state.refusal) } else { ".".to_owned() };
            Problem {
                name: "NarthexRemoteWriteLosesSamples".to_owned(),
                severity: loss.severity(),
                subject: self.remote_name.clone(),
                description: format!("Samples are not sent to {url}, because {}{response}", loss.reason()),
                advice: "Remove that cause; the log and the metrics say how many samples were dropped.".to_owned(),
            }
        });
        failing.into_iter().chain(dropping).collect()
    }

    fn log_drops(&self, state: &mut State, due: Instant) {
        let FailureLog { remote_name, url, .. } = self;
        if state.repeated > 0 {
            let count = std::mem::take(&mut state.repeated);
            info!(remote_name, url, count, "remote write skipped samples that the destination has already");
        }
        for (loss, drops) in state.drops.iter_mut().filter(|(_, drops)| drops.unlogged > 0 && drops.next_log <= due) {
            let count = std::mem::take(&mut drops.unlogged);
            let reason = loss.reason();
            drops.next_log = Instant::now() + REPEAT_INTERVAL;
            let error = (*loss == Loss::Refused).then_some(state.refusal.as_str());
            error!(remote_name, url, count, reason, error, "remote write dropped samples; they are not sent again");
        }
    }
}
