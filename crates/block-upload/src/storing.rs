//! Checks a block whose files have arrived, and puts it into the bucket.

use std::fs::File;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use block::{Block, BlockMeta, Compaction, LocalBlock, ThanosFile, ThanosMeta, Verified, VerifyError};
use bucket::{BegunUpload, Owner};
use model::{DurationMs, TenantId, TimestampMs};
use tracing::info;
use ulid::Ulid;

use crate::Uploads;
use crate::error::Error;
use crate::names::Held;
use crate::uploads::Upload;

/// How far a sample may be ahead of the clock.
const SAMPLE_AHEAD_MAX: DurationMs = DurationMs::mins(10);
/// Other uploads wait for a check, so it must end.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);
/// Higher levels are cut to this, so that merges can count on.
const LEVEL_MAX: u32 = 100;
/// No compactor has this name, so they remove the parts of an interrupted upload only after a day.
const HOLDER: &str = "upload";

impl Uploads {
    pub(crate) async fn store(&self, tenant: &TenantId, upload: &Upload) -> Result<(), Error> {
        let _permit = self.storing.acquire(tenant, 1).await;
        let cluster = (self.options.cluster)().ok_or(Error::NotReady)?;
        let verified = self.verify(upload).await?;
        let now = (self.options.clock)();
        if verified.last_sample > now + SAMPLE_AHEAD_MAX {
            return Err(Error::Future(verified.last_sample));
        }
        let series = verified.series_at_once;
        // Ingesters admit a quarter more, and a tenant must be able to restore its own blocks.
        let is_exceeded = |max: &u64| series > max.saturating_add(max.div_ceil(4));
        if let Some(series_max) = self.options.tenants.limits(tenant).max_series.filter(is_exceeded) {
            return Err(Error::TooManySeries { series, series_max });
        }
        let blocks = &self.options.blocks;
        let bucket = blocks.bucket();
        let held = Held::of(blocks, tenant);
        if !held.has(&upload.meta) {
            // Other uploads may have taken the room since this one began.
            self.check_retention(tenant, upload).await?;
            let meta = stored_meta(upload, &verified, &held, tenant, &cluster, now);
            let name = meta.ulid;
            write_meta(&upload.folder(), &meta)?;
            bucket.begin_upload(&cluster, name, &BegunUpload { holder: HOLDER.to_owned(), begun: now.0 }).await?;
            bucket.adopt(&upload.folder(), name).await?;
            bucket.end_upload(&cluster, name).await?;
            let samples = verified.stats.num_samples;
            info!(%tenant, block_ulid = %name, uploaded_as = %upload.meta.ulid, samples, "uploaded block stored");
        }
        Ok(blocks.refresh().await?)
    }

    async fn verify(&self, upload: &Upload) -> Result<Verified, Error> {
        let source = Arc::new(LocalBlock::new(upload.folder()));
        let thanos = ThanosMeta { files: listed_files(upload), ..ThanosMeta::default() };
        let meta = Arc::new(BlockMeta { thanos: Some(thanos), ..upload.meta.clone() });
        let memory_bytes_max = self.options.memory_bytes_max;
        let stopped = self.options.stopped.clone();
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let progress = move || {
            let is_over = *stopped.borrow() || Instant::now() > deadline;
            if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let verifying = tokio::task::spawn_blocking(move || Block::verify(source, meta, memory_bytes_max, &progress));
        match verifying.await.map_err(io::Error::other)? {
            Err(VerifyError::Stopped) if *self.options.stopped.borrow() => Err(Error::NotReady),
            verified => Ok(verified?),
        }
    }
}

/// Of the client's `meta.json`, only the range, the level and the hint about late samples are kept.
fn stored_meta(
    upload: &Upload,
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
        extensions: Some(bucket::imported_for(&Owner::Cluster(cluster.to_owned()), imported_at)),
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

fn listed_files(upload: &Upload) -> Vec<ThanosFile> {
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
