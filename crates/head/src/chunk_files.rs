//! Sealed chunks of all heads of a node, in memory-mapped files.
//!
//! ```text
//! file   = record*                                    `chunks/NNNNNNNN`, 64 MiB, zeros behind the last record
//! record = len u32 · crc32c u32 · encoding u8 · data   (little-endian; the checksum covers encoding and data)
//! ```
//!
//! The WAL contains everything that a snapshot does not refer to, so these files need not survive a crash. A snapshot
//! syncs them first. A file is deleted when all its chunks are older than any chunk that a kept snapshot refers to.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use disk::{Disk, File};
use model::TimestampMs;
use parking_lot::Mutex;
use storage::{ChunkEncoding, LINE_BYTES, sum_of_lines};

use crate::Error;

/// Length of a file in address space. Disk space is only used as it is written.
const FILE_BYTES: u64 = 64 << 20;
/// The buffer is written to the file at this size. 200,000 chunks are sealed within seconds at each half hour.
const BUFFER_BYTES: usize = 256 << 10;
const RECORD_HEADER_BYTES: usize = 9;

/// Position and time range of a sealed chunk. It takes 16 bytes, because every series in memory has up to a dozen.
///
/// From the highest bit: `mint` in ms (48 bits, signed), `maxt - mint` in ms (24 bits), file (24 bits), offset (32
/// bits).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedChunk(u128);

/// File numbers are below this, because a sealed chunk has 24 bits for them. That is enough for a petabyte of chunks.
pub(crate) const FILES_MAX: u32 = 1 << 24;

/// Maximum time range of a sealed chunk, in ms: 4.6 hours. Chunks are cut at half hours.
pub(crate) const CHUNK_SPAN_MS_MAX: i64 = (1 << 24) - 1;

impl SealedChunk {
    fn new(mint: i64, maxt: i64, file: u32, offset: u32) -> SealedChunk {
        let span = maxt - mint;
        assert!((0..=CHUNK_SPAN_MS_MAX).contains(&span), "a chunk spans {span} ms");
        assert!(file < FILES_MAX);
        let mint_bits = (mint as u128) & ((1 << 48) - 1);
        SealedChunk(mint_bits << 80 | (span as u128) << 56 | u128::from(file) << 32 | u128::from(offset))
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> SealedChunk {
        SealedChunk(u128::from_le_bytes(bytes))
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.0.to_le_bytes()
    }

    pub(crate) fn mint(self) -> i64 {
        (self.0 as i128 >> 80) as i64
    }

    pub(crate) fn maxt(self) -> i64 {
        self.mint() + ((self.0 >> 56) & ((1 << 24) - 1)) as i64
    }

    pub(crate) fn file(self) -> u32 {
        (self.0 >> 32) as u32 & ((1 << 24) - 1)
    }

    fn offset(self) -> u32 {
        self.0 as u32
    }
}

pub(crate) struct ChunkFiles {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    inner: Mutex<Inner>,
}

struct Inner {
    files: BTreeMap<u32, OpenFile>,
    /// The file that is being written. `None` until the first chunk after opening.
    current: Option<u32>,
    next_file: u32,
    /// Length of the current file including `buffer`.
    end: u64,
    /// Data that is not written yet. If writing fails, it stays here and is written later.
    buffer: Vec<u8>,
    /// Chunks were stored since the last sync.
    unsynced: bool,
    /// A sync failed. The kernel may have dropped unwritten pages and reports success for the next sync.
    sync_failed: bool,
}

struct OpenFile {
    file: Arc<dyn File>,
    maxt: i64,
}

/// The data of a chunk after reading.
pub(crate) enum ChunkData {
    /// A range of the caller's buffer.
    Copied(Range<usize>),
    /// A part of the mapped file. The mapping exists as long as the value.
    Mapped(Bytes),
}

impl ChunkData {
    /// Copies mapped data to `out`. Returns the range in `out`.
    pub(crate) fn copy_to(&mut self, out: &mut Vec<u8>) -> Range<usize> {
        match self {
            ChunkData::Copied(place) => place.clone(),
            ChunkData::Mapped(data) => {
                let place = out.len()..out.len() + data.len();
                out.extend_from_slice(data);
                *self = ChunkData::Copied(place.clone());
                place
            }
        }
    }
}

/// Owns the mapping behind a `Bytes`.
struct MappedFile(Arc<dyn File>);

impl AsRef<[u8]> for MappedFile {
    fn as_ref(&self) -> &[u8] {
        self.0.mapped().unwrap_or_default()
    }
}

fn path(folder: &Path, file: u32) -> PathBuf {
    folder.join(format!("{file:08}"))
}

impl ChunkFiles {
    /// Opens the files that a snapshot refers to, given by number and greatest timestamp. Deletes all others.
    pub(crate) fn open(disk: Arc<dyn Disk>, folder: &Path, referred: &BTreeMap<u32, i64>) -> Result<ChunkFiles, Error> {
        disk.create_dir_durably(folder).map_err(Error::io("create", folder))?;
        let mut files = BTreeMap::new();
        for p in disk.list(folder).map_err(Error::io("list", folder))? {
            let number: Option<u32> = p.file_name().and_then(|n| n.to_str()).and_then(|n| n.parse().ok());
            match number.and_then(|n| referred.get(&n).map(|maxt| (n, *maxt))) {
                Some((n, maxt)) => {
                    let file = disk.open_mapped(&p).map_err(Error::io("open", &p))?;
                    files.insert(n, OpenFile { file, maxt });
                }
                None => disk.remove(&p).map_err(Error::io("remove", &p))?,
            }
        }
        let next_file = files.keys().next_back().map_or(1, |n| n + 1);
        let inner =
            Inner { files, current: None, next_file, end: 0, buffer: Vec::new(), unsynced: false, sync_failed: false };
        Ok(ChunkFiles { disk, folder: folder.to_owned(), inner: Mutex::new(inner) })
    }

