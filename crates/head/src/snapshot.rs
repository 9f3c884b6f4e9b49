//! Snapshots, from which a restart begins instead of reading the whole log.
//!
//! ```text
//! file      = "NTXSNAP1" · frame*                     `chunks/snapshots/<position, 20 digits>`; two are kept
//! frame     = len u32 · crc32c u32 · kind u8 · body     (the checksum covers kind and body)
//!   0 begin     = position u64 · partition_count u32 · extra_len u32 · extra · mint i64 · maxt i64
//!                 · file_count u32 · (chunk file u32 · maxt i64)* · covered u64 · flags u8
//!                 (older snapshots lack the last one or two)
//!   1 partition = tenant · partition u32 · applied u64 · series_count u32 · series* · histograms
//!   2 metadata  = tenant · count u32 · (type u8 · name · help · unit)*
//!   3 exemplars = tenant · count u32 · (id u128 · labels · timestamp i64 · value f64 · labels)*
//!   4 end       = frame_count u32 · file_count u32 · (chunk file u32 · maxt i64)*   (no files in older snapshots)
//! series    = id u128 · labels · dropped u32 · sealed_count u32 · sealed chunk * · open chunk · late_count u32
//!             · (sealed chunk of late samples)* · late_sample_count u32 · (timestamp i64 · value f64)*
//! histograms = nothing (if there are none, and in older snapshots)
//!             | count u32 · (place of the series u32 · encoding u8 · open chunk)*
//!               · (place of a series that had histograms, but has no open chunk of them u32)*   (none in older snapshots)
//! tenant, labels, name, help, unit, open chunk = len u32 · bytes
//! ```
//!
//! With flag 1, open chunks of floats end with the state of their encoder, so that loading does not decode them. Older
//! programs ignore the flags and all bytes after the last sample.
//!
//! Partitions are written one after the other, each with its own position. A replay skips what each contains. Sealed
//! chunks are referred to, not copied. Files created while the snapshot is written are listed at its end. `extra` is
//! the state of the snapshot's owner at `position`, and its peers had the log up to `covered`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use chunkenc::XorState;
use disk::{Disk, File};
use model::{Exemplar, Labels, Metadata, MetricType, PackedLabels, PartitionId, SeriesId, TenantId, TimestampMs};
use parking_lot::{Mutex, RwLock};
use storage::ChunkEncoding;
use storage::values::OpenHistograms;

use crate::chunk_files::{ChunkFiles, FILES_MAX, SealedChunk};
use crate::head::{Head, Limits};
use crate::series::{CHUNK_ALIGN_MS, CHUNK_SAMPLES_MAX, MemSeries, Rare, SAMPLE_BYTES_MAX};
use crate::snapshot_files::SnapshotFiles;
use crate::tenant::{Index, Tenant};
use crate::usage::Usage;
use crate::{Error, partition::Partition};

const MAGIC: &[u8; 8] = b"NTXSNAP1";
/// The part of the magic that all versions share. A digit follows.
const MAGIC_NAME: &[u8] = MAGIC.split_at(7).0;
const FRAME_HEADER_BYTES: usize = 9;
/// The id and the six lengths and counts of a series.
const SERIES_BYTES_MIN: usize = 16 + 6 * 4;
const HAS_ENCODER_STATES: u8 = 1;
/// Threads that load a snapshot. Each holds the frame of one partition.
const LOADERS_MAX: usize = 8;

mod kind {
    pub(super) const BEGIN: u8 = 0;
    pub(super) const PARTITION: u8 = 1;
    pub(super) const METADATA: u8 = 2;
    pub(super) const EXEMPLARS: u8 = 3;
    pub(super) const END: u8 = 4;
}

