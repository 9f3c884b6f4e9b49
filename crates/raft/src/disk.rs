//! The directory of a Raft node: a RocksDB database, and a lock that keeps other processes out.
//!
//! `lock` is an empty file, locked while the node runs. `db/` is RocksDB. It is created under another name, and renamed
//! when it contains the voter's id. So a `db/` without its files is corrupt, never a new directory: a voter must not
//! forget its votes. The column family `meta` has the format, the voter's id, the vote, the committed and purged log
//! ids, and the newest snapshot. The column family `log` has the entries by index, in big-endian order.
//! `synced` records which writes are durable: see [`SyncMark`].
//!
//! The version of RocksDB depends on the host that builds the binary. Each C function that this file reaches must be in
//! `tools/build/rocksdb-functions.txt`, against which `tools/build/rocksdb.sh` checks a distribution's library.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::{
    BlockBasedOptions, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Direction,
    ErrorKind, IteratorMode, LogLevel, Options, WriteBatch, WriteOptions,
};

use cluster::DecodeError;

use crate::sync_mark::{SyncMark, Synced};
use crate::transport::VoterId;

const META: &str = "meta";
const LOG: &str = "log";

const KEY_FORMAT: &str = "format";
const KEY_ID: &str = "id";

/// Keys of the other records in `meta`.
pub(crate) const KEY_VOTE: &str = "vote";
pub(crate) const KEY_COMMITTED: &str = "committed";
pub(crate) const KEY_PURGED: &str = "purged";
pub(crate) const KEY_SNAPSHOT: &str = "snapshot";

/// The layout of the directory. All others are rejected.
const FORMAT: u8 = 1;

/// The format of table files. RocksDB 7.8, the oldest that a Narthex links, reads no later one, and newer versions write 6 or 7
/// by default. What else they add to the manifest and to tables is marked as safe to ignore.
const TABLE_FORMAT: i32 = 5;

/// Greater than all keys of `log`, which have 8 bytes.
const AFTER_LAST: [u8; 9] = [0xff; 9];

/// Write buffer for each column family. Entries are small and deleted after the next snapshot but one, so most of them
/// are never written to a table file.
const WRITE_BUFFER_BYTES: usize = 4 << 20;

/// Maximum total size of RocksDB's write-ahead logs. Above it, RocksDB flushes column families to delete old ones.
const WAL_BYTES_MAX: u64 = 32 << 20;

/// Disk space that must be free before RocksDB is opened. It then writes some 40 KiB to its file `LOG`, and a build
/// with assertions, such as Debian's, aborts the process if that fails.
const OPEN_FREE_BYTES: usize = 256 << 10;

