//! The compact form of the WAL, and its tables of ids.

use batch::{Batch, BatchBuilder, BatchHeader, CompactBatch};
use limits::{Memory, MemoryPlan, MemoryPurpose};
use model::{PartitionId, SeriesId};
use replication::replica::{ListReply, ReplicaEffects};
use role_api::{FetchRequest, Member};

use super::test_group::{TestGroup, id, until, with_part};
use super::*;
use crate::id_tables::{TableFiles, TableReader, TableWriter};

const LOG: &str = "/data/log";

fn scrape(round: i64) -> Vec<(u32, i64, f64)> {
    (0..200).map(|n| (n, NOW.0 + round, f64::from(n % 7))).collect()
}

/// Starts an ingester, writes these scrapes, and stops it. Returns the bytes of its WAL and of a replay.
async fn run(config: Config, rounds: std::ops::Range<i64>) -> (u64, usize) {
    let ingester = Ingester::open(config).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    for round in rounds {
        write(&writer, scrape(round)).await.unwrap();
    }
    ingester.stop();
    (ingester.status().wal_bytes, ingester.status().logged_bytes)
}

fn tables(disk: &SimDisk) -> Vec<PathBuf> {
    let mut paths = disk.list(Path::new(LOG)).unwrap();
    paths.retain(|path| path.to_string_lossy().contains("ids-"));
    paths
}