    /// Ensures that new files get numbers above `referred`. If a file that a snapshot refers to is lost, another one
    /// must not take its number. Must be called before the first chunk is stored.
    pub(crate) fn number_files_after(&self, referred: u32) {
        let mut inner = self.inner.lock();
        inner.next_file = inner.next_file.max(referred + 1);
    }

    /// Stores an encoded chunk. If the disk cannot be written, the chunk stays in memory and is written later. This is
    /// bounded, because the WAL rejects samples while the disk is full.
    pub(crate) fn append(
        &self,
        mint: i64,
        maxt: i64,
        encoding: ChunkEncoding,
        data: &[u8],
    ) -> Result<SealedChunk, Error> {
        let mut inner = self.inner.lock();
        let record_bytes = (RECORD_HEADER_BYTES + data.len()) as u64;
        let number = match inner.current {
            Some(n) if inner.end + record_bytes <= FILE_BYTES => n,
            _ => self.begin_file(&mut inner)?,
        };
        let offset = u32::try_from(inner.end).expect("FILE_BYTES fits 32 bits");
        let code = encoding.number();
        let crc = crc32c::crc32c_append(crc32c::crc32c(&[code]), data);
        let len = u32::try_from(data.len()).expect("chunks are small");
        inner.buffer.extend_from_slice(&len.to_le_bytes());
        inner.buffer.extend_from_slice(&crc.to_le_bytes());
        inner.buffer.push(code);
        inner.buffer.extend_from_slice(data);
        inner.end += record_bytes;
        inner.unsynced = true;
        let file = inner.files.get_mut(&number).expect("the current file is open");
        file.maxt = file.maxt.max(maxt);
        if inner.buffer.len() >= BUFFER_BYTES {
            // The error is ignored here. The next chunk and the next snapshot try again, and the snapshot reports the
            // error.
            if let Err(e) = flush(&mut inner) {
                drop(e);
            }
        }
        Ok(SealedChunk::new(mint, maxt, number, offset))
    }

