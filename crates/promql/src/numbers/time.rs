//! Timestamps as parameters of the HTTP API: seconds since the epoch, or RFC 3339 as Go accepts it.

use model::date;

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
    date::parse_exact(text)
        .map(|(seconds, nanos)| ApiTime { seconds, nanos })
        .or_else(|| [MIN_TIME, MAX_TIME].iter().find(|(name, _)| *name == text).map(|(_, t)| *t))
}

/// Converts like Go on amd64: values that do not fit become the smallest integer.
pub(crate) fn to_i64(f: f64) -> i64 {
    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&f) { f as i64 } else { i64::MIN }
}
