//! The bucket's records of `retention_by_series`: the lists in force, and which of them was applied to a block.

use std::collections::BTreeMap;

use block::BlockMeta;
use object_store::path::Path as Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::known::{SOURCE, own_extension};
use crate::{Bucket, Error};

/// Key in the extensions of blocks that may lack expired series.
const EXPIRED_SERIES: &str = "expired_series";

/// The tenants that have a list, or had one until lately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesRetentions {
    pub tenants: BTreeMap<String, RetentionLists>,
}

/// A tenant's current and earlier lists. A series is kept as long as any of them requires.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionLists {
    pub current: Vec<RetentionEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<EarlierList>,
}

/// A list that was replaced and is still in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierList {
    pub entries: Vec<RetentionEntry>,
    /// When the list stops applying, in milliseconds since 1970.
    pub until: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionEntry {
    /// Empty for all series.
    #[serde(rename = "match")]
    pub selector: String,
    /// 0 is for ever.
    pub retention_ms: u64,
}

/// Names the series that were left out of a block because they had expired. `None` if none were.
pub fn expired_series(meta: &BlockMeta) -> Option<u64> {
    u64::from_str_radix(own_extension(meta)?.get(EXPIRED_SERIES)?.as_str()?, 16).ok()
}

/// Adds what [`expired_series`] reads to the extensions from [`crate::merged_by`].
pub fn note_expired_series(extensions: &mut Value, id: u64) {
    extensions[SOURCE][EXPIRED_SERIES] = format!("{id:016x}").into();
}

fn key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/retention-by-series.json"))
}

impl Bucket {
    /// `None` if no compactor of the cluster has seen a list.
    pub async fn series_retentions(&self, cluster: &str) -> Result<Option<SeriesRetentions>, Error> {
        self.read_json(&key(cluster)).await
    }

    pub async fn set_series_retentions(&self, cluster: &str, retentions: &SeriesRetentions) -> Result<(), Error> {
        self.write_json(&key(cluster), retentions).await
    }
}
