//! Parses parameters: times, durations, limits, selectors and label names.

use std::borrow::Cow;
use std::time::Duration;

use model::{DurationMs, Matcher, TimeRange, TimestampMs};
use promql::duration::parse_api_duration;
use promql::numbers::{self, ApiTime};

use super::Api;
use super::error::ApiError;
use super::form::Form;

const NS_PER_MS: i64 = 1_000_000;

/// Limit of `match[]` parameters in a request. Each is a selection on all nodes, and takes more memory than its text.
const SELECTORS_MAX: usize = 10_000;

/// The default time range, in Prometheus' notation.
const MIN_TIME: &str = "-292273086-05-16T16:47:06Z";
const MAX_TIME: &str = "292277025-08-18T07:12:54.999999999Z";

/// No time, duration or number is longer, and an error quotes no more.
const SHORT_BYTES_MAX: usize = 256;

/// A value in quotes, for an error. A long one is cut.
pub(crate) fn quoted(value: &[u8]) -> String {
    match value.split_at_checked(SHORT_BYTES_MAX) {
        Some((start, [_, ..])) => promql::quoted(start) + "...",
        _ => promql::quoted(value),
    }
}

/// Decodes a short value. The error is the value in quotes.
fn text(value: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(value).ok().filter(|text| text.len() <= SHORT_BYTES_MAX).ok_or_else(|| quoted(value))
}

fn parse_time(value: &[u8]) -> Result<ApiTime, String> {
    let rejected = |quoted: String| format!("cannot parse {quoted} to a valid timestamp");
    let time = text(value).map_err(rejected)?;
    numbers::parse_time(time).ok_or_else(|| rejected(promql::quoted(value)))
}

fn parse_duration_ns(value: &[u8]) -> Result<i64, String> {
    match text(value) {
        Ok(text) => parse_api_duration(text).map_err(|e| e.to_string()),
        Err(quoted) => Err(format!("cannot parse {quoted} to a valid duration")),
    }
}

/// A mandatory time.
pub(crate) fn time(form: &Form, name: &str) -> Result<ApiTime, ApiError> {
    parse_time(form.get(name)).map_err(|problem| ApiError::parameter(name, problem))
}

/// An optional time.
pub(crate) fn optional_time(form: &Form, name: &str) -> Result<Option<ApiTime>, ApiError> {
    let value = form.get(name);
    if value.is_empty() {
        return Ok(None);
    }
    let time = parse_time(value).map_err(|problem| format!("invalid time value for '{name}': {problem}"));
    time.map(Some).map_err(|problem| ApiError::parameter(name, problem))
}

/// `start` and `end`; without them, all of time.
pub(crate) fn start_and_end(form: &Form) -> Result<(ApiTime, ApiTime), ApiError> {
    let bound = |name: &str| numbers::parse_time(name).expect("the parser knows the bounds of time");
    let start = optional_time(form, "start")?.unwrap_or_else(|| bound(MIN_TIME));
    let end = optional_time(form, "end")?.unwrap_or_else(|| bound(MAX_TIME));
    Ok((start, end))
}

/// Converts Prometheus' inclusive bounds.
pub(crate) fn range(start: ApiTime, end: ApiTime) -> TimeRange {
    TimeRange::new(TimestampMs(start.millis()), TimestampMs(end.millis().saturating_add(1)))
}

/// A mandatory duration in nanoseconds.
pub(crate) fn duration_ns(form: &Form, name: &str) -> Result<i64, ApiError> {
    parse_duration_ns(form.get(name)).map_err(|problem| ApiError::parameter(name, problem))
}

/// `timeout`, at most `max`.
pub(crate) fn timeout(form: &Form, max: Duration) -> Result<Duration, ApiError> {
    if form.get("timeout").is_empty() {
        return Ok(max);
    }
    let ns = duration_ns(form, "timeout")?;
    // A negative timeout counts as zero.
    Ok(max.min(Duration::from_nanos(u64::try_from(ns).unwrap_or(0))))
}

/// `lookback_delta`; `None` selects the default.
pub(crate) fn lookback(form: &Form) -> Result<Option<DurationMs>, ApiError> {
    let value = form.get("lookback_delta");
    if value.is_empty() {
        return Ok(None);
    }
    let ns = parse_duration_ns(value)
        .map_err(|problem| ApiError::bad_data(format!("error parsing lookback delta duration: {problem}")))?;
    Ok((ns > 0).then_some(DurationMs(ns / NS_PER_MS)))
}

/// `limit`; `None` means no limit.
pub(crate) fn limit(form: &Form) -> Result<Option<usize>, ApiError> {
    let value = form.get("limit");
    if value.len() > SHORT_BYTES_MAX {
        return Err(ApiError::parameter("limit", format!("{} is too long", quoted(value))));
    }
    let limit = numbers::parse_limit(&String::from_utf8_lossy(value))?;
    Ok((limit > 0).then_some(limit))
}

/// An integer in the syntax of Go's `Atoi`; `None` if the parameter is absent. `rejected` is the text of the error.
pub(crate) fn number(form: &Form, name: &str, rejected: &str) -> Result<Option<i64>, ApiError> {
    let value = form.get(name);
    if value.is_empty() {
        return Ok(None);
    }
    let number = std::str::from_utf8(value).ok().and_then(|v| v.parse().ok());
    number.map(Some).ok_or_else(|| ApiError::bad_data(rejected))
}

