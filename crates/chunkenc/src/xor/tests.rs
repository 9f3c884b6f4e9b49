//! Tests with chunks written by Prometheus 3.14, round trips, and corrupt chunks.

use proptest::prelude::*;

use super::*;
use crate::DecodeError;
use crate::fuzzing::fuzz_xor;

/// Lines `name t:value_bits,… chunk`, written by Go's `tsdb/chunkenc` at v3.14.0.
const VECTORS: &str = include_str!("../../tests/xor_vectors.txt");

type Samples = Vec<(i64, u64)>;

fn vectors() -> Vec<(&'static str, Samples, Vec<u8>)> {
    let sample = |text: &str| {
        let (t, v) = text.split_once(':').unwrap();
        (t.parse().unwrap(), u64::from_str_radix(v, 16).unwrap())
    };
    let line = |line: &'static str| {
        let mut words = line.split(' ');
        let name = words.next().unwrap();
        let samples = words.next().unwrap().split(',').filter(|s| *s != "-").map(sample).collect();
        let hex = words.next().unwrap();
        let bytes = (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap()).collect();
        (name, samples, bytes)
    };
    VECTORS.lines().map(line).collect()
}

fn encode(samples: &[(i64, u64)]) -> XorEncoder {
    let mut encoder = XorEncoder::new();
    for (t, v) in samples {
        encoder.append(*t, f64::from_bits(*v));
    }
    encoder
}

fn decode(bytes: &[u8]) -> Result<Samples, DecodeError> {
    let mut decoder = XorDecoder::new(bytes)?;
    let mut samples = Vec::new();
    while let Some((t, v)) = decoder.next()? {
        samples.push((t, v.to_bits()));
    }
    Ok(samples)
}

fn decode_bulk(bytes: &[u8]) -> Result<Samples, DecodeError> {
    // The columns are not empty, because bulk decoding appends.
    let mut timestamps = vec![7];
    let mut values = vec![8.0, 9.0];
    let count = decode_xor(bytes, &mut timestamps, &mut values)?;
    assert_eq!((timestamps.len(), values.len()), (count + 1, count + 2));
    Ok(timestamps[1..].iter().copied().zip(values[2..].iter().map(|v| v.to_bits())).collect())
}

#[test]
fn bytes_are_those_of_prometheus() {
    let vectors = vectors();
    assert_eq!(vectors.len(), 42);
    for (name, samples, bytes) in vectors {
        assert_eq!(encode(&samples).bytes(), bytes, "{name}");
        assert_eq!(decode(&bytes).as_ref(), Ok(&samples), "{name}");
        assert_eq!(decode_bulk(&bytes).as_ref(), Ok(&samples), "{name}");
        assert_eq!(encode(&samples).into_bytes(), bytes, "{name}");
    }
}

#[test]
fn prefixes_of_chunks_are_valid_and_can_be_resumed() {
    for (name, samples, bytes) in vectors() {
        let mut encoder = XorEncoder::new();
        for (i, (t, v)) in samples.iter().enumerate() {
            assert_eq!(decode_bulk(encoder.bytes()).unwrap(), samples[..i], "{name} {i}");
            let mut resumed = XorEncoder::from_bytes(encoder.bytes()).unwrap();
            assert_eq!(resumed.bytes(), encoder.bytes(), "{name} {i}");
            for (t, v) in &samples[i..] {
                resumed.append(*t, f64::from_bits(*v));
            }
            assert_eq!(resumed.bytes(), bytes, "{name} {i}");
            encoder.append(*t, f64::from_bits(*v));
            assert_eq!(usize::from(encoder.sample_count()), i + 1);
            assert_eq!(encoder.last().map(|(t, v)| (t, v.to_bits())), Some((*t, *v)));
            assert_eq!(encoder.first_timestamp(), Some(samples[0].0));
        }
    }
}