/// The state from which a head was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredState {
    /// The log is needed from the position after this one.
    pub position: u64,
    /// The owner's state at `position`; empty without a snapshot.
    pub extra: Vec<u8>,
    /// The owner's peers need no record of the log up to this position; 0 if that is not known.
    pub covered: u64,
    /// Damaged snapshots that were skipped, with the reason.
    pub damaged: Vec<String>,
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).expect("far below 4 GiB").to_le_bytes());
    out.extend_from_slice(bytes);
}

fn put_count(out: &mut Vec<u8>, n: usize) {
    out.extend_from_slice(&u32::try_from(n).expect("far below 2^32").to_le_bytes());
}

fn put_frame_header(out: &mut Vec<u8>, kind: u8, body: &[u8]) {
    put_count(out, body.len() + 1);
    out.extend_from_slice(&crc32c::crc32c_append(crc32c::crc32c(&[kind]), body).to_le_bytes());
    out.push(kind);
}

struct Writer {
    file: Arc<dyn File>,
    path: PathBuf,
    at: u64,
    frames: u32,
}

impl Writer {
    fn frame(&mut self, kind: u8, body: &[u8]) -> Result<(), Error> {
        let mut header = Vec::with_capacity(FRAME_HEADER_BYTES);
        put_frame_header(&mut header, kind, body);
        self.frames += 1;
        self.write(&header)?;
        self.write(body)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_at(bytes, self.at).map_err(Error::io("write", &self.path))?;
        self.at += bytes.len() as u64;
        Ok(())
    }

    /// Writes the frames of a tenant's partitions.
    fn partitions(&mut self, id: &TenantId, tenant: &Tenant, count: u32, body: &mut Vec<u8>) -> Result<(), Error> {
        let begin = |body: &mut Vec<u8>, partition: PartitionId| {
            body.clear();
            put_bytes(body, id.as_str().as_bytes());
            body.extend_from_slice(&partition.0.to_le_bytes());
            body.extend_from_slice(&tenant.applied(partition).to_le_bytes());
        };
        let Some(all) = tenant.lock_shared() else {
            for partition in 0..count {
                let index = tenant.lock(partition);
                begin(body, PartitionId(partition));
                put_series(body, &index, (0..).take(index.ids().len()));
                drop(index);
                self.frame(kind::PARTITION, body)?;
            }
            return Ok(());
        };
        let mut refs = vec![Vec::new(); count as usize];
        (0..).zip(all.ids()).for_each(|(r, id)| refs[id.partition(count).0 as usize].push(r));
        // These frames are small, so they are written together.
        let mut frames = Vec::new();
        for (partition, refs) in (0..).map(PartitionId).zip(refs) {
            if !refs.is_empty() || tenant.applied(partition) > 0 {
                begin(body, partition);
                put_series(body, &all, refs.iter().copied());
                put_frame_header(&mut frames, kind::PARTITION, body);
                frames.extend_from_slice(body);
                self.frames += 1;
            }
        }
        drop(all);
        self.write(&frames)
    }
}

impl Head {
    /// Writes a snapshot of everything applied so far, and deletes all but the newest two. Calls `extra` while no
    /// batch is applied. Returns the position from which the log is needed, whichever of the kept snapshots a restart
    /// can use. `covered` is returned in [`RecoveredState`].
    pub fn write_snapshot(&self, covered: u64, extra: impl FnOnce() -> Vec<u8>) -> Result<u64, Error> {
        let (position, extra) = {
            let gate = self.gate.lock();
            (*gate, extra())
        };
        // A snapshot is worthless without the chunks that it refers to, so these are synced first.
        self.files.sync()?;
        let mut damaged = self.damaged_snapshots.lock();
        while let Some(path) = damaged.last() {
            self.disk.remove(path).map_err(Error::io("remove", path))?;
            damaged.pop();
        }
        drop(damaged);
        let path = self.snapshots.path(position);
        let unfinished = path.with_extension("tmp");
        let file = self.disk.create(&unfinished).map_err(Error::io("create", &unfinished))?;
        let mut w = Writer { file, path: unfinished.clone(), at: 0, frames: 0 };
        let mut finish = || {
            self.write_frames(&mut w, position, covered, &extra)?;
            self.files.sync()?;
            w.file.sync().map_err(Error::io("sync", &unfinished))?;
            self.disk.rename(&unfinished, &path).map_err(Error::io("rename", &unfinished))
        };
        // The unfinished file must not occupy space that the log needs. If it cannot be deleted, the next start
        // deletes it.
        finish().inspect_err(|_| drop(self.disk.remove(&unfinished)))?;
        self.snapshot_bytes.store(w.at, Ordering::Relaxed);
        self.snapshots.commit(&path)
    }

