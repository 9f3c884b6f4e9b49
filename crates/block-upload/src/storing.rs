//! Checks a block whose files have arrived, and puts it into the bucket.

use std::fs::File;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use block::{Block, BlockMeta, Compaction, LocalBlock, ThanosFile, ThanosMeta, Verified, VerifyError};
use bucket::{BegunUpload, BlockPartitions, ImportOwner};
use model::{DurationMs, TenantId, TimestampMs};
use storage::chain;
use tracing::{info, warn};
use ulid::Ulid;

use crate::Uploads;
use crate::error::Error;
use crate::names::Held;
use crate::splitting::{self, Split};
use crate::uploads::BlockUpload;

/// How far a sample may be ahead of the clock.
const SAMPLE_AHEAD_MAX: DurationMs = DurationMs::mins(10);
/// Timeout for verifying a block and for splitting it. Other uploads wait for both.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);
/// Higher compaction levels are capped at this value, so that merges can still increment them.
const LEVEL_MAX: u32 = 100;
/// The holder name in the record of a begun upload. No compactor has this name, so compactors remove the remains of an
/// interrupted upload only after a day.
const HOLDER: &str = "upload";

impl Uploads {
    pub(crate) async fn store(&self, tenant: &TenantId, upload: &BlockUpload) -> Result<(), Error> {
        let _permit = self.storing.acquire(tenant, 1).await;
        let cluster = (self.options.cluster)().ok_or(Error::NotReady)?;
        let verified = self.verify(upload).await?;
        let now = (self.options.clock)();
        if verified.last_sample > now + SAMPLE_AHEAD_MAX {
            return Err(Error::Future(verified.last_sample));
        }
        let series = verified.series_at_once;
        // Ingesters admit 25 % more series than the limit, and a tenant must be able to restore its own blocks.
        let is_exceeded = |max: &u64| series > max.saturating_add(max.div_ceil(4));
        if let Some(series_max) = self.options.tenants.limits(tenant).max_series.filter(is_exceeded) {
            return Err(Error::TooManySeries { series, series_max });
        }
        let blocks = &self.options.blocks;
        let bucket = blocks.bucket();
        let held = Held::collect(blocks, tenant);
        if !held.has(&upload.meta) {
            // Other uploads may have used the space since this one began.
            self.check_retention(tenant, upload).await?;
            let meta = stored_meta(upload, &verified, &held, tenant, &cluster, now);
            for (folder, meta) in self.prepare_parts(tenant, upload, meta).await? {
                let name = meta.ulid;
                let begun = (self.options.clock)().0;
                bucket.begin_upload(&cluster, name, &BegunUpload { holder: HOLDER.to_owned(), begun }).await?;
                bucket.adopt(&folder, name).await?;
                bucket.end_upload(&cluster, name).await?;
                let samples = meta.stats.num_samples;
                info!(%tenant, block_ulid = %name, uploaded_as = %upload.meta.ulid, samples, "uploaded block stored");
            }
        }
        Ok(blocks.refresh().await?)
    }

    /// The finished blocks to store, in order, with their folders. A block that cannot be split is stored whole, which
    /// only slows queries.
    async fn prepare_parts(
        &self,
        tenant: &TenantId,
        upload: &BlockUpload,
        meta: BlockMeta,
    ) -> Result<Vec<(PathBuf, BlockMeta)>, Error> {
        write_meta(&upload.folder(), &meta)?;
        let superseded = self.options.blocks.superseded();
        let mut stored = self.options.blocks.metas();
        stored.retain(|stored| bucket::belongs(stored, tenant) && !superseded.contains_key(&stored.ulid));
        if let Some(shards) = splitting::shards(&stored, meta.range()) {
            match self.split(tenant, upload, &meta, shards).await {
                Ok(parts) if parts.is_empty() => {}
                Ok(parts) => return Ok(parts),
                Err(_) if *self.options.stopped.borrow() => return Err(Error::NotReady),
                Err(e) => {
                    warn!(%tenant, error = chain(&e), "split uploaded block failed, so it may never be merged");
                }
            }
        }
        Ok(vec![(upload.folder(), meta)])
    }

