//! Compares series with both floats and histograms with a map from timestamp to value.

use std::collections::BTreeMap;

use model::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Histogram, SampleValue, Span, join};

use super::*;

type Values = BTreeMap<String, BTreeMap<i64, SampleValue>>;

fn batch_of(samples: &[(Labels, i64, SampleValue)]) -> Batch {
    let mut b = BatchBuilder::new();
    for (labels, t, v) in samples {
        let id = SeriesId::compute(&tenant(), labels, &mut Vec::new());
        let partition = id.partition(16);
        b.define(partition, id, labels.as_packed());
        b.value(partition, id, *t, v);
    }
    let mut bytes = Vec::new();
    b.finish(HEADER, &tenant(), &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

fn request() -> SelectRequest {
    SelectRequest {
        tenant: tenant(),
        range: ALL_TIME,
        matchers: up(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

fn collect(mut selection: crate::Selection) -> Values {
    let mut out = Values::new();
    while let Some(batch) = selection.next_batch().unwrap() {
        for s in batch {
            let values = out.entry(s.labels.to_string()).or_default();
            for c in &s.chunks {
                for (t, v) in storage::values::decode(c.encoding, &c.data).unwrap() {
                    assert!(c.mint.0 <= t && t <= c.maxt.0);
                    add(values, t, v);
                }
            }
        }
    }
    out
}

fn add(values: &mut BTreeMap<i64, SampleValue>, t: i64, v: SampleValue) {
    let joined = match values.remove(&t) {
        Some(held) => join(held, v),
        None => v,
    };
    values.insert(t, joined);
}

fn same(a: &Values, b: &Values) -> bool {
    a.len() == b.len()
        && a.iter().zip(b).all(|((x, a), (y, b))| {
            let pairs = a.iter().zip(b);
            x == y && a.len() == b.len() && pairs.into_iter().all(|((t, v), (u, w))| t == u && v.means(w))
        })
}

/// Histograms of several kinds: counters that grow with `n`, gauges, custom buckets, other layouts, staleness
/// markers.
fn value(code: u8, n: u64) -> SampleValue {
    let span = |offset, length| Span { offset, length };
    let n_i64 = i64::try_from(n).unwrap();
    let counter = Histogram {
        count: n + 3,
        sum: 1.0,
        positive_spans: vec![span(0, 2)],
        positive_buckets: vec![n_i64, 3 - n_i64],
        ..Histogram::default()
    };
    let gauge = Histogram { counter_reset_hint: CounterResetHint::Gauge, ..counter.clone() };
    let wider = Histogram {
        positive_spans: vec![span(0, 2), span(1, 1)],
        positive_buckets: vec![n_i64, 3 - n_i64, -3],
        ..counter.clone()
    };
    let custom = Histogram { schema: CUSTOM_BUCKETS_SCHEMA, custom_values: vec![1.0, 2.0], ..counter.clone() };
    let integer = |h: Histogram| SampleValue::Histogram(Box::new(h));
    match code % 8 {
        0 => SampleValue::Float(f64::from(u32::try_from(n).unwrap())),
        1 => integer(Histogram::stale()),
        2 => integer(gauge),
        3 => integer(custom),
        4 => SampleValue::FloatHistogram(Box::new(wider.to_float())),
        5 => integer(wider),
        _ => integer(counter),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_head_has_the_same_content_as_a_map_for_any_sample_type(
        steps in proptest::collection::vec(
            prop_oneof![
                8 => proptest::collection::vec((0u32..3, prop_oneof![0i64..60, 0i64..4000], any::<u8>()), 1..40)
                    .prop_map(Some),
                1 => Just(None),
            ],
            1..30,
        ),
    ) {
        let mut disk = SimDisk::new();
        let (mut head, _) = open(&disk);
        let mut log = Vec::new();
        let mut map = Values::new();
        let mut newest = 0i64;
        for (i, step) in steps.iter().enumerate() {
            let Some(samples) = step else {
                head.write_snapshot([Plain, Compact][i % 2], 0, Vec::new).unwrap();
                disk = disk.after_power_loss();
                let (again, position) = open(&disk);
                for (i, batch) in log.iter().enumerate().skip(usize::try_from(position).unwrap()) {
                    let batch: &Batch = batch;
                    for section in batch.sections() {
                        again.replay_section(i as u64 + 1, section, None).unwrap();
                    }
                    again.note_bounds(batch);
                }
                again.replayed(log.len() as u64);
                head = again;
                continue;
            };
            // Mostly in order, so that chunks grow, with some late samples and repeats.
            newest += 30;
            let code = u8::try_from(i % 8).unwrap();
            let sample = |(n, t, c): &(u32, i64, u8)| {
                let t = if *t < 60 { (newest + t) * 10_000 } else { t * 10_000 };
                let code = if *c < 200 { code } else { *c };
                (labels("up", *n), t, value(code, u64::try_from(t / 10_000).unwrap()))
            };
            let mut samples: Vec<_> = samples.iter().map(sample).collect();
            samples.sort_by_key(|s| s.1);
            let batch = batch_of(&samples);
            let before = head.select(&request(), Order::Id).unwrap();
            let expected_before = map.clone();
            log.push(batch.clone());
            apply(&head, log.len() as u64, &batch);
            // A batch contains floats first. The order does not matter for the result.
            samples.into_iter().for_each(|(l, t, v)| add(map.entry(l.to_string()).or_default(), t, v));
            // A selection made before the batch contains none of its samples, although chunks were encoded again
            // since.
            let seen = collect(before);
            for (series, values) in &expected_before {
                for (t, v) in values {
                    let held = &seen[series][t];
                    let then = &map[series][t];
                    prop_assert!(held.means(v) || held.means(then), "{} at {}", series, t);
                }
            }
        }
        let held = collect(head.select(&request(), Order::Id).unwrap());
        prop_assert!(same(&held, &map), "{:?}\n{:?}", held, map);
    }
}

/// The largest histograms that a writer accepts: 30,000 buckets that all change, with another layout each time.
#[test]
fn large_histograms_are_read_back_from_chunks_that_fit_a_message() {
    let (head, _) = open(&SimDisk::new());
    let l = labels("up", 1);
    let buckets = 30_000;
    let value = |n: i32| {
        let count = f64::from(n + 1) + 0.1;
        SampleValue::FloatHistogram(Box::new(FloatHistogram {
            counter_reset_hint: CounterResetHint::Gauge,
            count: count * f64::from(buckets),
            positive_spans: vec![Span { offset: n % 3 * buckets, length: buckets.unsigned_abs() }],
            positive_buckets: (0..buckets).map(|b| count + f64::from(b) * 0.3).collect(),
            ..FloatHistogram::default()
        }))
    };
    let mut expected = BTreeMap::new();
    for n in 0..24 {
        let t = i64::from(n) * 15_000;
        expected.insert(t, value(n));
        apply(&head, n as u64 + 1, &batch_of(&[(l.clone(), t, value(n))]));
    }
    let mut selection = head.select(&request(), Order::Id).unwrap();
    let chunks = selection.next_batch().unwrap().unwrap().remove(0).chunks;
    assert!(chunks.iter().all(|chunk| chunk.data.len() < 3 << 20), "{:?}", chunks.iter().map(|c| c.data.len()).max());
    let expected = Values::from([(l.to_string(), expected)]);
    assert!(same(&collect(head.select(&request(), Order::Id).unwrap()), &expected));
}

#[test]
fn histograms_share_chunks_and_repeats_have_no_effect() {
    let (head, _) = open(&SimDisk::new());
    let l = labels("up", 1);
    for i in 0..50u64 {
        let t = i64::try_from(i).unwrap() * 15_000;
        for again in 0..2 {
            apply(&head, i * 2 + again + 1, &batch_of(&[(l.clone(), t, value(6, i))]));
        }
    }
    let series = head.select(&request(), Order::Id).unwrap().next_batch().unwrap().unwrap();
    assert_eq!(series[0].chunks.len(), 1);
    assert_eq!(series[0].chunks[0].data[..2], [0, 50]);
    apply(&head, 101, &batch_of(&[(l.clone(), 750_000, value(0, 5))]));
    apply(&head, 102, &batch_of(&[(l.clone(), 760_000, value(6, 60))]));
    let series = head.select(&request(), Order::Id).unwrap().next_batch().unwrap().unwrap();
    let kinds: Vec<_> = series[0].chunks.iter().map(|c| c.encoding).collect();
    use storage::ChunkEncoding::{Histogram, Xor};
    assert_eq!(kinds, [Histogram, Xor, Histogram]);
    assert_eq!(head.collect_garbage(TimestampMs(9_000_000)), 0);
    assert_eq!(head.collect_garbage(TimestampMs(9_000_000)), 1);
}

#[test]
fn the_head_knows_which_metrics_had_histograms_also_after_a_restart() {
    let disk = SimDisk::new();
    let (head, _) = open(&disk);
    let histogram = SampleValue::Histogram(Histogram::default().into());
    let float = SampleValue::Float(1.0);
    let first = [("open", &histogram), ("sealed", &histogram), ("late", &float), ("floats", &float)];
    apply(&head, 1, &batch_of(&first.map(|(name, value)| (labels(name, 0), 10, value.clone()))));
    apply(&head, 2, &batch_of(&[(labels("sealed", 0), 20, float.clone()), (labels("late", 0), 5, histogram)]));
    let is_plain = |head: &Head, label: &str, value: &str| {
        head.has_only_plain_floats(&SelectRequest { matchers: vec![Matcher::equal(label, value)], ..request() })
    };
    let check = |head: &Head| {
        let verdicts = ["open", "sealed", "late", "floats"].map(|name| is_plain(head, "__name__", name));
        assert_eq!((verdicts, is_plain(head, "instance", "0")), ([false, false, false, true], false));
    };
    check(&head);
    for format in [Plain, Compact] {
        head.write_snapshot(format, 0, Vec::new).unwrap();
        let (again, position) = open(&disk);
        assert_eq!(position, 2);
        check(&again);
    }

    let with_unit = Labels::from_pairs([("__name__", "floats"), ("__unit__", "bytes")]).unwrap();
    apply(&head, 3, &batch_of(&[(with_unit, 10, float)]));
    assert!(!is_plain(&head, "__name__", "floats"));
}
