//! The Gregorian calendar, and times as Go writes and reads a `time.Time` in UTC: RFC 3339, with no more decimals than
//! needed.
//!
//! Source of the arithmetic: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms".

use crate::TimestampMs;

const SECOND_NS: i64 = 1_000_000_000;

/// A time that Go never set.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// Days from 0000-03-01 to 1970-01-01. The arithmetic starts years in March, so that the leap day is their last day.
const EPOCH_DAYS: i64 = 719_468;

/// A day of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// The year before 1 is 0.
    pub year: i64,
    /// From 1 to 12.
    pub month: i64,
    /// The day of the month, counted from 1.
    pub day: i64,
}

impl Date {
    /// The date this many days after 1970-01-01.
    pub fn from_days(days: i64) -> Date {
        let era = (days + EPOCH_DAYS).div_euclid(146_097);
        let of_era = (days + EPOCH_DAYS).rem_euclid(146_097);
        let year_of_era = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
        let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let since_march = (5 * of_year + 2) / 153;
        let day = of_year - (153 * since_march + 2) / 5 + 1;
        let month = (since_march + 2) % 12 + 1;
        Date { year: year_of_era + era * 400 + i64::from(month <= 2), month, day }
    }

    /// Days since 1970-01-01. Saturates for years that no timestamp reaches.
    pub fn days(self) -> i64 {
        let year = self.year.saturating_sub(i64::from(self.month <= 2));
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        let of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        year.saturating_mul(365).saturating_add(leap_days + of_year - EPOCH_DAYS)
    }

    /// The number of days in the month, from 28 to 31.
    pub fn days_in_month(self) -> i64 {
        match self.month {
            2 if self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0) => 29,
            2 => 28,
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    /// The day of the year, counted from 1.
    pub fn day_of_year(self) -> i64 {
        self.days() - Date { month: 1, day: 1, ..self }.days() + 1
    }

    /// 0 is Sunday.
    pub fn day_of_week(self) -> i64 {
        (self.days() + 4).rem_euclid(7)
    }
}

/// `2023-11-14T22:20:00.25Z`
pub fn format(at: TimestampMs) -> String {
    with_fraction(at.0.div_euclid(1000), at.0.rem_euclid(1000) * 1_000_000)
}

/// Like [`format()`], for nanoseconds since the epoch.
pub fn format_ns(at: i64) -> String {
    with_fraction(at.div_euclid(SECOND_NS), at.rem_euclid(SECOND_NS))
}

/// Like [`format()`], always with three decimals.
pub fn format_millis(at: TimestampMs) -> String {
    with_decimals(at.0.div_euclid(1000), &format!(".{:03}", at.0.rem_euclid(1000)))
}

/// Like [`format()`], without the fraction.
pub fn format_seconds(at: TimestampMs) -> String {
    with_decimals(at.0 / 1000, "")
}

fn with_fraction(seconds: i64, nanos: i64) -> String {
    with_decimals(seconds, format!(".{nanos:09}").trim_end_matches('0').trim_end_matches('.'))
}

fn with_decimals(seconds: i64, decimals: &str) -> String {
    let Date { year, month, day } = Date::from_days(seconds.div_euclid(86_400));
    let of_day = seconds.rem_euclid(86_400);
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}{decimals}Z", of_day / 3600, of_day / 60 % 60, of_day % 60)
}

/// Like [`parse_exact`]. Decimals after the third are cut off.
pub fn parse(text: &str) -> Option<TimestampMs> {
    parse_exact(text).map(|(seconds, nanos)| TimestampMs(seconds * 1000 + i64::from(nanos / 1_000_000)))
}

/// Parses like Go's `time.Parse(time.RFC3339Nano, …)`, which accepts an hour of one digit and a comma before the
/// fraction. Returns seconds since the epoch, and nanoseconds.
pub fn parse_exact(text: &str) -> Option<(i64, u32)> {
    let mut rest = text.as_bytes();
    let year = take(&mut rest, 4)?;
    expect(&mut rest, b'-')?;
    let month = take(&mut rest, 2)?;
    expect(&mut rest, b'-')?;
    let day = take(&mut rest, 2)?;
    expect(&mut rest, b'T')?;
    let hour_digits = if rest.get(1).is_some_and(u8::is_ascii_digit) { 2 } else { 1 };
    let hour = take(&mut rest, hour_digits)?;
    expect(&mut rest, b':')?;
    let minute = take(&mut rest, 2)?;
    expect(&mut rest, b':')?;
    let second = take(&mut rest, 2)?;
    let nanos = take_fraction(&mut rest);
    let offset = take_zone(&mut rest)?;
    let date = Date { year, month, day };
    let valid = (1..=12).contains(&month)
        && (1..=date.days_in_month()).contains(&day)
        && hour < 24
        && minute < 60
        && second < 60
        && rest.is_empty();
    let seconds = date.days() * 86_400 + hour * 3600 + minute * 60 + second - offset;
    valid.then_some((seconds, nanos))
}

/// Consumes a number of `len` digits.
fn take(text: &mut &[u8], len: usize) -> Option<i64> {
    let (digits, rest) = text.split_at_checked(len)?;
    *text = rest;
    digits.iter().try_fold(0, |n, b| b.is_ascii_digit().then(|| n * 10 + i64::from(b - b'0')))
}

fn expect(text: &mut &[u8], byte: u8) -> Option<()> {
    let (first, rest) = text.split_first()?;
    *text = rest;
    (*first == byte).then_some(())
}

/// Consumes the fraction after a dot or comma. Digits after the ninth are dropped. Consumes nothing if there is no
/// digit.
fn take_fraction(text: &mut &[u8]) -> u32 {
    let [b'.' | b',', digits @ ..] = *text else { return 0 };
    let len = digits.iter().take_while(|b| b.is_ascii_digit()).count();
    if len == 0 {
        return 0;
    }
    *text = &digits[len..];
    let nine = digits[..len].iter().copied().chain(std::iter::repeat(b'0')).take(9);
    nine.fold(0, |n, b| n * 10 + u32::from(b - b'0'))
}

/// Consumes `Z` or `+01:00` and returns the offset in seconds. Like Go, accepts 24 hours and 60 minutes.
fn take_zone(text: &mut &[u8]) -> Option<i64> {
    let (sign, rest) = text.split_first()?;
    *text = rest;
    let sign = match sign {
        b'Z' => return Some(0),
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let hours = take(text, 2)?;
    expect(text, b':')?;
    let minutes = take(text, 2)?;
    (hours <= 24 && minutes <= 60).then_some(sign * (hours * 3600 + minutes * 60))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn dates_are_read_as_they_were(ms in -62_135_596_800_000_i64..253_402_300_800_000) {
            let text = format(TimestampMs(ms));
            prop_assert_eq!(parse(&text), Some(TimestampMs(ms)), "{}", text);
        }
    }

    #[test]
    fn what_is_no_date_is_rejected() {
        for text in
            ["", "Z", "2023-11-14T22:20:00", "2023-13-14T22:20:00Z", "2023-11-14T22:20:00.Z", "2023-11-14 22:20:00Z"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(parse("2023-11-14T22:20:00.250999999Z"), Some(TimestampMs(1_700_000_400_250)));
        assert_eq!(format(TimestampMs(1_700_000_400_250)), "2023-11-14T22:20:00.25Z");
    }
}