    /// Size of the snapshot that was last written or loaded; 0 without one.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    fn write_frames(&self, w: &mut Writer, position: u64, covered: u64, extra: &[u8]) -> Result<(), Error> {
        w.file.write_at(MAGIC, 0).map_err(Error::io("write", &w.path))?;
        w.at = MAGIC.len() as u64;
        let mut body = Vec::new();
        body.extend_from_slice(&position.to_le_bytes());
        body.extend_from_slice(&self.limits.partition_count.to_le_bytes());
        put_bytes(&mut body, extra);
        body.extend_from_slice(&self.mint.load(Ordering::Relaxed).to_le_bytes());
        body.extend_from_slice(&self.maxt.load(Ordering::Relaxed).to_le_bytes());
        put_files(&mut body, &self.files.files());
        body.extend_from_slice(&covered.to_le_bytes());
        body.push(HAS_ENCODER_STATES);
        w.frame(kind::BEGIN, &body)?;
        for (id, tenant) in self.all_tenants() {
            w.partitions(&id, &tenant, self.limits.partition_count, &mut body)?;
            body.clear();
            put_metadata(&mut body, &id, tenant.metadata.lock().by_name());
            w.frame(kind::METADATA, &body)?;
            body.clear();
            put_exemplars(&mut body, &id, &tenant);
            w.frame(kind::EXEMPLARS, &body)?;
        }
        body.clear();
        body.extend_from_slice(&w.frames.to_le_bytes());
        // Partitions written last may refer to chunks that were sealed meanwhile.
        put_files(&mut body, &self.files.files());
        w.frame(kind::END, &body)
    }

    /// Whether only the log has some of the samples, because syncing sealed chunks failed.
    pub fn needs_log(&self) -> bool {
        self.files.has_failed()
    }

    /// Deletes chunk files that end before `t`. The older of the kept snapshots must no longer refer to them.
    pub fn remove_chunk_files_before(&self, t: TimestampMs) -> Result<(), Error> {
        self.files.remove_before(t)
    }
}

fn put_files(out: &mut Vec<u8>, files: &BTreeMap<u32, i64>) {
    put_count(out, files.len());
    for (n, maxt) in files {
        out.extend_from_slice(&n.to_le_bytes());
        out.extend_from_slice(&maxt.to_le_bytes());
    }
}

fn put_series(out: &mut Vec<u8>, partition: &Partition, refs: impl Iterator<Item = u32> + Clone) {
    put_count(out, refs.clone().count());
    let mut packed = Vec::new();
    for r in refs.clone() {
        let id = partition.ids()[r as usize];
        let s = partition.get(r);
        out.extend_from_slice(&id.0.to_le_bytes());
        put_bytes(out, partition.postings().pack(r, &mut packed).as_bytes());
        out.extend_from_slice(&s.dropped.to_le_bytes());
        put_count(out, s.sealed.len());
        s.sealed.iter().for_each(|c| out.extend_from_slice(&c.to_bytes()));
        put_count(out, s.open.saved_bytes(partition.open_chunk(r)));
        s.open.save(partition.open_chunk(r), out);
        let nothing = Rare::default();
        let late = s.rare.as_deref().unwrap_or(&nothing);
        put_count(out, late.chunks.len());
        late.chunks.iter().for_each(|c| out.extend_from_slice(&c.to_bytes()));
        put_count(out, late.samples.len());
        for (t, v) in &late.samples {
            out.extend_from_slice(&t.to_le_bytes());
            out.extend_from_slice(&v.to_bits().to_le_bytes());
        }
    }
    put_open_histograms(out, partition, refs);
}

