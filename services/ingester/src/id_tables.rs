//! The tables that give series the short numbers by which compact WAL records name them.
//!
//! ```text
//! log/ids-FIRST-a, log/ids-FIRST-b = id u128 *        two equal copies; the number of a series is its index
//! ```
//!
//! A table serves the records from position FIRST up to that of the next table. Only the process that began it appends
//! to it, and both copies are synced before a record uses a number. So a record depends on no other record. A table has
//! no checksums, because each record has one of its whole batch.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use batch::{Batch, CompactBatch, ParseError};
use disk::{Disk, File};
use hashbrown::HashTable;
use limits::{Memory, MemoryPurpose, Reservation};
use model::SeriesId;
use replication::Position;
use storage::chain;
use tracing::warn;

const COPIES: [&str; 2] = ["a", "b"];
const ID_BYTES: usize = 16;
/// The memory of a numbered series, if its index has just grown.
const SERIES_BYTES: usize = ID_BYTES + 4 + 12;
/// The index is divided into parts, so that its growth stalls the WAL only briefly.
const INDEX_PARTS: usize = 64;
/// Ids are written once this many are pending, so that no write takes long.
const UNSYNCED_MAX: usize = 1 << 16;
/// A table may have an eighth more series than the head, plus this many. The head lags behind the WAL.
const SPARE_SERIES: usize = 1 << 16;
/// After a table could not be written, this many records keep their full ids.
const PAUSED_RECORDS: u64 = 4096;
/// The writer checks that its files exist once in this many records.
const CHECK_INTERVAL_RECORDS: u64 = 16;

/// The files of all tables of a WAL.
#[derive(Clone)]
pub(crate) struct TableFiles {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
}

impl TableFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>, folder: &Path) -> TableFiles {
        TableFiles { disk, folder: folder.to_owned() }
    }

    /// Deletes the tables that no record from `first` to `last` needs. A table that starts after the end of the WAL is
    /// left from records lost in a crash, and must not end the table that the next records get.
    pub(crate) fn keep_for(&self, first: Position, last: Position) -> Result<(), wal::Error> {
        let paths = self.disk.list(&self.folder).map_err(io_error("list", &self.folder))?;
        let tables: Vec<(Position, &PathBuf)> = paths.iter().filter_map(|p| Some((table_first(p)?, p))).collect();
        let oldest = tables.iter().map(|(table, _)| *table).filter(|table| *table <= first.min(last)).max();
        for (_, path) in tables.iter().filter(|(table, _)| !(oldest.unwrap_or(0)..=last).contains(table)) {
            self.disk.remove(path).map_err(io_error("remove", path))?;
        }
        Ok(())
    }

    /// Returns the path of a table's first copy if both copies are absent.
    pub(crate) fn path_if_missing(&self, first: Position) -> Option<PathBuf> {
        let is_absent = |copy| self.disk.open(&self.path(first, copy)).is_err_and(|e| e.kind() == ErrorKind::NotFound);
        COPIES.into_iter().all(is_absent).then(|| self.path(first, COPIES[0]))
    }

    fn path(&self, first: Position, copy: &str) -> PathBuf {
        self.folder.join(format!("ids-{first:020}-{copy}"))
    }
}

