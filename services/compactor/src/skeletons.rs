//! Adds skeletons to the blocks that have none: those of earlier versions, and imported ones.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{Block, BlockFile, BlockMeta};
use compaction::{MergeError, write_skeletons};
use model::{DurationMs, TimestampMs};
use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

use crate::compactor::BucketView;
use crate::merging::StopOnDrop;
use crate::{Compactor, Error};

/// Time until a block is tried again. An attempt may read all of it, and queries only lose time meanwhile.
const RETRY_AFTER: DurationMs = DurationMs::hours(6);
/// Skeletons keep at most one in this many samples.
const BLOCK_BYTES_PER_SKELETON_BYTE: u64 = 3;

impl Compactor {
    /// Adds missing skeletons, to the newest blocks first. Starts no further block after `until`. Returns whether some
    /// are left for that reason.
    pub(crate) async fn add_skeletons(&mut self, view: &BucketView, until: TimestampMs) -> Result<bool, Error> {
        self.postponed_skeletons.retain(|_, until| view.now < *until);
        let mut due: Vec<_> = view.metas.values().filter(|meta| self.lacks_skeletons(view, meta)).collect();
        due.sort_by_key(|meta| Reverse(meta.max_time));
        for (done, meta) in due.into_iter().enumerate() {
            if done > 0 && (self.config.clock)() >= until {
                return Ok(true);
            }
            match self.add_skeletons_to(meta, view.listed[&meta.ulid].bytes).await {
                Ok(()) => info!(block_ulid = %meta.ulid, "skeletons added"),
                Err(e @ Error::Bucket(_)) => return Err(e),
                Err(e) => {
                    warn!(block_ulid = %meta.ulid, error = storage::chain(&e), "skeletons not added; long queries are slower");
                    self.postponed_skeletons.insert(meta.ulid, view.now + RETRY_AFTER);
                }
            }
        }
        Ok(false)
    }

    fn lacks_skeletons(&self, view: &BucketView, meta: &Arc<BlockMeta>) -> bool {
        meta.may_have_skeletons()
            && view.listed.get(&meta.ulid).is_some_and(|listed| listed.skeleton_bytes == 0)
            && !self.postponed_skeletons.contains_key(&meta.ulid)
            && (self.config.is_own_task)(xxh3_64(&meta.ulid.to_bytes()))
            && self.candidate(view, meta).is_some()
    }

    async fn add_skeletons_to(&self, meta: &Arc<BlockMeta>, block_bytes: u64) -> Result<(), Error> {
        self.prepare_scratch(block_bytes / BLOCK_BYTES_PER_SKELETON_BYTE)?;
        let ulid = meta.ulid;
        let path = self.config.scratch.join(BlockFile::Skeletons.to_string());
        let is_stopped = Arc::new(AtomicBool::new(false));
        let _stop_on_drop = StopOnDrop(is_stopped.clone());
        let source = self.bucket().source(ulid);
        let memory = self.bucket().merge_memory();
        let meta = meta.clone();
        let written = path.clone();
        let write = move || {
            let block = Block::open_known(source, meta).map_err(|source| MergeError::Read { block: ulid, source })?;
            let go_on =
                || if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
            write_skeletons(&block.with_memory(memory), &written, &go_on)
        };
        tokio::task::spawn_blocking(write).await??;
        self.bucket().add_skeletons(&path, ulid).await?;
        std::fs::remove_file(&path).map_err(|source| Error::Scratch { path, source })
    }
}