fn put_open_histograms(out: &mut Vec<u8>, partition: &Partition, refs: impl Iterator<Item = u32> + Clone) {
    let all = || refs.clone().enumerate().filter_map(|(place, r)| Some((place, partition.get(r).open_histograms()?)));
    let count = all().count();
    let has_earlier = |s: &MemSeries| s.had_histograms && s.open_histograms().is_none();
    let earlier: Vec<_> = refs.clone().enumerate().filter(|(_, r)| has_earlier(partition.get(*r))).collect();
    if count == 0 && earlier.is_empty() {
        return;
    }
    put_count(out, count);
    for (place, open) in all() {
        put_count(out, place);
        out.push(if open.encoding() == ChunkEncoding::FloatHistogram { 3 } else { 2 });
        put_bytes(out, open.bytes());
    }
    earlier.into_iter().for_each(|(place, _)| put_count(out, place));
}

fn put_metadata(out: &mut Vec<u8>, tenant: &TenantId, metadata: &BTreeMap<String, Metadata>) {
    put_bytes(out, tenant.as_str().as_bytes());
    put_count(out, metadata.len());
    for (name, m) in metadata {
        let known = TYPES.iter().position(|t| *t == m.metric_type);
        out.push(u8::try_from(known.unwrap_or(0)).expect("eight types"));
        for text in [name, &m.help, &m.unit] {
            put_bytes(out, text.as_bytes());
        }
    }
}

const TYPES: [MetricType; 8] = [
    MetricType::Unknown,
    MetricType::Counter,
    MetricType::Gauge,
    MetricType::Histogram,
    MetricType::GaugeHistogram,
    MetricType::Summary,
    MetricType::Info,
    MetricType::StateSet,
];

fn put_exemplars(out: &mut Vec<u8>, id: &TenantId, tenant: &Tenant) {
    let ring = tenant.exemplars.lock();
    put_bytes(out, id.as_str().as_bytes());
    put_count(out, ring.len());
    for (series, labels, e) in ring.iter() {
        out.extend_from_slice(&series.0.to_le_bytes());
        put_bytes(out, labels.as_packed());
        out.extend_from_slice(&e.timestamp.map_or(0, |t| t.0).to_le_bytes());
        out.extend_from_slice(&e.value.to_bits().to_le_bytes());
        put_bytes(out, e.labels.as_packed());
    }
}

pub(crate) fn open(disk: Arc<dyn Disk>, folder: &Path, limits: Limits) -> Result<(Head, RecoveredState), Error> {
    let snapshots = SnapshotFiles::new(disk.clone(), folder);
    let chunks = folder.join("chunks");
    // This check comes first, because the following steps delete all files that no snapshot of this version refers
    // to.
    for (_, path) in snapshots.list()?.into_iter().chain(snapshots.list_earlier()?) {
        let file = disk.open(&path).map_err(Error::io("open", &path))?;
        if file.bytes(0, MAGIC.len()).is_ok_and(|start| is_of_another_version(&start)) {
            return Err(Error::Version { path });
        }
    }
    let mut damaged = Vec::new();
    let mut damaged_paths = Vec::new();
    snapshots.prepare()?;
    for (position, path) in snapshots.list()?.into_iter().rev() {
        match load(&disk, &path, position, &chunks, &snapshots, limits)? {
            Ok((head, recovered)) => {
                *head.damaged_snapshots.lock() = damaged_paths;
                return Ok((head, RecoveredState { damaged, ..recovered }));
            }
            Err(what) => {
                damaged.push(format!("{}: {what}", path.display()));
                damaged_paths.push(path);
            }
        }
    }
    let files = ChunkFiles::open(disk.clone(), &chunks, &BTreeMap::new())?;
    let head = empty_head(disk, snapshots, limits, files, 0);
    *head.damaged_snapshots.lock() = damaged_paths;
    Ok((head, RecoveredState { damaged, ..RecoveredState::default() }))
}