    fn begin_file(&self, inner: &mut Inner) -> Result<u32, Error> {
        if let Some(n) = inner.current {
            flush(inner).map_err(Error::io("write", &path(&self.folder, n)))?;
            if let Err(e) = inner.files[&n].file.sync() {
                inner.sync_failed = true;
                return Err(Error::io("sync", &path(&self.folder, n))(e));
            }
        }
        let n = inner.next_file;
        let p = path(&self.folder, n);
        if n >= FILES_MAX {
            let source = std::io::Error::new(std::io::ErrorKind::StorageFull, "no file number is left");
            return Err(Error::io("create", &p)(source));
        }
        let file = self.disk.create_mapped(&p, FILE_BYTES).map_err(Error::io("create", &p))?;
        inner.files.insert(n, OpenFile { file, maxt: i64::MIN });
        inner.next_file += 1;
        inner.current = Some(n);
        inner.end = 0;
        Ok(n)
    }

    /// Reads chunks and returns their encodings and data. Data that is not in a mapped file is appended to `out`.
    pub(crate) fn read(
        &self,
        chunks: &[SealedChunk],
        out: &mut Vec<u8>,
    ) -> Result<Vec<(ChunkEncoding, ChunkData)>, Error> {
        let mut places = Vec::with_capacity(chunks.len());
        let mut files: Vec<(u32, Arc<dyn File>)> = Vec::new();
        let mut unread = Vec::with_capacity(chunks.len());
        {
            let inner = self.inner.lock();
            let written = inner.end - inner.buffer.len() as u64;
            for (number, chunk) in chunks.iter().enumerate() {
                let offset = u64::from(chunk.offset());
                if inner.current == Some(chunk.file()) && offset >= written {
                    let at = usize::try_from(offset - written).expect("the buffer is in memory");
                    let record = record_at(&inner.buffer, at).ok_or_else(|| self.corruption_error(*chunk, "length"))?;
                    places.push(take_record(record, out).map_err(|what| self.corruption_error(*chunk, what))?);
                    continue;
                }
                places.push((ChunkEncoding::Xor, ChunkData::Copied(0..0)));
                // Chunks of the same time are in few files.
                let known = files.iter().position(|(file, _)| *file == chunk.file());
                let file = known.unwrap_or(files.len());
                if known.is_none() {
                    let open = inner.files.get(&chunk.file());
                    let open = open.ok_or_else(|| self.corruption_error(*chunk, "the file is missing"))?;
                    files.push((chunk.file(), open.file.clone()));
                }
                unread.push((number, file));
            }
        }
        // Chunks are scattered over the files. A loop that only prefetches loads many of them from memory at once.
        // Most chunks are no longer than this.
        const FETCHED_BYTES: usize = 4 * LINE_BYTES;
        // The next page may be a hole. On a tmpfs, reading a hole takes space, and raises SIGBUS if there is none.
        const PAGE_BYTES_MIN: usize = 4096;
        // Each call has its own reference counter, so that threads that evaluate other chunks of the file do not
        // write to it.
        let owned = |file: &Arc<dyn File>| file.mapped().map(|_| Bytes::from_owner(MappedFile(file.clone())));
        let mapped: Vec<Option<Bytes>> = files.iter().map(|(_, file)| owned(file)).collect();
        let fetch = |(number, file): &(usize, usize)| {
            let at = usize::try_from(chunks[*number].offset()).ok()?;
            let record = mapped[*file].as_ref()?.get(at..)?;
            Some(sum_of_lines(&record[..record.len().min(FETCHED_BYTES).min(PAGE_BYTES_MIN - at % PAGE_BYTES_MIN)]))
        };
        std::hint::black_box(unread.iter().filter_map(fetch).sum::<usize>());
        for (number, file) in unread {
            let chunk = chunks[number];
            let corrupt = |what| self.corruption_error(chunk, what);
            places[number] = match &mapped[file] {
                Some(all) => {
                    let at = usize::try_from(chunk.offset()).map_err(|_| corrupt("offset"))?;
                    let record = record_at(all, at).ok_or_else(|| corrupt("the file is too short"))?;
                    check_record(record).map(|encoding| {
                        (encoding, ChunkData::Mapped(all.slice(at + RECORD_HEADER_BYTES..at + record.len())))
                    })
                }
                None => take_record(
                    &read_record(&*files[file].1, chunk.offset()).map_err(|_| corrupt("the file is too short"))?,
                    out,
                ),
            }
            .map_err(corrupt)?;
        }
        Ok(places)
    }

