use harness::Random;
use model::{Histogram, SampleValue, is_stale, stale_nan};

use storage::chunks::{decode, encode};

use super::*;

type Samples = Vec<(i64, f64)>;

fn merge_for(used: Option<SampleUse>, replicas: Vec<Vec<Chunk>>) -> Result<Vec<Chunk>, SelectError> {
    let replica = |chunks| ReplicaChunks { chunks, coarse: Vec::new() };
    super::merge(replicas.into_iter().map(replica).collect(), used, &|_| Ok(()))
}

fn merge(replicas: Vec<Vec<Chunk>>) -> Result<Vec<Chunk>, SelectError> {
    merge_for(None, replicas)
}

fn chunks(samples: &[(i64, f64)]) -> Vec<Chunk> {
    encode(samples.iter().map(|(at, value)| (*at, SampleValue::Float(*value))).collect())
}

fn samples(chunks: &[Chunk]) -> Samples {
    assert!(chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint), "chunks overlap");
    let float = |(at, value)| match value {
        SampleValue::Float(value) => (at, value),
        other => panic!("{other:?}"),
    };
    chunks.iter().flat_map(|chunk| decode(chunk).unwrap()).map(float).collect()
}

/// Replicas are written as seconds, with `x` behind a staleness marker. In the result, `a`, `b` or `c` names the replica.
#[track_caller]
fn check(replicas: &[&str], expected: &str) {
    let replica = |(number, text): (usize, &&str)| {
        let sample = |word: &str| {
            let value = if word.ends_with('x') { stale_nan() } else { number as f64 };
            (word.trim_end_matches('x').parse::<i64>().unwrap() * 1000, value)
        };
        chunks(&text.split_whitespace().map(sample).collect::<Samples>())
    };
    let merged = samples(&merge(replicas.iter().enumerate().map(replica).collect()).unwrap());
    let word = |(at, value): (i64, f64)| {
        format!("{}{}", at / 1000, if is_stale(value) { "x" } else { ["a", "b", "c"][value as usize] })
    };
    assert_eq!(merged.into_iter().map(word).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn the_next_replica_fills_gaps_and_both_ends_half_an_interval_from_the_edges() {
    check(&["10 20 30 40", "11 21 31 41"], "10a 20a 30a 40a");
    check(&["10 20 30 45 55", "17 27 37 47"], "10a 20a 30a 45a 55a");
    check(&["10 20 30 60 70", "11 21 31 41 51 61"], "10a 20a 30a 41b 51b 60a 70a");
    check(&["10 20 30 60 70", "9 19 29 39 49 59"], "10a 20a 30a 39b 49b 60a 70a");
    check(&["30 40 50 60", "5 15 25 35 45 55 65 75"], "5b 15b 25b 30a 40a 50a 60a 65b 75b");
    check(&["", "5 15"], "5b 15b");
    check(&["10 20 30 70", "11 21 31 41", "12 22 32 42 52 62"], "10a 20a 30a 41b 52c 62c 70a");
}

#[test]
fn a_chunk_of_few_samples_takes_the_interval_of_its_neighbours() {
    check(&["10 50", "11 21 31 41 51"], "10a 21b 31b 41b 50a");
    check(&["10", "11 21 31"], "10a 21b 31b");
}

#[test]
fn a_staleness_marker_stays_unless_the_next_replica_has_the_series() {
    check(&["10 20 30 40x 50", "16 26 36 46 56"], "10a 20a 30a 36b 50a 56b");
    check(&["10 20 30 40x", "11 21 31 41 51"], "10a 20a 30a 41b 51b");
    check(&["10 20 30 40x", "11 21 31 41x"], "10a 20a 30a 40x 41x");
    check(&["10 20 30 40x", "16 26 36"], "10a 20a 30a 36b 40x");
    check(&["10 20 30 40x", "200 210 220 230"], "10a 20a 30a 40x 200b 210b 220b 230b");
    check(&["10 20 30 40", "12 22 32 42x"], "10a 20a 30a 40a 42x");
}

#[test]
fn chunks_without_gaps_are_passed_on() {
    let [first, next] =
        [0, 100].map(|offset| chunks(&Samples::from_iter((0..500).map(|i| (i * 15_000 + offset, 1.0)))));
    let merged = merge(vec![first.clone(), next]).unwrap();
    assert!(merged.iter().map(|chunk| chunk.data.as_ptr()).eq(first.iter().map(|chunk| chunk.data.as_ptr())));
}

#[test]
fn equal_timestamps_of_one_replica_count_once() {
    let twice = [chunks(&[(2, 2.0), (3, 3.0)]), chunks(&[(1, 1.0), (2, 2.0)]), chunks(&[(1, 1.0), (2, 2.0)])].concat();
    assert_eq!(samples(&storage::chunks::disjoint(twice, &|_| Ok(())).unwrap()), [(1, 1.0), (2, 2.0), (3, 3.0)]);
}

#[test]
fn histograms_fill_gaps() {
    let replica = |times: &[i64]| {
        let histogram = |n: u64| Box::new(Histogram { count: n, zero_count: n, ..Histogram::default() });
        encode(times.iter().map(|at| (*at, SampleValue::Histogram(histogram(at.cast_unsigned())))).collect())
    };
    let merged = merge(vec![replica(&[10, 20, 30, 60]), replica(&[11, 21, 31, 41, 51, 61])]).unwrap();
    let times: Vec<i64> = merged.iter().flat_map(|chunk| decode(chunk).unwrap()).map(|(at, _)| at).collect();
    assert_eq!(times, [10, 20, 30, 41, 51, 60]);
}

#[test]
fn a_first_replica_that_is_regularly_sparse_is_filled_by_a_denser_one() {
    check(&["0 30 60 90", "3 13 23 33 43 53 63 73 83"], "0a 13b 23b 30a 43b 53b 60a 73b 83b 90a");
    check(&["3 13 23 33", "0 30 60 90"], "3a 13a 23a 33a 60b 90b");
}

#[test]
fn overlapping_chunks_are_joined_within_the_memory_of_the_query() {
    let constant = |offset: i64| {
        let mut encoder = chunkenc::XorEncoder::new();
        (0..60_000).for_each(|i| encoder.append(i * 100 + offset, offset as f64));
        let [mint, maxt] = [offset, 5_999_900 + offset].map(TimestampMs);
        Chunk { encoding: storage::ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
    };
    let charged = std::cell::Cell::new(0);
    let charge = |bytes| match charged.replace(charged.get() + bytes) {
        ..100_000 => Ok(()),
        _ => Err(SelectError::Limit("full".to_owned())),
    };
    let rejected = storage::chunks::disjoint((0..100).map(constant).collect(), &charge);
    assert!(matches!(rejected, Err(SelectError::Limit(_))) && charged.get() < 110_000);
}

/// Replicas are written as `second=value`. So is the result for a counter.
#[track_caller]
fn check_counter(replicas: &[&str], expected: &str) {
    let parse = |text: &str| -> Samples {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(at, value)| (at.parse::<i64>().unwrap() * 1000, value.parse().unwrap())).collect()
    };
    let of_floats = replicas.iter().map(|text| chunks(&parse(text))).collect();
    assert_eq!(samples(&merge_for(Some(SampleUse::Counter), of_floats).unwrap()), parse(expected));

    let histogram = |(at, value): (i64, f64)| {
        let count = value as u64;
        (at, SampleValue::Histogram(Box::new(Histogram { count, zero_count: count, ..Histogram::default() })))
    };
    let of_histograms = replicas.iter().map(|text| encode(parse(text).into_iter().map(histogram).collect())).collect();
    let count = |(at, value)| match value {
        SampleValue::Histogram(histogram) => (at, histogram.count as f64),
        SampleValue::FloatHistogram(histogram) => (at, histogram.count),
        SampleValue::Float(_) => panic!("a float"),
    };
    let merged = merge_for(Some(SampleUse::Counter), of_histograms).unwrap();
    assert_eq!(Samples::from_iter(merged.iter().flat_map(|chunk| decode(chunk).unwrap()).map(count)), parse(expected));
}

#[test]
fn a_fall_at_a_switch_counts_only_if_the_next_replica_has_fallen_too() {
    let first = "0=100 10=110 20=120 30=139";
    // It catches up, and it does not.
    check_counter(&[first, "26=126 36=136 46=146"], &format!("{first} 36=139 46=146"));
    check_counter(&[first, "26=26 36=36 46=46"], &format!("{first} 36=139 46=149"));
    check_counter(&[first, "26=126 36=3 46=13"], &format!("{first} 36=3 46=13"));
    let stored = samples(&merge(vec![chunks(&[(0, 9.0)]), chunks(&[(60_000, 1.0)])]).unwrap());
    assert_eq!(stored, [(0, 9.0), (60_000, 1.0)], "other functions get the stored values");
}

#[test]
fn a_lagging_replica_that_ends_before_it_catches_up_shifts_nothing() {
    let first = "0=100 10=110 20=120 30=130";
    check_counter(&[first, "40=115 50=125", "60=135 70=145"], &format!("{first} 40=130 50=130 60=135 70=145"));
    check_counter(&[first, "40=115 50=125 60=5 70=15"], &format!("{first} 40=130 50=130 60=5 70=15"));
}

#[test]
fn a_reset_counts_once_however_far_a_replica_is_behind() {
    let first = "0=100 10=110 20=120 30=9";
    check_counter(&[first, "26=116 36=126 46=5 56=15"], &format!("{first} 36=9 46=9 56=15"));
    check_counter(&[first, "6=106 16=116 36=5 46=15"], &format!("{first} 36=9 46=15"));
}

#[test]
fn a_replica_with_a_counter_of_its_own_shifts_no_later_samples() {
    let first = "0=100 10=110 20=120 30=130 70=170 80=180";
    check_counter(
        &[first, "35=35 45=45 55=55 65=65"],
        "0=100 10=110 20=120 30=130 35=130 45=140 55=150 65=160 70=170 80=180",
    );
}

/// The case of thanos#9041: a value that is never returned must not flatten the start.
#[test]
fn a_second_replica_that_begins_earlier_changes_no_value() {
    check_counter(&["45=45 75=75 105=105 135=135", "0=0 30=30 60=60 90=90"], "0=0 30=30 45=45 75=75 105=105 135=135");
}

#[test]
fn the_merged_rate_of_one_true_counter_is_only_as_wrong_as_delays_and_clocks_explain() {
    const DELAY_MAX: i64 = 10_000;
    const CLOCK_MAX: i64 = 20_000;
    let mut random = Random::new(harness::seed("counter"));
    for round in 0..300 {
        // The counter grows by one a millisecond since the last start of the target.
        let mut starts = vec![-1_000_000_000];
        starts.extend((0..random.between(0, 3)).map(|n| n * 3_000_000 + random.between(600_000, 2_400_000)));
        let replica_count = 2 + random.index(3);
        let mut outages = vec![0..0; replica_count];
        let mut replicas = vec![Samples::new(); replica_count];
        let phases = Vec::from_iter((0..replica_count).map(|_| random.between(0, INTERVAL_MS - 1)));
        let clocks = Vec::from_iter((0..replica_count).map(|_| random.between(-CLOCK_MAX, CLOCK_MAX)));
        for scrape in 0..640 {
            for replica in 0..replica_count {
                // One replica is up at all times.
                let others = outages.iter().enumerate().filter(|(other, _)| *other != replica);
                if others.map(|(_, outage)| outage.end).min() < Some(scrape - 2) && random.one_in(10) {
                    outages[replica] = scrape..scrape + random.between(1, 30);
                }
                let at = scrape * INTERVAL_MS + phases[replica];
                let read = at + clocks[replica] + random.between(0, DELAY_MAX);
                if !outages[replica].contains(&scrape) {
                    replicas[replica].push((at, (read - starts.iter().rfind(|start| **start <= read).unwrap()) as f64));
                } else if outages[replica].start == scrape && random.one_in(2) {
                    replicas[replica].push((at, stale_nan()));
                }
            }
        }
        let replicas = replicas.iter().map(|replica| chunks(replica)).collect();
        let mut merged = samples(&merge_for(Some(SampleUse::Counter), replicas).unwrap());
        merged.retain(|(_, value)| !is_stale(*value));
        let skew = clocks.iter().max().unwrap() - clocks.iter().min().unwrap() + DELAY_MAX;
        let step = |pair: &[(i64, f64)]| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 };
        assert!(merged.windows(2).filter(|pair| pair[1].1 < pair[0].1).count() < starts.len(), "round {round}");
        for window in merged.windows(20) {
            let [first, last] = [window[0].0, window[19].0];
            let error = window.windows(2).map(step).sum::<f64>() - (last - first) as f64;
            // As in one Prometheus, the time from the last sample before a restart is lost.
            let has_restart = starts.iter().any(|start| (first - 300_000..last + 60_000).contains(start));
            let lost = if has_restart { 2 * (2 * INTERVAL_MS + skew) } else { 0 };
            assert!((-skew - lost..=skew).contains(&(error as i64)), "round {round}: {error} in {window:?}");
        }
    }
}

#[test]
fn the_cost_is_linear_in_the_number_of_replicas() {
    // Each adds a run and leaves a gap. A pass over the result for each replica would take minutes.
    let replica = |number: i64| chunks(&Samples::from_iter((0..4).map(|i| (number * 100_000 + i * 10_000, 1.0))));
    assert!(harness::takes_linear_time(30_000, |count| {
        let merged = merge_for(Some(SampleUse::Counter), (0..).take(count).map(replica).collect()).unwrap();
        assert_eq!(merged.len(), count);
    }));
}

const INTERVAL_MS: i64 = 15_000;
const SCRAPES: i64 = 960;

/// A counter that grows by one a second, read up to a second after its timestamp. At any time, one replica may be
/// down, with or without a staleness marker.
fn pair(random: &mut Random) -> [Samples; 2] {
    let offsets = [random.between(0, INTERVAL_MS - 1), random.between(0, INTERVAL_MS - 1)];
    let mut pair = [Vec::new(), Vec::new()];
    let mut outage = (0, 0..0);
    for scrape in 0..SCRAPES {
        if scrape > outage.1.end + 5 && random.one_in(30) {
            outage = (random.index(2), scrape..scrape + random.between(1, 80));
        }
        for (replica, samples) in pair.iter_mut().enumerate() {
            let at = scrape * INTERVAL_MS + offsets[replica];
            if replica != outage.0 || !outage.1.contains(&scrape) {
                samples.push((at, at as f64 / 1000.0 + random.unit()));
            } else if scrape == outage.1.start && random.one_in(2) {
                samples.push((at, stale_nan()));
            }
        }
    }
    pair
}

#[test]
fn a_counter_with_gaps_in_either_replica_has_no_reset_no_gap_and_the_right_rate() {
    let mut random = Random::new(harness::seed("replicas"));
    for _ in 0..100 {
        let [first, next] = pair(&mut random);
        let mut merged = samples(&merge(vec![chunks(&first), chunks(&next)]).unwrap());
        merged.retain(|(at, _)| *at < (SCRAPES - 2) * INTERVAL_MS);
        for pair in merged.windows(2) {
            assert!(pair[0].1 < pair[1].1 && pair[1].0 - pair[0].0 <= 2 * INTERVAL_MS, "{pair:?}");
        }
        for window in merged.windows(20) {
            let rate = (window[19].1 - window[0].1) / ((window[19].0 - window[0].0) as f64 / 1000.0);
            assert!((rate - 1.0).abs() < 0.01, "{window:?}");
        }
        let mut kept = first.iter().filter(|(at, value)| !is_stale(*value) && *at < (SCRAPES - 2) * INTERVAL_MS);
        assert!(kept.all(|sample| merged.contains(sample)), "all samples of the first replica are kept");
    }
}

#[test]
fn any_part_of_a_range_gives_the_same_samples_as_the_whole() {
    let mut random = Random::new(harness::seed("replicas"));
    for _ in 0..200 {
        let pair = pair(&mut random);
        let mint = random.between(0, SCRAPES * INTERVAL_MS);
        let range = TimeRange::new(TimestampMs(mint), TimestampMs(mint + random.between(1, 3_600_000)));
        let within = |all: &[(i64, f64)], range: TimeRange| -> Samples {
            all.iter().copied().filter(|(at, _)| range.contains(TimestampMs(*at))).collect()
        };
        let merged = |pair: [Samples; 2]| -> Vec<(i64, u64)> {
            let all = samples(&merge(pair.iter().map(|replica| chunks(replica)).collect()).unwrap());
            within(&all, range).into_iter().map(|(at, value)| (at, value.to_bits())).collect()
        };
        // A sidecar cuts chunks to the requested range.
        let part = pair.each_ref().map(|replica| within(replica, widened(range)));
        assert_eq!(merged(part), merged(pair), "{range}");
    }
}
