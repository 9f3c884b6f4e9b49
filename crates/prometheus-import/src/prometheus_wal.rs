//! The write-ahead logs of a data directory: `wal/` with a checkpoint and segments, and `wbl/` for late samples.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use model::TimeRange;
use ulid::Ulid;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::Error;

/// Folders of a data directory that hold samples outside of blocks.
pub(crate) const FOLDERS: [&str; 3] = ["wal", "wbl", "chunks_head"];

/// Bytes at the start of each segment that are hashed to identify it. Its first records have labels and timestamps.
const FINGERPRINT_BYTES: u64 = 4 << 10;

/// The files of the WALs, each list in the order in which they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PrometheusWal {
    /// The last checkpoint, which replaces older segments, and the segments after it.
    pub(crate) segments: Vec<PathBuf>,
    pub(crate) late_segments: Vec<PathBuf>,
    pub(crate) chunk_files: Vec<PathBuf>,
    bytes: u64,
    /// Changes with every record that Prometheus writes.
    fingerprint: u128,
}

impl PrometheusWal {
    /// Finds the WALs of a data directory. `None` if there is no segment.
    pub(crate) fn find(folder: &Path) -> Result<Option<PrometheusWal>, Error> {
        let wal = folder.join(FOLDERS[0]);
        let entries = numbered(&wal, "")?;
        let checkpoint = numbered(&wal, "checkpoint.")?.pop();
        let mut segments = match &checkpoint {
            Some((_, checkpoint)) => files(checkpoint)?,
            None => Vec::new(),
        };
        let last_replaced = checkpoint.map(|(number, _)| number);
        segments.extend(entries.into_iter().filter(|(number, _)| Some(*number) > last_replaced).map(|(_, path)| path));
        let late_segments = files(&folder.join(FOLDERS[1]))?;
        let chunk_files = files(&folder.join(FOLDERS[2]))?;
        let mut hash = Xxh3::new();
        let mut bytes = 0;
        for path in segments.iter().chain(&late_segments) {
            let file = File::open(path).map_err(Error::read(path))?;
            let len = file.metadata().map_err(Error::read(path))?.len();
            let mut start = Vec::new();
            file.take(FINGERPRINT_BYTES).read_to_end(&mut start).map_err(Error::read(path))?;
            hash.update(path.strip_prefix(folder).unwrap_or(path).as_os_str().as_encoded_bytes());
            hash.update(&len.to_le_bytes());
            hash.update(&start);
            bytes += len;
        }
        let fingerprint = hash.digest128();
        Ok((bytes > 0).then_some(PrometheusWal { segments, late_segments, chunk_files, bytes, fingerprint }))
    }

    /// The size of all segments.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A name that identifies the current state of the WALs.
    pub(crate) fn name(&self) -> String {
        format!("wal-{:032x}", self.fingerprint)
    }

    /// The name of the block with the samples of `range`. It is always the same, so that a repeated import finds the
    /// blocks that it has stored before.
    pub(crate) fn block(&self, range: TimeRange) -> Ulid {
        let hash = xxh3_128(&[self.fingerprint.to_le_bytes(), i128::from(range.mint.0).to_le_bytes()].concat());
        Ulid::from_parts(u64::try_from(range.maxt.0).unwrap_or(0), hash)
    }
}

/// The number of the last segment, even if it is empty. Prometheus begins a new one at each start.
pub(crate) fn last_segment(folder: &Path) -> Result<Option<u64>, Error> {
    Ok(numbered(&folder.join(FOLDERS[0]), "")?.pop().map(|(number, _)| number))
}

/// The files whose names are numbers, in their order.
fn files(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    Ok(numbered(folder, "")?.into_iter().map(|(_, path)| path).collect())
}

/// The entries whose names are `prefix` and a number, in the order of numbers. Empty if the folder does not exist.
fn numbered(folder: &Path, prefix: &str) -> Result<Vec<(u64, PathBuf)>, Error> {
    let entries = match fs::read_dir(folder) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(Error::read(folder))?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(Error::read(folder))?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix(prefix)?.parse().ok());
        found.extend(number.map(|number| (number, path)));
    }
    found.sort_unstable();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_replaces_older_segments() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(PrometheusWal::find(folder.path()).unwrap(), None);
        let put = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path
        };
        let unused = ["wal/00000003", "wal/checkpoint.00000002/00000000", "wal/checkpoint.00000005.tmp/00000000"];
        unused.iter().for_each(|name| drop(put(name, "x")));
        let used = ["wal/checkpoint.00000003/00000000", "wal/00000004", "wal/00000010"].map(|name| put(name, "x"));
        let late = put("wbl/00000000", "");
        let wal = PrometheusWal::find(folder.path()).unwrap().unwrap();
        assert_eq!((&wal.segments[..], &wal.late_segments[..]), (&used[..], &[late][..]));
        assert_eq!(wal.bytes(), 3);
        put("wbl/00000000", "y");
        assert_ne!(PrometheusWal::find(folder.path()).unwrap().unwrap().name(), wal.name());
    }
}
