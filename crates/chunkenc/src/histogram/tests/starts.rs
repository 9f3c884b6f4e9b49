//! Chunks with start timestamps.

use super::*;

/// Lines `kind seed starts chunks`. The samples are those with the same seed in [`VECTORS`].
const WITH_STARTS: &str = include_str!("../../../tests/histogram_starts_vectors.txt");

fn encode_with_starts<H: ChunkHistogram>(samples: &[(i64, H)], starts: &[i64], cut: u16) -> Vec<Vec<u8>> {
    let mut chunks = Vec::new();
    let mut open = Builder::<H>::with_starts(CounterReset::Unknown);
    for ((t, h), start) in samples.iter().zip(starts) {
        if cut > 0 && open.sample_count() == cut {
            let next = Builder::with_starts(open.counter_reset_before(h));
            chunks.push(std::mem::replace(&mut open, next).finish());
        }
        if let Err(NeedsNewChunk { counter_reset }) = open.push_with_start(*start, *t, h) {
            chunks.push(std::mem::replace(&mut open, Builder::with_starts(counter_reset)).finish());
            open.push_with_start(*start, *t, h).unwrap();
        }
    }
    chunks.push(open.finish());
    chunks
}

fn check<H: ChunkHistogram>(kind: &str, sample: fn(&str) -> (i64, H), to_float: fn(&H) -> FloatHistogram) {
    let with_starts: BTreeMap<&str, Vec<&str>> = WITH_STARTS
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .filter(|words| words[0] == kind)
        .map(|words| (words[1], words[2..].to_vec()))
        .collect();
    let vectors = vectors(kind, sample);
    assert_eq!((vectors.len(), with_starts.len()), (34, 34));
    for Vector { name, cut, samples, .. } in vectors {
        let starts: Vec<i64> = list(with_starts[name][0], |n| n.parse().unwrap());
        let chunks: Vec<Vec<u8>> = list(with_starts[name][1], unhex);
        assert_eq!(encode_with_starts(&samples, &starts, cut), chunks, "{name}");
        let mut read = Vec::new();
        for chunk in &chunks {
            let mut histograms = HistogramSamples::with_starts(kind == "float", chunk);
            while let Some(sample) = histograms.next() {
                let (t, h) = sample.unwrap();
                read.push((histograms.start_ms(), meaning(t, &h)));
            }
        }
        if samples[0].1.layout().schema <= 8 {
            let expected = samples.iter().map(|(t, h)| meaning(*t, &to_float(h)));
            assert_eq!(read, starts.into_iter().zip(expected).collect::<Vec<_>>(), "{name}");
        }
    }
}

#[test]
fn chunks_with_starts_are_those_of_prometheus() {
    check("int", integer, Histogram::to_float);
    check("float", float, FloatHistogram::clone);
}

#[test]
fn starts_that_are_equal_for_long_are_written_from_sample_127_on() {
    let mut open = HistogramBuilder::with_starts(CounterReset::Unknown);
    let starts: Vec<i64> = (0..131).map(|i| if i > 128 { 77 } else { -5000 }).collect();
    for (t, start) in (0..).step_by(1000).zip(&starts) {
        open.push_with_start(*start, t, &Histogram { count: 7, ..Histogram::default() }).unwrap();
    }
    let expected = format!("0083ff000b80000000000000002413bc7d{}03e7fee03c7d01f7e0261e3e80", "0".repeat(126));
    assert_eq!(open.bytes(), unhex(&expected));
    let mut read = HistogramSamples::with_starts(false, open.bytes());
    let mut found = Vec::new();
    while read.next().is_some() {
        found.push(read.start_ms());
    }
    assert_eq!(found, starts);
}
