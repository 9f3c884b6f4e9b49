mod charges;
mod cuts;
mod formats;
mod histograms;
mod locks;
mod mixed;
mod snapshots;
mod tenants;
mod work;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use batch::{Batch, BatchBuilder, BatchHeader};
use chunkenc::XorDecoder;
use disk::{RealDisk, SimDisk};
use model::{Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs, join_values, stale_nan};
use proptest::prelude::*;
use storage::{LabelQuery, SelectRequest, Shard, WantedLabels, WantedSamples};

use crate::SnapshotFormat::{self, Compact, Plain};
use crate::{Head, Limits, Order};

const HEADER: BatchHeader = BatchHeader { group: 1, generation: 1, writer: 1, seq: 1 };
const ALL_TIME: TimeRange = TimeRange { mint: TimestampMs(i64::MIN), maxt: TimestampMs(i64::MAX) };

fn tenant() -> TenantId {
    TenantId::anonymous()
}

fn labels(name: &str, instance: u32) -> Labels {
    Labels::from_pairs([("__name__", name), ("instance", &instance.to_string())]).unwrap()
}

fn open(disk: &SimDisk) -> (Arc<Head>, u64) {
    let (head, recovered) = Head::open(Arc::new(disk.clone()), Path::new("/data"), Limits::default()).unwrap();
    assert_eq!(recovered.corrupt_snapshots, Vec::<String>::new());
    (Arc::new(head), recovered.position)
}

/// A batch that defines its series.
fn batch_of(samples: &[(&Labels, i64, f64)]) -> Batch {
    batch_for(&tenant(), samples)
}

/// A batch with one sample of each series.
fn scrape(tenant: &TenantId, series: &[Labels], t: i64) -> Batch {
    batch_for(tenant, &Vec::from_iter(series.iter().map(|labels| (labels, t, 1.0))))
}