/// Why a Raft directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses it, or this one does already.
    #[error("raft directory {dir} is in use by another process")]
    Locked { dir: PathBuf },
    /// The directory cannot be created, read or written.
    #[error("open raft directory {dir}")]
    Io {
        dir: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "open raft directory {dir} (the start needs 1 MiB that this user may write, also beyond what ext4 reserves for \
         root: delete another program's files, or move the oldest block out of the data directory)"
    )]
    NoFreeSpace {
        dir: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The content is not what was written. Restore the directory from a copy. If other voters are alive, it can also
    /// be emptied, and the node joins as a new voter.
    #[error(
        "raft directory {dir} is corrupt (in a cluster, replace this ruler. One process starts after you delete this \
         folder and the file `owner` beside it. Samples stay; stored rule groups and the deletions of the last \
         minutes are lost)"
    )]
    Corrupt {
        dir: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The directory has records that only newer binaries can read.
    #[error("raft directory {dir} was written by a newer version of Narthex: run that version, or a later one")]
    Newer {
        dir: PathBuf,
        #[source]
        source: DecodeError,
    },
    /// Another version of the binary wrote the directory with another layout.
    #[error("raft directory {dir} has format {found}, this binary reads {FORMAT}")]
    Format { dir: PathBuf, found: u8 },
    /// The settings contradict each other, or a thread cannot be started.
    #[error("start raft node")]
    Start(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A directory that this process has locked.
pub(crate) struct Directory {
    path: PathBuf,
    _lock: File,
}

/// RocksDB, and the lock on its directory. Reads and writes block. A write is durable after [`Db::sync`]. After a
/// failed write or sync, neither may be called again.
pub(crate) struct Db {
    // Dropped in this order: RocksDB closes its files before the lock is released.
    rocks: DB,
    id: VoterId,
    synced: SyncMark,
    directory: Arc<Directory>,
}

impl Db {
    /// Opens the directory, and creates it with `new_id` if it does not exist or is empty.
    pub(crate) fn open(dir: &Path, new_id: VoterId) -> Result<Db, OpenError> {
        let fail = |source| OpenError::Io { dir: dir.into(), source };
        fs::create_dir_all(dir).map_err(fail)?;
        let lock = File::create(dir.join("lock")).map_err(fail)?;
        lock.try_lock().map_err(|e| match e {
            TryLockError::WouldBlock => OpenError::Locked { dir: dir.into() },
            TryLockError::Error(source) => fail(source),
        })?;
        let path = dir.join("db");
        if !path.try_exists().map_err(fail)? {
            create(dir, &path, new_id)?;
        }
        Db::open_existing(Arc::new(Directory { path: dir.into(), _lock: lock }))
    }

    pub(crate) fn open_existing(directory: Arc<Directory>) -> Result<Db, OpenError> {
        let dir = &directory.path;
        check_free_space(dir)?;
        let io_error = |source| OpenError::Io { dir: dir.clone(), source };
        let rocks = recover(dir, SyncMark::read(dir).map_err(io_error)?)?;
        let id = identify(dir, &rocks)?;
        // Opening has made all that it read durable.
        let synced = SyncMark::create(dir, rocks.latest_sequence_number()).map_err(io_error)?;
        Ok(Db { rocks, id, synced, directory })
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory)
    }

    /// The voter's id. It never changes for a directory.
    pub(crate) fn id(&self) -> VoterId {
        self.id
    }

    /// Reads a record of `meta`.
    pub(crate) fn get(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        self.rocks.get_cf(meta(&self.rocks), key).map_err(to_io)
    }

    /// Applies all changes of a batch atomically.
    pub(crate) fn apply(&self, batch: &DiskBatch) -> io::Result<()> {
        let mut all = WriteBatch::default();
        for change in &batch.0 {
            match change {
                Change::Put { key, value } => all.put_cf(meta(&self.rocks), key, value),
                Change::PutEntry { index, value } => all.put_cf(log(&self.rocks), index.to_be_bytes(), value),
                Change::RemoveEntries { first, end } => {
                    let end = end.map_or(AFTER_LAST.to_vec(), |end| end.to_be_bytes().to_vec());
                    all.delete_range_cf(log(&self.rocks), first.to_be_bytes().to_vec(), end);
                }
            }
        }
        self.rocks.write_opt(all, &WriteOptions::default()).map_err(to_io)
    }

    /// Makes all earlier writes durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let sequence = self.rocks.latest_sequence_number();
        self.rocks.flush_wal(true).map_err(to_io)?;
        self.synced.advance(sequence)
    }

    /// The entries from index `start` on, in order, as of now.
    pub(crate) fn entries(&self, start: u64) -> impl Iterator<Item = io::Result<(u64, Box<[u8]>)>> + '_ {
        let from = start.to_be_bytes();
        let items = self.rocks.iterator_cf(log(&self.rocks), IteratorMode::From(&from, Direction::Forward));
        items.map(|item| item.map_err(to_io).and_then(with_index))
    }

    /// The entry with the greatest index.
    pub(crate) fn last_entry(&self) -> io::Result<Option<(u64, Box<[u8]>)>> {
        let last = self.rocks.iterator_cf(log(&self.rocks), IteratorMode::End).next();
        last.transpose().map_err(to_io)?.map(with_index).transpose()
    }
}

/// Changes that are applied atomically.
#[derive(Default)]
pub(crate) struct DiskBatch(Vec<Change>);