/// Whether a file starts like a snapshot of another version.
pub(crate) fn is_of_another_version(file: &[u8]) -> bool {
    let version = file.strip_prefix(MAGIC_NAME).and_then(<[u8]>::first);
    version.is_some_and(u8::is_ascii_digit) && !file.starts_with(MAGIC)
}

fn empty_head(disk: Arc<dyn Disk>, snapshots: SnapshotFiles, limits: Limits, files: ChunkFiles, position: u64) -> Head {
    Head {
        limits,
        disk,
        snapshots,
        snapshot_bytes: AtomicU64::new(0),
        damaged_snapshots: Mutex::default(),
        tenants: RwLock::default(),
        files,
        gate: Mutex::new(position),
        mint: AtomicI64::new(i64::MAX),
        maxt: AtomicI64::new(i64::MIN),
        appended: AtomicU64::new(0),
        usage: Mutex::default(),
        forgotten: Mutex::default(),
        limits_of: std::sync::OnceLock::new(),
        metadata_budget: std::sync::OnceLock::new(),
        dropped_metadata: AtomicU64::new(0),
        has_room: std::sync::OnceLock::new(),
        matches: crate::matches::MatchCache::default(),
        recent_reads: storage::RecentReads::default(),
    }
}

/// Reads fields from the front of a frame. Returns `None` if it ends too early.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }
    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }
    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
    fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }
    fn id(&mut self) -> Option<SeriesId> {
        self.array().map(|b| SeriesId(u128::from_le_bytes(b)))
    }
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let n = usize::try_from(self.u32()?).ok()?;
        let (head, rest) = self.0.split_at_checked(n)?;
        self.0 = rest;
        Some(head)
    }
    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }
    fn tenant(&mut self) -> Option<TenantId> {
        TenantId::new(self.text()?)
    }
    fn packed(&mut self) -> Option<PackedLabels<'a>> {
        PackedLabels::check(self.bytes()?)
    }
    fn labels(&mut self) -> Option<Labels> {
        self.packed().map(PackedLabels::to_labels)
    }
}

type Damage = &'static str;

/// Loads a snapshot. The inner error describes the damage.
fn load(
    disk: &Arc<dyn Disk>,
    path: &Path,
    position: u64,
    chunks: &Path,
    snapshots: &SnapshotFiles,
    limits: Limits,
) -> Result<Result<(Head, RecoveredState), Damage>, Error> {
    let file = disk.open(path).map_err(Error::io("open", path))?;
    // The read also fails if the file is shorter than the magic.
    if !file.bytes(0, MAGIC.len()).is_ok_and(|start| start[..] == MAGIC[..]) {
        return Ok(Err("it is not a snapshot of this version"));
    }
    let mut buffer = Vec::new();
    let begin = match frame_at(&*file, MAGIC.len() as u64, &mut buffer) {
        Ok((kind::BEGIN, body)) => body,
        Ok(_) => return Ok(Err("its first frame is missing")),
        Err(what) => return Ok(Err(what)),
    };
    let Some(begin) = read_begin(begin) else { return Ok(Err("its first frame is malformed")) };
    if begin.position != position {
        return Ok(Err("its position differs from its name"));
    }
    if begin.partition_count != limits.partition_count {
        return Ok(Err("it has another number of partitions"));
    }
    // The whole file is checked first, because opening chunk files deletes those that the snapshot does not refer to.
    let mut referred = begin.files;
    let contents = match list_frames(&*file) {
        Ok(contents) => contents,
        Err(what) => return Ok(Err(what)),
    };
    for (n, maxt) in contents.files {
        referred.entry(n).and_modify(|known| *known = maxt.max(*known)).or_insert(maxt);
    }
    let files = ChunkFiles::open(disk.clone(), chunks, &referred)?;
    let head = empty_head(disk.clone(), snapshots.clone(), limits, files, begin.position);
    head.snapshot_bytes.store(file.len().map_err(Error::io("read", path))?, Ordering::Relaxed);
    head.mint.store(begin.mint, Ordering::Relaxed);
    head.maxt.store(begin.maxt, Ordering::Relaxed);
    let recovered = RecoveredState { position, extra: begin.extra, covered: begin.covered, damaged: Vec::new() };
    Ok(load_frames(&head, &*file, &contents.starts[1..], begin.read_open).map(|()| (head, recovered)))
}

