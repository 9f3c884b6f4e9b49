//! Encodes, sends and decodes remote write 1.0. Source of the format: prometheus/prompb/remote.proto and types.proto.

mod decode;
mod reusable;

use anyhow::{Context, Result, ensure};
use harness::Client;
use harness::protobuf::{put_bytes, put_double, put_label, put_whole};

pub use self::decode::decode;
pub use self::reusable::{ReusableRequest, Slot};
use crate::histogram::Histogram;

pub const HEADERS: [(&str, &str); 3] = [
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

/// The header with which a response to remote write 2.0 counts the stored samples.
pub const SAMPLES_WRITTEN: &str = "x-prometheus-remote-write-samples-written";

/// The staleness marker.
pub const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series {
    /// All labels with `__name__`, sorted by name.
    pub labels: Vec<(String, String)>,
    /// Timestamps in milliseconds, and values, in order of time.
    pub samples: Vec<(i64, f64)>,
    /// In order of time.
    pub histograms: Vec<Histogram>,
}

impl Series {
    /// A series without samples.
    pub fn new(name: &str, labels: &[(&str, &str)]) -> Series {
        let all = [("__name__", name)].into_iter().chain(labels.iter().copied());
        let mut labels: Vec<(String, String)> = all.map(|(n, v)| (n.to_string(), v.to_string())).collect();
        labels.sort();
        Series { labels, samples: Vec::new(), histograms: Vec::new() }
    }

    pub fn with_sample(mut self, at_ms: i64, value: f64) -> Series {
        self.samples.push((at_ms, value));
        self
    }
}

/// The compressed request.
pub fn body(series: &[Series]) -> Vec<u8> {
    compress(&encode(series)).expect("Snappy takes up to 4 GiB")
}

/// The protobuf message of a request.
pub fn encode(series: &[Series]) -> Vec<u8> {
    let mut out = Vec::new();
    for one in series {
        let mut message = encode_labels(&one.labels);
        let mut sample = Vec::new();
        for (at_ms, value) in &one.samples {
            sample.clear();
            put_double(&mut sample, 1, *value);
            put_whole(&mut sample, 2, at_ms.cast_unsigned());
            put_bytes(&mut message, 2, &sample);
        }
        for histogram in &one.histograms {
            put_bytes(&mut message, 4, &histogram.encode());
        }
        put_bytes(&mut out, 1, &message);
    }
    out
}

/// The labels of a series, which must be sorted by name.
pub fn encode_labels(labels: &[(impl AsRef<str>, String)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in labels {
        put_label(&mut out, name.as_ref(), value);
    }
    out
}

/// Compresses with Snappy's block format.
pub fn compress(message: &[u8]) -> Result<Vec<u8>> {
    snap::raw::Encoder::new().compress_vec(message).context("compress a request")
}

/// Sends a request body and returns the status.
pub fn post(client: &mut Client, body: &[u8]) -> Result<u16> {
    Ok(client.request("POST", "/api/v1/write", &HEADERS, body)?.status)
}

/// Sends series. The status must be 2xx.
pub fn push(client: &mut Client, series: &[Series]) -> Result<()> {
    let status = post(client, &body(series))?;
    ensure!(status / 100 == 2, "remote write: status {status}");
    Ok(())
}

/// Sends series in order of time, with samples of `slice_ms` in each request.
pub fn push_in_slices(client: &mut Client, series: &[Series], slice_ms: i64) -> Result<()> {
    let of_histograms = |one: &Series| one.histograms.iter().map(|h| h.at_ms).collect::<Vec<_>>();
    let times = || series.iter().flat_map(|one| one.samples.iter().map(|sample| sample.0).chain(of_histograms(one)));
    let (Some(first), Some(last)) = (times().min(), times().max()) else { return Ok(()) };
    let mut from = first;
    while from <= last {
        let until = from + slice_ms;
        let cut = |one: &Series| {
            let samples = one.samples.iter().copied().filter(|(at, _)| (from..until).contains(at)).collect();
            let histograms = one.histograms.iter().filter(|h| (from..until).contains(&h.at_ms)).cloned().collect();
            Series { labels: one.labels.clone(), samples, histograms }
        };
        let is_empty = |one: &Series| one.samples.is_empty() && one.histograms.is_empty();
        let slice: Vec<Series> = series.iter().map(cut).filter(|one| !is_empty(one)).collect();
        push(client, &slice)?;
        from = until;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_bytes_of_its_message() {
        let series = Series::new("a", &[("b", "c")]).with_sample(300, 1.0);
        let labels = b"\x0a\x0d\x0a\x08__name__\x12\x01a\x0a\x06\x0a\x01b\x12\x01c".to_vec();
        let sample = b"\x12\x0c\x09\0\0\0\0\0\0\xf0\x3f\x10\xac\x02".to_vec();
        let body = [labels, sample].concat();
        assert_eq!(encode(&[series]), [vec![0x0a, body.len() as u8], body].concat());
    }
}
