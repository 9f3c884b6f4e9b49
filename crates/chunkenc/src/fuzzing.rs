//! Entry points for fuzzing. They panic if an invariant is violated.

use model::FloatHistogram;

use crate::{
    Builder, ChunkHistogram, CounterReset, HistogramSamples, IntegerHistogramSamples, Xor2Decoder, Xor2Encoder,
    XorDecoder, XorEncoder, XorState, decode_many_xor, decode_xor, decode_xor2,
};

/// Fuzzes float chunks. Both decoders must agree on any bytes, and the samples must survive another encoding and a
/// resumed encoder.
pub fn fuzz_xor(bytes: &[u8]) {
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    let bulk = decode_xor(bytes, &mut timestamps, &mut values);
    let single = decode_one_by_one(bytes);
    if let Some((mut saved, chunk)) = XorState::resume(bytes).filter(|(saved, _)| saved.sample_count() < u16::MAX - 1) {
        saved.first_timestamp(chunk);
        let mut chunk = chunk.to_vec();
        saved.append(&mut chunk, 0, 1.0);
        saved.append(&mut chunk, 1, -0.1);
    }
    let resumed = XorEncoder::from_bytes(bytes);
    fuzz_many_xor(bytes, single.as_deref().ok());
    let Ok(samples) = single else {
        assert!(bulk.is_err(), "decode_xor accepts what XorDecoder refuses");
        assert!(timestamps.is_empty() && values.is_empty(), "an error leaves nothing behind");
        assert!(resumed.is_err(), "from_bytes accepts what XorDecoder refuses");
        return;
    };
    assert_eq!(bulk, Ok(samples.len()));
    let columns: Vec<(i64, u64)> = timestamps.into_iter().zip(values.into_iter().map(f64::to_bits)).collect();
    assert_eq!(columns, samples);
    let mut resumed = resumed.expect("XorDecoder accepts it");
    assert_eq!(decode_one_by_one(resumed.bytes()).as_ref(), Ok(&samples));
    let mut again = XorEncoder::new();
    samples.iter().for_each(|(t, v)| again.append(*t, f64::from_bits(*v)));
    assert_eq!(decode_one_by_one(again.bytes()).as_ref(), Ok(&samples));
    if samples.len() < usize::from(crate::SAMPLES_PER_CHUNK_MAX) {
        let mut longer = samples;
        longer.push((longer.last().map_or(0, |s| s.0.wrapping_add(15_000)), 1.5f64.to_bits()));
        let (t, v) = longer[longer.len() - 1];
        resumed.append(t, f64::from_bits(v));
        assert_eq!(decode_one_by_one(resumed.bytes()).as_ref(), Ok(&longer));
    }
}

/// Fuzzes packed chunks. An error appends nothing, and samples survive another encoding.
pub fn fuzz_packed(bytes: &[u8]) {
    let decode = |chunk: &[u8]| {
        let mut timestamps = Vec::new();
        let mut values = Vec::new();
        let count = crate::decode_packed(chunk, &mut timestamps, &mut values).unwrap_or(0);
        assert_eq!((timestamps.len(), values.len()), (count, count));
        (timestamps, values)
    };
    let (timestamps, values) = decode(bytes);
    let Some(middle) = timestamps.get(timestamps.len() / 2) else { return };
    crate::decode_packed_in(bytes, *middle..=*middle, &mut Vec::new(), &mut Vec::new()).expect("a part of the whole");
    let again = decode(&crate::Packer::default().pack(&timestamps, &values));
    assert_eq!(again.0, timestamps);
    assert!(again.1.into_iter().map(f64::to_bits).eq(values.into_iter().map(f64::to_bits)));
}