    #[cold]
    fn corruption_error(&self, chunk: SealedChunk, what: &'static str) -> Error {
        Error::CorruptChunk { file: path(&self.folder, chunk.file()), offset: u64::from(chunk.offset()), what }
    }

    /// Writes and syncs all chunks, so that chunks stored before survive power loss. After a failed sync, all later
    /// ones fail, too: then only the WAL has the samples, until the files are opened again.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        if inner.sync_failed {
            return Err(Error::io("sync", &self.folder)(std::io::Error::other(
                "an earlier sync failed; the WAL has the samples, and is read again when the process is restarted",
            )));
        }
        let Some(n) = inner.current.filter(|_| inner.unsynced) else { return Ok(()) };
        flush(&mut inner).map_err(Error::io("write", &path(&self.folder, n)))?;
        inner.unsynced = false;
        let file = inner.files[&n].file.clone();
        // The lock is released, because the sync may take long.
        drop(inner);
        let synced = file.sync().and_then(|()| self.disk.sync_dir(&self.folder));
        let mut inner = self.inner.lock();
        inner.sync_failed |= synced.is_err();
        // If two threads sync a file at once, the kernel reports an error to only one of them, which may be
        // `begin_file`.
        let synced =
            if inner.sync_failed { synced.and(Err(std::io::Error::other("another sync failed"))) } else { synced };
        synced.map_err(Error::io("sync", &path(&self.folder, n)))
    }

    /// Makes the next chunk begin a file, if the current one has at least `bytes` and is synced.
    pub(crate) fn close_file_above(&self, bytes: u64) {
        let mut inner = self.inner.lock();
        if inner.end >= bytes && inner.buffer.is_empty() && !inner.unsynced {
            inner.current = None;
        }
    }

    /// Whether a sync has failed. Then only the WAL has the chunks stored since the last successful one.
    pub(crate) fn has_failed(&self) -> bool {
        self.inner.lock().sync_failed
    }

    /// Deletes files whose chunks all end before `t`.
    pub(crate) fn remove_before(&self, t: TimestampMs) -> Result<(), Error> {
        let mut inner = self.inner.lock();
        let current = inner.current;
        let old: Vec<u32> =
            inner.files.iter().filter(|(n, f)| f.maxt < t.0 && Some(**n) != current).map(|(n, _)| *n).collect();
        for n in old {
            let p = path(&self.folder, n);
            self.disk.remove(&p).map_err(Error::io("remove", &p))?;
            inner.files.remove(&n);
        }
        Ok(())
    }

    /// Returns the memory of mapped pages to the kernel.
    pub(crate) fn drop_resident(&self) -> Result<(), Error> {
        let files: Vec<_> = self.inner.lock().files.iter().map(|(n, f)| (*n, f.file.clone())).collect();
        for (n, file) in files {
            file.drop_resident().map_err(Error::io("advise", &path(&self.folder, n)))?;
        }
        Ok(())
    }

    /// The greatest timestamp of each file, for a snapshot.
    pub(crate) fn files(&self) -> BTreeMap<u32, i64> {
        self.inner.lock().files.iter().map(|(n, f)| (*n, f.maxt)).collect()
    }
}

/// Checks a record and returns the encoding of its data.
fn check_record(record: &[u8]) -> Result<ChunkEncoding, &'static str> {
    let crc = u32::from_le_bytes(record[4..8].try_into().expect("4 bytes"));
    if crc32c::crc32c(&record[8..]) != crc {
        return Err("checksum");
    }
    ChunkEncoding::from_number(record[8]).ok_or("encoding")
}

/// Checks a record and appends its data to `out`.
fn take_record(record: &[u8], out: &mut Vec<u8>) -> Result<(ChunkEncoding, ChunkData), &'static str> {
    let encoding = check_record(record)?;
    let start = out.len();
    out.extend_from_slice(&record[RECORD_HEADER_BYTES..]);
    Ok((encoding, ChunkData::Copied(start..out.len())))
}

fn record_at(buffer: &[u8], at: usize) -> Option<&[u8]> {
    let header = buffer.get(at..)?.first_chunk()?;
    buffer[at..].get(..record_bytes(header))
}

