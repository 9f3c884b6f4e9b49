use harness::Random;
use model::{Histogram, SampleValue, is_stale, stale_nan};

use super::*;

type Samples = Vec<(i64, f64)>;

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
    assert_eq!(samples(&merge(vec![twice]).unwrap()), [(1, 1.0), (2, 2.0), (3, 3.0)]);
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
fn replica_labels_are_split_off() {
    let labels = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.iter().copied()).unwrap();
    let names = ["replica".to_owned()];
    let job = ("job", "a");
    let replica = ("replica", "0");
    assert_eq!(split(&labels(&[job, replica]), &names), (labels(&[job]), labels(&[replica])));
    assert_eq!(split(&labels(&[job]), &names), (labels(&[job]), Labels::empty()));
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
