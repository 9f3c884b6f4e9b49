//! The retention that each node of a cluster is configured with.

use std::collections::BTreeMap;

use cluster::NodeId;
use futures::TryStreamExt;
use object_store::ObjectMeta;
use object_store::path::Path as Key;
use serde::{Deserialize, Serialize};

use crate::store::fail;
use crate::{Bucket, Error};

/// The file `closed/<cluster>/nodes/<node>.json`. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRetention {
    pub time_ms: Option<i64>,
    pub bytes: Option<u64>,
}

/// The files from the last read, each with its ETag.
pub(crate) type ReadRetentions = BTreeMap<Key, (String, NodeRetention)>;

impl Bucket {
    /// Reads the retention of each node. A corrupt file sets no limit.
    pub async fn node_retentions(&self, cluster: &str) -> Result<BTreeMap<NodeId, NodeRetention>, Error> {
        self.ensure_binding().await?;
        let folder = Key::from(format!("closed/{cluster}/nodes"));
        let listed: Vec<_> = self.objects().list(Some(&folder)).try_collect().await.map_err(fail("list", &folder))?;
        let before = self.read_retentions.lock().clone();
        let mut read = ReadRetentions::new();
        let mut found = BTreeMap::new();
        for ObjectMeta { location: key, e_tag, .. } in listed {
            let Some(node) = key.filename().and_then(|name| NodeId::new(name.strip_suffix(".json")?)) else { continue };
            // A local folder derives ETags from modification time and size, which can stay the same after a change.
            let tag = e_tag.filter(|_| self.is_remote());
            let retention = match before.get(&key).filter(|(known, _)| Some(known) == tag.as_ref()) {
                Some((_, retention)) => *retention,
                None => match self.read_json(&key).await {
                    Err(Error::Json { .. }) => NodeRetention::default(),
                    Err(e) => return Err(e),
                    Ok(None) => continue,
                    Ok(Some(retention)) => retention,
                },
            };
            found.insert(node, retention);
            if let Some(tag) = tag {
                read.insert(key, (tag, retention));
            }
        }
        *self.read_retentions.lock() = read;
        Ok(found)
    }

    pub async fn set_node_retention(
        &self,
        cluster: &str,
        node: &NodeId,
        retention: NodeRetention,
    ) -> Result<(), Error> {
        self.write_json(&key(cluster, node), &retention).await
    }

    pub async fn remove_node_retention(&self, cluster: &str, node: &NodeId) -> Result<(), Error> {
        self.remove(&key(cluster, node)).await
    }
}

fn key(cluster: &str, node: &NodeId) -> Key {
    Key::from(format!("closed/{cluster}/nodes/{node}.json"))
}
