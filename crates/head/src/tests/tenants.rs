//! Several tenants in one head, and the index that the partitions of a small one share.

use model::{Histogram, Metadata, MetricType, PartitionId, SampleValue};

use super::*;
use crate::tenant::SHARED_SERIES_MAX;
use crate::{TenantLimits, UsageKey};

fn named(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn id_of(tenant: &TenantId, n: u32) -> SeriesId {
    SeriesId::compute(tenant, &labels("up", n), &mut Vec::new())
}

/// A batch that defines these series of `up`, and has what `add` adds for each.
fn batch_with(tenant: &TenantId, numbers: Range, add: impl Fn(&mut BatchBuilder, PartitionId, SeriesId)) -> Batch {
    let mut builder = BatchBuilder::new();
    let mut bytes = Vec::new();
    for n in numbers {
        let id = id_of(tenant, n);
        builder.define(id.partition(16), id, labels("up", n).as_packed());
        add(&mut builder, id.partition(16), id);
    }
    builder.finish(HEADER, tenant, &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

type Range = std::ops::Range<u32>;

fn floats(tenant: &TenantId, numbers: Range, at: i64) -> Batch {
    batch_with(tenant, numbers, |builder, partition, id| builder.push(partition, id, at, 1.0))
}

fn write(head: &Head, tenant: &TenantId, numbers: Range, at: i64) {
    for first in numbers.clone().step_by(5000) {
        apply(head, head.applied() + 1, &floats(tenant, first..numbers.end.min(first + 5000), at));
    }
}

fn select(head: &Arc<Head>, tenant: &TenantId, shard: Shard, series_max: usize) -> crate::Selection {
    let samples = WantedSamples::All;
    let labels = WantedLabels::All;
    let tenant = tenant.clone();
    let request = SelectRequest {
        tenant,
        range: ALL_TIME,
        matchers: up(),
        shard,
        samples,
        labels,
        series_max,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    head.select(&request, Order::Id).unwrap()
}

/// The ids of the series, each with the bytes of its chunks.
fn drain(mut selection: crate::Selection) -> Vec<(SeriesId, Vec<bytes::Bytes>)> {
    let series = std::iter::from_fn(|| selection.next_batch().unwrap()).flatten();
    series.map(|s| (s.id, s.chunks.into_iter().map(|chunk| chunk.data).collect())).collect()
}

fn all_of(head: &Arc<Head>, tenant: &TenantId) -> Vec<(SeriesId, Vec<bytes::Bytes>)> {
    drain(select(head, tenant, Shard::ALL, usize::MAX))
}

fn index_count(head: &Head, tenant: &TenantId) -> usize {
    head.tenant(tenant).unwrap().indexes().count()
}

#[test]
fn a_small_tenant_stores_each_label_once_and_is_selected_by_shards() {
    let (head, _) = open(&SimDisk::new());
    let a = named("a");
    write(&head, &a, 0..1000, 1);
    write(&head, &named("b"), 0..3, 1);
    let symbols: Vec<_> = head.tenant(&a).unwrap().indexes().map(|index| index.postings().symbols().len()).collect();
    assert_eq!(symbols, [1001]);
    let mut ids: Vec<_> = (0..1000).map(|n| id_of(&a, n)).collect();
    ids.sort();
    let shards = (0..4).flat_map(|index| drain(select(&head, &a, Shard { index, count: 4 }, 400)));
    assert_eq!(shards.map(|(id, _)| id).collect::<Vec<_>>(), ids);
    let of_b = storage::PartitionSet::new(16, (0..3).map(|n| id_of(&named("b"), n).partition(16)));
    assert_eq!(head.partitions(&named("b"), ALL_TIME), of_b);
    let key = UsageKey::for_metric(&labels("up", 0));
    assert_eq!([&a, &named("b")].map(|tenant| head.size_of(tenant, key).series), [1000, 3]);
    write(&head, &a, 1000..1010, 1);
    assert_eq!(head.size_of(&a, key).series, 1010);
}

#[test]
fn a_tenant_that_grows_is_split_under_its_readers_and_writers() {
    let disk = SimDisk::new();
    let a = named("a");
    let max = SHARED_SERIES_MAX as u32;
    let (head, _) = open(&disk);
    write(&head, &a, 0..max, 1);
    let before = all_of(&head, &a);
    let started = select(&head, &a, Shard::ALL, usize::MAX);
    let checked = floats(&a, 0..100, 2);
    let refs = head.check(&checked).unwrap();
    assert_eq!(index_count(&head, &a), 1);
    write(&head, &a, max..max + 100, 1);
    assert_eq!(index_count(&head, &a), 16);
    assert!(drain(started) == before);
    assert_eq!(head.apply(head.applied() + 1, &checked, &refs).unwrap(), Default::default());
    let [plain, compact] = [Plain, Compact].map(|format| {
        head.write_snapshot(format, 0, Vec::new).unwrap();
        let (again, _) = open(&disk);
        assert!(all_of(&again, &a) == all_of(&head, &a));
        again
    });
    for head in [head, plain, compact] {
        assert_eq!([(); 2].map(|()| head.collect_garbage(TimestampMs(2))), [0, SHARED_SERIES_MAX]);
        assert_eq!(head.size_of(&a, UsageKey::for_metric(&labels("up", 0))).series, 100);
    }
}

#[test]
fn a_small_tenant_is_restored_from_a_snapshot_and_replayed_by_partitions() {
    check_small_tenant(Plain);
    check_small_tenant(Compact);
}

fn check_small_tenant(format: SnapshotFormat) {
    let disk = SimDisk::new();
    let a = named("a");
    let (head, _) = open(&disk);
    let histogram = SampleValue::Histogram(Box::new(Histogram { sum: 1.0, ..Histogram::default() }));
    let batches = [
        floats(&a, 0..100, 1),
        batch_with(&a, 100..150, |builder, partition, id| builder.value(partition, id, 1, &histogram)),
        floats(&a, 0..100, 2),
        floats(&a, 0..100, 3),
    ];
    for (position, batch) in (1..).zip(&batches) {
        apply(&head, position, batch);
        if position == 3 {
            head.write_snapshot(format, 0, Vec::new).unwrap();
        }
    }
    let (again, _) = open(&disk);
    assert_eq!((index_count(&again, &a), again.newest_held()), (1, 3));
    // One thread of a replay may be far ahead of another.
    for parity in 0..2 {
        for (position, batch) in (1..).zip(&batches) {
            for section in batch.sections().filter(|section| section.partition.0 % 2 == parity) {
                again.replay_section(position, section, None).unwrap();
            }
        }
    }
    assert_eq!(all_of(&again, &a), all_of(&head, &a));
    let some = [PartitionId(3), PartitionId(4)];
    assert_eq!(again.usage_of(&a, &some), head.usage_of(&a, &some));
}

#[test]
fn a_tenant_is_forgotten_with_its_last_series() {
    let (head, _) = open(&SimDisk::new());
    let [gone, stays, describes] = ["gone", "stays", "describes"].map(named);
    write(&head, &gone, 0..10, 1);
    write(&head, &stays, 0..10, 5);
    let mut builder = BatchBuilder::new();
    let mut bytes = Vec::new();
    builder.metadata(PartitionId(0), "up", &gauge());
    builder.finish(HEADER, &describes, &mut bytes);
    apply(&head, 3, &Batch::parse(bytes.into()).unwrap());
    assert_eq!([(); 2].map(|()| head.collect_garbage(TimestampMs(2))), [0, 10]);
    assert_eq!((head.tenants(), head.stats().removed_series), (vec![describes, stays], 10));
    write(&head, &gone, 0..1, 6);
    assert_eq!(all_of(&head, &gone).len(), 1);
}

#[test]
fn definitions_are_found_in_any_tenant_or_in_one() {
    let (head, _) = open(&SimDisk::new());
    let tenants = [named("small"), tenant(), named("larger")];
    tenants.iter().zip([2, 50, 50]).for_each(|(tenant, count)| write(&head, tenant, 0..count, 1));
    let ids: Vec<_> = (0..3).flat_map(|n| tenants.iter().map(move |tenant| id_of(tenant, n))).collect();
    let found: Vec<_> = head.definitions(&ids).into_iter().map(|(tenant, _, _, labels)| (tenant, labels)).collect();
    let expected = [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (2, 1), (1, 2), (2, 2)];
    assert_eq!(found, expected.map(|(tenant, n)| (tenants[tenant].clone(), labels("up", n))));
    assert_eq!(head.definitions_of(&tenant(), &ids[..3]), [(ids[1], labels("up", 0))]);
}

#[test]
fn exemplars_and_metadata_are_limited_for_each_tenant() {
    let (head, _) = open(&SimDisk::new());
    let tenants = ["limited", "other"].map(named);
    head.limit_tenants(|tenant| match tenant.as_str() {
        "limited" => TenantLimits { exemplars_max: Some(3), metadata_families_max: Some(4) },
        _ => TenantLimits::default(),
    });
    for (position, tenant) in (1..).zip(&tenants) {
        let batch = batch_with(tenant, 0..10, |builder, partition, id| {
            builder.exemplar(partition, id, 1, 1.0, &Labels::empty());
            builder.metadata(partition, &format!("m{id:?}"), &gauge());
        });
        apply(&head, position, &batch);
    }
    let held = tenants.map(|tenant| head.usage_of(&tenant, &[]));
    assert_eq!(held.map(|u| (u.exemplars, u.metadata_families, u.dropped_metadata)), [(3, 4, 6), (10, 10, 0)]);
}

#[test]
fn metadata_stays_within_its_budget_and_what_is_stored_already_stays() {
    let (head, _) = open(&SimDisk::new());
    let tenant = named("a");
    let mut position = 0;
    let mut send = |name: &str, help_bytes| {
        let metadata = Metadata { help: "h".repeat(help_bytes), ..gauge() };
        let batch = batch_with(&tenant, 0..1, |builder, partition, _| {
            builder.metadata(partition, name, &metadata);
        });
        position += 1;
        apply(&head, position, &batch);
        head.family(&tenant, name).map(|stored| stored.help.len())
    };
    assert_eq!(send("old", 20_000), Some(20_000));
    let budget = limits::Budget::new(limits::MemoryPurpose::Metadata, 10_000);
    head.limit_memory(budget.clone());
    assert!(budget.for_tenant(&tenant).used_bytes() > 20_000);
    assert_eq!(send("new", 1), None);
    assert_eq!(send("old", 5000), Some(5000));
    assert_eq!(send("new", 1), Some(1));
    assert_eq!(send("new", 5000), Some(1), "a longer text must fit, too");
    assert_eq!(head.dropped_metadata(), 2);
    drop(head);
    assert_eq!(budget.used_bytes(), 0);
}

fn gauge() -> Metadata {
    Metadata { metric_type: MetricType::Gauge, help: String::new(), unit: String::new() }
}
