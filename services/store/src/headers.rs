//! The index headers of blocks, in a local folder.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use block::{Block, BlockSource, HeaderError, IndexHeader, ReadError};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;
use tracing::warn;
use ulid::Ulid;

/// Time between warnings about headers that cannot be stored. On a full disk, each block that is opened fails.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct Headers {
    folder: PathBuf,
    created: Counter,
    failures: Mutex<Failures>,
}

/// Headers that could not be stored.
#[derive(Default)]
struct Failures {
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl Headers {
    pub(crate) fn new(folder: PathBuf, created: Counter) -> Headers {
        Headers { folder, created, failures: Mutex::default() }
    }

    /// Opens a block with its header, or without one if it cannot be stored. Blocks the thread.
    pub(crate) fn open_block(&self, ulid: Ulid, source: Arc<dyn BlockSource>) -> Result<Block, ReadError> {
        let path = self.path(ulid);
        match self.open_with_header(source.clone(), &path) {
            Ok(block) => return Ok(block),
            // The cache may have received corrupt bytes, and passed them on to the header.
            Err(HeaderError::Block(e)) if source.has_cache() && e.class() == storage::ErrorClass::Corrupt => {
                source.discard_cached();
                drop(std::fs::remove_file(path));
            }
            Err(HeaderError::Block(e)) => return Err(e),
            Err(e) => {
                if let Some(blocks) = self.failures.lock().add(Instant::now()) {
                    warn!(
                        blocks,
                        error = storage::chain(&e),
                        "index header could not be stored; the block is read without it"
                    );
                }
            }
        }
        open_without_header(source)
    }

    /// The blocks that have a header.
    pub(crate) fn stored(&self) -> Vec<Ulid> {
        let entries = std::fs::read_dir(&self.folder).into_iter().flatten();
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
    }

    pub(crate) fn remove(&self, ulid: Ulid) {
        match std::fs::remove_file(self.path(ulid)) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                warn!(block_ulid = %ulid, error = %e, "index header could not be removed");
            }
            _ => {}
        }
    }

    /// Opens a block with its header. Creates the header if it is missing or corrupt.
    fn open_with_header(&self, source: Arc<dyn BlockSource>, path: &Path) -> Result<Block, HeaderError> {
        if let Ok(header) = IndexHeader::open(path, source.clone()) {
            return Ok(header.into_block()?);
        }
        IndexHeader::write(&*source, path)?;
        self.created.inc();
        Ok(IndexHeader::open(path, source)?.into_block()?)
    }

    fn path(&self, ulid: Ulid) -> PathBuf {
        self.folder.join(ulid.to_string())
    }
}

/// Blocks the thread.
pub(crate) fn open_without_header(source: Arc<dyn BlockSource>) -> Result<Block, ReadError> {
    let meta = Arc::new(Block::read_meta(&*source)?);
    Block::open_known(source, meta)
}

impl Failures {
    /// Counts a failure. If a warning is due, returns the number since the last one.
    fn add(&mut self, now: Instant) -> Option<u64> {
        self.unlogged += 1;
        if self.logged_at.is_some_and(|at| now < at + WARNING_INTERVAL) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_logged_every_ten_minutes_with_the_number_of_blocks() {
        let mut failures = Failures::default();
        let start = Instant::now();
        let logged = [0, 1, 599, 600, 601].map(|seconds| failures.add(start + Duration::from_secs(seconds)));
        assert_eq!(logged, [Some(1), None, None, Some(3), None]);
    }
}
