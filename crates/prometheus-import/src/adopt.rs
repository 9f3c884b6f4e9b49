//! Which cluster may merge and delete imported blocks, and those of a lost cluster.

use block::Format;
use bucket::{Adoption, Blocks, Bucket, ClusterState, ImportOwner};
use cluster::ClusterId;
use model::{TimeRange, TimestampMs, date};

use crate::ImportError;

/// Why a cluster is not adopted.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    #[error("--from-cluster and --cluster name the same cluster")]
    Same,
    #[error("the bucket has nothing of the cluster {cluster}; it has data of: {}", known.join(", "))]
    Unknown { cluster: String, known: Vec<String> },
    #[error(
        "the cluster {cluster} seems to run: it wrote to the bucket at {}. If it is gone, try again after {}",
        date::format(*written),
        date::format(*written + ClusterState::FRESH_FOR)
    )]
    Running { cluster: String, written: TimestampMs },
    #[error("the cluster {cluster} was adopted by {by}; name that one instead")]
    Replaced { cluster: String, by: String },
    #[error(
        "the cluster {lost} has Parquet blocks that need the feature compact-formats, which {successor} has not enabled. \
         Try again a minute after its status shows the feature"
    )]
    Format { lost: String, successor: String },
}

/// What [`adopt_cluster`] has given to another cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct AdoptedCluster {
    pub blocks: usize,
    /// The time range of the adopted blocks' samples.
    pub range: Option<TimeRange>,
    /// The numbers of deletions and of stored rule groups. `None` if the bucket has no state of the cluster.
    pub state: Option<(usize, usize)>,
    /// Whether the bucket has anything of the new cluster. If not, its id may be mistyped.
    pub knows_successor: bool,
}

/// Gives the imported blocks that have no owner to `cluster`, or else to the one that uses the bucket. Returns their
/// number.
pub async fn adopt(bucket: Bucket, cluster: Option<ClusterId>) -> Result<usize, ImportError> {
    let blocks = Blocks::new(bucket);
    blocks.refresh().await?;
    let owner = owner(&blocks, cluster).await?;
    let mut adopted = 0;
    for meta in blocks.metas() {
        let Some(named @ (ImportOwner::Nobody | ImportOwner::AnyCluster)) = bucket::import_owner(&meta) else {
            continue;
        };
        let before = match blocks.bucket().adopted_by(meta.ulid).await? {
            ImportOwner::Nobody => named,
            marked @ (ImportOwner::AnyCluster | ImportOwner::Cluster(_)) => marked,
        };
        if !matches!(before, ImportOwner::Cluster(_)) && before != owner {
            blocks.bucket().mark_adopted(meta.ulid, &owner).await?;
            adopted += 1;
        }
    }
    Ok(adopted)
}

/// Lets `successor` take the place of a cluster that is lost. Its compactor does the rest.
pub async fn adopt_cluster(
    bucket: Bucket,
    lost: ClusterId,
    successor: ClusterId,
    now: TimestampMs,
) -> Result<AdoptedCluster, AdoptError> {
    if lost == successor {
        return Err(AdoptError::Same);
    }
    let lost = lost.to_string();
    let successor = successor.to_string();
    let blocks = Blocks::new(bucket);
    blocks.refresh().await?;
    let metas = blocks.all_metas();
    let clusters = blocks.bucket().clusters(&metas).await?;
    let Some(objects) = clusters.get(&lost) else {
        let known = clusters.iter().map(|(cluster, _)| cluster.to_owned()).collect();
        return Err(AdoptError::Unknown { cluster: lost, known });
    };
    if clusters.successor(&successor) != successor {
        return Err(AdoptError::Replaced { by: clusters.successor(&successor).to_owned(), cluster: successor });
    }
    let knows_successor = clusters.get(&successor).is_some();
    let is_adopted = |by: &str| by == lost || clusters.successor(by) == lost;
    let adopted = metas.iter().filter(|meta| bucket::written_by(meta).is_some_and(is_adopted));
    let holder = clusters.successor(&lost);
    if holder != successor {
        // An earlier adoption can be corrected if it named a cluster that the bucket does not know.
        if holder != lost && clusters.get(holder).is_some() {
            return Err(AdoptError::Replaced { by: holder.to_owned(), cluster: lost });
        }
        let state = objects.state.as_ref();
        if let Some(state) = state.filter(|state| state.is_fresh(now)) {
            return Err(AdoptError::Running { cluster: lost, written: TimestampMs(state.written) });
        }
        // A cluster without a state is new, and enables all features in its first seconds.
        let successor_state = clusters.get(&successor).and_then(|objects| objects.state.as_ref());
        let lacks_feature = successor_state.is_some_and(|state| !state.compact_formats);
        if lacks_feature && adopted.clone().any(|meta| meta.format() == Format::CompactParquet) {
            return Err(AdoptError::Format { lost: lost.clone(), successor });
        }
        let adoption = Adoption {
            cluster: successor,
            time: now.0,
            state_written: state.map(|state| state.changed.unwrap_or(state.written)),
            has_deletions: state.is_none_or(|state| state.deletions.is_empty()),
            has_rule_groups: state.is_none_or(|state| state.rule_groups.is_empty()),
        };
        blocks.bucket().set_adoption(&lost, &adoption).await?;
    }
    let ranges: Vec<TimeRange> = adopted.map(|meta| meta.range()).collect();
    Ok(AdoptedCluster {
        blocks: ranges.len(),
        range: ranges.into_iter().reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt))),
        state: objects.state.as_ref().map(|state| (state.deletions.len(), state.rule_groups.len())),
        knows_successor,
    })
}

/// The cluster that is named, or that has manifests, blocks or state in the bucket. Any, if none has yet.
pub(crate) async fn owner(blocks: &Blocks, named: Option<ClusterId>) -> Result<ImportOwner, ImportError> {
    if let Some(cluster) = named {
        return Ok(ImportOwner::Cluster(cluster.to_string()));
    }
    let clusters = blocks.bucket().clusters(&blocks.metas()).await?;
    let mut in_use: Vec<String> = clusters.in_use().into_iter().map(str::to_owned).collect();
    if in_use.len() > 1 {
        return Err(ImportError::SeveralClusters(in_use));
    }
    Ok(in_use.pop().map_or(ImportOwner::AnyCluster, ImportOwner::Cluster))
}
