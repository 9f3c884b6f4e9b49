//! Entry points for fuzzing: snapshots and chunk files, with corrupt and with valid checksums.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use disk::{Disk, File, SimDisk};
use model::{DurationMs, PartitionId, SeriesId, TenantId, TimeRange, TimestampMs};
use storage::{ChunkEncoding, LabelQuery, SelectRequest, Shard, WantedLabels, WantedSamples};

use crate::Error;
use crate::chunk_files::{ChunkFiles, SealedChunk};
use crate::head::{Head, Limits};
use crate::select::Order;
use crate::snapshot::{self, SnapshotFormat};

const LIMITS: Limits = Limits { partition_count: 4, exemplars_max: 8, metadata_families_max: 8 };
const ALL: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

/// Fuzzes a snapshot, as it is and with valid checksums. If it loads, the head must serve queries, accept samples, and
/// be the same after another snapshot of either format.
pub fn fuzz_snapshot(bytes: &[u8]) {
    load(bytes);
    load(&snapshot::with_valid_checksums(bytes.to_vec()));
}

fn load(bytes: &[u8]) {
    if snapshot::is_of_another_version(bytes) {
        return;
    }
    let disk = SimDisk::new();
    let folder = Path::new("/head");
    put(&disk, "/head/chunks/snapshots/00000000000000000007", bytes);
    put(&disk, "/head/chunks/00000001", &chunk_file());
    let (head, recovered) = open(&disk, folder);
    if recovered.corrupt_snapshots.is_empty() {
        assert_eq!(head.applied(), 7, "the position of a snapshot is in its name");
    }
    let results = everything(&head);
    match append_everywhere(&head) {
        // The snapshot refers to the last possible file.
        Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::StorageFull => return,
        appended => appended.expect("the disk works"),
    }
    let appended = everything(&head);
    assert_eq!(appended.len(), results.len());
    // A plain snapshot may join the indexes of a tenant, which moves a series that is in a foreign partition.
    let is_divided_by_id = head.all_series().iter().all(|(_, p, id)| id.partition(LIMITS.partition_count) == *p);
    for format in [SnapshotFormat::Plain, SnapshotFormat::Compact] {
        if format == SnapshotFormat::Plain && !is_divided_by_id {
            continue;
        }
        head.write_snapshot(format, 0, Vec::new).expect("the disk works");
        let (again, recovered) = open(&disk, folder);
        assert_eq!(recovered.corrupt_snapshots, [] as [String; 0]);
        assert_eq!(everything(&again), appended, "a snapshot has the same content as the head");
        assert_eq!(again.size().series, head.size().series);
        assert!(format == SnapshotFormat::Plain || again.size() == head.size(), "the same indexes have the same size");
        again.collect_garbage(TimestampMs(1));
        everything(&again);
    }
}

/// The bytes of a valid snapshot without compression, which would hide its fields from a fuzzer.
pub fn decompressed_snapshot(file: &dyn File) -> Vec<u8> {
    snapshot::decompressed(file)
}

fn put(disk: &SimDisk, path: &str, bytes: &[u8]) {
    let file = disk.create(Path::new(path)).expect("a new disk has room");
    file.write_at(bytes, 0).expect("a new disk has room");
}

fn open(disk: &SimDisk, folder: &Path) -> (Arc<Head>, crate::RecoveredState) {
    let (head, recovered) = Head::open(Arc::new(disk.clone()), folder, LIMITS).expect("the disk works");
    (Arc::new(head), recovered)
}

/// A file with a valid chunk and an invalid one. The snapshots of this module refer to it.
pub fn chunk_file() -> Vec<u8> {
    let disk = SimDisk::new();
    let files = ChunkFiles::open(Arc::new(disk.clone()), Path::new("/c"), &BTreeMap::new()).expect("the disk works");
    let mut encoder = chunkenc::XorEncoder::new();
    (0..3).for_each(|i| encoder.append(i * 1000, 0.5));
    files.append(0, 2000, ChunkEncoding::Xor, encoder.bytes()).expect("the disk works");
    files.append(0, 2000, ChunkEncoding::Xor, &[9]).expect("the disk works");
    files.sync().expect("the disk works");
    let file = disk.open(Path::new("/c/00000001")).expect("it was written");
    let len = usize::try_from(file.len().expect("the disk works")).expect("it is short");
    file.bytes(0, len).expect("the disk works").to_vec()
}

