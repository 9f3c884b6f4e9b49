//! Calendar functions, in UTC.

use model::date::Date;

const DAY: u64 = 86_400;

/// Seconds from Go's earliest time to the Unix epoch, in whole days. Source: Go's `time/time.go`.
const UNIX_TO_ABSOLUTE: i64 = 9_223_372_028_741_760_000;

/// Seconds since Go's earliest time. As Prometheus: earlier times wrap around to the far future.
fn absolute(seconds: i64) -> u64 {
    seconds.wrapping_add(UNIX_TO_ABSOLUTE).cast_unsigned()
}

/// The date of a Unix timestamp in seconds.
pub(crate) fn date_of(seconds: i64) -> Date {
    Date::from_days((absolute(seconds) / DAY).cast_signed() - UNIX_TO_ABSOLUTE / DAY.cast_signed())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeFn {
    Minute,
    Hour,
    DayOfMonth,
    DayOfWeek,
    DayOfYear,
    DaysInMonth,
    Month,
    Year,
}

impl TimeFn {
    pub(crate) fn from_name(name: &str) -> Option<TimeFn> {
        Some(match name {
            "minute" => TimeFn::Minute,
            "hour" => TimeFn::Hour,
            "day_of_month" => TimeFn::DayOfMonth,
            "day_of_week" => TimeFn::DayOfWeek,
            "day_of_year" => TimeFn::DayOfYear,
            "days_in_month" => TimeFn::DaysInMonth,
            "month" => TimeFn::Month,
            "year" => TimeFn::Year,
            _ => return None,
        })
    }

    /// Evaluates the function for a Unix timestamp. Fractions of a second are truncated.
    #[expect(clippy::cast_precision_loss, reason = "calendar fields are small")]
    pub(crate) fn apply(self, seconds: f64) -> f64 {
        let seconds = to_i64(seconds);
        let date = date_of(seconds);
        let of_day = (absolute(seconds) % DAY).cast_signed();
        let field = match self {
            TimeFn::Minute => of_day / 60 % 60,
            TimeFn::Hour => of_day / 3600,
            TimeFn::DayOfMonth => date.day,
            TimeFn::DayOfWeek => date.day_of_week(),
            TimeFn::DayOfYear => date.day_of_year(),
            TimeFn::DaysInMonth => date.days_in_month(),
            TimeFn::Month => date.month,
            TimeFn::Year => date.year,
        };
        field as f64
    }
}

/// As Prometheus on amd64: converts a float to an integer. Values that do not fit become the smallest integer.
#[expect(clippy::cast_possible_truncation, reason = "cutting off is the point, and the range was checked")]
fn to_i64(v: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if (-LIMIT..LIMIT).contains(&v) { v as i64 } else { i64::MIN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calendar_fields_are_those_of_utc() {
        for (seconds, minute, hour, dom, dow, doy, dim, month, year) in [
            (0.0, 0.0, 0.0, 1.0, 4.0, 1.0, 31.0, 1.0, 1970.0),
            (1_136_239_445.0, 4.0, 22.0, 2.0, 1.0, 2.0, 31.0, 1.0, 2006.0),
            (1_456_790_399.9, 59.0, 23.0, 29.0, 1.0, 60.0, 29.0, 2.0, 2016.0),
            (1_483_228_799.0, 59.0, 23.0, 31.0, 6.0, 366.0, 31.0, 12.0, 2016.0),
            (-1.0, 59.0, 23.0, 31.0, 3.0, 365.0, 31.0, 12.0, 1969.0),
            (-62_170_156_800.0, 0.0, 0.0, 28.0, 0.0, 332.0, 30.0, 11.0, -1.0),
            // Values that are no valid time behave like the smallest integer.
            (f64::NAN, 30.0, 15.0, 4.0, 0.0, 339.0, 31.0, 12.0, 292_277_026_596.0),
            (f64::INFINITY, 30.0, 15.0, 4.0, 0.0, 339.0, 31.0, 12.0, 292_277_026_596.0),
        ] {
            let found = [
                TimeFn::Minute,
                TimeFn::Hour,
                TimeFn::DayOfMonth,
                TimeFn::DayOfWeek,
                TimeFn::DayOfYear,
                TimeFn::DaysInMonth,
                TimeFn::Month,
                TimeFn::Year,
            ]
            .map(|f| f.apply(seconds));
            assert_eq!(found, [minute, hour, dom, dow, doy, dim, month, year], "{seconds}");
        }
    }
}