fn table_first(path: &Path) -> Option<Position> {
    path.file_name()?.to_str()?.strip_prefix("ids-")?.split_once('-')?.0.parse().ok()
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> wal::Error {
    move |source| wal::Error::Io { action, path: path.to_owned(), source }
}

/// Numbers the series of new records.
pub(crate) struct TableWriter {
    files: TableFiles,
    table: Option<Table>,
    /// No table begins before this position.
    paused_until: Position,
    /// Maximum number of series in a table. Further series keep their full ids.
    series_max: usize,
    memory: Reservation,
}

struct Table {
    first: Position,
    ids: Vec<[u8; ID_BYTES]>,
    /// For each series, the one that came after it last time. Senders repeat their order, which saves most look-ups.
    next: Vec<u32>,
    /// Finds the index of a series in `ids`.
    index: [HashTable<u32>; INDEX_PARTS],
    /// Number of ids that are durable in both copies.
    synced: usize,
    /// The position at which both copies were last seen.
    checked: Position,
    /// The two files of the table. Empty until the first sync.
    copies: Vec<Arc<dyn File>>,
}

impl TableWriter {
    pub(crate) fn new(files: TableFiles, memory: &Memory) -> TableWriter {
        let series_max = (memory.plan().bytes_max(MemoryPurpose::SeriesNumbers) / SERIES_BYTES).min(u32::MAX as usize);
        let memory = memory.budget(MemoryPurpose::SeriesNumbers).reservation();
        TableWriter { files, table: None, paused_until: 0, series_max, memory }
    }

    pub(crate) fn files(&self) -> &TableFiles {
        &self.files
    }

    /// Returns the table and the compact form of the batch at `position`; `None` if the plain form is shorter. Positions
    /// must ascend. The head has `head_series` series.
    pub(crate) fn encode(
        &mut self,
        position: Position,
        batch: &Batch,
        head_series: usize,
    ) -> Option<(Position, Vec<u8>)> {
        let ids = batch.float_ids();
        let with_full_ids = || batch.to_numbered(ids.iter().map(|id| (*id, None))).map(|compact| (position, compact));
        if position < self.paused_until {
            return with_full_ids();
        }
        // Start a new table if this one is too large. The new table omits the series that have ended.
        let kept = self.table.take().filter(|table| table.ids.len() <= head_series + head_series / 8 + SPARE_SERIES);
        let mut table = kept.unwrap_or_else(|| Table::new(position));
        let unsynced = table.synced..table.ids.len();
        let numbers = table.number(&ids, self.series_max);
        self.memory.force(table.ids.len() * SERIES_BYTES);
        // The sync of a new series waits for its second batch. So one sync covers all series that were new in a scrape
        // interval.
        let is_needed = numbers.iter().flatten().any(|number| unsynced.contains(&(*number as usize)));
        let mut written = table.restore_copies(&self.files, position);
        if is_needed || unsynced.len() >= UNSYNCED_MAX {
            written = written.and_then(|()| table.sync(&self.files));
        }
        if let Err(error) = written {
            warn!(error = chain(&error), "write table of ids failed: the WAL takes more bytes for a while");
            // After a failed sync, the content of a file is unknown, so the table ends here.
            table.abandon(&self.files);
            self.memory.force(0);
            self.paused_until = position + PAUSED_RECORDS;
            return with_full_ids();
        }
        let durable = numbers.into_iter().map(|number| number.filter(|number| (*number as usize) < table.synced));
        let compact = batch.to_numbered(ids.into_iter().zip(durable)).map(|compact| (table.first, compact));
        self.table = Some(table);
        compact
    }
}

impl Table {
    fn new(first: Position) -> Table {
        let index = [const { HashTable::new() }; _];
        Table { first, ids: Vec::new(), next: Vec::new(), index, synced: 0, checked: first, copies: Vec::new() }
    }

    /// Returns the number of each series. Adds new series until the table has `series_max`.
    fn number(&mut self, ids: &[SeriesId], series_max: usize) -> Vec<Option<u32>> {
        let mut numbers = Vec::with_capacity(ids.len());
        let mut previous: Option<u32> = None;
        for id in ids {
            let expected = previous.map(|previous| self.next[previous as usize]);
            let mut number = expected.filter(|number| self.ids.get(*number as usize) == Some(&id.0.to_le_bytes()));
            if number.is_none() {
                number = self.find_or_add(*id, series_max);
                if let Some((previous, number)) = previous.zip(number) {
                    self.next[previous as usize] = number;
                }
            }
            previous = number;
            numbers.push(number);
        }
        numbers
    }

    fn find_or_add(&mut self, id: SeriesId, series_max: usize) -> Option<u32> {
        // Ids are hashes already.
        let hash = |id: &[u8; ID_BYTES]| u128::from_le_bytes(*id) as u64;
        let part = &mut self.index[(id.0 >> 64) as usize % INDEX_PARTS];
        let id = id.0.to_le_bytes();
        if let Some(number) = part.find(hash(&id), |number| self.ids[*number as usize] == id) {
            return Some(*number);
        }
        let number = u32::try_from(self.ids.len()).ok().filter(|_| self.ids.len() < series_max)?;
        self.ids.push(id);
        self.next.push(number + 1);
        part.insert_unique(hash(&id), number, |number| hash(&self.ids[*number as usize]));
        Some(number)
    }

    fn sync(&mut self, files: &TableFiles) -> Result<(), wal::Error> {
        for (n, copy) in COPIES.into_iter().enumerate() {
            let path = files.path(self.first, copy);
            if self.synced == 0 {
                self.copies.push(files.disk.create(&path).map_err(io_error("create", &path))?);
            }
            let new = self.ids[self.synced..].as_flattened();
            self.copies[n].write_at(new, (self.synced * ID_BYTES) as u64).map_err(io_error("write", &path))?;
            self.copies[n].sync().map_err(io_error("sync", &path))?;
        }
        if self.synced == 0 {
            files.disk.sync_dir(&files.folder).map_err(io_error("sync", &files.folder))?;
        }
        self.synced = self.ids.len();
        Ok(())
    }

    /// Rewrites each copy that was deleted or truncated. Without a copy, acknowledged records cannot be read.
    fn restore_copies(&mut self, files: &TableFiles, position: Position) -> Result<(), wal::Error> {
        if position < self.checked + CHECK_INTERVAL_RECORDS {
            return Ok(());
        }
        self.checked = position;
        let ids = self.ids[..self.synced].as_flattened();
        for (file, copy) in self.copies.iter_mut().zip(COPIES) {
            let path = files.path(self.first, copy);
            let bytes = files.disk.open(&path).and_then(|file| file.len());
            if bytes.map_or_else(|error| error.kind() == ErrorKind::NotFound, |bytes| bytes < ids.len() as u64) {
                warn!(file = %path.display(), "a file that the WAL needs was deleted or cut; writing it again");
                files.disk.replace(&path, ids).map_err(io_error("write", &path))?;
                *file = files.disk.open(&path).map_err(io_error("open", &path))?;
            }
        }
        Ok(())
    }

    /// Deletes the files unless a record uses them. In that case, the truncation of the WAL deletes them.
    fn abandon(self, files: &TableFiles) {
        if self.synced == 0 {
            for copy in COPIES {
                drop(files.disk.remove(&files.path(self.first, copy)));
            }
        }
    }
}

/// Finds the ids for records that were written before it was created.
pub(crate) struct TableReader<'a> {
    files: &'a TableFiles,
    /// For each copy, the table that was read last. The files are mapped, because numbers can come in any order.
    open: [Option<(Position, Arc<dyn File>)>; COPIES.len()],
}