/// Reads the record at `offset` of a file that is not mapped.
fn read_record(file: &dyn File, offset: u32) -> std::io::Result<Vec<u8>> {
    let mut header = [0; RECORD_HEADER_BYTES];
    file.read_at(&mut header, offset.into())?;
    let mut record = vec![0; record_bytes(&header)];
    file.read_at(&mut record, offset.into())?;
    Ok(record)
}

/// The length of the record with this header. It is limited to the length of a file, in case the header is corrupt.
fn record_bytes(header: &[u8; RECORD_HEADER_BYTES]) -> usize {
    let len = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    RECORD_HEADER_BYTES + usize::try_from(u64::from(len).min(FILE_BYTES)).expect("a file is mapped whole")
}

fn flush(inner: &mut Inner) -> std::io::Result<()> {
    let Some(n) = inner.current else { return Ok(()) };
    let written = inner.end - inner.buffer.len() as u64;
    inner.files[&n].file.write_at(&inner.buffer, written)?;
    inner.buffer.clear();
    inner.buffer.shrink_to(2 * BUFFER_BYTES);
    Ok(())
}

/// For fuzzing only: corrects the checksum of the record at `offset`.
pub(crate) fn with_valid_checksum(mut bytes: Vec<u8>, offset: u32) -> Vec<u8> {
    let at = offset as usize;
    let crc = record_at(&bytes, at).map(|record| crc32c::crc32c(&record[8..]));
    if let Some(crc) = crc {
        bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use disk::{RealDisk, SimDisk};

    fn read(files: &ChunkFiles, chunk: SealedChunk) -> Result<(ChunkEncoding, Vec<u8>), Error> {
        let mut out = vec![7];
        let (encoding, mut data) = files.read(&[chunk], &mut out)?.remove(0);
        let place = data.copy_to(&mut out);
        Ok((encoding, out[place].to_vec()))
    }

    #[test]
    fn a_sealed_chunk_fits_16_bytes() {
        for (mint, maxt, file, offset) in [
            (0, 0, 0, 0),
            (1_700_000_000_000, 1_700_001_800_000, 77, u32::MAX),
            (-62_135_596_800_000, -62_135_596_799_999, (1 << 24) - 1, 5),
        ] {
            let c = SealedChunk::new(mint, maxt, file, offset);
            assert_eq!((c.mint(), c.maxt(), c.file(), c.offset()), (mint, maxt, file, offset));
            assert_eq!(SealedChunk::from_bytes(c.to_bytes()), c);
        }
    }

    #[test]
    fn chunks_are_read_from_buffer_and_file() {
        let dir = std::env::temp_dir().join(format!("narthex-chunk-files-{}", std::process::id()));
        let disks: [Arc<dyn Disk>; 2] = [Arc::new(RealDisk), Arc::new(SimDisk::new())];
        for disk in disks {
            let files = ChunkFiles::open(disk.clone(), &dir, &BTreeMap::new()).unwrap();
            let data = |i: usize| vec![i as u8; 1 + i % 300];
            let refs: Vec<_> = (0..3000)
                .map(|i| files.append(i as i64, i as i64 + 5, ChunkEncoding::Xor, &data(i)).unwrap())
                .collect();
            for (i, r) in refs.iter().enumerate() {
                assert_eq!(read(&files, *r).unwrap(), (ChunkEncoding::Xor, data(i)));
            }
            files.sync().unwrap();
            files.drop_resident().unwrap();
            let again = ChunkFiles::open(disk, &dir, &files.files()).unwrap();
            assert_eq!(read(&again, refs[2999]).unwrap().1, data(2999));
            again.remove_before(TimestampMs(i64::MAX)).unwrap();
            assert!(matches!(read(&again, refs[0]), Err(Error::CorruptChunk { .. })));
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }

    /// A page behind the end of a file raises SIGBUS, as a hole does on a full tmpfs.
    #[test]
    fn a_read_touches_no_page_behind_the_last_chunk() {
        const WRITTEN_BYTES: usize = 64 << 10;
        let dir = std::env::temp_dir().join(format!("narthex-last-page-{}", std::process::id()));
        let files = ChunkFiles::open(Arc::new(RealDisk), &dir, &BTreeMap::new()).unwrap();
        files.append(1, 2, ChunkEncoding::Xor, &vec![1; WRITTEN_BYTES - 2 * RECORD_HEADER_BYTES - 3]).unwrap();
        let last = files.append(3, 4, ChunkEncoding::Xor, b"end").unwrap();
        files.sync().unwrap();
        std::fs::File::options().write(true).open(path(&dir, 1)).unwrap().set_len(WRITTEN_BYTES as u64).unwrap();
        assert_eq!(read(&files, last).unwrap().1, b"end");
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn long_chunks_are_read_back() {
        let files = ChunkFiles::open(Arc::new(SimDisk::new()), Path::new("/chunks"), &BTreeMap::new()).unwrap();
        let data: Vec<u8> = (0..3 << 20).map(|i: u32| i as u8).collect();
        let chunk = files.append(1, 2, ChunkEncoding::Histogram, &data).unwrap();
        assert!(read(&files, chunk).unwrap() == (ChunkEncoding::Histogram, data.clone()));
        files.sync().unwrap();
        assert!(read(&files, chunk).unwrap().1 == data);
    }

    #[test]
    fn no_sync_succeeds_after_a_failed_one() {
        let disk = SimDisk::new();
        let files = ChunkFiles::open(Arc::new(disk.clone()), Path::new("/chunks"), &BTreeMap::new()).unwrap();
        files.append(1, 2, ChunkEncoding::Xor, b"0123456789").unwrap();
        disk.fail_after_syncs(1);
        assert!(files.sync().is_err(), "the folder was not synced");
        disk.fail_after_syncs(u64::MAX);
        assert!(files.sync().is_err());
        files.append(3, 4, ChunkEncoding::Xor, b"0123456789").unwrap();
        assert!(files.sync().is_err());
    }

    /// A file whose failed sync is reported to another thread.
    struct SharedSyncFailure {
        file: Arc<dyn File>,
        files: std::sync::Weak<ChunkFiles>,
    }

    impl File for SharedSyncFailure {
        fn len(&self) -> std::io::Result<u64> {
            self.file.len()
        }
        fn read_at(&self, buf: &mut [u8], offset: u64) -> std::io::Result<()> {
            self.file.read_at(buf, offset)
        }
        fn write_at(&self, data: &[u8], offset: u64) -> std::io::Result<()> {
            self.file.write_at(data, offset)
        }
        fn set_len(&self, len: u64) -> std::io::Result<()> {
            self.file.set_len(len)
        }
        fn sync(&self) -> std::io::Result<()> {
            self.files.upgrade().unwrap().inner.lock().sync_failed = true;
            Ok(())
        }
    }

    #[test]
    fn syncs_fail_if_another_thread_got_the_error() {
        let files = ChunkFiles::open(Arc::new(SimDisk::new()), Path::new("/chunks"), &BTreeMap::new()).unwrap();
        let files = Arc::new(files);
        files.append(1, 2, ChunkEncoding::Xor, b"0123456789").unwrap();
        {
            let mut inner = files.inner.lock();
            let open = inner.files.get_mut(&1).unwrap();
            open.file = Arc::new(SharedSyncFailure { file: open.file.clone(), files: Arc::downgrade(&files) });
        }
        assert!(files.sync().is_err());
    }

    #[test]
    fn flipped_bits_are_detected() {
        let disk = SimDisk::new();
        let folder = Path::new("/chunks");
        let files = ChunkFiles::open(Arc::new(disk.clone()), folder, &BTreeMap::new()).unwrap();
        let chunk = files.append(1, 2, ChunkEncoding::Xor, b"0123456789").unwrap();
        files.sync().unwrap();
        for at in 0..19 {
            let f = disk.open(&path(folder, 1)).unwrap();
            let was = f.bytes(at, 1).unwrap();
            f.write_at(&[was[0] ^ 4], at).unwrap();
            assert!(read(&files, chunk).is_err(), "byte {at}");
            f.write_at(&was, at).unwrap();
        }
        read(&files, chunk).unwrap();
    }
}
