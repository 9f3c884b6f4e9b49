//! Which cluster may merge and delete imported blocks.

use std::collections::BTreeSet;

use bucket::{Blocks, Bucket, Owner};
use cluster::ClusterId;

use crate::ImportError;

/// Gives the imported blocks that have no owner to `cluster`, or else to the one that uses the bucket. Returns their
/// number.
pub async fn adopt(bucket: Bucket, cluster: Option<ClusterId>) -> Result<usize, ImportError> {
    let blocks = Blocks::new(bucket);
    blocks.refresh().await?;
    let owner = owner(&blocks, cluster)?;
    let mut adopted = 0;
    for meta in blocks.metas().iter().filter(|meta| bucket::import_owner(meta) == Some(Owner::Nobody)) {
        if blocks.bucket().adopted_by(meta.ulid).await? == Owner::Nobody {
            blocks.bucket().mark_adopted(meta.ulid, &owner).await?;
            adopted += 1;
        }
    }
    Ok(adopted)
}

/// The cluster that is named, or that has written to the bucket. Any, if none has yet.
pub(crate) fn owner(blocks: &Blocks, named: Option<ClusterId>) -> Result<Owner, ImportError> {
    if let Some(cluster) = named {
        return Ok(Owner::Cluster(cluster.to_string()));
    }
    let mut clusters: BTreeSet<String> =
        blocks.metas().iter().filter_map(|meta| bucket::written_by(meta)).map(str::to_owned).collect();
    if clusters.len() > 1 {
        return Err(ImportError::SeveralClusters(clusters.into_iter().collect()));
    }
    Ok(clusters.pop_first().map_or(Owner::AnyCluster, Owner::Cluster))
}
