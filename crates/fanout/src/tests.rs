//! Compares the fan-out with a naive model: every sample that was acknowledged before the query is in the result, or
//! reported as missing.

mod barrier;
mod block_lists;
mod down;
mod dropped;
mod fake_cluster;
mod homes;
mod latency;
mod outdated_map;
mod revision;
mod small;
mod spread;
mod takeover;
mod without_quorum;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster::{ClusterMap, GroupId};
use futures::StreamExt;
use harness::Random;
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use replication::range::RANGE;
use storage::{
    LabelQuery, Queryable, SelectError, SelectRequest, SelectionSources, Shard, WantedLabels, WantedSamples,
};
use tokio::sync::watch;

use self::fake_cluster::{BASE, BlockState, Fake, FakeCluster, Fault, HOUR, Held, NOW, RANGES, replica, start_of};
use crate::{Cluster, Metrics, ReadTimeouts};

/// Which faults a fake cluster has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Faults {
    /// At most one member of each group and one store fail: nothing may be missing.
    Tolerable,
    /// Anything may fail.
    Any,
}

/// A random cluster and query.
struct Case {
    seed: u64,
    fake: Fake,
    map: Arc<ClusterMap>,
    range: TimeRange,
    foreign: Held,
    /// The selection is known as small.
    is_repeated: bool,
}

fn span(mint: i64, maxt: i64) -> TimeRange {
    TimeRange::new(TimestampMs(mint), TimestampMs(maxt))
}

fn fake(fake_cluster: FakeCluster) -> Fake {
    Fake { fake_cluster: Arc::new(Mutex::new(fake_cluster)), live: Arc::new(AtomicUsize::new(0)) }
}

fn cluster(fake: &Fake, map: Arc<ClusterMap>) -> (Cluster, Metrics, watch::Sender<Arc<ClusterMap>>) {
    let (sender, map) = watch::channel(map);
    let metrics = Metrics::default();
    let clock = Arc::new(|| TimestampMs(NOW));
    let members = Arc::new(fake.clone());
    let stores = Arc::new(fake.clone());
    (Cluster::new(map, members, stores, ReadTimeouts::default(), clock, metrics.clone()), metrics, sender)
}

fn request(range: TimeRange) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range,
        matchers: vec![Matcher::equal("__name__", "m")],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1_000_000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

impl Case {
    fn new(seed: u64, faults: Faults) -> Case {
        let mut random = Random::new(seed);
        let groups = 1 + random.below(3) as u32;
        let mut fake_cluster = FakeCluster::new(seed, groups, 2 + random.below(2) as usize);
        fake_cluster.write(5 + random.below(40), 4 + random.below(12));
        fake_cluster.moves = random.one_in(2);
        let mut ids: Vec<GroupId> = fake_cluster.groups.keys().copied().collect();
        for id in &ids {
            (0..random.below(6)).for_each(|_| fake_cluster.close(*id));
            let closed = fake_cluster.groups[id].closed;
            for member in fake_cluster.groups.get_mut(id).unwrap().members.values_mut() {
                member.dropped = (closed - random.below(2) as i64).max(0);
                member.watermark = (member.dropped - random.below(4) as i64).max(0);
            }
        }
        if ids.len() > 1 && random.one_in(2) {
            fake_cluster.drain(ids.pop().unwrap(), ids[0]);
        }
        let foreign = add_foreign(&mut fake_cluster, &mut random);
        if random.one_in(3) {
            let pairs: Vec<u128> = fake_cluster.blocks.keys().copied().collect();
            if let [a, b, ..] = pairs[..] {
                fake_cluster.compact(a, b);
            }
        }
        // The querier's map may be older than the generations of the groups.
        let mut map = fake_cluster.map();
        for id in &ids {
            let moves_on = random.below(4);
            if moves_on < 2 {
                fake_cluster.replace_last(*id);
            }
            if random.one_in(2) {
                map = fake_cluster.map();
            }
            if moves_on == 0 {
                fake_cluster.fill(*id);
            }
        }
        match faults {
            Faults::Tolerable => add_tolerable_faults(&mut fake_cluster, &mut random),
            Faults::Any => add_any_faults(&mut fake_cluster, &mut random, &mut map),
        }
        let mint = BASE - HOUR + random.below((RANGES * RANGE.0) as u64) as i64;
        let range = span(mint, mint + 1 + random.below((RANGES * RANGE.0) as u64) as i64);
        Case { seed, fake: fake(fake_cluster), map, range, foreign, is_repeated: false }
    }

