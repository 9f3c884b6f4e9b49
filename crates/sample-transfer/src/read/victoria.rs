//! Reads VictoriaMetrics by `/api/v1/export`, which returns a line of JSON for each part of a series.

use std::collections::BTreeMap;

use model::{DurationMs, Labels, Matcher, SampleValue, TimeRange, stale_nan};
use storage::chunks::{Sample, encode};

use super::{Each, Retries, Stop, Unread, sample_count};
use crate::api::{match_query, range_query};
use crate::connection::shown;
use crate::{Connection, Error, RawSeries, Response};

const SAMPLES_PER_LINE_MAX: usize = 10_000;
/// Maximum size of a line: enough for `SAMPLES_PER_LINE_MAX` samples and their labels.
const LINE_BYTES_MAX: usize = 16 << 20;
/// Only a selector that excludes a name also selects the series without one.
pub(super) const UNUSED_NAME: &str = "narthex_import_probe";
/// Margin around the range of a request, because the server rounds times.
pub(super) const MARGIN: DurationMs = DurationMs::secs(1);

/// Whether the server has this API. `nothing` selects no series.
pub fn is_victoria(connection: &Connection, nothing: &[Matcher], range: TimeRange) -> Result<bool, Error> {
    let mut retries = Retries::default();
    loop {
        match export(connection, nothing, range, "") {
            Ok(response) => return Ok(response.header("content-type").starts_with("application/stream+json")),
            Err(error @ Error::Rejected { status: 429 | 502..=504, .. }) => retries.pause(error)?,
            Err(_) => return Ok(false),
        }
    }
}

/// With this parameter, the server sends samples before it has collected all of them.
pub(super) fn stop_at_first(connection: &Connection, matchers: &[Matcher], range: TimeRange) -> Result<(), Stop<()>> {
    match export(connection, matchers, range, "&reduce_mem_usage=1")?.chunk()? {
        Some(_) => Err(Stop::Caller(())),
        None => Ok(()),
    }
}

pub(super) fn read<E>(
    connection: &Connection,
    matchers: &[Matcher],
    range: TimeRange,
    unread: &mut Unread,
    each: &mut Each<'_, E>,
) -> Result<(), Stop<E>> {
    let mut response = export(connection, matchers, range, "")?;
    let mut line = Vec::new();
    'body: while let Some(piece) = response.chunk()? {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if !line.ends_with(b"\n") && line.len() <= LINE_BYTES_MAX {
                continue;
            }
            match parse(&line) {
                Some((labels, _)) if labels.metric_name().is_none() => {
                    unread.add_series(format!("{}: it has no metric name", shown(labels.to_string().as_bytes())));
                }
                Some((labels, mut samples)) => {
                    samples.retain(|(at, _)| (range.mint.0..range.maxt.0).contains(at));
                    let count = samples.len() as u64;
                    let chunks = encode(samples);
                    unread.duplicates += count - sample_count(&chunks);
                    each(RawSeries { labels, chunks })?;
                }
                None => {
                    let Some(name) = series_of(&line) else { break 'body };
                    unread.add_series(format!("{name}: its labels or values are invalid, or not UTF-8"));
                }
            }
            line.clear();
        }
    }
    // The server appends its error to what it has sent.
    let text = shown(&line);
    if line.is_empty() { Ok(()) } else { Err(Error::EndsEarly { url: response.url().to_owned(), text }.into()) }
}

fn export<'a>(to: &'a Connection, matchers: &[Matcher], range: TimeRange, more: &str) -> Result<Response<'a>, Error> {
    let range = range_query(TimeRange::new(range.mint - MARGIN, range.maxt + MARGIN));
    to.get(&format!("/api/v1/export?{range}&{}&max_rows_per_line={SAMPLES_PER_LINE_MAX}{more}", match_query(matchers)))
}

/// The labels of a complete line, for a message.
fn series_of(line: &[u8]) -> Option<String> {
    let line = String::from_utf8_lossy(line);
    let fields = line.trim_end().strip_prefix(r#"{"metric":"#)?.strip_suffix("]}")?;
    Some(shown(fields.rsplit_once(r#","values":["#)?.0.as_bytes()))
}

/// Only the labels are parsed as JSON, because old versions write `+Inf` and `NaN` without quotes.
fn parse(line: &[u8]) -> Option<(Labels, Vec<Sample>)> {
    let fields = str::from_utf8(line).ok()?.trim_end().strip_prefix(r#"{"metric":"#)?.strip_suffix("]}")?;
    let (fields, times) = fields.rsplit_once(r#"],"timestamps":["#)?;
    let (labels, values) = fields.rsplit_once(r#","values":["#)?;
    let labels: BTreeMap<String, String> = serde_json::from_str(labels).ok()?;
    let labels = Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))?;
    let mut values = values.split_terminator(',');
    let mut samples = Vec::new();
    for time in times.split_terminator(',') {
        let value = match values.next()?.trim_matches('"') {
            // The only NaN that VictoriaMetrics stores.
            "null" | "NaN" => stale_nan(),
            number => number.parse().ok()?,
        };
        samples.push((time.parse().ok()?, SampleValue::Float(value)));
    }
    values.next().is_none().then_some((labels, samples))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_old_and_new_versions_are_read() {
        let line = r#"{"metric":{"__name__":"a","b":"\u003c,\"values\":["},"values":[0.1,+Inf,"-Infinity",null,NaN],"timestamps":[1,2,3,4,5]}"#;
        let (labels, samples) = parse(line.as_bytes()).unwrap();
        assert_eq!(labels.get("b"), Some(r#"<,"values":["#));
        let values = [0.1, f64::INFINITY, f64::NEG_INFINITY, stale_nan(), stale_nan()];
        assert_eq!(samples.len(), values.len());
        for ((at, value), expected) in samples.iter().zip((1..).zip(values)) {
            assert!(*at == expected.0 && value.means(&SampleValue::Float(expected.1)), "{at}");
        }
        for cut in 0..line.len() {
            assert!(parse(&line.as_bytes()[..cut]).is_none(), "{cut}");
        }
        assert!(parse(br#"{"metric":{"a":"b"},"values":[1,2],"timestamps":[1]}"#).is_none());
    }
}