#[test]
fn resumed_chunks_drop_bytes_after_the_last_sample() {
    for (name, samples, bytes) in vectors() {
        for len in 0..bytes.len() {
            let cut = &bytes[..len];
            let expected = |e| matches!(e, Err(DecodeError::NoHeader { .. } | DecodeError::Truncated { .. }));
            assert!(expected(decode(cut)), "{name} {len}");
            assert!(expected(decode_bulk(cut)), "{name} {len}");
            fuzz_xor(cut);
        }
        let junk = [&bytes[..], &[0xff; 11]].concat();
        assert_eq!(decode_bulk(&junk).as_ref(), Ok(&samples), "{name}");
        assert_eq!(XorEncoder::from_bytes(&junk).unwrap().bytes(), bytes, "{name}");
    }
}

#[test]
fn empty_encoders_are_valid_chunks() {
    let mut encoder = XorEncoder::new();
    assert_eq!(encoder.bytes(), [0, 0]);
    assert_eq!((encoder.last(), encoder.first_timestamp(), encoder.sample_count()), (None, None, 0));
    assert_eq!(encoder.into_bytes(), [0, 0]);
}

#[test]
fn a_chunk_holds_65535_samples() {
    let samples: Samples = (0..65_535).map(|i| (i * 1000, (i as f64).to_bits())).collect();
    let mut encoder = encode(&samples);
    assert_eq!(decode_bulk(encoder.bytes()), Ok(samples));
    let full = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| encoder.append(0, 0.0)));
    assert!(full.is_err());
}

#[test]
fn errors_name_the_sample() {
    assert_eq!(decode(&[1]), Err(DecodeError::NoHeader { bytes: 1 }));
    assert_eq!(decode(&[0, 3, 0, 0]), Err(DecodeError::Truncated { sample: 0, sample_count: 3 }));
    let overflow = [&[0, 1][..], &[0xff; 9], &[2], &[0; 8]].concat();
    assert_eq!(decode(&overflow), Err(DecodeError::VarintOverflow { sample: 0, sample_count: 1 }));
    // A window of 31 leading zeros and 34 bits: 11 11111 100010.
    let window = [&[0, 2, 0][..], &[0; 8], &[1], &[0b1111_1111, 0b0001_0000], &[0; 8]].concat();
    let expected = DecodeError::Window { sample: 1, sample_count: 2, leading: 31, significant: 34 };
    assert_eq!(decode(&window), Err(expected));
    assert_eq!(decode_bulk(&window), Err(expected));
    assert!(matches!(XorEncoder::from_bytes(&window), Err(DecodeError::Window { .. })));
    // A count that does not fit into the chunk causes no allocation.
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    assert!(decode_xor(&[0xff, 0xff, 0, 0], &mut timestamps, &mut values).is_err());
    assert_eq!((timestamps.capacity(), values.capacity()), (0, 0));
}

#[test]
fn chunks_with_jitter_are_decoded_alone_and_in_pairs() {
    let mut random = harness::Random::new(harness::seed("jitter"));
    let late = [3, 7, -5, 4096, -4096, 8191, 8192, 8193, -8191, -8192];
    for width in 1..=64 {
        let mut sample = |i: i64| {
            let late = if random.one_in(8) { random.pick(&late) } else { 0 };
            let bits = if i < 200 || random.one_in(2) { 0 } else { random.bits() };
            (i * 15_000 + late, bits >> (64 - width) << ((64 - width) / 2 + (64 - width) / 4))
        };
        let samples: Samples = (0..500).map(&mut sample).collect();
        let chunks: Vec<Vec<u8>> = samples.chunks(120).map(|part| encode(part).into_bytes()).collect();
        assert_eq!(chunks.iter().flat_map(|chunk| decode_bulk(chunk).unwrap()).collect::<Samples>(), samples);
        let mut timestamps = Vec::new();
        let mut values = Vec::new();
        decode_many_xor(chunks.iter().map(Vec::as_slice), &mut timestamps, &mut values).unwrap();
        assert_eq!(timestamps.into_iter().zip(values.iter().map(|v| v.to_bits())).collect::<Samples>(), samples);
    }
}

