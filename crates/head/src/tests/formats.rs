//! The two formats of snapshots: both restore the same head, and the compact one rejects data that would give a wrong
//! index.

use disk::Disk;
use model::{Histogram, Metadata, MetricType, PartitionId, SampleValue};

use super::*;
use crate::UsageKey;
use crate::condition::Condition;
use crate::fuzzing::{decompressed_snapshot, fuzz_snapshot};
use crate::snapshot::with_valid_checksums;

const PATH: &str = "/data/chunks/snapshots/00000000000000000007";
/// As in the fuzz target.
const LIMITS: Limits = Limits { partition_count: 4, exemplars_max: 8, metadata_families_max: 8 };

fn try_open(disk: &SimDisk) -> (Head, Vec<String>) {
    let (head, recovered) = Head::open(Arc::new(disk.clone()), Path::new("/data"), LIMITS).unwrap();
    (head, recovered.corrupt_snapshots)
}

/// Applies a batch that defines these series, and has what `add` adds for each.
fn write(head: &Head, tenant: &TenantId, series: &[Labels], add: impl Fn(&mut BatchBuilder, PartitionId, SeriesId)) {
    let mut builder = BatchBuilder::new();
    for labels in series {
        let id = SeriesId::compute(tenant, labels, &mut Vec::new());
        builder.define(id.partition(4), id, labels.as_packed());
        add(&mut builder, id.partition(4), id);
    }
    let mut bytes = Vec::new();
    builder.finish(HEADER, tenant, &mut bytes);
    apply(head, head.applied() + 1, &Batch::parse(bytes.into()).unwrap());
}

fn write_floats(head: &Head, tenant: &TenantId, series: &[Labels], t: i64) {
    write(head, tenant, series, |builder, partition, id| builder.push(partition, id, t, id.0 as u8 as f64));
}

/// Every third series has no job.
fn pods(count: u32) -> Vec<Labels> {
    let pod = |n: u32| {
        let name = format!("container_metric_{}_total", n % 20);
        let job = ["kubelet", "node", ""][n as usize % 3];
        let pod = format!("checkout-7d9f8b6c5d-{:05}", n / 20);
        Labels::from_pairs([("__name__", &*name), ("job", job), ("namespace", "production"), ("pod", &pod)]).unwrap()
    };
    (0..count).map(pod).collect()
}

/// A head with a split and a small tenant, which have sealed chunks, late samples, histograms, metadata and exemplars.
fn full_head(disk: &SimDisk, series_count: u32) -> Head {
    let (head, _) = try_open(disk);
    let series = pods(series_count);
    let histogram = SampleValue::Histogram(Histogram::default().into());
    let metadata = Metadata { metric_type: MetricType::Gauge, help: "Help.".into(), unit: String::new() };
    for tenant in [tenant(), TenantId::new("small").unwrap()] {
        write(&head, &tenant, &series, |builder, partition, id| {
            for t in [1000, 2_000_000, 500] {
                builder.push(partition, id, t, 1.0);
            }
        });
        write(&head, &tenant, &[labels("latency", 1)], |builder, partition, id| {
            builder.value(partition, id, 9, &histogram);
            builder.exemplar(partition, id, 9, 1.0, &labels("trace", 1));
            builder.metadata(partition, "latency", &metadata);
        });
        let reversed: Vec<_> = series.iter().rev().cloned().collect();
        write_floats(&head, &tenant, &reversed, 2_001_000);
    }
    head.replayed(7);
    head
}

fn snapshot(head: &Head, disk: &SimDisk, format: SnapshotFormat) -> Vec<u8> {
    head.write_snapshot(format, 0, Vec::new).unwrap();
    let file = disk.open(Path::new(PATH)).unwrap();
    file.bytes(0, file.len().unwrap() as usize).unwrap().to_vec()
}

fn open_bytes(bytes: &[u8]) -> (Head, Vec<String>) {
    let disk = SimDisk::new();
    disk.create(Path::new(PATH)).unwrap().write_at(bytes, 0).unwrap();
    try_open(&disk)
}

