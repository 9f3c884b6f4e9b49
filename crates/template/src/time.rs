//! Go's times in UTC: calendar and layouts.

use std::fmt::Write;

use model::date::Date;

/// Nanoseconds per second.
pub(crate) const SECOND: i64 = 1_000_000_000;

const DAY_SECONDS: i64 = 86_400;

/// A time in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time {
    /// Seconds since the Unix epoch.
    seconds: i64,
    nanos: u32,
}

pub(crate) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

pub(crate) const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

impl Time {
    /// Creates a time. `nanos` can be any number.
    pub(crate) fn new(seconds: i64, nanos: i64) -> Time {
        let seconds = seconds.saturating_add(nanos.div_euclid(SECOND));
        Time { seconds, nanos: u32::try_from(nanos.rem_euclid(SECOND)).expect("less than a second") }
    }

    pub(crate) fn unix(self) -> i64 {
        self.seconds
    }

    pub(crate) fn nanosecond(self) -> i64 {
        self.nanos.into()
    }

    /// Number of whole units of `unit` nanoseconds since the Unix epoch. Wraps around as in Go.
    pub(crate) fn since_1970(self, unit: i64) -> i64 {
        self.seconds.wrapping_mul(SECOND / unit).wrapping_add(i64::from(self.nanos) / unit)
    }

    pub(crate) fn add(self, ns: i64) -> Time {
        Time::new(self.seconds.saturating_add(ns / SECOND), i64::from(self.nanos) + ns % SECOND)
    }

    /// The difference in nanoseconds, limited to the range of `i64`.
    pub(crate) fn sub(self, other: Time) -> i64 {
        let ns = (i128::from(self.seconds) - i128::from(other.seconds)) * i128::from(SECOND) + i128::from(self.nanos)
            - i128::from(other.nanos);
        i64::try_from(ns).unwrap_or(if ns < 0 { i64::MIN } else { i64::MAX })
    }

    /// The remainder of the time since year 1 divided by `ns`.
    pub(crate) fn rest_of(self, ns: i64) -> i64 {
        let since_year_1 = (i128::from(self.seconds) + i128::from(SECONDS_TO_1970)) * i128::from(SECOND);
        let rest = (since_year_1 + i128::from(self.nanos)).rem_euclid(i128::from(ns));
        i64::try_from(rest).expect("less than the divisor")
    }

    /// Whether this is Go's zero value.
    pub(crate) fn is_zero(self) -> bool {
        self.seconds == -SECONDS_TO_1970 && self.nanos == 0
    }

    /// The fields `wall` and `ext` of Go's type.
    pub(crate) fn parts(self) -> (u64, i64) {
        (self.nanos.into(), self.seconds.wrapping_add(SECONDS_TO_1970))
    }

    fn days(self) -> i64 {
        self.seconds.div_euclid(DAY_SECONDS)
    }

    /// Hour, minute and second.
    pub(crate) fn clock(self) -> [i64; 3] {
        let second = self.seconds.rem_euclid(DAY_SECONDS);
        [second / 3600, second / 60 % 60, second % 60]
    }

    /// 0 is Sunday.
    pub(crate) fn weekday(self) -> i64 {
        self.date().day_of_week()
    }

    pub(crate) fn date(self) -> Date {
        Date::from_days(self.days())
    }

    /// Counted from 1.
    pub(crate) fn day_of_year(self) -> i64 {
        self.date().day_of_year()
    }

    /// Adds years, months and days. A day that does not exist in the month becomes one of the next month.
    pub(crate) fn add_date(self, years: i64, months: i64, days: i64) -> Time {
        let date = self.date();
        let months = (date.month - 1).saturating_add(months);
        let year = date.year.saturating_add(years).saturating_add(months.div_euclid(12));
        let first = Date { year, month: months.rem_euclid(12) + 1, day: 1 };
        let days = first.days().saturating_add(date.day - 1).saturating_add(days);
        let seconds = days.saturating_mul(DAY_SECONDS).saturating_add(self.seconds.rem_euclid(DAY_SECONDS));
        Time { seconds, nanos: self.nanos }
    }

    /// Formats like Go's `Time.String`.
    pub(crate) fn string(self) -> String {
        self.format("2006-01-02 15:04:05.999999999 -0700 MST")
    }

    /// Formats like Go's `Time.Format`. The layout is the notation of 2 January 2006, 15:04:05.
    pub(crate) fn format(self, layout: &str) -> String {
        let mut out = String::new();
        let mut rest = layout;
        while let Some(c) = rest.chars().next() {
            let len = match token(rest) {
                Some((token, len)) => {
                    self.write_token(&mut out, token, &rest[..len]);
                    len
                }
                None => {
                    out.push(c);
                    c.len_utf8()
                }
            };
            rest = &rest[len..];
        }
        out
    }

