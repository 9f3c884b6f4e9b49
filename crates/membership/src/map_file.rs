//! The last cluster map on disk: `map` in the data directory.
//!
//! Layout, little-endian: 4 bytes of magic, the CRC32C of all that follows, the version (1 byte), the time at which the
//! control plane was known to have the map (8 bytes, milliseconds since the epoch), and the map in the layout of
//! `cluster`. The file is replaced by renaming, so it is always complete.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use cluster::ClusterMap;
use cluster::codec::{DecodeError, Decoder, Encoder};
use disk::{Disk, RealDisk};
use model::TimestampMs;

use crate::serve::MAP_BYTES_MAX;

const MAGIC: [u8; 4] = *b"NXmp";
const VERSION: u8 = 1;
/// Length of the part before the map: magic, checksum, version, time.
const HEADER_BYTES: usize = 4 + 4 + 1 + 8;

/// Why the map on disk is not used.
#[derive(Debug, thiserror::Error)]
pub enum MapFileError {
    /// The file cannot be read or written.
    #[error("cannot read or write the cluster map {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The content is not what was written. The file is only a copy, so it can be deleted.
    #[error("cluster map {path} is corrupt")]
    Corrupt {
        path: PathBuf,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// The file with a node's last map.
#[derive(Clone, Debug)]
pub struct MapFile(PathBuf);

impl MapFile {
    /// The file `map` of a data directory.
    pub fn in_directory(storage: &Path) -> MapFile {
        MapFile(storage.join("map"))
    }

    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// The map, and the time at which the control plane was known to have it. `None` if there is no file.
    pub fn load(&self) -> Result<Option<(ClusterMap, TimestampMs)>, MapFileError> {
        let io = |source| MapFileError::Io { path: self.0.clone(), source };
        let file = match File::open(&self.0) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(io(e)),
        };
        let mut bytes = Vec::new();
        let bytes_max = (MAP_BYTES_MAX + HEADER_BYTES + 1) as u64;
        file.take(bytes_max).read_to_end(&mut bytes).map_err(io)?;
        match decode(&bytes) {
            Ok(read) => Ok(Some(read)),
            Err(source) => Err(MapFileError::Corrupt { path: self.0.clone(), source }),
        }
    }

    /// Replaces the map. It is durable when this returns.
    pub fn save(&self, map: &ClusterMap, as_of: TimestampMs) -> Result<(), MapFileError> {
        RealDisk
            .replace(&self.0, &encode(map, as_of))
            .map_err(|source| MapFileError::Io { path: self.0.clone(), source })
    }
}

pub(crate) fn encode(map: &ClusterMap, as_of: TimestampMs) -> Vec<u8> {
    let mut e = Encoder::new(VERSION);
    e.i64(as_of.0);
    e.rest(&map.encode());
    let body = e.finish();
    [&MAGIC[..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
}

pub(crate) fn decode(bytes: &[u8]) -> Result<(ClusterMap, TimestampMs), Box<dyn std::error::Error + Send + Sync>> {
    let Some((head, body)) = bytes.split_at_checked(8) else { return Err("the file ends within its header".into()) };
    if head[..4] != MAGIC {
        return Err("the file does not start like a cluster map".into());
    }
    if crc32c::crc32c(body).to_le_bytes() != head[4..] {
        return Err("the checksum does not match".into());
    }
    let read = |body| -> Result<(ClusterMap, TimestampMs), DecodeError> {
        let mut d = Decoder::new(body, "map file", VERSION)?;
        let as_of = TimestampMs(d.i64()?);
        Ok((ClusterMap::decode(d.rest())?, as_of))
    };
    Ok(read(body)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::held::tests::map;

    #[test]
    fn what_was_saved_is_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let file = MapFile::in_directory(dir.path());
        assert!(file.load().unwrap().is_none());
        for version in [3, 4] {
            file.save(&map(version), TimestampMs(77)).unwrap();
            let (loaded, as_of) = file.load().unwrap().unwrap();
            assert_eq!((loaded, as_of), (map(version), TimestampMs(77)));
        }
    }

    #[test]
    fn a_corrupt_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = MapFile::in_directory(dir.path());
        file.save(&map(3), TimestampMs(77)).unwrap();
        let good = fs::read(dir.path().join("map")).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(dir.path().join("map"), &bad).unwrap();
            assert!(matches!(file.load(), Err(MapFileError::Corrupt { .. })), "byte {at}");
            fs::write(dir.path().join("map"), &good[..at]).unwrap();
            assert!(matches!(file.load(), Err(MapFileError::Corrupt { .. })), "truncated at {at}");
        }
    }
}
