//! Timestamps as parameters of the HTTP API: seconds since the epoch, or RFC 3339 as Go accepts it.

use model::date::Date;

/// A time as in Go's `time.Time`. As Prometheus: inputs that are no valid time (`NaN`, `Inf`, 1e20) give the result
/// of a float conversion on amd64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiTime {
    /// Whole seconds since the epoch.
    pub seconds: i64,
    /// Additional nanoseconds, below 1e9.
    pub nanos: u32,
}

impl ApiTime {
    /// Milliseconds since the epoch. As Prometheus: the value wraps around if it does not fit.
    pub fn millis(self) -> i64 {
        self.seconds.wrapping_mul(1000).wrapping_add(i64::from(self.nanos / 1_000_000))
    }

    /// The key by which Go compares times: seconds since year 1, which wrap around, and nanoseconds. For invalid
    /// times, the order differs from that of seconds since the epoch.
    pub fn order(self) -> (i64, u32) {
        const EPOCH_SECONDS: i64 = 62_135_596_800;
        (self.seconds.wrapping_add(EPOCH_SECONDS), self.nanos)
    }

    /// Like Go's `time.Unix`. Nanoseconds can be any number.
    fn unix(seconds: i64, nanos: i64) -> ApiTime {
        let carry = nanos.div_euclid(1_000_000_000);
        let nanos = nanos.rem_euclid(1_000_000_000);
        ApiTime { seconds: seconds.wrapping_add(carry), nanos: u32::try_from(nanos).expect("a remainder of 1e9") }
    }
}

/// The earliest and latest time in Prometheus' notation. Their years have too many digits for the parser.
const MIN_TIME: (&str, ApiTime) =
    ("-292273086-05-16T16:47:06Z", ApiTime { seconds: i64::MIN / 1000 + 62_135_596_801, nanos: 0 });
const MAX_TIME: (&str, ApiTime) =
    ("292277025-08-18T07:12:54.999999999Z", ApiTime { seconds: i64::MAX / 1000 - 62_135_596_801, nanos: 999_999_999 });

/// Parses a `time`, `start` or `end`. `None` corresponds to Prometheus' error `cannot parse "…" to a valid
/// timestamp`.
pub fn parse_time(text: &str) -> Option<ApiTime> {
    if let Ok(t) = super::parse_float(text) {
        // As Prometheus on amd64: NaN and infinities become the smallest integer, without a fraction.
        let fraction = if t.is_infinite() { f64::NAN } else { t - t.trunc() };
        let fraction = (fraction * 1000.0).round() / 1000.0;
        return Some(ApiTime::unix(to_i64(t.trunc()), to_i64(fraction * 1e9)));
    }
    parse_rfc3339(text.as_bytes())
        .or_else(|| [MIN_TIME, MAX_TIME].iter().find(|(name, _)| *name == text).map(|(_, t)| *t))
}

/// Converts like Go on amd64: values that do not fit become the smallest integer.
pub(crate) fn to_i64(f: f64) -> i64 {
    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&f) { f as i64 } else { i64::MIN }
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

/// Parses like Go's `time.Parse(time.RFC3339Nano, …)`, which accepts an hour of one digit and a comma before the
/// fraction.
fn parse_rfc3339(text: &[u8]) -> Option<ApiTime> {
    let mut rest = text;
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
    valid.then_some(ApiTime { seconds, nanos })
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