    /// The samples that must be in the result, with their group (`None`: an imported block).
    fn expected(&self) -> Vec<(Option<GroupId>, u128, i64)> {
        let fake_cluster = self.fake.fake_cluster.lock();
        let of_groups = fake_cluster.groups.iter().map(|(id, group)| (Some(*id), &group.acked));
        let all = of_groups.chain([(None, &self.foreign)]);
        let samples = all.flat_map(|(group, held)| {
            held.iter().flat_map(move |(id, samples)| samples.iter().map(move |ts| (group, *id, *ts)))
        });
        samples.filter(|(_, _, ts)| self.range.contains(TimestampMs(*ts))).collect()
    }

    /// All samples that were ever written.
    fn written(&self) -> BTreeSet<(u128, i64)> {
        let fake_cluster = self.fake.fake_cluster.lock();
        let of_members = fake_cluster.groups.values().flat_map(|group| group.members.values().map(|m| &m.held));
        let of_blocks = fake_cluster.blocks.values().map(|block| &block.held);
        of_members
            .chain(of_blocks)
            .flat_map(|held| held.iter().flat_map(|(id, s)| s.iter().map(|ts| (*id, *ts))))
            .collect()
    }

    fn check_named(&self, lacking: &[(Option<GroupId>, u128, i64)], warnings: &[String]) {
        let named: Vec<_> = warnings.iter().map(|warning| parse(warning)).collect();
        for (group, id, ts) in lacking {
            let is_named =
                named.iter().any(|(of, range)| (of == group || of.is_none()) && range.contains(TimestampMs(*ts)));
            assert!(is_named, "seed {}: series {id} at {ts} of {group:?} is missing: {warnings:?}", self.seed);
        }
        let fake_cluster = self.fake.fake_cluster.lock();
        for hole in fake_cluster.control.map().holes().iter().filter(|hole| hole.range.overlaps(&self.range)) {
            let is_named = self.map.holes().iter().all(|known| known != hole)
                || named.iter().any(|(of, range)| *of == Some(hole.group) && range.overlaps(&hole.range));
            assert!(is_named, "seed {}: {hole:?} is not named: {warnings:?}", self.seed);
        }
    }
}

/// Adds a block that another system wrote, and returns its samples.
fn add_foreign(fake_cluster: &mut FakeCluster, random: &mut Random) -> Held {
    let mut foreign = Held::new();
    if random.one_in(2) {
        return foreign;
    }
    for _ in 0..random.below(20) {
        let ts = BASE + random.below((RANGE.0 * 3) as u64) as i64;
        foreign.entry(u128::from(random.below(400))).or_default().insert(ts);
    }
    let range = span(BASE, BASE + RANGE.0 * 3);
    fake_cluster.add_block(BlockState { held: foreign.clone(), origin: None, range, sources: vec![], corrupt: false });
    foreign
}

fn add_tolerable_faults(fake_cluster: &mut FakeCluster, random: &mut Random) {
    for (id, group) in &mut fake_cluster.groups {
        // If a member is being replaced, that member fails.
        let number = if group.members.len() > 3 { 2 } else { random.below(3) as usize };
        if random.below(3) > 0 {
            group.members.get_mut(&replica(id.0, number)).unwrap().fault = Fault::pick(random);
        }
    }
    if random.below(3) > 0 {
        fake_cluster.stores.values_mut().next().unwrap().fault = Fault::pick(random);
    }
}

