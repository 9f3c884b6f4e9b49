//! Decodes patched requests and compares them with the fleet.

use rig::write::{Series, compress, decode};

use super::*;
use crate::fleet::GENERATION_GRID_MS;

const START_MS: i64 = 1_700_000_000_000 / GENERATION_GRID_MS * GENERATION_GRID_MS;

/// Checks requests at many times, between which pods are replaced.
fn check_requests(samples_per_series: usize) {
    let fleet = Fleet::new(5, 4, 0.5);
    let members: Vec<(usize, usize)> = (0..4_000).step_by(17).map(|n| (n / 1_000, n % 1_000)).collect();
    let mut batch = Batch::new(&fleet, &members, samples_per_series, START_MS);
    let mut suffixes = std::collections::HashSet::new();
    for round in 0..40 {
        let at_ms = START_MS + round * 2 * GENERATION_GRID_MS;
        batch.fill(&fleet, at_ms, 15_000);
        let decoded = decode(&compress(batch.request().message()).unwrap()).unwrap();
        assert_eq!(decoded.len(), members.len());
        for (&(target, index), Series { labels, samples, .. }) in members.iter().zip(decoded) {
            let template = &fleet.templates()[index];
            let generation = fleet.generation(target, template.pod, at_ms);
            let expected = fleet.labels(target, template, generation);
            assert!(labels.iter().map(|(n, v)| (n.as_str(), v)).eq(expected.iter().map(|(n, v)| (*n, v))));
            suffixes.insert(labels.iter().find(|(name, _)| name == "pod").unwrap().1.clone());
            let stream = fleet.stream(target, template);
            let times = (0..samples_per_series as i64).map(|step| at_ms + step * 15_000);
            let expected: Vec<_> =
                times.map(|t| (fleet.scraped_ms(target, t), fleet.value(template, stream, generation, t))).collect();
            assert_eq!(samples, expected);
        }
    }
    assert!(suffixes.len() > 60, "{} pods: half of 40 pods are replaced every hour", suffixes.len());
}

#[test]
fn requests_with_one_sample_per_series_are_correct() {
    check_requests(1);
}

#[test]
fn requests_with_ten_samples_per_series_are_correct() {
    check_requests(10);
}

#[test]
fn a_compressed_request_is_a_snappy_block() {
    let fleet = Fleet::new(5, 1, 0.01);
    let mut batch = Batch::new(&fleet, &[(0, 1), (0, 999)], 1, START_MS);
    batch.fill(&fleet, START_MS, 15_000);
    let mut compressed = vec![9; 10_000];
    batch.request().compress(&mut snap::raw::Encoder::new(), &mut compressed).unwrap();
    assert_eq!(snap::raw::Decoder::new().decompress_vec(&compressed).unwrap(), batch.request().message());
}
