//! Opens a head from the newest snapshot that is not corrupt.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use chunkenc::XorState;
use disk::{Disk, File};
use parking_lot::{Mutex, RwLock};

use super::frames::{Fields, FrameBuffers, FrameCorruption, frame_at, header_at};
use super::index::read_index;
use super::metadata::{read_exemplars, read_metadata};
use super::partitions::read_partition;
use super::series::ReadOpen;
use super::{HAS_ENCODER_STATES, MAGIC_BYTES, RecoveredState, is_of_another_version, is_of_known_version, kind};
use crate::Error;
use crate::chunk_files::{ChunkFiles, FILES_MAX};
use crate::head::{Head, Limits};
use crate::snapshot_files::SnapshotFiles;

/// Threads that load a snapshot. Each holds the frame of one partition.
const LOADERS_MAX: usize = 8;

pub(crate) fn open(disk: Arc<dyn Disk>, folder: &Path, limits: Limits) -> Result<(Head, RecoveredState), Error> {
    let snapshots = SnapshotFiles::new(disk.clone(), folder);
    let chunks = folder.join("chunks");
    // This check comes first, because the following steps delete all files that no snapshot of this version refers
    // to.
    for (_, path) in snapshots.list()?.into_iter().chain(snapshots.list_earlier()?) {
        let file = disk.open(&path).map_err(Error::io("open", &path))?;
        if file.bytes(0, MAGIC_BYTES).is_ok_and(|start| is_of_another_version(&start)) {
            return Err(Error::Version { path });
        }
    }
    let mut corrupt_snapshots = Vec::new();
    let mut corrupt_paths = Vec::new();
    snapshots.prepare()?;
    for (position, path) in snapshots.list()?.into_iter().rev() {
        match load(&disk, &path, position, &chunks, &snapshots, limits)? {
            Ok((head, recovered)) => {
                *head.corrupt_snapshots.lock() = corrupt_paths;
                return Ok((head, RecoveredState { corrupt_snapshots, ..recovered }));
            }
            Err(what) => {
                corrupt_snapshots.push(format!("{}: {what}", path.display()));
                corrupt_paths.push(path);
            }
        }
    }
    let files = ChunkFiles::open(disk.clone(), &chunks, &BTreeMap::new())?;
    let head = empty_head(disk, snapshots, limits, files, 0);
    *head.corrupt_snapshots.lock() = corrupt_paths;
    Ok((head, RecoveredState { corrupt_snapshots, ..RecoveredState::default() }))
}

fn empty_head(disk: Arc<dyn Disk>, snapshots: SnapshotFiles, limits: Limits, files: ChunkFiles, position: u64) -> Head {
    Head {
        limits,
        disk,
        snapshots,
        snapshot_bytes: AtomicU64::new(0),
        corrupt_snapshots: Mutex::default(),
        skipped_range: Mutex::default(),
        tenants: RwLock::default(),
        files,
        apply_lock: Mutex::new(position),
        scrapes: Mutex::default(),
        isolation: crate::isolation::Isolation::default(),
        mint: AtomicI64::new(i64::MAX),
        maxt: AtomicI64::new(i64::MIN),
        appended: AtomicU64::new(0),
        usage: Mutex::default(),
        forgotten: Mutex::default(),
        limits_of: std::sync::OnceLock::new(),
        metadata_budget: std::sync::OnceLock::new(),
        dropped_metadata: AtomicU64::new(0),
        has_capacity: std::sync::OnceLock::new(),
        matches: crate::matches::MatchCache::default(),
        recent_reads: storage::RecentReads::default(),
    }
}

/// Loads a snapshot. The inner error describes the corruption.
fn load(
    disk: &Arc<dyn Disk>,
    path: &Path,
    position: u64,
    chunks: &Path,
    snapshots: &SnapshotFiles,
    limits: Limits,
) -> Result<Result<(Head, RecoveredState), FrameCorruption>, Error> {
    let file = disk.open(path).map_err(Error::io("open", path))?;
    // The read also fails if the file is shorter than the magic.
    if !file.bytes(0, MAGIC_BYTES).is_ok_and(|start| is_of_known_version(&start)) {
        return Ok(Err("it is not a snapshot of this version"));
    }
    let mut buffers = FrameBuffers::default();
    let begin = match frame_at(&*file, MAGIC_BYTES as u64, &mut buffers) {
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
    let recovered =
        RecoveredState { position, extra: begin.extra, covered: begin.covered, corrupt_snapshots: Vec::new() };
    Ok(load_frames(&head, &*file, &contents.starts[1..], begin.read_open).map(|()| (head, recovered)))
}

/// Reads and decodes the frames at `starts`, on one thread per core.
fn load_frames(head: &Head, file: &dyn File, starts: &[u64], read_open: ReadOpen) -> Result<(), FrameCorruption> {
    let next = AtomicUsize::new(0);
    let load = || {
        let mut buffers = FrameBuffers::default();
        while let Some(start) = starts.get(next.fetch_add(1, Ordering::Relaxed)) {
            let (kind, body) = frame_at(file, *start, &mut buffers)?;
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

struct Contents {
    /// The start of each frame but the last.
    starts: Vec<u64>,
    /// The chunk files that the last frame lists.
    files: BTreeMap<u32, i64>,
}

/// Checks that the last frame exists and has the correct count. Reads only headers before it.
fn list_frames(file: &dyn File) -> Result<Contents, FrameCorruption> {
    let end = file.len().map_err(|_| "its length cannot be read")?;
    let mut at = MAGIC_BYTES as u64;
    let mut starts = Vec::new();
    while at < end {
        let (len, _, kind) = header_at(file, at)?;
        if kind == kind::END {
            let mut buffers = FrameBuffers::default();
            let mut fields = Fields(frame_at(file, at, &mut buffers)?.1);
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
        kind::PARTITION => read_partition(&mut f, head, &tenant, read_open),
        kind::INDEX => read_index(&mut f, head, &tenant),
        kind::METADATA => read_metadata(&mut f, &tenant),
        kind::EXEMPLARS => read_exemplars(&mut f, &tenant, head.limits.exemplars_max),
        _ => None,
    }
}
