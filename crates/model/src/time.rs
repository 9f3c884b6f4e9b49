//! Times in milliseconds: timestamps, durations in Prometheus' notation, half-open ranges.

use std::fmt;
use std::ops::{Add, Sub};

use crate::date;
use crate::quote::Quoted;

/// Returns the current time. Tests replace it.
pub type Clock = std::sync::Arc<dyn Fn() -> TimestampMs + Send + Sync>;

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimestampMs(pub i64);

/// A duration in milliseconds. May be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DurationMs(pub i64);

/// The timestamps `mint <= t < maxt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeRange {
    /// First timestamp in the range.
    pub mint: TimestampMs,
    /// First timestamp after the range.
    pub maxt: TimestampMs,
}

impl TimestampMs {
    /// The smallest timestamp.
    pub const MIN: TimestampMs = TimestampMs(i64::MIN);
    /// The greatest timestamp.
    pub const MAX: TimestampMs = TimestampMs(i64::MAX);
}

impl Add<DurationMs> for TimestampMs {
    type Output = TimestampMs;
    /// Saturates at the limits of the type.
    fn add(self, d: DurationMs) -> TimestampMs {
        TimestampMs(self.0.saturating_add(d.0))
    }
}

impl Sub<DurationMs> for TimestampMs {
    type Output = TimestampMs;
    /// Saturates at the limits of the type.
    fn sub(self, d: DurationMs) -> TimestampMs {
        TimestampMs(self.0.saturating_sub(d.0))
    }
}

impl Sub for TimestampMs {
    type Output = DurationMs;
    fn sub(self, other: TimestampMs) -> DurationMs {
        DurationMs(self.0.saturating_sub(other.0))
    }
}

impl fmt::Display for TimestampMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A range that reaches beyond these years is shown as open. Prometheus' API has its own bounds for requests without
/// `start` or `end`, which are not the limits of the type.
const YEAR_0: TimestampMs = TimestampMs(-62_167_219_200_000);
const YEAR_10000: TimestampMs = TimestampMs(253_402_300_800_000);

/// For people: `between 2026-01-02T03:00:00Z and 2026-01-02T05:00:00Z`.
impl fmt::Display for TimeRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.mint < YEAR_0, self.maxt >= YEAR_10000) {
            (true, true) => f.write_str("at any time"),
            (true, false) => write!(f, "before {}", date::format(self.maxt)),
            (false, true) => write!(f, "since {}", date::format(self.mint)),
            (false, false) => write!(f, "between {} and {}", date::format(self.mint), date::format(self.maxt)),
        }
    }
}

impl TimeRange {
    /// Creates the range `mint <= t < maxt`.
    pub fn new(mint: TimestampMs, maxt: TimestampMs) -> TimeRange {
        TimeRange { mint, maxt }
    }

    /// Whether `t` is in the range.
    pub fn contains(&self, t: TimestampMs) -> bool {
        self.mint <= t && t < self.maxt
    }

    /// Whether the ranges have a common timestamp.
    pub fn overlaps(&self, other: &TimeRange) -> bool {
        self.mint < other.maxt && other.mint < self.maxt
    }
}

/// Why a text is no valid duration. The texts are Prometheus'.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// The text is empty.
    #[error("empty duration string")]
    Empty,
    /// The syntax is invalid.
    #[error("not a valid duration string: {}", Quoted(.0.as_bytes()))]
    Invalid(String),
    /// The text after a number is no unit.
    #[error("unknown unit {} in duration {}", Quoted(.unit.as_bytes()), Quoted(.text.as_bytes()))]
    UnknownUnit {
        /// The invalid unit.
        unit: String,
        /// The whole text.
        text: String,
    },
    /// Does not fit into 64-bit nanoseconds.
    #[error("duration out of range")]
    OutOfRange,
}

/// Units from largest to smallest, in milliseconds, and whether they are only used for printing if they divide the
/// duration evenly.
const UNITS: [(&str, u64, bool); 7] = [
    ("y", 365 * 86_400_000, true),
    ("w", 7 * 86_400_000, true),
    ("d", 86_400_000, false),
    ("h", 3_600_000, false),
    ("m", 60_000, false),
    ("s", 1000, false),
    ("ms", 1, false),
];

/// Maximum duration in Go's `time.Duration`, which has 64-bit nanoseconds.
const DURATION_MS_MAX: i64 = i64::MAX / 1_000_000;

impl DurationMs {
    /// A duration of zero.
    pub const ZERO: DurationMs = DurationMs(0);

    /// A duration in seconds.
    pub const fn secs(s: i64) -> DurationMs {
        DurationMs(s * 1000)
    }

    /// A duration in minutes.
    pub const fn mins(m: i64) -> DurationMs {
        DurationMs(m * 60_000)
    }

    /// A duration in hours.
    pub const fn hours(h: i64) -> DurationMs {
        DurationMs(h * 3_600_000)
    }

