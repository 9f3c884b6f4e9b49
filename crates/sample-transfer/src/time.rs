//! Times on the command line, and days.

use model::{DurationMs, TimeRange, TimestampMs};

pub const DAY: DurationMs = DurationMs::hours(24);
/// The years 0 to 9999. Milliseconds that are taken for seconds lie beyond them.
const SECONDS: std::ops::Range<i64> = -62_167_219_200..253_402_300_800;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no time; write -30d, now, 2026-01-31, 2026-01-31T12:00:00Z, or seconds since 1970")]
pub struct TimeError(String);

/// Parses `now`, a time before it such as `-30d`, a day in UTC, RFC 3339, or seconds since the epoch.
pub fn parse_time(text: &str, now: TimestampMs) -> Result<TimestampMs, TimeError> {
    if text == "now" {
        return Ok(now);
    }
    if let Some(Ok(ago)) = text.strip_prefix('-').map(DurationMs::parse) {
        return Ok(now - ago);
    }
    let parse = promql::numbers::parse_time;
    let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")));
    let time = time.filter(|time| SECONDS.contains(&time.seconds)).ok_or_else(|| TimeError(text.to_owned()))?;
    Ok(TimestampMs(time.millis()))
}

/// The parts of `range` in each day of UTC, oldest first.
pub fn days(range: TimeRange) -> impl Iterator<Item = TimeRange> {
    let day_from = move |mint: TimestampMs| {
        let end = mint + DurationMs(DAY.0 - mint.0.rem_euclid(DAY.0));
        (mint < range.maxt).then(|| TimeRange::new(mint, end.min(range.maxt)))
    };
    std::iter::successors(day_from(range.mint), move |day| day_from(day.maxt))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_relative_or_absolute() {
        for (text, expected) in [
            ("now", Some(100_000_000)),
            ("-1d1s", Some(13_599_000)),
            ("-5", Some(-5000)),
            ("1.5", Some(1500)),
            ("1970-01-02", Some(86_400_000)),
            ("1970-01-01T02:00:00+01:00", Some(3_600_000)),
            ("30d", None),
            ("1700000000000", None),
            ("NaN", None),
            ("", None),
        ] {
            assert_eq!(parse_time(text, TimestampMs(100_000_000)).ok(), expected.map(TimestampMs), "{text}");
        }
    }

    #[test]
    fn days_end_at_midnight() {
        let ends = |mint, maxt| -> Vec<i64> {
            days(TimeRange::new(TimestampMs(mint), TimestampMs(maxt))).map(|day| day.maxt.0).collect()
        };
        assert_eq!(ends(-1, DAY.0 + 1), [0, DAY.0, DAY.0 + 1]);
        assert_eq!(ends(0, DAY.0), [DAY.0]);
        assert_eq!(ends(5, 5), [0; 0]);
    }
}