fn flip(disk: &SimDisk, path: &Path, at: u64) {
    let file = disk.open(path).unwrap();
    file.write_at(&[file.bytes(at, 1).unwrap()[0] ^ 1], at).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_compact_and_its_limits_count_decoded_bytes() {
    let disk = SimDisk::new();
    let (stored, decoded) = run(config(&disk), 0..50).await;
    assert!(stored * 8 < decoded as u64, "{stored} and {decoded}");
    let again = Ingester::open(config(&disk)).unwrap();
    assert_eq!(read(&again).await.len(), 50 * 200);
    let piece = again.read_wal(10, 3 * 200 * 24).unwrap();
    assert_eq!((piece.batches.len(), piece.next), (2, 12));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_record_takes_no_other_with_it() {
    let whole = SimDisk::new();
    run(config(&whole), 0..1).await;
    // The snapshot has the definitions, so only the numbers could be missed.
    Ingester::open(config(&whole)).unwrap().write_snapshot().unwrap();
    let segment = Path::new("/data/log/00000000000000000001");
    let before = whole.open(segment).unwrap().len().unwrap();
    let (after, _) = run(config(&whole), 1..6).await;
    // The first record of the run brings all series into its table.
    for at in [before + 100, after - 100] {
        let disk = whole.after_power_loss();
        flip(&disk, segment, at);
        let (ingester, _) = open(&disk);
        assert_eq!((read(&ingester).await.len(), ingester.recovery().lost.len()), (5 * 200, 1), "at {at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_copy_of_a_table_is_enough_and_without_both_records_are_lost() {
    let whole = SimDisk::new();
    run(config(&whole), 0..5).await;
    let expected = read(&open(&whole.after_power_loss()).0).await;
    let corruptions: [fn(&SimDisk, &Path); 3] = [
        |disk, path| flip(disk, path, 1000),
        |disk, path| disk.open(path).unwrap().set_len(1000).unwrap(),
        |disk, path| disk.remove(path).unwrap(),
    ];
    for corruption in corruptions {
        for copies in [&[0][..], &[1], &[0, 1]] {
            let disk = whole.after_power_loss();
            let paths = tables(&disk);
            copies.iter().for_each(|copy| corruption(&disk, &paths[*copy]));
            if tables(&disk).is_empty() {
                let rejected = Ingester::open(config(&disk)).err();
                assert!(
                    matches!(&rejected, Some(OpenError::MissingTable { path }) if *path == paths[0]),
                    "{rejected:?}"
                );
                disk.create(&paths[0]).unwrap();
            }
            let (ingester, _) = open(&disk);
            assert_eq!(ingester.recovery().corrupt_tables.len(), copies.len() - 1);
            let mut expected = expected.clone();
            // The first batch has full ids.
            let lost: &[(u64, u64)] = if copies.len() == 2 { &[(3, 6)] } else { &[] };
            expected.retain(|(_, at), _| lost.is_empty() || *at == NOW.0);
            assert_eq!((&ingester.recovery().lost[..], read(&ingester).await), (lost, expected));
            assert_eq!(ingester.read_wal(1, usize::MAX).unwrap().lost_records, 4 * lost.len() as u64);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_names_the_table_that_it_lacks() {
    let mut group = TestGroup::configured(|config| config);
    for round in 0..3 {
        let batch = group.batch(round == 0, &scrape(round));
        group.push(&[0], &batch).await;
    }
    group.node(0).stop();
    let config = group.config(0);
    let files = config.disk.list(&config.folder.join("log")).unwrap();
    for path in files.iter().filter(|path| path.to_string_lossy().contains("ids-")) {
        config.disk.remove(path).unwrap();
    }
    let rejected = Ingester::open(config).err().unwrap();
    assert!(storage::chain(&rejected).contains("needs the files log/ids-0"), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_ingester_restores_the_files_of_its_table() {
    let disk = SimDisk::new();
    let (_ingester, writer) = open(&disk);
    for round in 0..20 {
        if round == 5 {
            let paths = tables(&disk);
            disk.remove(&paths[0]).unwrap();
            disk.open(&paths[1]).unwrap().set_len(0).unwrap();
        }
        write(&writer, scrape(round)).await.unwrap();
    }
    for round in 20..22 {
        write(&writer, (1000..1200).map(|n| (n, NOW.0 + round, 1.0)).collect()).await.unwrap();
    }
    for copy in tables(&disk) {
        let disk = disk.after_power_loss();
        disk.remove(&copy).unwrap();
        assert_eq!(read(&open(&disk).0).await.len(), 22 * 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_deleted_with_its_last_record() {
    let disk = SimDisk::new();
    let small = || Config { wal: wal::Limits { segment_bytes: 1 }, ..config(&disk) };
    run(small(), 0..5).await;
    // Without it, the batches of the next writer would count as repeats, because they have the same names.
    Ingester::open(small()).unwrap().write_snapshot().unwrap();
    run(small(), 5..10).await;
    let both = tables(&disk);
    assert_eq!(both.len(), 4);
    let ingester = Ingester::open(small()).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    for (held, kept) in [(6, &both[..]), (7, &both[2..])] {
        ingester.hold_wal("test", Some(held));
        ingester.write_snapshot().unwrap();
        write(&writer, vec![(1000 + held as u32, NOW.0, 1.0)]).await.unwrap();
        ingester.write_snapshot().unwrap();
        for _ in 0..2 {
            ingester.change(|_| ReplicaEffects::default()).await.unwrap();
        }
        assert_eq!(tables(&disk), kept);
        assert_eq!([held - 1, held].map(|first| ingester.read_wal(first, usize::MAX).unwrap().lost_records), [1, 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_records_that_a_crash_has_taken_is_deleted() {
    let disk = SimDisk::new();
    let sync = Sync::Interval(std::time::Duration::from_secs(3600));
    let ingester = Ingester::open(Config { sync, ..config(&disk) }).unwrap();
    let writer = writer::testing::alone(ingester.clone(), Limits::default());
    for round in 0..2 {
        write(&writer, scrape(round)).await.unwrap();
    }
    let disk = disk.after_power_loss();
    assert_eq!(tables(&disk).len(), 2);
    open(&disk);
    assert_eq!(tables(&disk).len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_cannot_be_written_fails_no_write_and_leaves_no_file() {
    let disk = SimDisk::new();
    let (ingester, writer) = open(&disk);
    write(&writer, scrape(0)).await.unwrap();
    // Enough for a record with full ids, and not for both copies.
    disk.set_capacity(Some(disk.used_bytes() + 2 * 200 * 16 - 100));
    write(&writer, scrape(1)).await.unwrap();
    assert_eq!(tables(&disk), [] as [PathBuf; 0]);
    disk.set_capacity(None);
    for round in 2..4 {
        write(&writer, scrape(round)).await.unwrap();
    }
    assert_eq!(ingester.status().wal_failure, None);
    let (after, _) = open(&disk.after_power_loss());
    assert_eq!((read(&after).await.len(), after.recovery().lost.len()), (4 * 200, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_get_the_same_batches_from_the_log_and_no_more_of_them_are_kept() {
    let mut group = TestGroup::configured(|config| Config {
        wal: wal::Limits { segment_bytes: 4096 },
        wal_bytes_max: 400_000,
        ..with_part(MemoryPurpose::NewestBatches, 0, config)
    });
    // In the plain form, 300,000 bytes are kept: 60 scrapes.
    for (rounds, is_kept) in [(0..40, true), (40..200, false)] {
        let mut pushed = Vec::new();
        for round in rounds {
            let batch = group.batch(round == 0, &scrape(round));
            group.push(&[0], &batch).await;
            pushed.push(batch.bytes().clone());
            if round % 20 >= 18 {
                group.node(0).write_snapshot().unwrap();
            }
        }
        let node = group.node(0);
        if is_kept {
            let fetch = FetchRequest { group: group.entry.id(), positions: (2..42).collect(), define: Vec::new() };
            let fetched = node.fetch(fetch).await.unwrap().unwrap();
            assert_eq!(Vec::from_iter(fetched.batches.iter().map(|batch| batch.bytes().clone())), pushed);
        } else {
            until("the log is truncated", || node.shared.lock().core.floor() > 0).await;
        }
        let listed = node.list(id(1), group.entry.clone(), 0).await.unwrap();
        assert_eq!(listed != ListReply::Truncated, is_kept);
    }
}

fn batch_of(series: std::ops::Range<u128>) -> Batch {
    let mut builder = BatchBuilder::new();
    let id = |n: u128| SeriesId(n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
    series.for_each(|n| builder.push(PartitionId(0), id(n), 1, 1.0));
    let mut bytes = Vec::new();
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 1, seq: 1 }, &TenantId::anonymous(), &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

/// Encodes batches from position 1 on. Returns the table of each, and its whole bytes per sample.
fn encode(memory: &Memory, head_series: usize, batches: &[std::ops::Range<u128>]) -> Vec<(u64, usize)> {
    let disk = Arc::new(SimDisk::new());
    disk.create_dir_durably(Path::new(LOG)).unwrap();
    let files = TableFiles::new(disk, Path::new(LOG));
    let mut writer = TableWriter::new(files.clone(), memory);
    let encoded = (1..).zip(batches).map(|(position, series)| {
        let batch = batch_of(series.clone());
        let (table, compact) = writer.encode(position, &batch, head_series).unwrap();
        let read = TableReader::new(&files).complete(table, CompactBatch::read(&compact).unwrap());
        assert_eq!(read.unwrap().unwrap().bytes(), batch.bytes());
        let used = memory.budget(MemoryPurpose::SeriesNumbers).used_bytes();
        assert!((1..=memory.plan().bytes_max(MemoryPurpose::SeriesNumbers)).contains(&used));
        (table, compact.len() / batch.sample_count())
    });
    encoded.collect()
}

#[test]
fn a_new_table_begins_some_time_after_one_has_failed() {
    let disk = SimDisk::new();
    disk.create_dir_durably(Path::new(LOG)).unwrap();
    let mut writer = TableWriter::new(TableFiles::new(Arc::new(disk.clone()), Path::new(LOG)), &Memory::default());
    let batch = batch_of(0..1000);
    let mut bytes = |position| writer.encode(position, &batch, 1000).unwrap().1.len() / 1000;
    disk.set_capacity(Some(0));
    assert_eq!([1, 2].map(&mut bytes), [16, 16]);
    disk.set_capacity(None);
    assert_eq!([3, 4, 5000, 5001].map(bytes), [16, 16, 16, 0]);
}

#[test]
fn series_beyond_the_memory_of_a_table_keep_their_ids() {
    let memory = Memory::new(MemoryPlan::default().with_part(MemoryPurpose::SeriesNumbers, 32 * 1000));
    assert_eq!(encode(&memory, 2000, &[0..2000, 0..2000, 0..1000, 1000..2000]), [(1, 16), (1, 8), (1, 0), (1, 16)]);
}

#[test]
fn a_new_table_begins_when_many_series_have_left_the_head() {
    let batches = [0..40_000, 40_000..80_000, 79_000..80_000, 79_000..80_000];
    assert_eq!(encode(&Memory::default(), 80_000, &batches), [(1, 16), (1, 16), (1, 0), (1, 0)]);
    assert_eq!(encode(&Memory::default(), 1000, &batches), [(1, 16), (1, 16), (3, 16), (3, 0)]);
}