impl<'a> TableReader<'a> {
    pub(crate) fn new(files: &'a TableFiles) -> TableReader<'a> {
        TableReader { files, open: Default::default() }
    }

    pub(crate) fn files(&self) -> &TableFiles {
        self.files
    }

    /// Completes a batch from the first copy of its table that gives the right ids. The inner error means corruption. A
    /// file that exists and cannot be opened does not count as corrupt, because the next attempt may succeed.
    pub(crate) fn complete(
        &mut self,
        table: Position,
        mut compact: CompactBatch<'_>,
    ) -> Result<Result<Batch, ParseError>, wal::Error> {
        let mut failure = None;
        for copy in 0..COPIES.len() {
            let file = self.open(table, copy).unwrap_or_else(|error| {
                failure = Some(error);
                None
            });
            let mapped = file.and_then(|file| file.mapped());
            let id_of = |number: u32| {
                let mut id = [0; ID_BYTES];
                match mapped {
                    Some(mapped) => id = *mapped.as_chunks().0.get(number as usize)?,
                    None => file?.read_at(&mut id, u64::from(number) * ID_BYTES as u64).ok()?,
                }
                Some(SeriesId(u128::from_le_bytes(id)))
            };
            match compact.complete_numbers(id_of) {
                Err(ParseError::UnknownIds) => {}
                completed => return Ok(completed),
            }
        }
        failure.map_or(Ok(Err(ParseError::UnknownIds)), Err)
    }

    /// Returns `None` if there is no such file. Records without numbers need none.
    fn open(&mut self, table: Position, copy: usize) -> Result<Option<&dyn File>, wal::Error> {
        let open = &mut self.open[copy];
        if open.as_ref().is_none_or(|(first, _)| *first != table) {
            let path = self.files.path(table, COPIES[copy]);
            *open = match self.files.disk.open_mapped(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                opened => Some((table, opened.map_err(io_error("open", &path))?)),
            };
        }
        Ok(open.as_ref().map(|(_, file)| &**file))
    }
}