/// Reads and decodes the frames at `starts`, on one thread per core.
fn load_frames(head: &Head, file: &dyn File, starts: &[u64], read_open: ReadOpen) -> Result<(), Damage> {
    let next = AtomicUsize::new(0);
    let load = || {
        let mut buffer = Vec::new();
        while let Some(start) = starts.get(next.fetch_add(1, Ordering::Relaxed)) {
            let (kind, body) = frame_at(file, *start, &mut buffer)?;
            read_frame(head, kind, body, read_open).ok_or("a frame is malformed")?;
        }
        Ok(())
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(LOADERS_MAX);
    std::thread::scope(|scope| {
        let loaders: Vec<_> = (0..threads).map(|_| scope.spawn(load)).collect();
        loaders.into_iter().try_for_each(|loader| loader.join().expect("decoding does not panic"))
    })
}

/// The length of the frame at `start` without length and checksum, its checksum, and its kind.
fn header_at(file: &dyn File, start: u64) -> Result<(u32, u32, u8), Damage> {
    let header = file.bytes(start, FRAME_HEADER_BYTES).map_err(|_| "it ends too early")?;
    let mut fields = Fields(&header);
    Ok((fields.u32().unwrap_or(0), fields.u32().unwrap_or(0), header[8]))
}

/// Reads the frame at `start` into `buffer`, and checks it. Returns its kind and body.
fn frame_at<'a>(file: &dyn File, start: u64, buffer: &'a mut Vec<u8>) -> Result<(u8, &'a [u8]), Damage> {
    let (len, crc, kind) = header_at(file, start)?;
    let end = file.len().map_err(|_| "its length cannot be read")?;
    if len == 0 || start + 8 + u64::from(len) > end {
        return Err("it ends too early");
    }
    buffer.reserve_exact((len as usize).saturating_sub(buffer.len()));
    buffer.resize(len as usize, 0);
    file.read_at(buffer, start + 8).map_err(|_| "it cannot be read")?;
    if crc32c::crc32c(buffer) != crc {
        return Err("a checksum is wrong");
    }
    Ok((kind, &buffer[1..]))
}

struct Contents {
    /// The start of each frame but the last.
    starts: Vec<u64>,
    /// The chunk files that the last frame lists.
    files: BTreeMap<u32, i64>,
}

/// Checks that the last frame exists and has the correct count. Reads only headers before it.
fn list_frames(file: &dyn File) -> Result<Contents, Damage> {
    let end = file.len().map_err(|_| "its length cannot be read")?;
    let mut at = MAGIC.len() as u64;
    let mut starts = Vec::new();
    while at < end {
        let (len, _, kind) = header_at(file, at)?;
        if kind == kind::END {
            let mut buffer = Vec::new();
            let mut fields = Fields(frame_at(file, at, &mut buffer)?.1);
            if fields.u32().map(|count| count as usize) != Some(starts.len()) {
                return Err("frames are missing");
            }
            let files = if fields.0.is_empty() { Some(BTreeMap::new()) } else { read_files(&mut fields) };
            return Ok(Contents { starts, files: files.ok_or("its last frame is malformed")? });
        }
        starts.push(at);
        at += 8 + u64::from(len);
    }
    Err("its last frame is missing")
}