/// Checks that each series is found by its id and by each of its labels, and that the usage is that of the labels.
pub(super) fn check_indexes(head: &Head) {
    let mut total = crate::Size::default();
    for (_, tenant) in head.all_tenants() {
        for index in tenant.indexes() {
            let all: Vec<Labels> = (0..).zip(index.ids()).map(|(r, _)| index.postings().labels(r)).collect();
            for ((r, id), labels) in (0..).zip(index.ids()).zip(&all) {
                assert_eq!(index.find(*id), Some(r));
                assert!(model::PackedLabels::check(labels.as_packed()).is_some());
                total += index.postings().charge(r);
            }
            for name in index.postings().names() {
                for (value, _) in index.postings().values(name) {
                    let found = index.postings().select(&mut Condition::all(&[Matcher::equal(name, value)]));
                    let scanned = (0..).zip(&all).filter(|(_, labels)| labels.get(name) == Some(value));
                    assert_eq!(found, scanned.map(|(r, _)| r).collect::<Vec<u32>>());
                    assert!(!found.is_empty());
                }
            }
        }
    }
    assert_eq!(head.size(), total);
}

#[test]
fn either_format_restores_indexes_usage_and_positions() {
    for format in [Plain, Compact] {
        let disk = SimDisk::new();
        let head = full_head(&disk, 300);
        let expected = snapshot(&head, &disk, Plain);
        snapshot(&head, &disk, format);
        let (again, corrupt) = try_open(&disk);
        assert_eq!(corrupt, [] as [String; 0]);
        check_indexes(&again);
        for tenant in head.tenants() {
            assert_eq!(again.usage_of(&tenant, &[PartitionId(1)]), head.usage_of(&tenant, &[PartitionId(1)]));
            for key in pods(60).iter().flat_map(|labels| [UsageKey::for_job(labels), UsageKey::for_metric(labels)]) {
                let [restored, size] = [again.size_of(&tenant, key), head.size_of(&tenant, key)];
                // A plain snapshot orders a shared index by partitions, so other series are the first with a label.
                assert!(
                    restored == size || format == Plain && !tenant.is_anonymous() && restored.series == size.series
                );
            }
        }
        assert!(snapshot(&again, &disk, Plain) == expected, "{format:?}");
    }
}

#[test]
fn a_compact_snapshot_keeps_the_order_of_senders() {
    let disk = SimDisk::new();
    let head = full_head(&disk, 40);
    snapshot(&head, &disk, Compact);
    let order = |head: &Head| head.tenant(&tenant()).unwrap().lock(0).next().to_vec();
    assert!((1..).zip(order(&head)).any(|(following, next)| next != following));
    assert_eq!(order(&try_open(&disk).0), order(&head));
}

#[test]
fn a_compact_snapshot_has_each_label_of_an_index_once() {
    let disk = SimDisk::new();
    let (head, _) = try_open(&disk);
    write_floats(&head, &TenantId::new("small").unwrap(), &pods(2000), 1);
    head.replayed(7);
    let plain = snapshot(&head, &disk, Plain);
    let compact = snapshot(&head, &disk, Compact);
    assert!(plain.starts_with(b"NTXSNAP1") && compact.starts_with(b"NTXSNAP2"));
    assert!(compact.len() * 4 < plain.len(), "{} of {}", compact.len(), plain.len());
    let count = |bytes: &[u8]| bytes.windows(10).filter(|text| text == b"production").count();
    let fields = decompressed_snapshot(&*disk.open(Path::new(PATH)).unwrap());
    assert_eq!((count(&plain), count(&fields)), (2000, 1));
}