    fn write_token(self, out: &mut String, token: Token, text: &str) {
        let date = self.date();
        let [hour, minute, second] = self.clock();
        let hour12 = if hour % 12 == 0 { 12 } else { hour % 12 };
        let name = |names: &'static [&'static str], index: i64| {
            usize::try_from(index).ok().and_then(|index| names.get(index)).copied().unwrap_or_default()
        };
        let written = match token {
            Token::Month => write!(out, "{}", name(&MONTHS, date.month - 1)),
            Token::MonthShort => write!(out, "{}", &name(&MONTHS, date.month - 1)[..3]),
            Token::Weekday => write!(out, "{}", name(&WEEKDAYS, self.weekday())),
            Token::WeekdayShort => write!(out, "{}", &name(&WEEKDAYS, self.weekday())[..3]),
            Token::Year if date.year < 0 => write!(out, "-{:04}", -date.year),
            Token::Year => write!(out, "{:04}", date.year),
            Token::YearShort => write!(out, "{:02}", date.year.max(0) % 100),
            Token::Number(what, pad) => {
                let n = match what {
                    Part::Month => date.month,
                    Part::Day => date.day,
                    Part::DayOfYear => self.day_of_year(),
                    Part::Hour => hour,
                    Part::Hour12 => hour12,
                    Part::Minute => minute,
                    Part::Second => second,
                };
                match pad {
                    Pad::None => write!(out, "{n}"),
                    Pad::Zeros(width) => write!(out, "{n:0width$}"),
                    Pad::Spaces(width) => write!(out, "{n:width$}"),
                }
            }
            Token::HalfOfDay(upper) => {
                let half = match (hour >= 12, upper) {
                    (false, true) => "AM",
                    (false, false) => "am",
                    (true, true) => "PM",
                    (true, false) => "pm",
                };
                write!(out, "{half}")
            }
            Token::Zone(zone) => write!(out, "{zone}"),
            Token::Fraction { trimmed } => {
                let digits = format!("{:09}", self.nanos);
                let digits = &digits[..(text.len() - 1).min(9)];
                let shown = if trimmed { digits.trim_end_matches('0') } else { digits };
                if shown.is_empty() { Ok(()) } else { write!(out, "{}{shown}", &text[..1]) }
            }
        };
        written.expect("a String takes every write");
    }
}

/// Seconds from 1 January of year 1 to the Unix epoch.
const SECONDS_TO_1970: i64 = 62_135_596_800;

/// A placeholder in a layout.
#[derive(Clone, Copy, Debug)]
enum Token {
    Month,
    MonthShort,
    Weekday,
    WeekdayShort,
    Year,
    YearShort,
    Number(Part, Pad),
    /// AM or PM. If true, in upper case.
    HalfOfDay(bool),
    /// The notation of UTC.
    Zone(&'static str),
    /// `.000`, or `.999`, which omits zeros at the end.
    Fraction {
        trimmed: bool,
    },
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Month,
    Day,
    DayOfYear,
    Hour,
    Hour12,
    Minute,
    Second,
}

#[derive(Clone, Copy, Debug)]
enum Pad {
    None,
    Zeros(usize),
    Spaces(usize),
}

/// All placeholders. If one is the start of another, the longer one comes first.
#[rustfmt::skip]
const TOKENS: &[(&str, Token)] = &[
    ("January", Token::Month), ("Jan", Token::MonthShort), ("Monday", Token::Weekday), ("Mon", Token::WeekdayShort),
    ("MST", Token::Zone("UTC")),
    ("002", Token::Number(Part::DayOfYear, Pad::Zeros(3))),
    ("01", Token::Number(Part::Month, Pad::Zeros(2))), ("02", Token::Number(Part::Day, Pad::Zeros(2))),
    ("03", Token::Number(Part::Hour12, Pad::Zeros(2))), ("04", Token::Number(Part::Minute, Pad::Zeros(2))),
    ("05", Token::Number(Part::Second, Pad::Zeros(2))), ("06", Token::YearShort),
    ("15", Token::Number(Part::Hour, Pad::Zeros(2))), ("1", Token::Number(Part::Month, Pad::None)),
    ("2006", Token::Year), ("2", Token::Number(Part::Day, Pad::None)),
    ("__2", Token::Number(Part::DayOfYear, Pad::Spaces(3))),
    ("_2", Token::Number(Part::Day, Pad::Spaces(2))),
    ("3", Token::Number(Part::Hour12, Pad::None)), ("4", Token::Number(Part::Minute, Pad::None)),
    ("5", Token::Number(Part::Second, Pad::None)),
    ("PM", Token::HalfOfDay(true)), ("pm", Token::HalfOfDay(false)),
    ("-070000", Token::Zone("+000000")), ("-07:00:00", Token::Zone("+00:00:00")), ("-0700", Token::Zone("+0000")),
    ("-07:00", Token::Zone("+00:00")), ("-07", Token::Zone("+00")),
    ("Z070000", Token::Zone("Z")), ("Z07:00:00", Token::Zone("Z")), ("Z0700", Token::Zone("Z")),
    ("Z07:00", Token::Zone("Z")), ("Z07", Token::Zone("Z")),
];

/// The placeholder at the start of `layout`, with its length.
fn token(layout: &str) -> Option<(Token, usize)> {
    // A year after an underscore is not a day.
    if layout.starts_with("_2006") {
        return None;
    }
    if let Some(digits) = layout.strip_prefix(['.', ',']) {
        let digit = digits.bytes().next().filter(|digit| matches!(digit, b'0' | b'9'))?;
        let len = digits.bytes().take_while(|b| *b == digit).count();
        let ends = !digits.as_bytes().get(len).is_some_and(u8::is_ascii_digit);
        return ends.then_some((Token::Fraction { trimmed: digit == b'9' }, len + 1));
    }
    let (text, token) = TOKENS.iter().find(|(text, _)| layout.starts_with(text))?;
    // `Jan` in `Janet` is not a month.
    let goes_on = layout.as_bytes().get(text.len()).is_some_and(u8::is_ascii_lowercase);
    (!(goes_on && matches!(*text, "Jan" | "Mon"))).then_some((*token, text.len()))
}
