use chunkenc::XorEncoder;
use storage::chunks::{decode, encode};

use super::*;
use crate::dedup;
use crate::source::ChunkOrigin;

/// Parses `minute=value`.
fn parse(text: &str) -> Vec<(i64, f64)> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(at, value)| (at.parse::<i64>().unwrap() * 60_000, value.parse().unwrap())).collect()
}

pub(crate) fn xor(text: &str) -> Encoded {
    let mut encoder = XorEncoder::new();
    parse(text).into_iter().for_each(|(at, value)| encoder.append(at, value));
    (ChunkEncoding::Xor, encoder.into_bytes().into())
}

/// `coarse` has the minutes of each resolution, and the aggregate that is used. Each window had two samples.
fn part(raw: &str, coarse: &[(i64, &str)], used: Option<SampleUse>) -> ReplicaPart {
    let chunk = |(minutes, text): &(i64, &str)| {
        let counts: Vec<_> =
            text.split_whitespace().map(|pair| format!("{}=2", pair.split_once('=').unwrap().0)).collect();
        let values = Some(xor(text));
        let all = Aggregates {
            count: Some(xor(&counts.join(" "))),
            sum: values.clone(),
            counter: values,
            ..Aggregates::default()
        };
        CoarseChunk::new(all, DurationMs::mins(*minutes), used).unwrap()
    };
    let raw = encode(parse(raw).into_iter().map(|(at, value)| (at, SampleValue::Float(value))).collect());
    let replica = (model::Labels::empty(), ChunkOrigin::Own);
    ReplicaPart { replica, chunks: raw, coarse: coarse.iter().map(chunk).collect(), deleted: Vec::new() }
}

fn replica(raw: &str, coarse: &[(i64, &str)], deleted: &[TimeRange], used: Option<SampleUse>) -> ReplicaChunks {
    let ReplicaPart { chunks, coarse, .. } = part(raw, coarse, used);
    join(chunks, coarse, deleted, &[], used, &|_| Ok(())).unwrap()
}

#[track_caller]
fn check(replicas: Vec<ReplicaChunks>, used: Option<SampleUse>, expected: &str) {
    let merged = dedup::merge(replicas, used, &|_| Ok(())).unwrap();
    let samples = merged.iter().flat_map(|chunk| decode(chunk).unwrap());
    assert_eq!(Vec::from_iter(samples.map(|(at, value)| (at, float(&value).unwrap()))), parse(expected));
}

#[test]
fn each_time_has_the_finest_resolution_that_covers_it() {
    let sum = Some(SampleUse::Sum);
    let coarse = [(60, "59=1 119=1 179=1"), (5, "64=2 69=2 74=2 79=2")];
    check(vec![replica("70=3 71=3 76=3", &coarse, &[], sum)], sum, "59=1 64=2 69=2 70=3 71=3 76=3 179=1");
    check(vec![replica("", &coarse[..1], &[], None)], None, "59=0.5 119=0.5 179=0.5");
}

#[test]
fn a_deletion_hides_each_window_that_it_touches() {
    let deleted = [TimeRange::new(TimestampMs(6 * 60_000), TimestampMs(7 * 60_000))];
    check(vec![replica("", &[(5, "4=2 9=2 14=2")], &deleted, None)], None, "4=1 14=1");
}

#[test]
fn a_plain_selector_finds_a_sample_for_as_long_as_its_resolution() {
    let used = Some(SampleUse::Lookback);
    let repeated: Vec<_> = (0..12).map(|n| format!("{}=1", 59 + 5 * n)).collect();
    let expected = format!("{} 179=2 184=2 186=7", repeated.join(" "));
    check(vec![replica("186=7", &[(60, "59=2 179=4")], &[], used)], used, &expected);
}

#[test]
fn a_sample_is_not_repeated_over_the_finer_ones_of_another_replica() {
    let used = Some(SampleUse::Lookback);
    let parts = [part("", &[(60, "59=2")], used), part("", &[(60, "59=2"), (5, "69=4 74=6 79=8")], used)];
    let starts = fine_starts(&parts);
    let replicas = parts.map(|part| join(part.chunks, part.coarse, &[], &starts, used, &|_| Ok(())).unwrap());
    check(replicas.into(), used, "59=1 64=1 69=2 74=3 79=4");
}

#[test]
fn a_counter_keeps_the_resets_within_and_between_its_chunks() {
    let used = Some(SampleUse::Counter);
    // The first chunk ends with the raw value 5 after a reset. Another comes before the raw samples.
    let coarse = [(5, "0=10 4=20 9=35 9=5"), (5, "10=6 14=10 14=10")];
    check(vec![replica("15=1 16=2", &coarse, &[], used)], used, "0=10 4=20 9=35 10=36 14=40 15=1 16=2");
    check(vec![replica("10=7", &coarse[..1], &[], used)], used, "0=10 4=20 9=35 10=37");
}

#[test]
fn a_counter_in_a_subquery_keeps_its_resets_and_is_repeated() {
    let used = Some(SampleUse::CounterLookback);
    let coarse = [(10, "9=10 19=25 19=5"), (10, "29=6 29=6")];
    check(vec![replica("36=7", &coarse, &[], used)], used, "9=10 14=10 19=25 24=25 29=26 34=26 36=27");
}

#[test]
fn replicas_whose_chunks_include_different_resets_do_not_jump() {
    let used = Some(SampleUse::Counter);
    let first = replica("", &[(5, "4=4 9=9 14=14 19=19 34=34")], &[], used);
    let next = replica("", &[(5, "14=1014 19=1019 24=1024 29=1029 34=1034")], &[], used);
    check(vec![first, next], used, "4=4 9=9 14=14 19=19 24=24 29=29 34=34");
}

#[test]
fn a_downsampled_replica_only_adds_windows_that_a_raw_one_lacks() {
    let sum = Some(SampleUse::Sum);
    let coarse = replica("", &[(5, "4=9 9=9 14=9 19=9")], &[], sum);
    check(
        vec![coarse, replica("5=1 6=1 7=1 8=1 9=1 10=1 11=1", &[], &[], sum)],
        sum,
        "4=9 5=1 6=1 7=1 8=1 9=1 10=1 11=1 19=9",
    );
}

#[test]
fn a_chunk_whose_time_runs_backwards_is_rejected() {
    let all = Aggregates { sum: Some(xor("9=1 14=1 4=1")), ..Aggregates::default() };
    let chunk = CoarseChunk::new(all, RESOLUTIONS[0], Some(SampleUse::Sum)).unwrap();
    assert!(join(Vec::new(), vec![chunk], &[], &[], Some(SampleUse::Sum), &|_| Ok(())).is_err());
}
