//! A site and its state.

use std::collections::BTreeSet;

use model::{DurationMs, Labels, TimeRange, TimestampMs, date};

use crate::SiteDelays;
use crate::jobs::SiteJob;
use crate::skew::{LagContext, Skew};

/// A site that is silent for this long has ended, and is no longer listed.
pub const SILENCE_MAX: DurationMs = DurationMs::hours(1);
/// Minimum time after its newest `up` before a site is overdue. Covers the batches and retries of a healthy sender.
const OVERDUE_AFTER_MIN: DurationMs = DurationMs::secs(30);
/// A site that is overdue for this long is a problem. The restart of a sender takes less.
const PROBLEM_AFTER: DurationMs = DurationMs::mins(2);
/// A site that lags by more than [`SILENCE_MAX`] is listed for this long after it has sent something.
pub(crate) const FAR_BEHIND_FOR: DurationMs = DurationMs::mins(5);
/// Prometheus' default, for a site that has sent only one scrape.
const DEFAULT_INTERVAL: DurationMs = DurationMs::mins(1);

/// The state of a site. The worst state sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteState {
    /// The site is overdue, and its newest `up` does not advance.
    Silent,
    /// The site is overdue, but its newest `up` advances.
    Late,
    Current,
    Ended,
}

impl SiteState {
    pub fn is_overdue(self) -> bool {
        matches!(self, SiteState::Silent | SiteState::Late)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            SiteState::Silent => "silent",
            SiteState::Late => "late",
            SiteState::Current => "current",
            SiteState::Ended => "ended",
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Site {
    pub labels: Labels,
    /// The values of `job` on its `up` series.
    pub jobs: BTreeSet<String>,
    /// The timestamp of its newest `up`.
    pub newest: TimestampMs,
    /// The shortest scrape interval of its jobs.
    pub interval: DurationMs,
    /// The number of the site's `up` series in the last hour.
    pub series: usize,
    /// Whether all of the site's `up` series end in a staleness marker.
    pub is_stale: bool,
    /// The last gap in the site's scrapes, after which it continued.
    pub last_gap: Option<TimeRange>,
    pub delays: SiteDelays,
    pub skew: Skew,
    /// When `newest` last advanced although the site was overdue.
    pub advanced_at: Option<TimestampMs>,
    /// A label in which copies of its targets differ.
    pub replica_label: Option<&'static str>,
}

impl Site {
    /// `before` is the same site in the previous survey.
    pub(crate) fn new(
        labels: Labels,
        jobs: &[SiteJob],
        before: Option<&Site>,
        context: LagContext,
        now: TimestampMs,
    ) -> Site {
        let newest = jobs.iter().map(|job| job.newest).max().unwrap_or_default();
        // A job that was removed without staleness markers must not set the pace.
        let intervals = jobs
            .iter()
            .filter_map(|job| job.interval.filter(|interval| newest - job.newest < overdue_after(*interval)));
        let mut site = Site {
            labels,
            jobs: jobs.iter().filter_map(|job| job.name.clone()).collect(),
            newest,
            interval: intervals.min().unwrap_or(DEFAULT_INTERVAL),
            series: jobs.iter().map(|job| job.series).sum(),
            is_stale: jobs.iter().all(|job| job.live_at.is_none()),
            last_gap: jobs.iter().filter_map(|job| job.last_gap).max_by_key(|gap| gap.maxt),
            delays: SiteDelays::default(),
            skew: before.map(|before| before.skew.clone()).unwrap_or_default(),
            advanced_at: None,
            replica_label: jobs.iter().find_map(|job| job.replica_label),
        };
        if now >= site.due_at() {
            site.advanced_at = before.and_then(|old| if newest > old.newest { Some(now) } else { old.advanced_at });
        }
        let overdue_newest = site.state(now).is_overdue().then_some(newest);
        site.delays = before.map_or(&site.delays, |before| &before.delays).next(overdue_newest, now);
        site.skew.forget_if_silent(site.interval, now);
        if before.is_none_or(|before| newest > before.newest) {
            site.skew.record_advance(now - newest, context, now);
        }
        site
    }

    pub fn state(&self, now: TimestampMs) -> SiteState {
        if self.is_stale || !self.is_listed(now) {
            SiteState::Ended
        } else if now < self.due_at() {
            SiteState::Current
        } else if self.advanced_at.is_some_and(|at| now - at < overdue_after(self.interval)) {
            SiteState::Late
        } else {
            SiteState::Silent
        }
    }

    /// Whether it has the problem `NarthexSiteOverdue`.
    pub fn is_long_overdue(&self, now: TimestampMs) -> bool {
        self.state(now).is_overdue() && now - self.due_at() >= PROBLEM_AFTER
    }

    /// Whether its newest `up` is recent enough for it to hold alerts.
    pub fn is_recent(&self, now: TimestampMs) -> bool {
        now - self.newest < SILENCE_MAX
    }

    pub(crate) fn is_listed(&self, now: TimestampMs) -> bool {
        self.is_recent(now) || self.advanced_at.is_some_and(|at| now - at < FAR_BEHIND_FOR)
    }

    /// The time from which the site is overdue, unless it sends more.
    pub fn due_at(&self) -> TimestampMs {
        self.newest + overdue_after(self.interval)
    }

    /// A sentence about the site's state.
    pub fn describe(&self, now: TimestampMs) -> String {
        let newest = date::format(TimestampMs(self.newest.0 / 1000 * 1000));
        format!("Site {} is {}: its newest scrape is from {newest}.", self.labels, self.state(now).as_str())
    }
}

fn overdue_after(interval: DurationMs) -> DurationMs {
    DurationMs(interval.0.saturating_mul(2)).max(OVERDUE_AFTER_MIN)
}
