//! The Gregorian calendar, and times as Go writes and reads a `time.Time` in UTC: RFC 3339, with no more decimals than
//! needed.
//!
//! Source of the arithmetic: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms".

use crate::TimestampMs;

const DAY_MS: i64 = 86_400_000;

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
    let Date { year, month, day } = Date::from_days(at.0.div_euclid(DAY_MS));
    let of_day = at.0.rem_euclid(DAY_MS);
    let hour = of_day / 3_600_000;
    let minute = of_day / 60_000 % 60;
    let second = of_day / 1000 % 60;
    let mut text = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}");
    if of_day % 1000 != 0 {
        text.push_str(format!(".{:03}", of_day % 1000).trim_end_matches('0'));
    }
    text.push('Z');
    text
}

/// Like [`format`], for nanoseconds since the epoch.
pub fn format_ns(at: i64) -> String {
    const SECOND_NS: i64 = 1_000_000_000;
    let seconds = at.div_euclid(SECOND_NS);
    let of_second = at.rem_euclid(SECOND_NS);
    let whole = format(TimestampMs(seconds * 1000));
    if of_second == 0 {
        return whole;
    }
    let decimals = format!("{of_second:09}");
    format!("{}.{}Z", whole.trim_end_matches('Z'), decimals.trim_end_matches('0'))
}

/// Reads what [`format`] writes, of years with four digits; further decimals are cut off. `None` for all else.
pub fn parse(text: &str) -> Option<TimestampMs> {
    let bytes = text.strip_suffix('Z')?.as_bytes();
    let whole = bytes.get(..19)?;
    let fraction = &bytes[19..];
    let marks = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')];
    if marks.iter().any(|(at, mark)| whole[*at] != *mark) {
        return None;
    }
    let year = digits(&whole[..4])?;
    let month = digits(&whole[5..7])?;
    let day = digits(&whole[8..10])?;
    let hour = digits(&whole[11..13])?;
    let minute = digits(&whole[14..16])?;
    let second = digits(&whole[17..])?;
    let is_date = (1..=12).contains(&month) && (1..=31).contains(&day);
    if !is_date || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let ms = match fraction {
        [] => 0,
        [b'.', decimals @ ..] if (1..=9).contains(&decimals.len()) && digits(decimals).is_some() => {
            let mut padded = decimals.to_vec();
            padded.resize(3, b'0');
            digits(&padded)?
        }
        _ => return None,
    };
    let days = Date { year, month, day }.days();
    Some(TimestampMs(days * DAY_MS + hour * 3_600_000 + minute * 60_000 + second * 1000 + ms))
}

/// Parses up to nine digits.
fn digits(text: &[u8]) -> Option<i64> {
    text.iter().try_fold(0, |n, b| b.is_ascii_digit().then(|| n * 10 + i64::from(b - b'0')))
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