/// Decodes a chunk together with others: before and after it, longer and shorter. The samples must be the same, or
/// all must fail.
fn fuzz_many_xor(bytes: &[u8], samples: Option<&[(i64, u64)]>) {
    let other = |count: u8| {
        let samples: Vec<(i64, u64)> =
            (0..count).map(|i| (i64::from(i) * 15_000, (f64::from(i % 7) * 1.1).to_bits())).collect();
        let mut chunk = XorEncoder::new();
        samples.iter().for_each(|(t, v)| chunk.append(*t, f64::from_bits(*v)));
        (chunk.into_bytes(), samples)
    };
    let long = other(50);
    let short = other(3);
    let long = (&long.0[..], Some(&long.1[..]));
    let short = (&short.0[..], Some(&short.1[..]));
    let this = (bytes, samples);
    for chunks in [&[this, long][..], &[long, this], &[short, long, this, long], &[this, this, short], &[this], &[]] {
        let mut timestamps = vec![7];
        let mut values = vec![7.0];
        let count = decode_many_xor(chunks.iter().map(|(bytes, _)| *bytes), &mut timestamps, &mut values);
        let columns: Vec<(i64, u64)> = timestamps.into_iter().zip(values.into_iter().map(f64::to_bits)).collect();
        let expected: Option<Vec<&[(i64, u64)]>> = chunks.iter().map(|(_, samples)| *samples).collect();
        let expected = expected.map(|samples| samples.concat());
        assert_eq!(count, expected.as_ref().map(Vec::len));
        assert_eq!(columns[1..], expected.unwrap_or_default());
    }
}

fn decode_one_by_one(bytes: &[u8]) -> Result<Vec<(i64, u64)>, crate::DecodeError> {
    let mut decoder = XorDecoder::new(bytes)?;
    let mut samples = Vec::new();
    while let Some((t, v)) = decoder.next()? {
        samples.push((t, v.to_bits()));
    }
    Ok(samples)
}

/// Fuzzes the decoders of histograms. Decoded histograms must survive another encoding.
pub fn fuzz_histograms(bytes: &[u8]) {
    let floats: Result<Vec<_>, _> = HistogramSamples::new(true, bytes).collect();
    check_histograms(true, bytes, floats.ok());
    let integers: Result<Vec<_>, _> = IntegerHistogramSamples::new(bytes).collect();
    let converted: Result<Vec<_>, _> = HistogramSamples::new(false, bytes).collect();
    assert_eq!(integers.is_ok(), converted.is_ok(), "two readers of one chunk");
    check_histograms(false, bytes, integers.ok());
    check_starts(true, bytes);
    check_starts(false, bytes);
    for is_float in [true, false] {
        check_skimmed(HistogramSamples::new(is_float, bytes));
        check_skimmed(HistogramSamples::with_starts(is_float, bytes));
    }
}

/// A skimmer finds the same samples and the same error, also if it builds the samples later.
fn check_skimmed(samples: HistogramSamples<'_>) {
    let mut skimmer = crate::HistogramSkimmer::new(samples.clone());
    let mut last_three = Vec::new();
    for sample in samples {
        let skimmed = skimmer.advance();
        let Ok((t, h)) = sample else { return assert_eq!(skimmed.err(), sample.err()) };
        let skimmed = skimmed.expect("the same chunk").expect("as many samples");
        assert_eq!((skimmed.timestamp_ms, skimmed.is_stale), (t, h.is_stale()));
        assert!(h.is_stale() || skimmed.hint == h.counter_reset_hint);
        last_three.truncate(2);
        last_three.insert(0, (t, h));
        for (back, (t, h)) in (0..).zip(&last_three) {
            let (found_t, found) = skimmer.build(back).expect("the same sample");
            assert_eq!((found_t, found.counter_reset_hint), (*t, h.counter_reset_hint));
            assert!(found.equals(h) || h.zero_threshold.is_nan(), "{found:?} instead of {h:?}");
        }
    }
    assert_eq!(skimmer.advance(), Ok(None));
}