fn batch_for(tenant: &TenantId, samples: &[(&Labels, i64, f64)]) -> Batch {
    let mut b = BatchBuilder::new();
    for (labels, t, v) in samples {
        let id = SeriesId::compute(tenant, labels, &mut Vec::new());
        let partition = id.partition(16);
        b.define(partition, id, labels.as_packed());
        b.push(partition, id, *t, *v);
    }
    let mut bytes = Vec::new();
    b.finish(HEADER, tenant, &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

fn apply(head: &Head, position: u64, batch: &Batch) {
    let refs = head.check(batch).unwrap();
    assert_eq!(head.apply(position, batch, &refs).unwrap(), Default::default());
}

type Samples = BTreeMap<i64, u64>;

/// Selects series, and returns their merged samples, as bits, by labels.
fn read(head: &Arc<Head>, matchers: Vec<Matcher>, range: TimeRange) -> BTreeMap<String, Samples> {
    read_wanted(head, matchers, range, WantedSamples::All)
}

/// The same for [`WantedSamples::Newest`].
fn read_newest(head: &Arc<Head>, range: TimeRange) -> BTreeMap<String, Samples> {
    let mut seen = read_wanted(head, up(), range, WantedSamples::Newest);
    seen.values_mut().for_each(keep_newest);
    seen
}

fn keep_newest(samples: &mut Samples) {
    let newest = samples.pop_last();
    *samples = newest.into_iter().collect();
}

fn read_wanted(
    head: &Arc<Head>,
    matchers: Vec<Matcher>,
    range: TimeRange,
    samples: WantedSamples,
) -> BTreeMap<String, Samples> {
    let request = SelectRequest {
        tenant: tenant(),
        range,
        matchers,
        shard: Shard::ALL,
        samples,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let mut selection = head.select(&request, Order::Id).unwrap();
    let mut out = BTreeMap::new();
    let mut last = None;
    while let Some(batch) = selection.next_batch().unwrap() {
        for s in batch {
            assert!(last < Some(s.id), "sorted by id");
            last = Some(s.id);
            assert!(s.chunks.is_sorted_by_key(|c| c.mint));
            let mut samples = Samples::new();
            for c in &s.chunks {
                let mut d = XorDecoder::new(&c.data).unwrap();
                while let Some((t, v)) = d.next().unwrap() {
                    assert!(c.mint.0 <= t && t <= c.maxt.0);
                    if range.contains(TimestampMs(t)) {
                        let joined = samples.get(&t).map_or(v, |old| join_values(f64::from_bits(*old), v));
                        samples.insert(t, joined.to_bits());
                    }
                }
            }
            out.insert(s.labels.to_string(), samples);
        }
    }
    out.retain(|_, s| !s.is_empty());
    out
}

fn up() -> Vec<Matcher> {
    vec![Matcher::equal("__name__", "up")]
}

#[test]
fn batches_with_unknown_series_are_rejected_with_their_ids() {
    let (head, _) = open(&SimDisk::new());
    let id = SeriesId(42);
    let mut b = BatchBuilder::new();
    b.push(id.partition(16), id, 1, 1.0);
    let mut bytes = Vec::new();
    b.finish(HEADER, &tenant(), &mut bytes);
    assert_eq!(head.check(&Batch::parse(bytes.into()).unwrap()).unwrap_err(), [id]);
}

#[test]
fn chunks_are_cut_at_120_samples_and_at_half_hours() {
    let (head, _) = open(&SimDisk::new());
    let l = labels("up", 1);
    for i in 0..300 {
        apply(&head, i + 1, &batch_of(&[(&l, i as i64 * 15_000, 1.0)]));
    }
    let request = SelectRequest {
        tenant: tenant(),
        range: ALL_TIME,
        matchers: up(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 9,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let series = head.select(&request, Order::Id).unwrap().next_batch().unwrap().unwrap();
    let spans: Vec<_> = series[0].chunks.iter().map(|c| (c.mint.0 / 15_000, c.maxt.0 / 15_000)).collect();
    assert_eq!(spans, [(0, 119), (120, 239), (240, 299)]);
    assert_eq!(head.stats().chunk_count, 3);
}

#[test]
fn readers_never_see_a_part_of_a_scrape() {
    let dir = tempfile::tempdir().unwrap();
    let (head, _) = Head::open(Arc::new(RealDisk), dir.path(), Limits::default()).unwrap();
    let head = Arc::new(head);
    // The buckets of one histogram, spread over 16 partitions. In each batch they all have the same value.
    let buckets: Vec<Labels> = (0..64).map(|i| labels("up", i)).collect();
    let done = Arc::new(AtomicBool::new(false));
    let reader = std::thread::spawn({
        let head = head.clone();
        let done = done.clone();
        move || {
            let mut reads = 0;
            while !done.load(Ordering::Relaxed) || reads == 0 {
                let seen = if reads % 2 == 0 { read(&head, up(), ALL_TIME) } else { read_newest(&head, ALL_TIME) };
                if !seen.is_empty() {
                    assert_eq!(seen.len(), 64, "all series of the first scrape, or none");
                    let lasts: std::collections::BTreeSet<_> =
                        seen.values().map(|s| s.last_key_value().map(|(t, v)| (*t, *v))).collect();
                    assert_eq!(lasts.len(), 1, "{lasts:?}");
                    reads += 1;
                }
            }
            reads
        }
    });
    for i in 0..3000u64 {
        let samples: Vec<_> = buckets.iter().map(|l| (l, i as i64 * 15_000, i as f64)).collect();
        apply(&head, i + 1, &batch_of(&samples));
    }
    done.store(true, Ordering::Relaxed);
    assert!(reader.join().unwrap() > 0);
}

#[test]
fn series_without_samples_are_removed_by_the_second_collection() {
    let (head, _) = open(&SimDisk::new());
    let old = labels("up", 1);
    let new = labels("up", 2);
    apply(&head, 1, &batch_of(&[(&old, 1000, 1.0), (&new, 1000, 1.0)]));
    apply(&head, 2, &batch_of(&[(&new, 9_000_000, 1.0)]));
    assert_eq!(head.collect_garbage(TimestampMs(5000)), 0);
    let without_definition = |l: &Labels| {
        let id = SeriesId::compute(&tenant(), l, &mut Vec::new());
        let mut b = BatchBuilder::new();
        b.push(id.partition(16), id, 9_000_000, 2.0);
        let mut bytes = Vec::new();
        b.finish(HEADER, &tenant(), &mut bytes);
        Batch::parse(bytes.into()).unwrap()
    };
    assert!(head.check(&without_definition(&old)).is_err(), "its definition is needed again");
    assert!(head.check(&without_definition(&new)).is_ok());
    assert_eq!(head.collect_garbage(TimestampMs(5000)), 1);
    assert_eq!(head.stats().series_count, 1);
    assert_eq!(read(&head, up(), ALL_TIME).len(), 1);
    apply(&head, 3, &batch_of(&[(&old, 9_000_000, 3.0)]));
    assert_eq!(read(&head, up(), ALL_TIME).len(), 2);
}

#[test]
fn corrupt_snapshots_are_skipped() {
    check_corruption(Plain, Plain);
    check_corruption(Plain, Compact);
    check_corruption(Compact, Compact);
}

fn check_corruption(older: SnapshotFormat, newer: SnapshotFormat) {
    let disk = SimDisk::new();
    let (head, _) = open(&disk);
    let l = labels("up", 1);
    apply(&head, 1, &batch_of(&[(&l, 1000, 1.0)]));
    head.write_snapshot(older, 0, || b"one".to_vec()).unwrap();
    apply(&head, 2, &batch_of(&[(&l, 2000, 2.0)]));
    assert_eq!(
        head.write_snapshot(newer, 0, || b"two".to_vec()).unwrap(),
        1,
        "the log is needed from the older one on"
    );
    let newest = Path::new("/data/chunks/snapshots").join(format!("{:020}", 2));
    use disk::Disk;
    let file = disk.open(&newest).unwrap();
    let len = file.len().unwrap();
    for at in (8..len).step_by(7) {
        let was = file.bytes(at, 1).unwrap();
        file.write_at(&[was[0] ^ 0x10], at).unwrap();
        let (_, recovered) = Head::open(Arc::new(disk.clone()), Path::new("/data"), Limits::default()).unwrap();
        assert_eq!((recovered.position, recovered.extra.as_slice()), (1, &b"one"[..]), "byte {at}");
        assert_eq!(recovered.corrupt_snapshots.len(), 1);
        file.write_at(&was, at).unwrap();
    }
    let (_, recovered) = Head::open(Arc::new(disk), Path::new("/data"), Limits::default()).unwrap();
    assert_eq!((recovered.position, recovered.extra.as_slice()), (2, &b"two"[..]));
}

#[test]
fn names_and_values_of_labels_are_those_of_matching_series() {
    let (head, _) = open(&SimDisk::new());
    let other = Labels::from_pairs([("__name__", "down"), ("zone", "a")]).unwrap();
    apply(&head, 1, &batch_of(&[(&labels("up", 1), 10, 1.0), (&labels("up", 2), 99_000, 1.0), (&other, 10, 1.0)]));
    let query = |sets: Vec<Vec<Matcher>>, maxt| LabelQuery {
        tenant: tenant(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(maxt)),
        matcher_sets: sets,
        limit: None,
    };
    assert_eq!(head.label_names(&query(vec![], 100)).unwrap(), ["__name__", "instance", "zone"]);
    assert_eq!(head.label_names(&query(vec![up()], 100)).unwrap(), ["__name__", "instance"]);
    assert_eq!(head.label_values("instance", &query(vec![up()], 100)).unwrap(), ["1", "2"]);
    assert_eq!(head.label_values("instance", &query(vec![up()], 10)).unwrap(), [""; 0]);
    assert_eq!(head.label_values("nothing", &query(vec![], 100_000)).unwrap(), [""; 0]);
}

#[test]
fn label_values_leave_out_series_that_ended_over_an_hour_before_the_range() {
    const HOUR: i64 = 3_600_000;
    let (head, _) = open(&SimDisk::new());
    apply(&head, 1, &batch_of(&[(&labels("up", 1), 10, 1.0), (&labels("up", 2), 2 * HOUR, 1.0)]));
    for matcher_sets in [vec![], vec![up()]] {
        for (mint, expected) in [(11, &["1", "2"][..]), (HOUR + 10, &["1", "2"]), (HOUR + 11, &["2"])] {
            let range = TimeRange::new(TimestampMs(mint), TimestampMs(3 * HOUR));
            let query = LabelQuery { tenant: tenant(), range, matcher_sets: matcher_sets.clone(), limit: None };
            assert_eq!(head.label_values("instance", &query).unwrap(), expected, "{query:?}");
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<(u32, i64, u8)>),
    Snapshot(SnapshotFormat),
    /// Simulates power loss. The WAL, here a list of batches, restores what the snapshot lacks.
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let sample = (0u32..4, prop_oneof![0i64..40, 100i64..140, 0i64..100_000], 0u8..4);
    prop_oneof![
        8 => proptest::collection::vec(sample, 1..40).prop_map(Step::Append),
        1 => prop_oneof![Just(Plain), Just(Compact)].prop_map(Step::Snapshot),
        1 => Just(Step::Restart),
    ]
}

fn value(code: u8) -> f64 {
    [stale_nan(), f64::NAN, 1.0, -0.0][usize::from(code)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Compares the head with a map from timestamp to value, with late samples, repeats, snapshots and restarts.
    #[test]
    fn the_head_has_the_same_content_as_a_map(steps in proptest::collection::vec(step(), 1..40)) {
        let disk = SimDisk::new();
        let (mut head, _) = open(&disk);
        let mut now = disk.clone();
        let mut log: Vec<Batch> = Vec::new();
        let mut model: BTreeMap<String, Samples> = BTreeMap::new();
        for s in &steps {
            match s {
                Step::Append(samples) => {
                    let named: Vec<_> = samples.iter().map(|(i, t, v)| (labels("up", *i), t * 10_000, value(*v))).collect();
                    let batch = batch_of(&named.iter().map(|(l, t, v)| (l, *t, *v)).collect::<Vec<_>>());
                    log.push(batch.clone());
                    apply(&head, log.len() as u64, &batch);
                    for (l, t, v) in named {
                        let samples = model.entry(l.to_string()).or_default();
                        let joined = samples.get(&t).map_or(v, |old| join_values(f64::from_bits(*old), v));
                        samples.insert(t, joined.to_bits());
                    }
                }
                Step::Snapshot(format) => {
                    head.write_snapshot(*format, 0, Vec::new).unwrap();
                }
                Step::Restart => {
                    now = now.after_power_loss();
                    let (again, position) = open(&now);
                    for (i, batch) in log.iter().enumerate().skip(usize::try_from(position).unwrap()) {
                        for section in batch.sections() {
                            again.replay_section(i as u64 + 1, section, None).unwrap();
                        }
                        again.note_bounds(batch);
                    }
                    again.replayed(log.len() as u64);
                    head = again;
                }
            }
        }
        prop_assert_eq!(read(&head, up(), ALL_TIME), model.clone());
        let part = TimeRange::new(TimestampMs(300_000), TimestampMs(2_000_000));
        let mut cut = model;
        for samples in cut.values_mut() {
            samples.retain(|t, _| part.contains(TimestampMs(*t)));
        }
        cut.retain(|_, s| !s.is_empty());
        prop_assert_eq!(read(&head, up(), part), cut.clone());
        cut.values_mut().for_each(keep_newest);
        prop_assert_eq!(read_newest(&head, part), cut);
    }
}

#[test]
fn only_long_lists_are_rejected_when_the_process_has_no_room() {
    let (head, _) = open(&SimDisk::new());
    for position in 0..8 {
        let all: Vec<Labels> = (0..5000).map(|n| labels("up", position * 5000 + n)).collect();
        apply(&head, u64::from(position) + 1, &batch_of(&all.iter().map(|l| (l, 10, 1.0)).collect::<Vec<_>>()));
    }
    let has_capacity = Arc::new(AtomicBool::new(true));
    let seen = has_capacity.clone();
    head.limit_selections(move |_| seen.load(Ordering::Relaxed));
    let query = LabelQuery { tenant: tenant(), range: ALL_TIME, matcher_sets: Vec::new(), limit: None };
    let selects = |matchers| {
        let samples = WantedSamples::All;
        let labels = WantedLabels::All;
        let series_max = usize::MAX;
        let range = ALL_TIME;
        let shard = Shard::ALL;
        let deadline = None;
        let request = SelectRequest {
            tenant: tenant(),
            range,
            matchers,
            shard,
            samples,
            labels,
            series_max,
            deadline,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        head.select(&request, Order::Id).is_ok()
    };
    assert!(selects(up()) && head.label_values("instance", &query).unwrap().len() == 40_000);
    has_capacity.store(false, Ordering::Relaxed);
    assert!(!selects(up()) && head.label_values("instance", &query).is_err());
    assert!(selects(vec![Matcher::equal("instance", "1")]) && head.label_names(&query).is_ok());
}

#[test]
fn series_share_their_labels_also_after_a_restart_and_a_collection() {
    let disk = SimDisk::new();
    let (head, _) = open(&disk);
    let series: Vec<Labels> = (0..10_000).map(|n| labels(&format!("m{}", n / 100), n % 100)).collect();
    let stored_labels = |head: &Head| -> usize {
        let tenant = head.tenant(&tenant()).unwrap();
        tenant.indexes().map(|index| index.postings().symbols().len()).sum()
    };
    let samples: Vec<_> = (0..).zip(&series).map(|(n, labels)| (labels, if n < 1000 { 2 } else { 1 }, 1.0)).collect();
    apply(&head, 1, &batch_of(&samples));
    assert!(stored_labels(&head) <= 16 * 200, "{}", stored_labels(&head));
    head.write_snapshot(Compact, 7, Vec::new).unwrap();
    let (after, recovered) = Head::open(Arc::new(disk.clone()), Path::new("/data"), Limits::default()).unwrap();
    assert_eq!((stored_labels(&after), after.size(), recovered.covered), (stored_labels(&head), head.size(), 7));
    assert_eq!([(); 2].map(|()| after.collect_garbage(TimestampMs(2))), [0, 9000]);
    assert!(stored_labels(&after) <= 16 * 110, "{}", stored_labels(&after));
    assert_eq!(after.size_of(&tenant(), crate::UsageKey::for_metric(&series[0])).series, 100);
}

proptest! {
    #[test]
    fn series_are_selected_in_the_order_of_their_labels(
        pairs in proptest::collection::btree_set(proptest::collection::btree_map("[ab]{1,2}", "[aé]{1,2}", 1..4), 1..60),
    ) {
        let labels = |pairs: &BTreeMap<String, String>| Labels::from_pairs(pairs.iter().map(|(n, v)| (&**n, &**v)));
        let mut series: Vec<Labels> = pairs.iter().filter_map(labels).collect();
        let (head, _) = open(&SimDisk::new());
        apply(&head, 1, &batch_of(&series.iter().rev().map(|labels| (labels, 1, 1.0)).collect::<Vec<_>>()));
        let request = SelectRequest {
            tenant: tenant(),
            range: TimeRange::new(TimestampMs(0), TimestampMs(2)),
            matchers: Vec::new(),
            shard: Shard::ALL,
            samples: WantedSamples::None,
            labels: WantedLabels::All,
            series_max: usize::MAX,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(), cut: None,
        };
        let mut selection = head.select(&request, Order::Labels).unwrap();
        let selected = std::iter::from_fn(|| selection.next_batch().unwrap()).flatten().map(|s| s.labels);
        series.sort();
        prop_assert_eq!(selected.collect::<Vec<_>>(), series);
    }
}
