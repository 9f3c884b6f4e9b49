use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::fuzzing::fuzz_packed;

fn decoded(chunk: &[u8], range: RangeInclusive<i64>) -> Vec<(i64, u64)> {
    let mut timestamps = vec![7];
    let mut values = vec![7.0];
    let count = decode_packed_in(chunk, range, &mut timestamps, &mut values).unwrap();
    assert_eq!((timestamps[0], values[0], timestamps.len(), values.len()), (7, 7.0, count + 1, count + 1));
    timestamps.into_iter().zip(values.into_iter().map(f64::to_bits)).skip(1).collect()
}

fn any_values() -> impl Strategy<Value = Vec<f64>> {
    let odd = [f64::NAN, f64::INFINITY, -0.0, f64::MIN_POSITIVE, i64::MIN as f64, i64::MAX as f64];
    let kinds = prop_oneof![
        (0..64u32).prop_flat_map(|shift| vec(any::<i64>().prop_map(move |i| (i >> shift) as f64), 1..300)),
        vec((-100_000..100_000).prop_map(|i| f64::from(i) / 1000.0), 1..300),
        vec(any::<u64>().prop_map(f64::from_bits), 1..300),
        vec(proptest::sample::select(odd.to_vec()), 1..4),
    ];
    (kinds, vec(0..300usize, 0..4)).prop_map(|(mut values, markers)| {
        let count = values.len();
        for at in markers {
            values[at % count] = model::stale_nan();
        }
        values
    })
}

proptest! {
    #[test]
    fn any_samples_return_bit_by_bit(
        values in any_values(),
        steps in vec(1..20_000i64, 300),
        range in (-100_000..3_000_000i64, 0..2_000_000i64),
    ) {
        let times: Vec<i64> = steps.iter().scan(-50_000, |t, step| { *t += step; Some(*t) }).take(values.len()).collect();
        let chunk = Packer::default().pack(&times, &values);
        let mut expected: Vec<(i64, u64)> = times.into_iter().zip(values.into_iter().map(f64::to_bits)).collect();
        prop_assert_eq!(&decoded(&chunk, i64::MIN..=i64::MAX), &expected);
        let (first, last) = (expected[0], expected[expected.len() - 1]);
        prop_assert_eq!(decoded(&chunk, first.0..=first.0), [first]);
        prop_assert_eq!(decoded(&chunk, last.0..=last.0), [last]);
        let range = range.0..=range.0 + range.1;
        expected.retain(|(t, _)| range.contains(t));
        prop_assert_eq!(decoded(&chunk, range), expected);
    }

    #[test]
    fn differences_of_any_width_return(values in vec(any::<i64>(), 0..300), shift in 0..64u32) {
        let values: Vec<i64> = values.into_iter().map(|value| value >> shift).collect();
        let mut bytes = Vec::new();
        delta::encode(&values, &mut bytes);
        prop_assert!(bytes.len() <= delta::bytes_max(values.len()));
        let mut found = Vec::new();
        delta::decode(&bytes, values.len(), 0..values.len(), &mut found).unwrap();
        prop_assert_eq!(found, values);
    }

    #[test]
    fn corrupt_chunks_cause_no_panic(values in any_values(), at in any::<usize>(), byte in any::<u8>()) {
        let times: Vec<i64> = (0..values.len() as i64).collect();
        let mut chunk = Packer::default().pack(&times, &values);
        let at = at % chunk.len();
        prop_assert!(decode_packed(&chunk[..at], &mut Vec::new(), &mut Vec::new()).is_err());
        chunk[at] = byte;
        fuzz_packed(&chunk);
    }
}

#[test]
fn values_after_skipped_differences_of_any_width_return() {
    for width in 1..64 {
        let largest = i64::MAX >> (63 - width);
        // The second half has the most carries that a miniblock can have.
        let difference = |n: i64| {
            if n < 128 { n.wrapping_mul(0x5851_f42d_4c95_7f2d) >> 1 & largest } else { largest * (n % 128).min(1) }
        };
        let mut last = 9i64;
        let mut values = vec![last];
        values.extend((0..300).map(|n| {
            last = last.wrapping_add(difference(n) - 5);
            last
        }));
        let mut bytes = Vec::new();
        delta::encode(&values, &mut bytes);
        for wanted in [0..0, 0..1, 1..2, 32..33, 33..33, 33..34, 129..200, 290..301, 301..301] {
            let mut found = vec![7];
            delta::decode(&bytes, values.len(), wanted.clone(), &mut found).unwrap();
            assert_eq!(found, [&[7], &values[wanted.clone()]].concat(), "{width} bits, {wanted:?}");
        }
    }
}

#[test]
fn the_largest_chunk_and_one_of_only_markers_return() {
    let mut packer = Packer::default();
    for value in [1.5, f64::NAN, model::stale_nan()] {
        let times: Vec<i64> = (0..PACKED_SAMPLES_MAX as i64).collect();
        let chunk = packer.pack(&times, &vec![value; times.len()]);
        assert!(decoded(&chunk, i64::MIN..=i64::MAX).into_iter().eq(times.into_iter().map(|t| (t, value.to_bits()))));
    }
}

#[test]
fn a_marker_does_not_make_floats_of_integers() {
    let chunk = Packer::default().pack(&[1, 2, 3], &[0.25, model::stale_nan(), 3.0]);
    let (values, _) = PackedValues::split(&chunk).unwrap();
    assert_eq!((values.count, values.scale, values.markers()), (3, Scale::new(2), Ok(1)));
}

#[test]
fn the_count_bounds_what_is_decompressed() {
    let compressed = zstd::bulk::compress(&vec![0; 1 << 20], 3).unwrap();
    for (plain_bytes, part) in [(1 << 20, "header"), (8, "values")] {
        let mut chunk = Vec::new();
        PackedValues { count: 1, scale: None, levels: &[2, 2], compressed: &compressed, plain_bytes }.put(&mut chunk);
        delta::encode(&[1], &mut chunk);
        assert_eq!(decode_packed(&chunk, &mut Vec::new(), &mut Vec::new()), Err(DecodeError::Packed(part)));
    }
}
