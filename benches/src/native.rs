//! Native histograms for the query phases, sent by Remote Write 1.0. They are not part of the fleet, because its check supports
//! floats only. They have other labels, so that selectors for the fleet do not match them.

use anyhow::Result;
use harness::Client;
use rig::histogram::{Buckets, Hint, Histogram};
use rig::write::{self, Series};

use crate::fleet::{Fleet, mix};
use crate::writer;

pub const NAME: &str = "grpc_handling_seconds";
pub const SERIES_PER_TARGET: usize = 10;
/// With ten samples each, a request has about a megabyte.
const SERIES_PER_REQUEST: usize = 500;
const BUCKETS: u32 = 24;
/// The time at which all counts were 0, recent enough for realistic numbers.
const START_MS: i64 = 1_700_000_000_000;
/// Eight buckets per power of two.
const SCHEMA: i32 = 3;

#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub start_ms: i64,
    pub step_ms: i64,
    pub steps: u64,
    pub per_request: u64,
}

/// Sends the histograms of all targets and returns the number of acknowledged samples.
pub fn send(fleet: &Fleet, client: &mut Client, span: Span) -> Result<u64> {
    let series: Vec<(usize, usize)> =
        (0..fleet.targets()).flat_map(|target| (0..SERIES_PER_TARGET).map(move |number| (target, number))).collect();
    let mut sent = 0;
    for first in (0..span.steps).step_by(span.per_request.max(1) as usize) {
        let steps = first..span.steps.min(first + span.per_request.max(1));
        for members in series.chunks(SERIES_PER_REQUEST) {
            let times = steps.clone().map(|step| span.start_ms + step as i64 * span.step_ms);
            let all = members.iter().map(|&(target, number)| series_of(fleet, target, number, times.clone()));
            writer::post(client, "/api/v1/write", &write::body(&Vec::from_iter(all)))?;
            sent += members.len() as u64 * (steps.end - steps.start);
        }
    }
    Ok(sent)
}

/// A series with a histogram at each time.
fn series_of(fleet: &Fleet, target: usize, number: usize, times: impl Iterator<Item = i64>) -> Series {
    let labels = fleet.target_labels(target);
    let of_target = |name: &str| labels.iter().find(|(n, _)| *n == name).map_or("", |(_, value)| value.as_str());
    let host = of_target("instance");
    let method = format!("Method{number}");
    let labels = [
        ("host", host),
        ("job", "grpc"),
        ("method", &method),
        ("region", of_target("region")),
        ("team", of_target("team")),
    ];
    let stream = mix((target * SERIES_PER_TARGET + number) as u64);
    let histograms = times.map(|at_ms| histogram(&counts(stream, at_ms), at_ms)).collect();
    Series { histograms, ..Series::new(NAME, &labels) }
}

/// The observations in each bucket at a time. Each bucket grows at its own rate.
fn counts(stream: u64, at_ms: i64) -> [u64; BUCKETS as usize] {
    std::array::from_fn(|bucket| {
        // Between one observation in ten minutes and about ten per second.
        let per_day = 144 + mix(stream ^ bucket as u64) % 1_000_000;
        at_ms.saturating_sub(START_MS).max(0) as u64 / 1000 * per_day / 86_400
    })
}

fn histogram(counts: &[u64], at_ms: i64) -> Histogram {
    Histogram {
        at_ms,
        schema: SCHEMA,
        floats: false,
        hint: Hint::Unknown,
        sum: counts.iter().sum::<u64>() as f64 * 0.25,
        zero_threshold: 1e-128,
        zero_count: 0.0,
        positive: Buckets { first: -30, counts: counts.iter().map(|count| *count as f64).collect() },
        negative: Buckets::default(),
        bounds: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_encoded_as_in_the_protocol() {
        let expected = [
            &[0x08, 5][..], // count 5
            &[0x19],        // sum 1.25
            &1.25f64.to_le_bytes(),
            &[0x20, 6], // schema 3, zigzag
            &[0x29],    // zero threshold
            &1e-128f64.to_le_bytes(),
            &[0x30, 0],                    // zero count 0
            &[0x4a, 0],                    // no negative deltas
            &[0x5a, 4, 0x08, 59, 0x10, 2], // span: offset -30, two buckets
            &[0x62, 2, 0x06, 0x01],        // deltas 3, -1
            &[0x70, 0],                    // no hint
            &[0x78, 0x80, 0x10],           // time 2048
        ]
        .concat();
        assert_eq!(histogram(&[3, 2], 2_048).encode(), expected);
    }

    #[test]
    fn counts_grow_and_are_reproducible() {
        let before = counts(7, 1_700_100_000_000);
        let after = counts(7, 1_700_100_600_000);
        assert_eq!(before, counts(7, 1_700_100_000_000));
        assert!(before.iter().zip(&after).all(|(before, after)| before < after), "{before:?} {after:?}");
        assert_ne!(before, counts(8, 1_700_100_000_000));
    }

    #[test]
    fn labels_are_sorted_and_differ_from_the_fleets() {
        let message = write::encode(&[series_of(&Fleet::new(1, 2, 0.01), 1, 3, [1_700_000_000_000].into_iter())]);
        let text = String::from_utf8_lossy(&message);
        let at = |name: &str| text.find(name).unwrap_or_else(|| panic!("{name} in {text}"));
        let places = ["__name__", "host", "job", "Method3", "region", "team"].map(at);
        assert!(places.is_sorted() && !text.contains("instance"), "{places:?}");
    }
}
