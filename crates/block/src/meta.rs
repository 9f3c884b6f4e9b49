//! `meta.json`: Prometheus' fields, and Thanos' in the section `thanos`.

use std::collections::BTreeMap;

use model::{TimeRange, TimestampMs};
use serde::{Deserialize, Deserializer, Serialize};
use ulid::Ulid;

use crate::{BlockFile, Digest, Format, ReadError};

/// Version of the section `thanos`.
pub(crate) const META_VERSION: u32 = 1;

/// The content of `meta.json`. Unknown fields are ignored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockMeta {
    /// Name of the block and its directory.
    #[serde(with = "ulid_text")]
    pub ulid: Ulid,
    /// First instant of the range, in milliseconds.
    pub min_time: i64,
    /// First instant after the range, in milliseconds.
    pub max_time: i64,
    #[serde(default)]
    pub stats: BlockStats,
    #[serde(default)]
    pub compaction: Compaction,
    /// See [`Format::version`].
    pub version: u32,
    /// Digest of the samples that were merged into the block. Set if the block or one of its parents is a Parquet
    /// block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// Absent in blocks that Prometheus wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thanos: Option<ThanosMeta>,
}

impl BlockMeta {
    pub fn parse(bytes: &[u8]) -> Result<BlockMeta, ReadError> {
        let meta: BlockMeta = serde_json::from_slice(bytes).map_err(ReadError::Meta)?;
        if meta.version != meta.format().version() {
            return Err(ReadError::UnknownVersion { file: BlockFile::Meta, version: meta.version });
        }
        if let Some(thanos) = meta.thanos.as_ref().filter(|thanos| thanos.version > META_VERSION) {
            return Err(ReadError::UnknownVersion { file: BlockFile::Meta, version: thanos.version });
        }
        Ok(meta)
    }

    pub fn format(&self) -> Format {
        Format::from_version(self.version).unwrap_or_default()
    }

    /// The size of a file in bytes, if `meta.json` contains it.
    pub fn size_of(&self, file: BlockFile) -> Option<u64> {
        let files = &self.thanos.as_ref()?.files;
        let path = file.to_string();
        files.iter().find(|known| known.rel_path == path && known.size_bytes > 0).map(|known| known.size_bytes)
    }

    /// Returns this `meta.json` with the statistics, version and digest of `written`, a rewritten copy of this block.
    /// Name, range and origin stay.
    #[must_use]
    pub fn with_files_of(&self, written: &BlockMeta) -> BlockMeta {
        BlockMeta { stats: written.stats.clone(), version: written.version, digest: written.digest, ..self.clone() }
    }

    /// The time range of the samples.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(TimestampMs(self.min_time), TimestampMs(self.max_time))
    }
}

/// Numbers of samples, series and others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BlockStats {
    #[serde(skip_serializing_if = "is_zero")]
    pub num_samples: u64,
    /// Absent in blocks that older software wrote.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_float_samples: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_histogram_samples: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_series: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_chunks: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_tombstones: u64,
}

/// How a block was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compaction {
    /// 1 for a block that was written from the head.
    pub level: u32,
    /// The blocks of level 1 whose samples are in this block. A block of level 1 lists itself.
    #[serde(with = "ulid_texts", skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<Ulid>,
    /// The compaction found no samples, so the block can be deleted.
    #[serde(skip_serializing_if = "is_false")]
    pub deletable: bool,
    /// The blocks that were merged into this one.
    #[serde(deserialize_with = "or_empty", skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<BlockParent>,
    #[serde(skip_serializing_if = "is_false")]
    pub failed: bool,
    /// Such as `from-out-of-order`.
    #[serde(deserialize_with = "or_empty", skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockParent {
    #[serde(with = "ulid_text")]
    pub ulid: Ulid,
    /// First instant of its range, in milliseconds.
    pub min_time: i64,
    /// First instant after its range, in milliseconds.
    pub max_time: i64,
}

/// The section `thanos`. Source: Thanos `pkg/block/metadata`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosMeta {
    /// 1, or 0 if the writer was old.
    #[serde(skip_serializing_if = "is_zero_u32")]
    pub version: u32,
    /// Labels that Thanos adds to every series.
    #[serde(deserialize_with = "or_empty")]
    pub labels: BTreeMap<String, String>,
    pub downsample: Downsample,
    /// The component that uploaded the block.
    pub source: String,
    /// All files, sorted by path. `meta.json` has no size here.
    #[serde(deserialize_with = "or_empty", skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<ThanosFile>,
    /// Maximum sizes, which help readers to choose the size of their reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index_stats: Option<IndexStats>,
    /// Additional data from the software that wrote the block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extensions: Option<serde_json::Value>,
}

/// Resolution of the samples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Downsample {
    /// Milliseconds between aggregates; 0 for raw samples.
    pub resolution: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosFile {
    pub rel_path: String,
    /// Size in bytes; 0 if unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub size_bytes: u64,
}

/// Maximum sizes of entries in the block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexStats {
    #[serde(skip_serializing_if = "is_zero")]
    pub series_max_size: u64,
    /// Includes header and checksum of the chunk.
    #[serde(skip_serializing_if = "is_zero")]
    pub chunk_max_size: u64,
}

/// Go writes a map or a list without entries as `null`.
fn or_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(n: &u64) -> bool {
    *n == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero_u32(n: &u32) -> bool {
    *n == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_false(b: &bool) -> bool {
    !*b
}

/// Encodes ULIDs as strings.
mod ulid_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use ulid::Ulid;

    pub(super) fn serialize<S: Serializer>(ulid: &Ulid, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(ulid)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Ulid, D::Error> {
        Ulid::from_string(&String::deserialize(from)?).map_err(D::Error::custom)
    }
}

mod ulid_texts {
    use serde::{Deserializer, Serializer, de::Error};
    use ulid::Ulid;

    pub(super) fn serialize<S: Serializer>(ulids: &[Ulid], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ulids.iter().map(ToString::to_string))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Ulid>, D::Error> {
        let texts: Vec<String> = super::or_empty(from)?;
        texts.iter().map(|t| Ulid::from_string(t).map_err(D::Error::custom)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_map_and_list_may_be_null() {
        let text = r#"{"ulid": "01DJPFF3NKPJSTXRTVQ0HSSJJA", "minTime": 0, "maxTime": 1, "version": 1,
            "compaction": {"sources": null, "parents": null, "hints": null},
            "thanos": {"labels": null, "files": null, "extensions": null}}"#;
        let meta = BlockMeta::parse(text.as_bytes()).unwrap();
        assert_eq!((meta.compaction, meta.thanos), (Compaction::default(), Some(ThanosMeta::default())));
    }
}
