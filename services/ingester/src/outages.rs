//! Tracks outages, the times in which writes were not accepted, for as long as their backlog is accepted. Samples have
//! no effect on outages, so senders can neither start nor prolong one.

use model::{DurationMs, TimestampMs};
use replication::range::{SLACK, end_of};

/// Minimum length of an outage. The backlog of a shorter one fits into the smallest window.
const OUTAGE_MIN: DurationMs = DurationMs::mins(15);
/// Members notice the start of one outage within this time.
const NOTICE_SPREAD: DurationMs = DurationMs::mins(2);
/// The window grows by this much at most, so that ranges are closed even if an outage never ends.
const OUTAGE_MAX: DurationMs = DurationMs::hours(7 * 24);
/// The backlog of an outage is accepted until writes have worked for this long.
const BACKLOG_TIME: DurationMs = DurationMs::hours(2);
/// Maximum number of tracked outages. A further one becomes a part of the last.
const OUTAGES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct WriteOutages {
    /// Oldest first.
    all: Vec<WriteOutage>,
    /// The last time that writes worked. `None` stands for the next observation.
    worked_at: Option<TimestampMs>,
    is_down: bool,
    /// The newest range that other members are known to have closed.
    closed_by_others: Option<TimestampMs>,
    /// Whether the ingester is short of memory. Outages then do not widen the window, and ranges are closed as usual.
    pub(crate) lacks_memory: bool,
}

#[derive(Debug)]
struct WriteOutage {
    start: TimestampMs,
    /// The rest of [`BACKLOG_TIME`].
    left: DurationMs,
}

impl WriteOutages {
    /// The outages of a process that has last run at `stopped_at`. `saved` is from [`WriteOutages::to_text`].
    pub(crate) fn at_start(saved: &str, stopped_at: TimestampMs, now: TimestampMs) -> WriteOutages {
        let parse = |line: &str| {
            let (start, left) = line.split_once(' ')?;
            Some(WriteOutage {
                start: TimestampMs(start.parse().ok()?),
                left: DurationMs(left.parse().ok()?).min(BACKLOG_TIME),
            })
        };
        let all = saved.lines().filter_map(parse).take(OUTAGES_MAX).collect();
        let mut outages = WriteOutages { all, worked_at: Some(stopped_at), ..WriteOutages::default() };
        outages.record_down(now);
        outages
    }

    pub(crate) fn to_text(&self) -> String {
        self.all.iter().map(|outage| format!("{} {}\n", outage.start.0, outage.left.0)).collect()
    }

    /// Records that writes do not work at `now`.
    pub(crate) fn record_down(&mut self, now: TimestampMs) {
        self.is_down = true;
        let start = *self.worked_at.get_or_insert(now);
        if now - start < OUTAGE_MIN {
            return;
        }
        let is_full = self.all.len() == OUTAGES_MAX;
        match self.all.last_mut() {
            Some(last) if is_full || last.start >= start => last.left = BACKLOG_TIME,
            _ => self.all.push(WriteOutage { start, left: BACKLOG_TIME }),
        }
    }

    /// Records that writes work at `now`.
    pub(crate) fn record_up(&mut self, now: TimestampMs) {
        if self.is_down {
            self.record_down(now);
        }
        let was_up = !std::mem::take(&mut self.is_down);
        let passed_ms = self.worked_at.replace(now).filter(|_| was_up).map_or(0, |before| (now - before).0.max(0));
        self.all.retain_mut(|outage| {
            outage.left = DurationMs(outage.left.0.saturating_sub(passed_ms));
            // If the clock was ahead and is corrected, there was no outage.
            outage.left > DurationMs::ZERO && now - outage.start >= OUTAGE_MIN
        });
    }

    /// Whether the other members would report the newest outage by now, if they had it too.
    pub(crate) fn is_noticed_by_all(&self, now: TimestampMs) -> bool {
        self.all.last().is_some_and(|last| now >= last.start + OUTAGE_MIN + NOTICE_SPREAD)
    }

    /// Forgets all outages, because the group has accepted writes without this member.
    pub(crate) fn clear(&mut self) {
        self.all.clear();
        self.worked_at = None;
    }

    /// Records that other members have closed this range: this member was down for longer than its group. It pulls
    /// nothing until it has dropped the range, too.
    pub(crate) fn record_closed_by_others(&mut self, range: TimestampMs) {
        self.closed_by_others = self.closed_by_others.max(Some(range));
    }

    pub(crate) fn closed_by_others(&self) -> Option<TimestampMs> {
        self.closed_by_others
    }

    /// The time from which the window counts.
    pub(crate) fn start(&self, now: TimestampMs) -> Option<TimestampMs> {
        self.all.first().map(|outage| outage.start.max(now - OUTAGE_MAX))
    }

    /// How long writes may work until [`WriteOutages::start`] moves on.
    pub(crate) fn time_left(&self) -> Option<DurationMs> {
        self.all.first().map(|outage| outage.left)
    }

    /// The window by which ranges are closed at `now`.
    pub(crate) fn widen(&self, window: DurationMs, now: TimestampMs) -> DurationMs {
        let Some(start) = self.start(now).filter(|_| !self.lacks_memory) else { return window };
        let closed_until = self.closed_by_others.map_or(TimestampMs::MIN, |range| end_of(range) + SLACK);
        window.max(now - closed_until.max(start - window))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minute: i64) -> TimestampMs {
        TimestampMs(minute * 60_000)
    }

    /// Events are a letter and a minute: writes are `u`p or `d`own, or the process `s`tarts again.
    fn check(events: &str, start: Option<i64>) {
        let mut outages = WriteOutages::default();
        let mut now = at(0);
        for event in events.split(' ') {
            let before = std::mem::replace(&mut now, at(event[1..].parse().unwrap()));
            match &event[..1] {
                "u" => outages.record_up(now),
                "d" => outages.record_down(now),
                _ => outages = WriteOutages::at_start(&outages.to_text(), before, now),
            }
        }
        assert_eq!(outages.start(now), start.map(at), "{events}");
    }

    #[test]
    fn only_a_long_time_without_working_writes_is_an_outage() {
        check("u0 u600", None);
        check("u0 s10 u14", None);
        check("u0 s360 u361 u2", None);
        check("u5 s300", Some(5));
        check("u5 s6 u40", Some(5));
        check("u5 d6 d300 s301 u302", Some(5));
        check("u0 d10100", Some(20));
    }

    #[test]
    fn ranges_that_other_members_have_closed_do_not_stay_open() {
        let now = at(1200);
        let mut outages = WriteOutages::at_start("", at(0), now);
        outages.record_closed_by_others(at(120));
        let window = outages.widen(DurationMs::hours(1), now);
        let is_due = |minute| replication::range::due_at(at(minute), window, 0) <= now;
        assert_eq!([0, 120, 240].map(is_due), [true, true, false]);
    }

    #[test]
    fn a_backlog_is_accepted_until_writes_have_worked_for_two_hours() {
        check("u0 s300 d500 u600 u719", Some(0));
        check("u0 s300 d500 u600 u720", None);
        check("u0 s300 u300 u360 s361 u361 u420", Some(0));
        check("u0 s300 u300 u360 s361 u361 u421", None);
        check("u0 s300 u300 u360 s900 u900 u960", Some(360));
    }
}
