//! Computes when a target is scraped, and the timestamp of its samples.
//!
//! Ticks are at `phase + n * interval` of absolute time. The phase only depends on the target and the cluster. So if
//! two scrapers hold the same target, they write the same timestamps.

use model::{DurationMs, TimestampMs};

/// If a scrape starts within this distance of its tick, its samples have the time of the tick. Source:
/// `ScrapeTimestampTolerance`.
const TOLERANCE_MS_MAX: i64 = 2;
/// If the clock is set back by up to this time, scrapes pause until it has caught up. A tick that was scraped again would
/// get larger counter values than later ticks have, which looks like a counter reset.
const CLOCK_STEP_MAX: DurationMs = DurationMs::mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScrapeSchedule {
    interval_ms: i64,
    phase_ms: i64,
    tolerance_ms: i64,
    /// Whether several scrapers may hold the target at the same time.
    is_shared: bool,
}

impl ScrapeSchedule {
    /// `interval` must be positive.
    pub(crate) fn new(interval: DurationMs, target_hash: u64) -> ScrapeSchedule {
        let interval_ms = interval.0.max(1);
        let phase = target_hash % u64::try_from(interval_ms).expect("at least 1");
        let tolerance_ms = TOLERANCE_MS_MAX.min(interval_ms / 100);
        ScrapeSchedule {
            interval_ms,
            phase_ms: i64::try_from(phase).expect("less than the interval"),
            tolerance_ms,
            is_shared: false,
        }
    }

    /// The same ticks for a target that several scrapers may hold for a while. A scrape then has the time of its tick
    /// if it starts within half an interval of it. Otherwise two scrapers, one of them late, would write two samples
    /// for one tick. The disadvantage is that a late scrape looks as if it had been in time.
    #[must_use]
    pub(crate) fn for_several_scrapers(self) -> ScrapeSchedule {
        ScrapeSchedule { tolerance_ms: self.interval_ms / 2, is_shared: true, ..self }
    }

    /// The tick for which a scrape counts that was planned for `tick` and starts at `started`. If a scraper was
    /// suspended, others have scraped the target in the meantime. So a scrape that is late by more than half an
    /// interval counts for the nearest tick, for which other scrapers write the same timestamp.
    pub(crate) fn actual_tick(&self, tick: TimestampMs, started: TimestampMs) -> TimestampMs {
        let is_late = (started - tick).0 > self.tolerance_ms;
        // In the middle between two ticks, the earlier one counts.
        let half = DurationMs((self.interval_ms - 1) / 2);
        if self.is_shared && is_late { self.at_or_before(started + half) } else { tick }
    }

    pub(crate) fn interval(&self) -> DurationMs {
        DurationMs(self.interval_ms)
    }

    /// The last tick up to and including `now`.
    pub(crate) fn at_or_before(&self, now: TimestampMs) -> TimestampMs {
        let since = (now.0.saturating_sub(self.phase_ms)).rem_euclid(self.interval_ms);
        TimestampMs(now.0 - since)
    }

    /// The next tick to scrape. If ticks have passed since `last` because a scrape took too long, the latest of them is
    /// scraped at once and the others are skipped, like with Go's ticker.
    pub(crate) fn next(&self, last: Option<TimestampMs>, now: TimestampMs) -> TimestampMs {
        let passed = self.at_or_before(now);
        match last {
            Some(last) if passed > last => passed,
            // A scrape may start shortly before its tick, too.
            Some(last) if last - now < self.interval().max(CLOCK_STEP_MAX) => last + self.interval(),
            // The clock was set back far.
            Some(_) => passed + self.interval(),
            None if passed == now => passed,
            None => passed + self.interval(),
        }
    }

    /// The timestamp of the samples of a scrape that starts at `started`.
    pub(crate) fn timestamp(&self, tick: TimestampMs, started: TimestampMs) -> TimestampMs {
        if (started - tick).0.abs() <= self.tolerance_ms { tick } else { started }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_have_fixed_absolute_times() {
        let s = ScrapeSchedule::new(DurationMs(1000), 12_345_250);
        for (last, now, expected) in [
            (None, 0, 250),
            (None, 250, 250),
            (None, 251, 1250),
            (Some(250), 251, 1250),
            (Some(250), 1249, 1250),
            // The scrape took until the next tick or longer, so that tick is scraped at once.
            (Some(250), 1250, 1250),
            (Some(250), 1700, 1250),
            // Several ticks were missed. Only the latest is scraped.
            (Some(250), 4000, 3250),
            (Some(3250), 4000, 4250),
            // The scrape started shortly before its tick.
            (Some(1250), 1249, 2250),
            // The clock was set back a little, and far.
            (Some(9250), 4000, 10_250),
            (Some(64_250), 4000, 4250),
        ] {
            let next = s.next(last.map(TimestampMs), TimestampMs(now));
            assert_eq!(next.0, expected, "{last:?} {now}");
        }
    }

    #[test]
    fn a_scrape_near_its_tick_has_the_time_of_the_tick() {
        let s = ScrapeSchedule::new(DurationMs(15_000), 0);
        let at = |started| s.timestamp(TimestampMs(30_000), TimestampMs(started)).0;
        assert_eq!((at(30_002), at(29_998), at(30_003)), (30_000, 30_000, 30_003));
        let short = ScrapeSchedule::new(DurationMs(100), 0);
        assert_eq!(short.timestamp(TimestampMs(100), TimestampMs(102)).0, 102);
        assert_eq!(short.timestamp(TimestampMs(100), TimestampMs(101)).0, 100);
        let many = s.for_several_scrapers();
        let at = |started| many.timestamp(TimestampMs(30_000), TimestampMs(started)).0;
        assert_eq!((at(29_000), at(37_500), at(37_501)), (30_000, 30_000, 37_501));
        assert_eq!(many.next(None, TimestampMs(1)), s.next(None, TimestampMs(1)));
    }

    #[test]
    fn after_a_suspension_a_shared_target_is_scraped_for_the_nearest_tick() {
        let alone = ScrapeSchedule::new(DurationMs(4_000), 1_250);
        let many = alone.for_several_scrapers();
        for (started, tick, written) in [
            (9_249, 9_250, 9_250),
            (9_250, 9_250, 9_250),
            (11_250, 9_250, 9_250),
            // Nearer to the next tick.
            (11_251, 13_250, 13_250),
            (13_249, 13_250, 13_250),
            (15_250, 13_250, 13_250),
            (15_251, 17_250, 17_250),
            (41_000, 41_250, 41_250),
            (42_000, 41_250, 41_250),
        ] {
            let met = many.actual_tick(TimestampMs(9_250), TimestampMs(started));
            let started = TimestampMs(started);
            assert_eq!((met.0, many.timestamp(met, started).0), (tick, written), "{started:?}");
            assert_eq!(alone.actual_tick(TimestampMs(9_250), started).0, 9_250, "no other scraper");
        }
        // An odd interval has no exact middle.
        let odd = ScrapeSchedule::new(DurationMs(5), 0).for_several_scrapers();
        for started in 10..100 {
            let met = odd.actual_tick(TimestampMs(10), TimestampMs(started));
            assert_eq!(odd.timestamp(met, TimestampMs(started)), met, "{started}");
        }
    }

    #[test]
    fn phases_spread_over_the_interval() {
        let phases: std::collections::BTreeSet<i64> = (0..1000u64)
            .map(|n| ScrapeSchedule::new(DurationMs(10_000), n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).phase_ms)
            .collect();
        assert!(phases.len() > 900);
        assert!(phases.iter().all(|p| (0..10_000).contains(p)));
    }
}