/// Reads an open chunk of floats, which may need the buffer.
type ReadOpen = for<'a> fn(&'a [u8], &'a mut Vec<u8>) -> Option<(XorState, &'a [u8])>;

struct Begin {
    position: u64,
    partition_count: u32,
    extra: Vec<u8>,
    mint: i64,
    maxt: i64,
    files: BTreeMap<u32, i64>,
    covered: u64,
    read_open: ReadOpen,
}

fn read_begin(body: &[u8]) -> Option<Begin> {
    let mut f = Fields(body);
    let position = f.u64()?;
    let partition_count = f.u32()?;
    let extra = f.bytes()?.to_vec();
    let mint = f.i64()?;
    let maxt = f.i64()?;
    let files = read_files(&mut f)?;
    let covered = f.u64().unwrap_or(0);
    let has_states = f.array().is_some_and(|[flags]| flags & HAS_ENCODER_STATES != 0);
    let read_open: ReadOpen = if has_states {
        |saved, _| XorState::resume(saved)
    } else {
        |encoded, buffer| Some((XorState::decode(encoded, buffer).ok()?, buffer))
    };
    Some(Begin { position, partition_count, extra, mint, maxt, files, covered, read_open })
}

fn read_files(f: &mut Fields<'_>) -> Option<BTreeMap<u32, i64>> {
    let mut files = BTreeMap::new();
    for _ in 0..f.u32()? {
        let n = f.u32()?;
        if n >= FILES_MAX {
            return None;
        }
        files.insert(n, f.i64()?);
    }
    Some(files)
}

fn read_frame(head: &Head, kind: u8, body: &[u8], read_open: ReadOpen) -> Option<()> {
    let mut f = Fields(body);
    let tenant = head.tenant_or_new(&f.tenant()?);
    match kind {
        kind::PARTITION => {
            let p = PartitionId(f.u32()?);
            let applied = f.u64()?;
            let count = f.u32()? as usize;
            tenant.split_for(count);
            let mut partition = tenant.get(p)?;
            tenant.set_applied(p, applied);
            let first = partition.series().len();
            let mut usage = tenant.usage.lock().empty_like();
            read_series(&mut f, count, read_open, &mut partition, &mut usage)?;
            tenant.usage.lock().merge(&usage);
            head.usage.lock().merge(&usage);
            let chunks = |s: &MemSeries| {
                let late = s.rare.iter().flat_map(|late| &late.chunks).map(|c| c.file()).max();
                s.sealed.iter().map(|c| c.file()).max().max(late)
            };
            if let Some(file) = partition.series()[first..].iter().filter_map(chunks).max() {
                head.files.number_files_after(file);
            }
            Some(())
        }
        kind::METADATA => {
            let mut metadata = tenant.metadata.lock();
            for _ in 0..f.u32()? {
                let [code] = f.array()?;
                let metric_type = *TYPES.get(usize::from(code))?;
                let name = f.text()?.to_owned();
                let help = f.text()?.to_owned();
                let unit = f.text()?.to_owned();
                metadata.insert(name, Metadata { metric_type, help, unit }, usize::MAX);
            }
            Some(())
        }
        kind::EXEMPLARS => {
            let mut ring = tenant.exemplars.lock();
            for _ in 0..f.u32()? {
                let id = f.id()?;
                let labels = f.labels()?;
                let t = f.i64()?;
                let bits = f.u64()?;
                let timestamp = Some(TimestampMs(t));
                let value = f64::from_bits(bits);
                let exemplar = Exemplar { labels: f.labels()?, value, timestamp };
                ring.add(id, &labels, exemplar, head.limits.exemplars_max);
            }
            Some(())
        }
        _ => None,
    }
}

