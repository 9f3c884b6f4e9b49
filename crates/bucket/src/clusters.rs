//! The clusters that use a bucket or have used it, and which of them have taken the place of others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::BlockMeta;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use model::TimestampMs;
use object_store::path::Path as Key;
use serde::{Deserialize, Serialize};

use crate::store::fail;
use crate::{Bucket, ClusterState, Error, written_by};

/// An operator's decision that another cluster takes the place of a lost one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// The adopting cluster.
    pub cluster: String,
    /// When it was decided, in milliseconds since 1970.
    pub time: i64,
    /// [`ClusterState::written`] of the lost cluster at that time. If it writes again, the adoption is void.
    pub state_written: Option<i64>,
    /// Whether the adopting cluster has taken over the deletions. Until then it must not merge the blocks.
    pub has_deletions: bool,
    /// Whether the adopting cluster has taken over the rule groups. They are added only once, so that a user can delete
    /// them.
    pub has_rule_groups: bool,
}

/// A cluster's objects in a bucket, other than blocks.
#[derive(Clone, Debug, Default)]
pub struct ClusterObjects {
    /// The groups of ingesters that have manifests.
    pub groups: BTreeSet<u32>,
    pub state: Option<ClusterState>,
    /// `None` if the cluster is not adopted, or the adoption is void.
    pub adoption: Option<Adoption>,
}

/// The clusters that have manifests, blocks or state in a bucket, by their ids.
#[derive(Clone, Debug, Default)]
pub struct Clusters(BTreeMap<String, ClusterObjects>);

impl Clusters {
    pub fn get(&self, cluster: &str) -> Option<&ClusterObjects> {
        self.0.get(cluster)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &ClusterObjects)> {
        self.0.iter().map(|(cluster, objects)| (cluster.as_str(), objects))
    }

    /// The cluster that has taken the place of this one, maybe through others; otherwise this one.
    pub fn successor<'a>(&'a self, cluster: &'a str) -> &'a str {
        let next = |cluster: &&'a str| Some(self.get(cluster)?.adoption.as_ref()?.cluster.as_str());
        let last = std::iter::successors(Some(cluster), next).take(self.0.len() + 1).last();
        // A cycle of adoptions has no effect.
        last.filter(|last| next(last).is_none()).unwrap_or(cluster)
    }

    /// The clusters that are not adopted.
    pub fn in_use(&self) -> BTreeSet<&str> {
        self.0.keys().map(|cluster| self.successor(cluster)).collect()
    }

    /// Whether `own` may merge and delete the blocks of `cluster`.
    pub fn is_owner(&self, own: &str, cluster: &str) -> bool {
        let adoption = self.get(cluster).and_then(|objects| objects.adoption.as_ref());
        own == cluster || self.successor(cluster) == own && adoption.is_some_and(|adoption| adoption.has_deletions)
    }

    /// Whether the bucket has manifests of `own`, and nothing of another cluster.
    pub fn is_only(&self, own: &str) -> bool {
        let has_manifests = self.get(own).is_some_and(|objects| !objects.groups.is_empty());
        has_manifests && self.0.keys().all(|cluster| self.is_owner(own, cluster))
    }
}

impl Adoption {
    /// Whether the lost cluster has shown no sign of life since the adoption. Version 0.5 does not know confirmations.
    fn follows(&self, state: &ClusterState) -> bool {
        self.state_written == Some(state.written)
            || state.changed.is_some() && self.state_written == state.changed && state.written <= self.time
    }
}

fn adoption_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/adoption.json"))
}

impl Bucket {
    /// Whether [`Bucket::clusters`] may find a cluster other than `own`. It takes one request.
    pub async fn has_other_clusters(&self, own: &str, metas: &[Arc<BlockMeta>]) -> Result<bool, Error> {
        let has_other_blocks = metas.iter().filter_map(|meta| written_by(meta)).any(|cluster| cluster != own);
        Ok(has_other_blocks || self.folders_in("closed").await?.iter().any(|cluster| cluster != own))
    }

    /// `metas` are those of the blocks in the bucket.
    #[inline(never)]
    pub fn clusters<'a>(&'a self, metas: &'a [Arc<BlockMeta>]) -> BoxFuture<'a, Result<Clusters, Error>> {
        Box::pin(async move {
            let with_blocks: BTreeSet<&str> = metas.iter().filter_map(|meta| written_by(meta)).collect();
            let mut names = self.folders_in("closed").await?;
            names.extend(with_blocks.iter().map(|cluster| (*cluster).to_owned()));
            let mut clusters = BTreeMap::new();
            for cluster in names {
                let folders = self.folders_in(&format!("closed/{cluster}")).await?;
                let groups: BTreeSet<u32> = folders.iter().filter_map(|name| name.parse().ok()).collect();
                let state = self.state(&cluster).await?;
                let adoption: Option<Adoption> = self.read_json(&adoption_key(&cluster)).await?;
                let adoption = adoption.filter(|adoption| state.as_ref().is_none_or(|state| adoption.follows(state)));
                if with_blocks.contains(cluster.as_str()) || !groups.is_empty() || state.is_some() || adoption.is_some()
                {
                    clusters.insert(cluster, ClusterObjects { groups, state, adoption });
                }
            }
            Ok(Clusters(clusters))
        })
    }

    pub async fn set_adoption(&self, lost: &str, adoption: &Adoption) -> Result<(), Error> {
        self.write_json(&adoption_key(lost), adoption).await
    }

    /// The end of the last range that a group has closed. Lists all of its manifests.
    #[inline(never)]
    pub fn closed_until<'a>(
        &'a self,
        cluster: &'a str,
        group: u32,
    ) -> BoxFuture<'a, Result<Option<TimestampMs>, Error>> {
        Box::pin(async move {
            let folder = Key::from(format!("closed/{cluster}/{group}"));
            let mut objects = self.objects().list(Some(&folder));
            let mut last: Option<i64> = None;
            while let Some(object) = objects.try_next().await.map_err(fail("list", &folder))? {
                last = last.max(object.location.filename().and_then(|name| name.strip_suffix(".json")?.parse().ok()));
            }
            let Some(start) = last else { return Ok(None) };
            Ok(self.manifest(cluster, group, start).await?.map(|manifest| TimestampMs(manifest.end)))
        })
    }

    pub(crate) async fn folders_in(&self, path: &str) -> Result<BTreeSet<String>, Error> {
        let folder = Key::from(path);
        let listed = self.objects().list_with_delimiter(Some(&folder)).await.map_err(fail("list", &folder))?;
        let below = |key: &Key| Some(key.as_ref().strip_prefix(path)?.strip_prefix('/')?.to_owned());
        let mut names: BTreeSet<String> = listed.common_prefixes.iter().filter_map(below).collect();
        // Some small servers ignore the delimiter and list every object.
        for key in listed.objects.iter().filter_map(|object| below(&object.location)) {
            if let Some((name, _)) = key.split_once('/') {
                names.insert(name.to_owned());
            }
        }
        Ok(names)
    }
}