enum Change {
    Put { key: &'static str, value: Vec<u8> },
    PutEntry { index: u64, value: Vec<u8> },
    RemoveEntries { first: u64, end: Option<u64> },
}

impl DiskBatch {
    pub(crate) fn build(fill: impl FnOnce(&mut DiskBatch)) -> DiskBatch {
        let mut batch = DiskBatch::default();
        fill(&mut batch);
        batch
    }

    pub(crate) fn put(&mut self, key: &'static str, value: &[u8]) {
        self.0.push(Change::Put { key, value: value.to_vec() });
    }

    pub(crate) fn put_entry(&mut self, index: u64, value: &[u8]) {
        self.0.push(Change::PutEntry { index, value: value.to_vec() });
    }

    /// Removes the entries with indices up to `last`.
    pub(crate) fn remove_entries_up_to(&mut self, last: u64) {
        self.0.push(Change::RemoveEntries { first: 0, end: last.checked_add(1) });
    }

    /// Removes the entries with indices from `first` on.
    pub(crate) fn remove_entries_from(&mut self, first: u64) {
        self.0.push(Change::RemoveEntries { first, end: None });
    }

    pub(crate) fn append(&mut self, later: DiskBatch) {
        self.0.extend(later.0);
    }
}

fn with_index((key, value): (Box<[u8]>, Box<[u8]>)) -> io::Result<(u64, Box<[u8]>)> {
    let key: [u8; 8] = key[..].try_into().map_err(|_| invalid("the key of a Raft log entry does not have 8 bytes"))?;
    Ok((u64::from_be_bytes(key), value))
}

/// The error for bytes that this binary cannot have written.
pub(crate) fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn to_io(error: rocksdb::Error) -> io::Error {
    match error.kind() {
        ErrorKind::Corruption => invalid(error),
        _ => io::Error::other(error),
    }
}

fn meta(rocks: &DB) -> &ColumnFamily {
    rocks.cf_handle(META).expect("the database was opened with this column family")
}

fn log(rocks: &DB) -> &ColumnFamily {
    rocks.cf_handle(LOG).expect("the database was opened with this column family")
}

#[derive(Clone, Copy, PartialEq)]
enum OpenMode {
    Create,
    /// Only the last record of the write-ahead log may be incomplete.
    Strict,
    /// Reads up to the first bad record, and changes no file.
    Inspect,
    /// Discards everything from the first bad record on.
    DiscardBadEnd,
}

/// Opens an existing database. A power loss can leave zeros or other bytes in place of records that were not synced, and
/// so never acknowledged. These are discarded. A bad record that was synced is corruption: without it, the voter might
/// have forgotten a vote.
fn recover(dir: &Path, synced: Option<Synced>) -> Result<DB, OpenError> {
    let open = |mode| open_rocks(&dir.join("db"), mode).map_err(|e| classify(dir, e));
    let Some(synced) = synced else { return open(OpenMode::Strict) };
    if open(OpenMode::Inspect)?.latest_sequence_number() < synced.sequence {
        let source = "the Raft log ends before records that were synced".into();
        return if synced.is_original {
            Err(OpenError::Corrupt { dir: dir.into(), source })
        } else {
            open(OpenMode::Strict)
        };
    }
    open(OpenMode::Strict).or_else(|error| {
        let OpenError::Corrupt { source, .. } = error else { return Err(error) };
        tracing::warn!(error = %source, "discarding the end of the Raft log, which was never synced");
        open(OpenMode::DiscardBadEnd)
    })
}

/// Checks for free space by writing a file and deleting it. Unlike the free space of the file system, this also finds
/// quotas.
fn check_free_space(dir: &Path) -> Result<(), OpenError> {
    let path = dir.join("probe");
    let written = File::create(&path).and_then(|mut file| file.write_all(&vec![0; OPEN_FREE_BYTES]));
    written.and(fs::remove_file(&path)).map_err(|source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => OpenError::NoFreeSpace { dir: dir.into(), source },
        _ => OpenError::Io { dir: dir.into(), source },
    })
}