/// Adds the series of a frame to an index, which may have those of other partitions.
fn read_series(
    f: &mut Fields<'_>,
    count: usize,
    read_open: ReadOpen,
    partition: &mut Index<'_>,
    usage: &mut Usage,
) -> Option<()> {
    let first = u32::try_from(partition.series().len()).ok()?;
    if first == 0 {
        // The frame contains them, so its length limits the allocation.
        partition.reserve(count.min(f.0.len() / SERIES_BYTES_MIN));
    }
    let mut buffer = Vec::new();
    for _ in 0..count {
        let id = f.id()?;
        let labels = f.packed()?;
        let dropped = f.u32()?;
        let sealed = read_sealed(f)?.into();
        let (open, open_chunk) = read_open(f.bytes()?, &mut buffer)?;
        let mut s = MemSeries { open, sealed, dropped, ..MemSeries::default() };
        if !can_be_continued(&open, open_chunk) || s.dropped > u32::MAX / 2 {
            return None;
        }
        let chunks = read_sealed(f)?;
        let mut samples = Vec::new();
        for _ in 0..f.u32()? {
            samples.push((f.i64()?, f64::from_bits(f.u64()?)));
        }
        if !(chunks.is_empty() && samples.is_empty()) {
            s.rare = Some(Box::new(Rare { open: None, chunks, samples }));
        }
        usage.add(partition.scope.partition_of(id), labels);
        partition.insert(id, labels, s, open_chunk);
    }
    if !f.0.is_empty() {
        read_open_histograms(f, partition, first)?;
    }
    Some(())
}

/// Checks what appending and sealing rely on.
fn can_be_continued(open: &XorState, chunk: &[u8]) -> bool {
    let Some((first, (last, _))) = open.first_timestamp(chunk).zip(open.last()) else { return true };
    first <= last
        && first.div_euclid(CHUNK_ALIGN_MS) == last.div_euclid(CHUNK_ALIGN_MS)
        && open.sample_count() <= CHUNK_SAMPLES_MAX
        && chunk.len() <= usize::from(open.sample_count()) * SAMPLE_BYTES_MAX
}

fn read_open_histograms(f: &mut Fields<'_>, partition: &mut Partition, first: u32) -> Option<()> {
    for _ in 0..f.u32()? {
        let place = first.checked_add(f.u32()?)?;
        let [code] = f.array()?;
        let encoding = match code {
            2 => ChunkEncoding::Histogram,
            3 => ChunkEncoding::FloatHistogram,
            _ => return None,
        };
        let open = OpenHistograms::from_bytes(encoding, f.bytes()?)?;
        partition.series_at(place)?.rare.get_or_insert_default().open = Some(open);
        partition.note_histograms(place)?;
    }
    while !f.0.is_empty() {
        partition.note_histograms(first.checked_add(f.u32()?)?)?;
    }
    Some(())
}

fn read_sealed(f: &mut Fields<'_>) -> Option<Vec<SealedChunk>> {
    let n = usize::try_from(f.u32()?).ok()?;
    // The frame contains them, so its length limits the allocation.
    let mut sealed = Vec::with_capacity(n.min(f.0.len() / 16));
    for _ in 0..n {
        sealed.push(SealedChunk::from_bytes(f.array()?));
    }
    Some(sealed)
}

/// For fuzzing only: corrects the checksums of all frames.
pub(crate) fn with_valid_checksums(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut at = MAGIC.len();
    while let Some(len) = bytes.get(at..at + 4) {
        let len = u32::from_le_bytes(len.try_into().expect("4 bytes")) as usize;
        let Some(body) = bytes.get(at + 8..at + 8 + len) else { break };
        let crc = crc32c::crc32c(body);
        bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
        at += 8 + len;
    }
    bytes
}