/// Distances between timestamps: constant, with jitter, at the limits of each encoding, random.
fn any_timestamps() -> impl Strategy<Value = Vec<i64>> {
    let step = prop_oneof![
        10 => Just(15_000i64),
        3 => 14_990i64..15_010,
        1 => prop::sample::select(vec![
            15_000 + 8191, 15_000 + 8192, 15_000 + 8193, 15_000 - 8191, 15_000 - 8192, 65_536, 65_537, -65_536, 524_288,
            524_289, -524_287, -524_288, i64::MAX, i64::MIN, 0, -1,
        ]),
        1 => any::<i64>(),
    ];
    (prop_oneof![Just(1_700_000_000_000i64), any::<i64>()], prop::collection::vec(step, 0..200)).prop_map(
        |(t, steps)| {
            let next = |t: &mut i64, step: i64| {
                *t = t.wrapping_add(step);
                Some(*t)
            };
            steps.into_iter().scan(t, next).collect()
        },
    )
}

fn any_value() -> impl Strategy<Value = u64> {
    prop_oneof![
        4 => Just(42f64.to_bits()),
        3 => (0u32..100).prop_map(|n| f64::from(n).to_bits()),
        2 => (0u32..10_000).prop_map(|n| (f64::from(n) * 0.1).to_bits()),
        1 => Just(0x7ff0_0000_0000_0002u64),
        1 => any::<u64>(),
        1 => (0u32..64).prop_map(|n| 1u64 << n),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn samples_survive_encoding(times in any_timestamps(), seed in prop::collection::vec(any_value(), 200), cut in 0usize..200) {
        let samples: Samples = times.into_iter().zip(seed).collect();
        let mut encoder = encode(&samples);
        prop_assert_eq!(&decode(encoder.bytes()).unwrap(), &samples);
        prop_assert_eq!(&decode_bulk(encoder.bytes()).unwrap(), &samples);
        let (before, after) = samples.split_at(cut.min(samples.len()));
        let mut first = XorState::default();
        let mut chunk = Vec::new();
        let mut saved = Vec::new();
        before.iter().for_each(|(t, v)| first.append(&mut chunk, *t, f64::from_bits(*v)));
        first.save(&chunk, &mut saved);
        prop_assert_eq!(saved.len(), first.saved_bytes(&chunk));
        // Older versions decode the saved bytes.
        for mut resumed in [encode(before).bytes(), &saved].map(|bytes| XorEncoder::from_bytes(bytes).unwrap()) {
            after.iter().for_each(|(t, v)| resumed.append(*t, f64::from_bits(*v)));
            prop_assert_eq!(resumed.bytes(), encoder.bytes());
        }
        // Appending needs only the last byte.
        let (mut resumed, chunk) = XorState::resume(&saved).unwrap();
        let (start, tail) = chunk.split_at(chunk.len().saturating_sub(1));
        let mut tail = tail.to_vec();
        let mut whole = Vec::new();
        after.iter().for_each(|(t, v)| resumed.append(&mut tail, *t, f64::from_bits(*v)));
        resumed.copy_first(&[start, &tail].concat(), u16::MAX, &mut whole);
        prop_assert_eq!(whole, encoder.bytes());
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(mut bytes in prop::collection::vec(any::<u8>(), 0..200), count in 0u8..120) {
        fuzz_xor(&bytes);
        if let Some(header) = bytes.get_mut(..2) {
            header.copy_from_slice(&[0, count]);
        }
        fuzz_xor(&bytes);
    }
}

#[test]
fn decoding_corrupt_chunks_never_panics() {
    let chunks: Vec<Vec<u8>> = vectors().into_iter().map(|(_, _, chunk)| chunk).collect();
    harness::corrupted(&chunks, 1).take(4000).for_each(|bytes| fuzz_xor(&bytes));
}