fn open_rocks(path: &Path, mode: OpenMode) -> Result<DB, rocksdb::Error> {
    // By default RocksDB allocates 9 MiB in advance, so that a nearly full disk has no space for the start.
    let mut options = Options::default().get_options_from_string("allow_fallocate=false")?;
    let create = mode == OpenMode::Create;
    options.create_if_missing(create);
    options.create_missing_column_families(create);
    options.set_error_if_exists(create);
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(match mode {
        OpenMode::Create | OpenMode::Strict => DBRecoveryMode::TolerateCorruptedTailRecords,
        OpenMode::Inspect | OpenMode::DiscardBadEnd => DBRecoveryMode::PointInTime,
    });
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_open_files(64);
    options.set_max_background_jobs(2);
    // The least verbose level. A message that does not fit on the disk aborts a build with assertions.
    options.set_log_level(LogLevel::Header);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(TABLE_FORMAT);
    let families = ["default", META, LOG].map(|name| {
        let mut family = Options::default();
        family.set_write_buffer_size(WRITE_BUFFER_BYTES);
        family.set_compression_type(DBCompressionType::None);
        family.set_block_based_table_factory(&tables);
        ColumnFamilyDescriptor::new(name, family)
    });
    if mode == OpenMode::Inspect {
        DB::open_cf_descriptors_read_only(&options, path, families, false)
    } else {
        DB::open_cf_descriptors(&options, path, families)
    }
}

/// Creates the database at `path`, with the voter's id. It is created under another name first, so that `path` is
/// complete or does not exist.
fn create(dir: &Path, path: &Path, id: VoterId) -> Result<(), OpenError> {
    let fail = |source| OpenError::Io { dir: dir.into(), source };
    let unfinished = dir.join("db.new");
    if unfinished.try_exists().map_err(fail)? {
        fs::remove_dir_all(&unfinished).map_err(fail)?;
    }
    check_free_space(dir)?;
    let rocks = open_rocks(&unfinished, OpenMode::Create).map_err(|e| classify(dir, e))?;
    let mut batch = WriteBatch::default();
    batch.put_cf(meta(&rocks), KEY_FORMAT, [FORMAT]);
    batch.put_cf(meta(&rocks), KEY_ID, id.0.to_le_bytes());
    let mut durable = WriteOptions::default();
    durable.set_sync(true);
    rocks.write_opt(batch, &durable).map_err(|e| classify(dir, e))?;
    drop(rocks);
    fs::rename(&unfinished, path).map_err(fail)?;
    File::open(dir).and_then(|d| d.sync_all()).map_err(fail)?;
    // The entry of `dir` in its parent must survive a power loss, too.
    let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent).and_then(|d| d.sync_all()).map_err(fail)
}

fn identify(dir: &Path, rocks: &DB) -> Result<VoterId, OpenError> {
    let corrupt = |what: &str| OpenError::Corrupt { dir: dir.into(), source: what.into() };
    let format = rocks.get_cf(meta(rocks), KEY_FORMAT).map_err(|e| classify(dir, e))?;
    match format.as_deref() {
        Some(&[FORMAT]) => {}
        Some(&[found]) => return Err(OpenError::Format { dir: dir.into(), found }),
        _ => return Err(corrupt("the format number is missing")),
    }
    let id = rocks.get_cf(meta(rocks), KEY_ID).map_err(|e| classify(dir, e))?;
    let id = id.and_then(|bytes| Some(u64::from_le_bytes(bytes.try_into().ok()?)));
    id.map(VoterId).ok_or_else(|| corrupt("the voter's id is missing"))
}

fn classify(dir: &Path, error: rocksdb::Error) -> OpenError {
    match error.kind() {
        // RocksDB reports a missing file as an I/O error. For the user it is corruption.
        ErrorKind::IOError if !error.as_ref().contains("No such file") => {
            OpenError::Io { dir: dir.into(), source: io::Error::other(error) }
        }
        _ => OpenError::Corrupt { dir: dir.into(), source: error.into() },
    }
}

#[cfg(test)]
mod tests;