    async fn split(
        &self,
        tenant: &TenantId,
        upload: &BlockUpload,
        meta: &BlockMeta,
        shards: Vec<BlockPartitions>,
    ) -> Result<Vec<(PathBuf, BlockMeta)>, Error> {
        self.check_space(upload.bytes())?;
        let from = upload.folder();
        let to = upload.parts_folder();
        let tenant = tenant.clone();
        let meta = meta.clone();
        let memory = self.options.blocks.bucket().merge_memory();
        let progress = self.progress();
        let split = move || {
            std::fs::create_dir_all(&to)?;
            let split = Split { from: &from, meta: &meta, tenant: &tenant, to: &to, memory, progress: &progress };
            let finish = |part: BlockMeta| {
                let folder = to.join(part.ulid.to_string());
                write_meta(&folder, &part).map(|()| (folder, part))
            };
            split.run(&shards).map_err(io::Error::other)?.into_iter().map(finish).collect::<io::Result<Vec<_>>>()
        };
        Ok(tokio::task::spawn_blocking(split).await.map_err(io::Error::other)??)
    }

    /// Returns a progress callback that breaks after [`CHECK_TIMEOUT`], or when the process stops.
    fn progress(&self) -> impl Fn() -> ControlFlow<()> + use<> {
        let stopped = self.options.stopped.clone();
        let deadline = Instant::now() + CHECK_TIMEOUT;
        move || {
            let is_over = *stopped.borrow() || Instant::now() > deadline;
            if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }

    async fn verify(&self, upload: &BlockUpload) -> Result<Verified, Error> {
        let source = Arc::new(LocalBlock::new(upload.folder()));
        let thanos = ThanosMeta { files: listed_files(upload), ..ThanosMeta::default() };
        let meta = Arc::new(BlockMeta { thanos: Some(thanos), ..upload.meta.clone() });
        let memory_bytes_max = self.options.memory_bytes_max;
        let progress = self.progress();
        let verifying = tokio::task::spawn_blocking(move || Block::verify(source, meta, memory_bytes_max, &progress));
        match verifying.await.map_err(io::Error::other)? {
            Err(VerifyError::Stopped) if *self.options.stopped.borrow() => Err(Error::NotReady),
            verified => Ok(verified?),
        }
    }
}

/// Of the client's `meta.json`, only the range, the level and the hint about late samples are kept.
fn stored_meta(
    upload: &BlockUpload,
    verified: &Verified,
    held: &Held,
    tenant: &TenantId,
    cluster: &str,
    now: TimestampMs,
) -> BlockMeta {
    let sent = &upload.meta;
    let name = Ulid::from_parts(sent.ulid.timestamp_ms(), Ulid::generate().random());
    let imported_at = upload.as_of.map_or(now, |as_of| as_of.min(now));
    let thanos = ThanosMeta {
        version: 1,
        labels: [("tenant_id".to_owned(), tenant.to_string())].into(),
        source: "narthex".to_owned(),
        files: listed_files(upload),
        extensions: Some(bucket::imported_for(&ImportOwner::Cluster(cluster.to_owned()), imported_at)),
        ..ThanosMeta::default()
    };
    let compaction = Compaction {
        level: sent.compaction.level.clamp(1, LEVEL_MAX),
        sources: held.stored_sources(sent, name),
        hints: sent.compaction.hints.iter().filter(|hint| *hint == "from-out-of-order").take(1).cloned().collect(),
        ..Compaction::default()
    };
    BlockMeta {
        ulid: name,
        min_time: sent.min_time,
        // The retention of all tenants counts back from the newest block.
        max_time: if sent.max_time > now.0 { verified.last_sample.0 + 1 } else { sent.max_time },
        stats: verified.stats.clone(),
        compaction,
        version: sent.version,
        digest: sent.digest,
        thanos: Some(thanos),
    }
}

fn listed_files(upload: &BlockUpload) -> Vec<ThanosFile> {
    let mut files = upload.files.clone();
    files.insert("meta.json".to_owned(), 0);
    files.into_iter().map(|(rel_path, size_bytes)| ThanosFile { rel_path, size_bytes }).collect()
}

/// Makes the whole folder durable, because it may be moved into a bucket on this disk.
fn write_meta(folder: &Path, meta: &BlockMeta) -> io::Result<()> {
    let mut file = File::create(folder.join("meta.json"))?;
    file.write_all(&serde_json::to_vec_pretty(meta)?)?;
    file.sync_all()?;
    File::open(folder.join("chunks"))?.sync_all()?;
    File::open(folder)?.sync_all()
}
