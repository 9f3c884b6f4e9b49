use harness::Random;

use super::*;
use crate::fuzzing::fuzz_skeleton;

struct Skeleton {
    bytes: Vec<u8>,
    ts: Vec<i64>,
    values: Vec<f64>,
    omitted: Vec<Omitted>,
}

fn skeleton(ts: &[i64], values: &[f64]) -> Option<Skeleton> {
    let bytes = SkeletonEncoder::default().encode(ts, values)?;
    let mut it = Skeleton { bytes, ts: Vec::new(), values: Vec::new(), omitted: Vec::new() };
    let kept = decode_skeleton(&it.bytes, OmittedSums::Decoded, &mut it.ts, &mut it.values, &mut it.omitted);
    assert_eq!(kept, Ok(usize::from(u16::from_be_bytes([it.bytes[0], it.bytes[1]]))));
    Some(it)
}

/// Five cells with 120 samples each, of which the last is at the end of the cell.
fn five_cells() -> Vec<i64> {
    (1..=600).map(|i| i * 15_000).collect()
}

/// The numbers of the kept samples of the first cell, if some of a rising series have other values, and whether the
/// skeleton has all falls.
fn kept_of_first_cell(changed: &[(usize, f64)]) -> (Vec<i64>, bool) {
    let mut values: Vec<f64> = (1000..1600).map(f64::from).collect();
    changed.iter().for_each(|(at, value)| values[*at] = *value);
    let found = skeleton(&five_cells(), &values).unwrap();
    (found.ts.iter().filter(|t| **t <= CELL_MS).map(|t| t / 15_000 - 1).collect(), skeleton_has_falls(&found.bytes))
}

#[test]
fn a_cell_keeps_its_first_sample_its_last_minute_its_extremes_and_few_falls() {
    assert_eq!(kept_of_first_cell(&[]), (vec![0, 116, 117, 118, 119], true));
    assert_eq!(kept_of_first_cell(&[(50, 1.0)]), (vec![0, 49, 50, 116, 117, 118, 119], true));
    let five_falls = [(10, 7.0), (20, 5.0), (30, 5.0), (40, 9e3), (50, 9e3)];
    assert!(kept_of_first_cell(&five_falls[..4]).1);
    assert_eq!(kept_of_first_cell(&five_falls), (vec![0, 20, 40, 116, 117, 118, 119], false));
}

#[test]
fn a_cell_keeps_its_last_two_samples_even_before_its_last_minute() {
    let found = skeleton(&five_cells()[..20], &[2.5; 20]).unwrap();
    assert_eq!(found.ts, [15_000, 285_000, 300_000]);
    assert_eq!(found.omitted, [Omitted { after: 15_000, count: 17, sum: (42.5, 0.0) }]);
}

#[test]
fn a_cell_with_an_unusual_value_keeps_everything() {
    let stale = f64::from_bits(0x7ff0_0000_0000_0002);
    for unusual in [f64::NAN, stale, f64::INFINITY, f64::NEG_INFINITY, -0.0, 1e13, 1e-7, 1e300] {
        assert_eq!(kept_of_first_cell(&[(50, unusual)]).0.len(), 120, "{unusual}");
    }
}

#[test]
fn there_is_no_skeleton_of_sparse_or_unordered_samples() {
    let sparse: Vec<i64> = (1..=600).map(|i| i * 300_000).collect();
    let mut unordered = five_cells();
    unordered[9] = unordered[8];
    let mut late = five_cells();
    late[599] = i64::MAX;
    for ts in [sparse, unordered, late, vec![1], vec![]] {
        assert!(skeleton(&ts, &vec![1.0; ts.len()]).is_none());
    }
}

#[test]
fn kept_samples_return_bit_by_bit_and_omitted_ones_add_up_exactly() {
    let mut random = Random::new(harness::seed("skeletons"));
    for _ in 0..300 {
        let mut t = random.between(-10_000_000, 10_000_000);
        let mut next_time = |random: &mut Random| {
            t += if random.one_in(500) { random.between(1, 5_000_000) } else { random.between(14_990, 15_010) };
            t
        };
        let ts: Vec<i64> = (0..1000).map(|_| next_time(&mut random)).collect();
        let divisor = random.pick(&[1.0, 100.0, 7.0]);
        let values: Vec<f64> = ts.iter().map(|_| random.between(-1000, 1000) as f64 / divisor).collect();
        let found = skeleton(&ts, &values).unwrap();
        for (t, value) in found.ts.iter().zip(&found.values) {
            assert_eq!(values[ts.binary_search(t).unwrap()].to_bits(), value.to_bits());
        }
        // All these values are multiples of 2^-70.
        let exact = |value: f64| (value * 2f64.powi(70)) as i128;
        let mut count = found.ts.len();
        for cell in &found.omitted {
            let end = cell.after + (-cell.after).rem_euclid(CELL_MS);
            let is_omitted = |t: &i64| (cell.after..=end).contains(t) && found.ts.binary_search(t).is_err();
            let sum: i128 = ts.iter().zip(&values).filter(|(t, _)| is_omitted(t)).map(|(_, v)| exact(*v)).sum();
            assert_eq!(exact(cell.sum.0) + exact(cell.sum.1), sum);
            count += cell.count as usize;
        }
        assert_eq!(count, ts.len());
    }
}

#[test]
fn two_days_of_a_counter_with_jitter_take_less_than_an_eighth_of_a_byte_for_each_sample() {
    let mut random = Random::new(1);
    let mut jitter = || if random.one_in(8) { random.between(3, 7) } else { 0 };
    let ts: Vec<i64> = (0..11_520).map(|i| 1_700_000_003_000 + i * 15_000 + jitter()).collect();
    let mut total = 1e9;
    let mut next_value = || {
        total += random.below(100) as f64;
        total
    };
    let values: Vec<f64> = ts.iter().map(|_| next_value()).collect();
    let bytes = skeleton(&ts, &values).unwrap().bytes.len();
    assert!(bytes < ts.len() / 8, "{bytes}");
}

#[test]
fn corrupt_skeletons_cause_no_panic() {
    let values: Vec<f64> = (0..600).map(|i| f64::from(i * i % 97) / 10.0).collect();
    let bytes = skeleton(&five_cells(), &values).unwrap().bytes;
    for at in 0..bytes.len() {
        let cut = decode_skeleton(&bytes[..at], OmittedSums::Decoded, &mut vec![], &mut vec![], &mut vec![]);
        assert_eq!(cut, Err(crate::DecodeError::Skeleton));
        for bit in 0..8 {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 1 << bit;
            fuzz_skeleton(&corrupt);
        }
    }
}