#[test]
fn a_frame_that_would_shrink_beyond_the_limit_of_readers_is_not_compressed() {
    let disk = SimDisk::new();
    let (head, _) = try_open(&disk);
    write_floats(&head, &tenant(), &[labels(&"a".repeat(500_000), 1)], 1);
    head.replayed(7);
    assert!(snapshot(&head, &disk, Compact).len() > 500_000);
    assert_eq!(try_open(&disk).0.size(), head.size());
}

#[test]
fn a_frame_that_grows_beyond_the_limit_is_rejected() {
    let disk = SimDisk::new();
    let body = zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap();
    let magic = &snapshot(&full_head(&disk, 1), &disk, Compact)[..8];
    let bytes = [magic, &(body.len() as u32 + 1).to_le_bytes(), &[0, 0, 0, 0, 128], &body].concat();
    let (_, corrupt) = open_bytes(&with_valid_checksums(bytes));
    assert!(corrupt[0].ends_with("a frame cannot be decompressed"), "{corrupt:?}");
}

#[test]
fn indexes_that_contradict_themselves_are_rejected() {
    let disk = SimDisk::new();
    let (head, _) = try_open(&disk);
    let small = TenantId::new("small").unwrap();
    write_floats(&head, &small, &[labels("up", 1)], 1);
    write_floats(&head, &small, &[labels("up", 2)], 1);
    head.replayed(7);
    snapshot(&head, &disk, Compact);
    let valid = decompressed_snapshot(&*disk.open(Path::new(PATH)).unwrap());
    let corrupt_with = |from: &[u8], to: &[u8]| {
        let at = valid.windows(from.len()).position(|bytes| bytes == from).unwrap();
        open_bytes(&with_valid_checksums([&valid[..at], to, &valid[at + from.len()..]].concat())).1
    };
    let check = |what: &str, from: &[u8], to: &[u8]| {
        let corrupt = corrupt_with(from, to);
        assert!(corrupt.len() == 1 && corrupt[0].ends_with("a frame is malformed"), "{what}: {corrupt:?}");
    };
    // The numbers of labels of both series, and their symbols.
    let symbols = |numbers: [u32; 6]| numbers.map(u32::to_le_bytes).concat();
    let written = symbols([2, 2, 0, 1, 0, 2]);
    assert_eq!(corrupt_with(&written, &symbols([2, 2, 0, 2, 0, 1])), [] as [String; 0]);
    check("an unknown symbol", &written, &symbols([2, 2, 0, 1, 3, 2]));
    check("an unused symbol", &written, &symbols([2, 2, 0, 1, 0, 1]));
    check("names out of order", &written, &symbols([2, 2, 1, 0, 0, 2]));
    check("a name twice", &written, &symbols([3, 1, 0, 1, 2, 0]));
    check("too many labels", &written, &symbols([u32::MAX, 2, 0, 1, 0, 2]));
    check("a label twice", b"instance\x012", b"instance\x011");
    check("no UTF-8", b"instance\x012", b"instance\x01\xff");
    let [first, second] = [1, 2].map(|n| SeriesId::compute(&small, &labels("up", n), &mut Vec::new()).0.to_le_bytes());
    check("an id twice", &second, &first);
}

#[test]
fn a_changed_byte_with_a_valid_checksum_gives_an_error_or_a_working_head() {
    let disk = SimDisk::new();
    let compressed = snapshot(&full_head(&disk, 3), &disk, Compact);
    let fields = decompressed_snapshot(&*disk.open(Path::new(PATH)).unwrap());
    assert!(compressed.len() < fields.len());
    for valid in [compressed, fields] {
        let mut rejected = 0;
        for at in 8..valid.len() {
            let mut bytes = valid.clone();
            bytes[at] ^= [1, 2, 0x80][at % 3];
            let (head, corrupt) = open_bytes(&with_valid_checksums(bytes.clone()));
            check_indexes(&head);
            rejected += corrupt.len();
            if corrupt.is_empty() && at % 5 == 0 {
                fuzz_snapshot(&bytes);
            }
        }
        assert!((100..valid.len() - 100).contains(&rejected), "{rejected} of {}", valid.len());
    }
}