fn add_any_faults(fake_cluster: &mut FakeCluster, random: &mut Random, map: &mut Arc<ClusterMap>) {
    for group in fake_cluster.groups.values_mut() {
        for member in group.members.values_mut() {
            if random.one_in(3) {
                member.fault = Fault::pick(random);
            }
        }
    }
    let blocks: Vec<u128> = fake_cluster.blocks.keys().copied().collect();
    for store in fake_cluster.stores.values_mut() {
        if random.one_in(3) {
            store.fault = Fault::pick(random);
        }
        if random.one_in(3) {
            store.index_age = Duration::from_secs(7200);
        }
        store.lacks = blocks.iter().copied().filter(|_| random.one_in(4)).collect();
        store.unreadable = blocks.iter().copied().filter(|_| random.one_in(20)).collect();
    }
    for block in fake_cluster.blocks.values_mut() {
        block.corrupt = random.one_in(10);
    }
    if random.one_in(3) {
        let mint = BASE + random.below(RANGE.0 as u64 * 4) as i64;
        fake_cluster.record_hole(GroupId(0), span(mint, mint + HOUR));
        *map = fake_cluster.map();
    }
}

/// The group and time range in a warning.
fn parse(warning: &str) -> (Option<GroupId>, TimeRange) {
    let (who, rest) = warning.split_once(": samples between ").unwrap();
    let group = who.strip_prefix("group ").map(|number| GroupId(number.parse().unwrap()));
    let (mint, rest) = rest.split_once(" and ").unwrap();
    let (maxt, _) = rest.split_once(" may be missing: ").unwrap();
    let at = |text: &str| model::date::parse(text).unwrap();
    (group, TimeRange::new(at(mint), at(maxt)))
}

/// Reads a result. Checks that series are sorted and unique, and that no chunk occurs twice. Returns the samples and
/// warnings.
async fn read(
    cluster: &Cluster,
    request: SelectRequest,
) -> Result<(BTreeMap<u128, BTreeSet<i64>>, Vec<String>), SelectError> {
    let mut selection = cluster.select(request);
    let mut found = BTreeMap::new();
    while let Some(batch) = selection.next().await {
        for series in batch? {
            let last: Option<&u128> = found.keys().next_back();
            assert!(last.is_none_or(|last| *last < series.id.0), "sorted and unique");
            let chunks: BTreeSet<_> = series.chunks.iter().map(|chunk| chunk.data.clone()).collect();
            assert_eq!(chunks.len(), series.chunks.len(), "no duplicate chunks");
            assert!(series.chunks.is_sorted_by_key(|chunk| chunk.mint));
            let of_chunk = |data: &bytes::Bytes| -> Vec<i64> {
                data.as_chunks::<8>().0.iter().map(|ts| i64::from_le_bytes(*ts)).collect()
            };
            found.insert(series.id.0, chunks.iter().flat_map(of_chunk).collect());
        }
    }
    Ok((found, selection.missing()))
}

async fn check_select(case: &Case, faults: Faults) -> usize {
    let (cluster, _, _sender) = cluster(&case.fake, case.map.clone());
    if case.is_repeated {
        cluster.shared().small.note(&request(case.range), 0);
    }
    let expected = case.expected();
    let (found, warnings) = read(&cluster, request(case.range)).await.unwrap();
    let has = |id: &u128, ts: &i64| found.get(id).is_some_and(|samples| samples.contains(ts));
    let lacking: Vec<_> = expected.into_iter().filter(|(_, id, ts)| !has(id, ts)).collect();
    case.check_named(&lacking, &warnings);
    let written = case.written();
    for (id, samples) in &found {
        assert!(
            samples.iter().all(|ts| written.contains(&(*id, *ts))),
            "seed {}: a sample that was never written",
            case.seed
        );
    }
    if faults == Faults::Tolerable {
        assert_eq!(warnings, Vec::<String>::new(), "seed {}", case.seed);
    }
    assert_eq!(case.fake.live.load(Ordering::SeqCst), 0, "seed {}: a call is still in progress", case.seed);
    warnings.len()
}

