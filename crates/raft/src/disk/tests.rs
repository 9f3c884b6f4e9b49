//! Directories that are new, in use, incomplete, of another format, or corrupt.

use tempfile::TempDir;

use super::*;

const CORRUPT: &str = "raft directory DIR/raft is corrupt (in a cluster, replace this ruler. One process starts after \
         you delete this folder and the file `owner` beside it. Samples stay; stored rule groups and the deletions of \
         the last minutes are lost)";

impl Db {
    pub(crate) fn write(&self, fill: impl FnOnce(&mut DiskBatch)) -> io::Result<()> {
        self.apply(&DiskBatch::build(fill))
    }
}

fn open(dir: &TempDir, id: u64) -> Result<Db, OpenError> {
    Db::open(&dir.path().join("raft"), VoterId(id))
}

fn check_rejected(dir: &TempDir, expected: &str) {
    let error = open(dir, 9).err().expect("must be refused");
    let message = error.to_string().replace(&dir.path().display().to_string(), "DIR");
    assert_eq!(message, expected, "{error:?}");
}

/// Files of RocksDB with this suffix.
fn files(dir: &TempDir, suffix: &str) -> Vec<PathBuf> {
    let items = fs::read_dir(dir.path().join("raft/db")).unwrap();
    let paths = items.map(|item| item.unwrap().path());
    paths.filter(|path| path.to_string_lossy().ends_with(suffix)).collect()
}

#[test]
fn the_id_is_as_old_as_the_directory() {
    let dir = TempDir::new().unwrap();
    assert_eq!(open(&dir, 1).unwrap().id(), VoterId(1));
    assert_eq!(open(&dir, 2).unwrap().id(), VoterId(1));
    fs::remove_dir_all(dir.path().join("raft")).unwrap();
    assert_eq!(open(&dir, 3).unwrap().id(), VoterId(3), "a wiped directory is another voter");
}

#[test]
fn tables_have_a_format_and_checksum_that_rocksdb_7_8_reads() {
    let dir = TempDir::new().unwrap();
    open(&dir, 1).unwrap().write(|batch| batch.put_entry(1, b"entry")).unwrap();
    // A start writes the content of the write-ahead log to tables.
    drop(open(&dir, 1).unwrap());
    let tables = files(&dir, ".sst");
    assert_eq!(tables.len(), 2, "one for `meta`, one for `log`");
    for table in tables {
        // The footer has 53 bytes: the kind of checksum, 40 bytes of offsets, the format, and a magic number.
        let bytes = fs::read(&table).unwrap();
        let footer: &[u8; 53] = bytes.last_chunk().unwrap();
        assert_eq!(footer[41..45], [5, 0, 0, 0], "format of {}", table.display());
        assert!((1..=4).contains(&footer[0]), "checksum {} of {}", footer[0], table.display());
    }
}

#[test]
fn a_directory_in_use_is_rejected_and_given_back() {
    let dir = TempDir::new().unwrap();
    let db = open(&dir, 1).unwrap();
    check_rejected(&dir, "raft directory DIR/raft is in use by another process");
    drop(db);
    open(&dir, 1).unwrap();
}

#[test]
fn a_crash_while_the_directory_is_made_does_no_harm() {
    let dir = TempDir::new().unwrap();
    fs::create_dir_all(dir.path().join("raft/db.new")).unwrap();
    fs::write(dir.path().join("raft/db.new/MANIFEST-000001"), b"half").unwrap();
    assert_eq!(open(&dir, 1).unwrap().id(), VoterId(1));
    assert!(!dir.path().join("raft/db.new").exists());
}

#[test]
fn a_directory_without_its_files_is_damage_and_no_fresh_start() {
    for missing in ["CURRENT", "MANIFEST"] {
        let dir = TempDir::new().unwrap();
        drop(open(&dir, 1).unwrap());
        let items = fs::read_dir(dir.path().join("raft/db")).unwrap().map(|item| item.unwrap().path());
        let gone: Vec<_> = items.filter(|path| path.to_string_lossy().contains(missing)).collect();
        gone.iter().for_each(|path| fs::remove_file(path).unwrap());
        check_rejected(&dir, CORRUPT);
    }
    let dir = TempDir::new().unwrap();
    fs::create_dir_all(dir.path().join("raft/db")).unwrap();
    check_rejected(&dir, CORRUPT);
}

#[test]
fn another_format_is_rejected() {
    let dir = TempDir::new().unwrap();
    open(&dir, 1).unwrap().write(|batch| batch.put(KEY_FORMAT, &[2])).unwrap();
    check_rejected(&dir, "raft directory DIR/raft has format 2, this binary reads 1");
}

