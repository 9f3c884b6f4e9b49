//! Reads VictoriaMetrics by `/api/v1/export`, which answers with a line of JSON for each part of a series.

use std::collections::BTreeMap;

use model::{Labels, SampleValue, TimeRange, stale_nan};
use storage::chunks::{Sample, encode};
use transfer::{BlockBuilder, Connection, Progress, RawSeries, Response};

use crate::import::Error;
use crate::import::server::{NO_SERIES, range_query};

const SAMPLES_PER_LINE_MAX: usize = 10_000;
/// Room for that many samples, and for their labels.
const LINE_BYTES_MAX: usize = 16 << 20;

/// Whether the server has this API.
pub(crate) fn is_at(connection: &Connection, range: TimeRange) -> bool {
    let response = export(connection, &[NO_SERIES.to_owned()], range);
    response.is_ok_and(|response| response.header("content-type").starts_with("application/stream+json"))
}

pub(crate) fn has_samples(connection: &Connection, selectors: &[String], range: TimeRange) -> Result<bool, Error> {
    Ok(export(connection, selectors, range)?.chunk()?.is_some())
}

/// `progress` advances by the milliseconds of `range`, and counts samples.
pub(crate) fn read(
    connection: &Connection,
    selectors: &[String],
    range: TimeRange,
    into: &mut BlockBuilder,
    progress: &mut Progress,
) -> Result<(), Error> {
    // The server rounds times.
    let margin = model::DurationMs::secs(1);
    let mut response = export(connection, selectors, TimeRange::new(range.mint - margin, range.maxt + margin))?;
    let mut line = Vec::new();
    while let Some(piece) = response.chunk()? {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") {
                let (labels, mut samples) = parse(&line).ok_or_else(|| Error::answer(response.url(), &line))?;
                samples.retain(|(at, _)| (range.mint.0..range.maxt.0).contains(at));
                progress.advance(0, samples.len() as u64);
                into.add(RawSeries { labels, chunks: encode(samples) })?;
                line.clear();
            }
        }
        if line.len() > LINE_BYTES_MAX {
            break;
        }
    }
    progress.advance((range.maxt - range.mint).0.unsigned_abs(), 0);
    if line.is_empty() { Ok(()) } else { Err(Error::answer(response.url(), &line)) }
}

fn export<'a>(connection: &'a Connection, selectors: &[String], range: TimeRange) -> Result<Response<'a>, Error> {
    let mut path = format!("/api/v1/export?{}&max_rows_per_line={SAMPLES_PER_LINE_MAX}", range_query(range));
    let all = [r#"{__name__!=""}"#.to_owned()];
    for selector in if selectors.is_empty() { &all[..] } else { selectors } {
        path += "&match%5B%5D=";
        path.extend(form_urlencoded::byte_serialize(selector.as_bytes()));
    }
    Ok(connection.get(&path)?)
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