async fn check_labels(case: &Case, faults: Faults) -> usize {
    let (cluster, _, _sender) = cluster(&case.fake, case.map.clone());
    let expected = case.expected();
    let query = LabelQuery { tenant: TenantId::anonymous(), range: case.range, matcher_sets: vec![], limit: None };
    let response = cluster.label_values("n", query).await.unwrap();
    assert!(response.values.is_sorted_by(|a, b| a < b));
    let values: BTreeSet<String> = response.values.into_iter().collect();
    let lacking: Vec<_> = expected.into_iter().filter(|(_, id, _)| !values.contains(&id.to_string())).collect();
    case.check_named(&lacking, &response.missing.to_vec());
    if faults == Faults::Tolerable {
        assert_eq!(response.missing.to_vec(), Vec::<String>::new(), "seed {}", case.seed);
    }
    assert_eq!(case.fake.live.load(Ordering::SeqCst), 0, "seed {}: a call is still in progress", case.seed);
    response.missing.to_vec().len()
}

#[tokio::test(start_paused = true)]
async fn answers_are_complete_with_one_faulty_member_per_group_and_one_faulty_store() {
    for seed in harness::seeds(600) {
        check_select(&Case::new(seed, Faults::Tolerable), Faults::Tolerable).await;
        if seed % 4 == 0 {
            check_select(&Case { is_repeated: true, ..Case::new(seed, Faults::Tolerable) }, Faults::Tolerable).await;
        }
        check_labels(&Case::new(seed, Faults::Tolerable), Faults::Tolerable).await;
    }
}

#[tokio::test(start_paused = true)]
async fn missing_data_is_always_reported() {
    let mut incomplete = 0;
    for seed in harness::seeds(800) {
        let warnings = check_select(&Case::new(seed, Faults::Any), Faults::Any).await;
        incomplete += usize::from(warnings > 0);
        if seed % 4 == 0 {
            check_select(&Case { is_repeated: true, ..Case::new(seed, Faults::Any) }, Faults::Any).await;
        }
        check_labels(&Case::new(seed, Faults::Any), Faults::Any).await;
    }
    // Some results must be complete and some not, so that the test covers both.
    assert!((100..700).contains(&incomplete), "{incomplete} of 800");
}

/// A cluster of one group and two stores without faults, changed by `spoil`.
fn plain(spoil: impl FnOnce(&mut FakeCluster)) -> Fake {
    let mut fake_cluster = FakeCluster::new(1, 1, 2);
    fake_cluster.write(40, 10);
    spoil(&mut fake_cluster);
    fake(fake_cluster)
}

fn fault(fake_cluster: &mut FakeCluster, number: usize, fault: Fault) {
    fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.get_mut(&replica(0, number)).unwrap().fault = fault;
}

fn calls(fake: &Fake, what: &str) -> usize {
    fake.fake_cluster.lock().calls.iter().filter(|(call, _)| call.starts_with(what)).map(|(_, count)| count).sum()
}

const RECENT: TimeRange = TimeRange { mint: TimestampMs(NOW - 2 * HOUR), maxt: TimestampMs(NOW) };

#[tokio::test(start_paused = true)]
async fn other_replicas_are_queried_only_if_the_first_is_slow_or_fails() {
    for (number, trouble, expected) in [
        (None, Fault::None, (1, 0)),
        (Some(0), Fault::Slow(2_000), (3, 2)),
        (Some(0), Fault::Fails, (3, 2)),
        (Some(0), Fault::NeverResponds, (3, 2)),
        // A faulty replica that is not queried does not matter.
        (Some(2), Fault::NeverResponds, (1, 0)),
    ] {
        let fake = plain(|fake_cluster| number.into_iter().for_each(|n| fault(fake_cluster, n, trouble)));
        let map = fake.fake_cluster.lock().map();
        let (cluster, metrics, _sender) = cluster(&fake, map);
        let (_, warnings) = read(&cluster, request(RECENT)).await.unwrap();
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!((calls(&fake, "select g0"), metrics.hedged.get()), expected, "{number:?} {trouble:?}");
        read(&cluster, request(RECENT)).await.unwrap();
        assert_eq!(calls(&fake, "index"), 1, "recent ranges share one look for imported blocks");
    }
}