    /// Converts to seconds.
    #[expect(clippy::cast_precision_loss, reason = "2^53 ms are 285,000 years")]
    pub fn as_secs_f64(self) -> f64 {
        self.0 as f64 / 1000.0
    }

    /// Converts to the standard library's type. Negative durations become zero.
    pub fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_millis(u64::try_from(self.0).unwrap_or(0))
    }

    /// Parses Prometheus' notation: `1h30m`, `54s321ms`, `0`. Units must descend and occur once. Source:
    /// `model.ParseDuration` of prometheus/common.
    pub fn parse(text: &str) -> Result<DurationMs, ParseDurationError> {
        match text {
            "" => return Err(ParseDurationError::Empty),
            "0" => return Ok(DurationMs::ZERO),
            _ => {}
        }
        let invalid = || ParseDurationError::Invalid(text.to_owned());
        let mut total = 0i64;
        let mut smallest = None;
        let mut rest = text;
        while !rest.is_empty() {
            let (number, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
            let number: u64 = number.parse().map_err(|_| invalid())?;
            let (unit, after) = after.split_at(after.bytes().take_while(|b| !b.is_ascii_digit()).count());
            if unit.is_empty() {
                return Err(invalid());
            }
            let Some(at) = UNITS.iter().position(|u| u.0 == unit) else {
                return Err(ParseDurationError::UnknownUnit { unit: unit.to_owned(), text: text.to_owned() });
            };
            if smallest.is_some_and(|smallest| at <= smallest) {
                return Err(invalid());
            }
            smallest = Some(at);
            let ms = number.checked_mul(UNITS[at].1).and_then(|ms| total.checked_add_unsigned(ms));
            total = ms.filter(|ms| *ms <= DURATION_MS_MAX).ok_or(ParseDurationError::OutOfRange)?;
            rest = after;
        }
        Ok(DurationMs(total))
    }
}

impl fmt::Display for DurationMs {
    /// Prints Prometheus' notation. As in `model.Duration.String`, years and weeks are only used if they divide the
    /// duration evenly.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0s");
        }
        if self.0 < 0 {
            f.write_str("-")?;
        }
        let mut rest = self.0.unsigned_abs();
        for (unit, scale, exact) in UNITS {
            if exact && !rest.is_multiple_of(scale) {
                continue;
            }
            let n = rest / scale;
            if n > 0 {
                write!(f, "{n}{unit}")?;
                rest -= n * scale;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_print_as_in_prometheus() {
        for (text, ms, printed) in [
            ("0", 0, "0s"),
            ("1ms", 1, "1ms"),
            ("1h30m", 5_400_000, "1h30m"),
            ("1d", 86_400_000, "1d"),
            ("7d", 604_800_000, "1w"),
            ("8d", 691_200_000, "8d"),
            ("365d", 31_536_000_000, "1y"),
            ("54s321ms", 54_321, "54s321ms"),
        ] {
            assert_eq!(DurationMs::parse(text), Ok(DurationMs(ms)), "{text}");
            assert_eq!(DurationMs(ms).to_string(), printed, "{text}");
        }
    }

    #[test]
    fn a_range_with_the_bounds_of_the_api_is_shown_as_open() {
        let min = i64::MIN + 62_135_596_801_000;
        let max = i64::MAX - 62_135_596_801_000;
        for (mint, maxt, expected) in [
            (min, max, "at any time"),
            (i64::MIN, i64::MAX, "at any time"),
            (min, 0, "before 1970-01-01T00:00:00Z"),
            (0, max, "since 1970-01-01T00:00:00Z"),
            (-1000, 0, "between 1969-12-31T23:59:59Z and 1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(TimeRange::new(TimestampMs(mint), TimestampMs(maxt)).to_string(), expected);
        }
    }

    #[test]
    fn the_least_duration_is_printed() {
        assert_eq!(DurationMs(i64::MIN).to_string(), "-106751991167d7h12m55s808ms");
    }

    #[test]
    fn invalid_durations_fail_with_the_text_of_prometheus() {
        for (text, error) in [
            ("", "empty duration string"),
            ("1", "not a valid duration string: \"1\""),
            ("-1m", "not a valid duration string: \"-1m\""),
            ("h", "not a valid duration string: \"h\""),
            ("1m1h", "not a valid duration string: \"1m1h\""),
            ("1m1m", "not a valid duration string: \"1m1m\""),
            ("99999999999999999999ms", "not a valid duration string: \"99999999999999999999ms\""),
            ("1.5h", "unknown unit \".\" in duration \"1.5h\""),
            ("1h ", "unknown unit \"h \" in duration \"1h \""),
            ("5hs", "unknown unit \"hs\" in duration \"5hs\""),
            ("293y", "duration out of range"),
            ("9999999999999999999ms", "duration out of range"),
        ] {
            assert_eq!(DurationMs::parse(text).map_err(|e| e.to_string()), Err(error.to_owned()), "{text}");
        }
    }
}