/// The content of a series: partition, id, labels and chunks.
type SeriesContent = (String, SeriesId, String, Vec<(i64, i64, Vec<u8>)>);

/// Runs all kinds of queries. Series with unreadable chunks give an error.
fn everything(head: &Arc<Head>) -> Vec<Result<Vec<SeriesContent>, String>> {
    let mut results = Vec::new();
    for tenant in head.tenants() {
        let request = SelectRequest {
            tenant: tenant.clone(),
            range: ALL,
            matchers: Vec::new(),
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::All,
            series_max: 10_000,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        results.push(select(head, &request));
        let query = LabelQuery { tenant: tenant.clone(), range: ALL, matcher_sets: Vec::new(), limit: None };
        for name in head.label_names(&query).expect("no limit is set") {
            assert!(head.label_values(&name, &query).is_ok_and(|values| values.is_sorted()));
        }
        head.metadata(&tenant);
        head.exemplars(&tenant, ALL, &[Vec::new()]);
    }
    head.range_starts(TimestampMs(0), DurationMs::mins(30));
    results
}

fn select(head: &Arc<Head>, request: &SelectRequest) -> Result<Vec<SeriesContent>, String> {
    let mut found = Vec::new();
    let mut selection = head.select(request, Order::Id).map_err(|e| e.to_string())?;
    while let Some(batch) = selection.next_batch().map_err(|e| e.to_string())? {
        for s in batch {
            let chunks = s.chunks.iter().map(|c| (c.mint.0, c.maxt.0, c.data.to_vec())).collect();
            found.push((request.tenant.to_string(), s.id, s.labels.to_string(), chunks));
        }
    }
    Ok(found)
}

/// Appends two samples to each existing series, the second after some time, so that chunks are sealed.
fn append_everywhere(head: &Arc<Head>) -> Result<(), Error> {
    for series in head.all_series().chunk_by(|a, b| a.0 == b.0) {
        let mut builder = BatchBuilder::new();
        for (_, partition, id) in series {
            for t in [5_000, 1_700_000_000_000] {
                builder.push(*partition, *id, t, 2.0);
            }
        }
        let header = BatchHeader { group: 0, generation: 1, writer: 1, seq: 1 };
        let mut bytes = Vec::new();
        builder.finish(header, &series[0].0, &mut bytes);
        let batch = Batch::parse(bytes.into()).expect("we built it");
        let refs = head.check(&batch).unwrap_or_default();
        head.apply(head.applied() + 1, &batch, &refs)?;
    }
    Ok(())
}

impl Head {
    fn all_series(&self) -> Vec<(TenantId, PartitionId, SeriesId)> {
        let mut all = Vec::new();
        for (id, tenant) in self.tenants.read().iter() {
            for index in tenant.indexes() {
                all.extend(index.ids().iter().map(|s| (id.clone(), index.scope.partition_of(*s), *s)));
            }
        }
        all
    }
}

/// Fuzzes chunk files. The input is an offset of four bytes and a file, which is read as it is and with a valid
/// checksum at that offset.
pub fn fuzz_chunk_file(bytes: &[u8]) {
    let Some((offset, file)) = bytes.split_first_chunk::<4>() else { return };
    let offset = u32::from_le_bytes(*offset);
    read_chunk(offset, file);
    read_chunk(offset, &crate::chunk_files::with_valid_checksum(file.to_vec(), offset));
}

fn read_chunk(offset: u32, bytes: &[u8]) {
    let disk = SimDisk::new();
    put(&disk, "/c/00000001", bytes);
    let referred = BTreeMap::from([(1, 2000)]);
    let files = ChunkFiles::open(Arc::new(disk), Path::new("/c"), &referred).expect("the disk works");
    let chunk = SealedChunk::from_bytes((1u128 << 32 | u128::from(offset)).to_le_bytes());
    let mut data = Vec::new();
    if files.read(&[chunk], &mut data).is_ok() {
        assert!(data.len() < bytes.len());
    }
}