/// A directory with 100 entries of 132 bytes each, of which the last 20 were not synced, and its write-ahead log.
fn partly_synced() -> (TempDir, PathBuf) {
    let dir = TempDir::new().unwrap();
    let db = open(&dir, 1).unwrap();
    for index in 0..100 {
        db.write(|batch| batch.put_entry(index, &[7; 101])).unwrap();
        if index < 80 {
            db.sync().unwrap();
        }
    }
    drop(db);
    let wal = files(&dir, ".log").into_iter().max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap();
    assert_eq!(fs::metadata(&wal).unwrap().len(), 100 * 132);
    (dir, wal)
}

fn check_entries(dir: &TempDir, intact: Option<usize>) {
    for _start in 0..2 {
        match intact {
            Some(count) => assert_eq!(open(dir, 1).unwrap().entries(0).count(), count),
            None => check_rejected(dir, CORRUPT),
        }
    }
}

#[test]
fn zeros_are_corruption_only_in_records_that_were_synced() {
    for (from_end, intact) in [((5, 0), Some(99)), ((1400, 0), Some(89)), ((1400, 700), Some(89)), ((2700, 0), None)] {
        let (dir, wal) = partly_synced();
        let mut bytes = fs::read(&wal).unwrap();
        bytes[100 * 132 - from_end.0..100 * 132 - from_end.1].fill(0);
        fs::write(wal, bytes).unwrap();
        check_entries(&dir, intact);
    }
}

#[test]
fn a_cut_is_corruption_only_in_records_that_were_synced() {
    for (length, intact) in [(100 * 132 - 5, Some(99)), (80 * 132, Some(80)), (80 * 132 - 1, None), (0, None)] {
        let (dir, wal) = partly_synced();
        File::options().write(true).open(&wal).unwrap().set_len(length).unwrap();
        check_entries(&dir, intact);
        assert!(intact.is_some() || wal.exists(), "a rejected directory stays as it is");
    }
}

#[test]
fn a_copy_that_has_read_the_log_before_the_mark_opens() {
    // `cp -a` writes all files. Over the original, `rsync -a` writes only those that differ.
    for copied in [[true, true], [true, false], [false, true]] {
        let (dir, wal) = partly_synced();
        File::options().write(true).open(&wal).unwrap().set_len(50 * 132).unwrap();
        for (path, _) in [wal, dir.path().join("raft/synced")].iter().zip(copied).filter(|(_, is_copied)| *is_copied) {
            let file = File::open(path).unwrap();
            file.set_modified(file.metadata().unwrap().modified().unwrap() - std::time::Duration::from_secs(1))
                .unwrap();
        }
        check_entries(&dir, Some(50));
    }
}

#[test]
fn a_mark_from_before_a_rollback_excuses_no_corruption() {
    let (dir, _) = partly_synced();
    let raft = dir.path().join("raft");
    // Version 0.9 knows no mark. The clock of files is coarse.
    let earlier = loop {
        let rocks = open_rocks(&raft.join("db"), OpenMode::Strict).unwrap();
        if SyncMark::read(&raft).unwrap().is_none() {
            break rocks;
        }
    };
    (0..100_u8).for_each(|key| earlier.put([key], [7; 100]).unwrap());
    earlier.flush_wal(true).unwrap();
    drop(earlier);
    let wal = files(&dir, ".log").into_iter().max().unwrap();
    let mut flipped = fs::read(&wal).unwrap();
    flipped[5000] ^= 1;
    fs::write(wal, flipped).unwrap();
    check_entries(&dir, None);
}

#[test]
fn a_flipped_bit_in_a_synced_record_is_corruption() {
    let (dir, wal) = partly_synced();
    let mut flipped = fs::read(&wal).unwrap();
    flipped[5000] ^= 1;
    fs::write(wal, flipped).unwrap();
    check_entries(&dir, None);
}

#[test]
fn ranges_of_entries_go_whole() {
    let dir = TempDir::new().unwrap();
    let db = open(&dir, 1).unwrap();
    db.write(|batch| (0..300).for_each(|index| batch.put_entry(index, b"x"))).unwrap();
    let indices = |start| db.entries(start).map(|item| item.unwrap().0).collect::<Vec<_>>();
    db.write(|batch| batch.remove_entries_up_to(255)).unwrap();
    assert_eq!(indices(0), (256..300).collect::<Vec<_>>());
    db.write(|batch| {
        batch.remove_entries_from(290);
        batch.put_entry(290, b"again");
    })
    .unwrap();
    assert_eq!(indices(280), (280..=290).collect::<Vec<_>>());
    assert_eq!(db.last_entry().unwrap().unwrap(), (290, Box::from(&b"again"[..])));
    db.write(|batch| batch.remove_entries_up_to(u64::MAX)).unwrap();
    assert_eq!(db.last_entry().unwrap(), None);
}