#[tokio::test(start_paused = true)]
async fn recent_queries_read_imported_blocks_and_do_not_depend_on_stores_otherwise() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let set_stores = |fault| fake.fake_cluster.lock().stores.values_mut().for_each(|store| store.fault = fault);
    set_stores(Fault::NeverResponds);
    let began = tokio::time::Instant::now();
    let (before, warnings) = read(&cluster, request(RECENT)).await.unwrap();
    assert!(warnings.is_empty() && began.elapsed() < Duration::from_secs(2), "{warnings:?}");

    set_stores(Fault::None);
    let held = [(u128::MAX, [NOW - HOUR].into())].into();
    let block =
        BlockState { held, origin: None, range: span(NOW - HOUR, NOW - HOUR + 1), sources: vec![], corrupt: false };
    let name = fake.fake_cluster.lock().add_block(block);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(read(&cluster, request(RECENT)).await.unwrap().0.len(), before.len() + 1);
    let alone = storage::ImportedBlocks::select_blocks(&cluster, vec![name], request(RECENT), &storage::Missing::new());
    assert_eq!(alone.map(|batch| batch.unwrap().len()).collect::<Vec<_>>().await, [1]);

    set_stores(Fault::Fails);
    assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1.len(), 1, "the block is known to be missing");
    assert_eq!(read(&cluster, request(span(NOW - HOUR + 1, NOW))).await.unwrap().1.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failing_replica_is_queried_last_for_a_while() {
    let fake = plain(|fake_cluster| fault(fake_cluster, 0, Fault::NeverResponds));
    let map = fake.fake_cluster.lock().map();
    let (cluster, metrics, _sender) = cluster(&fake, map);
    fake.fake_cluster.lock().groups.get_mut(&GroupId(0)).unwrap().members.get_mut(&replica(0, 0)).unwrap().fault =
        Fault::Fails;
    for _ in 0..9 {
        read(&cluster, request(RECENT)).await.unwrap();
    }
    assert_eq!(metrics.hedged.get(), 2, "the first query notices the fault and queries both others");
}

#[tokio::test(start_paused = true)]
async fn dropping_an_answer_cancels_its_calls() {
    let fake = plain(|fake_cluster| {
        (0..3).for_each(|number| fault(fake_cluster, number, Fault::Silent(1)));
        fake_cluster.close(GroupId(0));
    });
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    // Before the first reply, after the streams have started, and between batches.
    for timeout_ms in [1, 6, 40, 400] {
        let mut selection = cluster.select(request(span(BASE, NOW)));
        let read = async { while selection.next().await.is_some() {} };
        assert!(tokio::time::timeout(Duration::from_millis(timeout_ms), read).await.is_err(), "{timeout_ms}");
        assert!(fake.live.load(Ordering::SeqCst) > 0, "{timeout_ms}");
        drop(selection);
        assert_eq!(fake.live.load(Ordering::SeqCst), 0, "{timeout_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_selection_counts_what_each_node_returned() {
    let fake = plain(|fake_cluster| {
        fake_cluster.close(GroupId(0));
        let members = fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.values_mut();
        members.for_each(|member| member.dropped = 1);
    });
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let sources = SelectionSources::new();
    let mut selection = cluster.select(SelectRequest { sources: Some(sources.clone()), ..request(span(BASE, NOW)) });
    let mut series = BTreeSet::new();
    while let Some(batch) = selection.next().await {
        series.extend(batch.unwrap().into_iter().map(|series| series.id));
    }
    let counts = sources.counts();
    assert!(counts.len() >= 2 && counts.values().all(|counts| counts.series > 0), "a replica and a store: {counts:?}");
    assert!(counts.values().map(|counts| counts.series).sum::<u64>() >= series.len() as u64, "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_the_answer_has_one_replicas_samples_and_a_warning() {
    let fake = plain(|fake_cluster| (0..2).for_each(|number| fault(fake_cluster, number, Fault::Fails)));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let (found, warnings) = read(&cluster, request(RECENT)).await.unwrap();
    let at = |ms: i64| model::date::format(TimestampMs(ms));
    let expected = format!(
        "group 0: samples between {} and {} may be missing: no quorum of its replicas responded",
        at(NOW - 2 * HOUR),
        at(NOW)
    );
    assert_eq!(warnings, [expected]);
    assert!(!found.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_unknown_cluster_map_is_reported() {
    let fake = plain(|_| {});
    let (cluster, _, _sender) = cluster(&fake, Arc::default());
    let (_, warnings) = read(&cluster, request(RECENT)).await.unwrap();
    assert!(warnings[0].ends_with("the cluster map is not known yet"), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_recorded_hole_is_missing_for_good() {
    let fake = plain(|fake_cluster| fake_cluster.record_hole(GroupId(0), RECENT));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let mut selection = cluster.select(request(RECENT));
    let missing = storage::Missing::new();
    while selection.next().await.is_some() {}
    selection.copy_missing(&missing);
    assert_eq!((missing.to_vec().len(), missing.temporary()), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn too_many_series_fail_the_query() {
    let fake = plain(|_| {});
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let few = SelectRequest { series_max: 3, ..request(span(BASE, NOW)) };
    assert!(matches!(read(&cluster, few).await, Err(SelectError::TooManySeries { limit: 3 })));
}

#[tokio::test(start_paused = true)]
async fn without_stores_recent_samples_are_complete_and_older_ones_are_not() {
    let fake = plain(|fake_cluster| {
        fake_cluster.close(GroupId(0));
        let members = fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.values_mut();
        members.for_each(|member| member.dropped = 1);
        fake_cluster.stores.clear();
    });
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    assert_eq!(read(&cluster, request(RECENT)).await.unwrap().1, Vec::<String>::new());
    let (_, warnings) = read(&cluster, request(span(BASE, NOW))).await.unwrap();
    let named: Vec<_> = warnings.iter().map(|warning| parse(warning)).collect();
    let dropped = (Some(GroupId(0)), TimeRange::new(start_of(0), start_of(1)));
    assert_eq!(named, [(None, span(BASE, NOW - 3 * HOUR)), dropped]);
}

#[tokio::test(start_paused = true)]
async fn exemplars_and_metadata_are_merged_from_all_replicas_that_answer() {
    let mut fake_cluster = FakeCluster::new(1, 2, 0);
    fault(&mut fake_cluster, 1, Fault::NeverResponds);
    fault(&mut fake_cluster, 2, Fault::Fails);
    let fake = fake(fake_cluster);
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, _sender) = cluster(&fake, map);
    let missing = storage::Missing::new();
    let exemplars = cluster.exemplars(TenantId::anonymous(), RECENT, vec![], &missing).await;
    let counts: Vec<_> = exemplars.iter().map(|e| (e.labels.get("group").unwrap(), e.exemplars.len())).collect();
    assert_eq!(counts, [("g0", 2), ("g1", 4)]);
    let families: Vec<String> = cluster.metadata(TenantId::anonymous(), &missing).await.into_keys().collect();
    assert_eq!(families, ["g0", "g1"]);
    assert_eq!(fake.live.load(Ordering::SeqCst), 0);
    assert!(missing.is_empty(), "{missing:?}");

    fault(&mut fake.fake_cluster.lock(), 0, Fault::Fails);
    cluster.metadata(TenantId::anonymous(), &missing).await;
    assert_eq!(missing.to_vec(), ["group 0: no replica has responded, so its exemplars and metadata are missing"]);
}
