//! Rejects a block that retention would delete, or that would make retention delete other blocks.

use axum::http::HeaderMap;
use block::BlockMeta;
use model::{TenantId, TimestampMs};

use crate::Uploads;
use crate::error::Error;
use crate::uploads::BlockUpload;

/// The skeletons that the compactor adds take at most a block's size divided by this number.
const SKELETON_PARTS: u64 = 3;

/// The data loss through retention that a request accepts with the header `x-narthex-accept-retention`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcceptedLoss {
    None,
    Age,
    Any,
}

impl AcceptedLoss {
    pub(crate) fn from_headers(headers: &HeaderMap) -> AcceptedLoss {
        match headers.get("x-narthex-accept-retention").and_then(|value| value.to_str().ok()) {
            Some("age") => AcceptedLoss::Age,
            Some("any") => AcceptedLoss::Any,
            _ => AcceptedLoss::None,
        }
    }
}

impl Uploads {
    /// Checks an upload against the retention. Lists the bucket if the retention has a size limit.
    pub(crate) async fn check_retention(&self, tenant: &TenantId, upload: &BlockUpload) -> Result<(), Error> {
        let retention = (self.options.retention)(tenant.as_str());
        let end = TimestampMs(upload.meta.max_time);
        if upload.accepted == AcceptedLoss::None
            && let Some(retention) = retention.time
            && end <= (self.options.clock)() - retention
        {
            return Err(Error::Expired { end, retention });
        }
        let Some(bytes_max) = retention.bytes.filter(|_| upload.accepted != AcceptedLoss::Any) else { return Ok(()) };
        let bytes = self.stored_bytes().await?.saturating_add(with_skeletons(&upload.meta, upload.bytes()));
        if bytes > bytes_max { Err(Error::BeyondSize) } else { Ok(()) }
    }

    /// Total size of the blocks of all tenants, without superseded blocks and those marked for deletion. In an object
    /// store, blocks of other systems are excluded.
    async fn stored_bytes(&self) -> Result<u64, Error> {
        let blocks = &self.options.blocks;
        let listed = blocks.bucket().inventory().await?;
        let superseded = blocks.superseded();
        let mut bytes = 0_u64;
        for meta in blocks.all_metas() {
            let Some(objects) = listed.get(&meta.ulid).filter(|objects| !objects.has_deletion_mark) else { continue };
            let is_foreign = bucket::written_by(&meta).is_none() && bucket::import_owner(&meta).is_none();
            if superseded.contains_key(&meta.ulid) || is_foreign && blocks.bucket().is_remote() {
                continue;
            }
            let of_block =
                if objects.skeleton_bytes > 0 { objects.bytes } else { with_skeletons(&meta, objects.bytes) };
            bytes = bytes.saturating_add(of_block);
        }
        Ok(bytes)
    }
}

fn with_skeletons(meta: &BlockMeta, bytes: u64) -> u64 {
    if meta.may_have_skeletons() { bytes.saturating_add(bytes / SKELETON_PARTS) } else { bytes }
}