/// All `match[]` selectors. `rejected` makes the error of an invalid one.
pub(crate) async fn selectors(
    api: &Api,
    form: &Form,
    rejected: fn(String) -> ApiError,
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    if form.all("match[]").nth(SELECTORS_MAX).is_some() {
        return Err(rejected(format!("a request may have at most {SELECTORS_MAX} selectors")));
    }
    let texts: Vec<Vec<u8>> = form.all("match[]").map(<[u8]>::to_vec).collect();
    if texts.is_empty() {
        return Ok(Vec::new());
    }
    let sets = api.parse_promql(form, "match[]", move |memory| {
        promql::parse_selectors_within(texts, &|bytes| memory.grow(bytes))
    });
    sets.await?.map_err(|e| rejected(e.to_string()))
}

/// Like [`selectors`], but each must have a matcher that rejects the empty value.
pub(crate) async fn matcher_sets(
    api: &Api,
    form: &Form,
    rejected: fn(String) -> ApiError,
) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let sets = selectors(api, form, rejected).await?;
    if sets.iter().any(|set| set.iter().all(Matcher::matches_empty)) {
        return Err(rejected("match[] must contain at least one non-empty matcher".to_owned()));
    }
    Ok(sets)
}

/// Decodes a name like `U__label_2e_name`: `__` stands for `_`, and `_xx_` for the character with this hexadecimal
/// code. Other names are returned unchanged. Source: `UnescapeName` of prometheus/common.
pub(crate) fn unescape_label_name(name: &str) -> Cow<'_, str> {
    let Some(escaped) = name.strip_prefix("U__") else { return Cow::Borrowed(name) };
    unescape(escaped).map_or(Cow::Borrowed(name), Cow::Owned)
}

fn unescape(escaped: &str) -> Option<String> {
    // As in Prometheus, although the highest code points have six digits.
    const HEX_DIGITS_MAX: usize = 5;
    let mut out = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        let (hex, after) = rest[at + 1..].split_once('_')?;
        let digits = hex.len() <= HEX_DIGITS_MAX && hex.bytes().all(|b| b.is_ascii_hexdigit());
        match hex {
            "" => out.push('_'),
            hex if digits => out.push(u32::from_str_radix(hex, 16).ok().and_then(char::from_u32)?),
            _ => return None,
        }
        rest = after;
    }
    out.push_str(rest);
    Some(out)
}

/// Parses a form of arbitrary bytes, and each parameter with each function.
pub(crate) fn fuzz(bytes: &[u8]) {
    let form = Form::parse("/", &String::from_utf8_lossy(bytes), Some(bytes));
    for name in ["time", "start", "limit", "step"] {
        let rejected = [
            time(&form, name).err(),
            optional_time(&form, name).err(),
            duration_ns(&form, name).err(),
            number(&form, name, "refused").err(),
        ];
        assert!(rejected.iter().flatten().all(|e| !e.text.is_empty()));
    }
    let read =
        [start_and_end(&form).err(), timeout(&form, Duration::MAX).err(), lookback(&form).err(), limit(&form).err()];
    assert!(read.iter().flatten().all(|e| !e.text.is_empty()));
    if let Ok((start, end)) = start_and_end(&form) {
        range(start, end);
    }
    if let Ok(sets) = promql::parse_selectors(form.all("match[]")) {
        assert_eq!(sets.len(), form.all("match[]").count());
    }
    unescape_label_name(&String::from_utf8_lossy(form.get("time")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_bytes_never_panic() {
        let seeds = [
            "time=1.5&start=2015-07-01T20:10:51.781Z&end=1e300&limit=5&step=1h30m&timeout=NaN&lookback_delta=-5m",
            "match[]=up%7Ba%3D~%22b%22%7D&match[]=%ff&start=-Inf&end=9223372036854775808&time=U__a_2e_b",
        ];
        let mut random = harness::Random::new(1);
        for i in 0..2000 {
            let mut bytes = seeds[i % 2].as_bytes().to_vec();
            for _ in 0..=i % 4 {
                let at = random.index(bytes.len());
                bytes[at] = random.bits() as u8;
            }
            fuzz(&bytes);
        }
    }

    #[test]
    fn only_escaped_names_are_decoded() {
        for (name, expected) in [
            ("job", "job"),
            ("U__job", "job"),
            ("U__", ""),
            ("U__label_2e_name", "label.name"),
            ("U___6a_ob", "job"),
            ("U__a__b", "a_b"),
            ("U__x_", "U__x_"),
            ("U__x_zz_", "U__x_zz_"),
            ("U__x_1F600_", "x\u{1f600}"),
            ("U__x_10FFFF_", "U__x_10FFFF_"),
            ("U__x_d800_", "U__x_d800_"),
            ("U__x_0000061_", "U__x_0000061_"),
            ("U__é", "é"),
        ] {
            assert_eq!(unescape_label_name(name), expected, "{name}");
        }
    }
}
