//! Manifests of closed ranges.

use serde::{Deserialize, Serialize};

/// Certifies that a range of a group is closed: its samples are in the listed blocks. Written by the replica that
/// closed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// 32 hexadecimal digits.
    pub cluster: String,
    pub group: u32,
    /// The generation at which the range was sealed.
    pub generation: u64,
    /// Start of the range, in ms.
    pub start: i64,
    /// First instant after the range, in ms.
    pub end: i64,
    /// Node, incarnation and WAL position of each replica that sealed the range.
    pub sealed: Vec<(String, u64)>,
    /// All blocks of the range; empty if it has no samples.
    pub blocks: Vec<ManifestBlock>,
    /// Tenants whose samples of the range were lost before they became blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holes: Vec<String>,
}

impl Manifest {
    pub(crate) fn read(bytes: &[u8]) -> serde_json::Result<Manifest> {
        serde_json::from_slice(bytes)
    }

    pub(crate) fn write(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("a manifest is plain data")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestBlock {
    pub ulid: String,
    pub tenant: String,
    /// Size of all its files.
    pub bytes: u64,
}

/// The result of an attempt to create a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CreateOutcome {
    /// This call created it.
    Ours,
    /// Another replica had created it before.
    Theirs(Manifest),
}