/// Histograms and start timestamps of a chunk must survive another encoding.
fn check_starts(is_float: bool, bytes: &[u8]) {
    let mut reader = HistogramSamples::with_starts(is_float, bytes);
    let mut read = Vec::new();
    let mut open = Builder::<FloatHistogram>::with_starts(CounterReset::Unknown);
    while let Some(sample) = reader.next() {
        let Ok((t, h)) = sample else { return };
        // Samples before a new chunk were read already.
        if open.push_with_start(reader.start_ms(), t, &h).is_err() {
            (read, open) = (Vec::new(), Builder::with_starts(CounterReset::Unknown));
            open.push_with_start(reader.start_ms(), t, &h).expect("an empty chunk takes any");
        }
        read.push((reader.start_ms(), t, h.sum.to_bits()));
    }
    let mut again = HistogramSamples::with_starts(true, open.bytes());
    for (start, t, sum) in read {
        let (found_t, found) = again.next().expect("as many as were written").expect("our own chunk");
        assert_eq!((again.start_ms(), found_t, found.sum.to_bits()), (start, t, sum));
    }
    assert!(again.next().is_none(), "no more than were written");
}

fn check_histograms<H: ChunkHistogram>(is_float: bool, bytes: &[u8], read: Option<Vec<(i64, H)>>) {
    let resumed = Builder::<H>::from_bytes(bytes);
    assert_eq!(resumed.is_ok(), read.is_some(), "a builder resumes what can be read");
    let Some(read) = read else { return };
    let mut open = Builder::<H>::default();
    let mut count = 0;
    for (t, h) in &read {
        if let Err(needs) = open.push(*t, h) {
            count += count_histograms(is_float, open.bytes());
            open = Builder::new(needs.counter_reset);
            open.push(*t, h).expect("an empty chunk takes any");
        }
    }
    count += count_histograms(is_float, open.bytes());
    assert_eq!(count, read.len());
}

fn count_histograms(is_float: bool, bytes: &[u8]) -> usize {
    let read: Result<Vec<_>, _> = HistogramSamples::new(is_float, bytes).collect();
    read.expect("our own chunk").len()
}

/// Like [`fuzz_xor`], for XOR2.
pub fn fuzz_xor2(bytes: &[u8]) {
    let mut starts = Vec::new();
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    let bulk = decode_xor2(bytes, &mut starts, &mut timestamps, &mut values);
    let single = decode_xor2_one_by_one(bytes);
    let resumed = Xor2Encoder::from_bytes(bytes);
    let Ok(samples) = single else {
        assert!(bulk.is_err(), "decode_xor2 accepts what Xor2Decoder refuses");
        assert!(starts.is_empty() && timestamps.is_empty() && values.is_empty(), "an error leaves nothing behind");
        assert!(resumed.is_err(), "from_bytes accepts what Xor2Decoder refuses");
        return;
    };
    assert_eq!(bulk, Ok(samples.len()));
    let times = starts.into_iter().zip(timestamps);
    let columns: Vec<(i64, i64, u64)> = times.zip(values).map(|((s, t), v)| (s, t, v.to_bits())).collect();
    assert_eq!(columns, samples);
    let resumed = resumed.expect("Xor2Decoder accepts it");
    assert_eq!(decode_xor2_one_by_one(resumed.bytes()).as_ref(), Ok(&samples));
    let mut again = Xor2Encoder::new();
    samples.iter().for_each(|(s, t, v)| again.append(*s, *t, f64::from_bits(*v)));
    assert_eq!(decode_xor2_one_by_one(again.bytes()).as_ref(), Ok(&samples));
}

fn decode_xor2_one_by_one(bytes: &[u8]) -> Result<Vec<(i64, i64, u64)>, crate::DecodeError> {
    let mut decoder = Xor2Decoder::new(bytes)?;
    let mut samples = Vec::new();
    while let Some((s, t, v)) = decoder.next()? {
        samples.push((s, t, v.to_bits()));
    }
    Ok(samples)
}

/// Fuzzes skeletons. Whatever is decoded must be consistent, and must be safe to encode again.
pub fn fuzz_skeleton(bytes: &[u8]) {
    let mut ts = Vec::new();
    let mut values = Vec::new();
    let mut omitted = Vec::new();
    let Ok(kept) = crate::decode_skeleton(bytes, crate::OmittedSums::Decoded, &mut ts, &mut values, &mut omitted)
    else {
        return;
    };
    assert_eq!((ts.len(), values.len()), (kept, kept));
    crate::SkeletonEncoder::default().encode(&ts, &values);
}
