//! Finds the labels of a pair in the packed labels of a series, which are not checked yet.

use std::ops::Range;

use cluster::PairName;
use model::DurationMs;

/// How a tenant's pairs are recognised, and when they fail over.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    pub cluster_label: &'a str,
    pub replica_label: &'a str,
    /// How far the owner may be behind another replica.
    pub timeout: DurationMs,
}

/// The labels of a pair within packed labels.
pub(crate) struct PairLabelMatch<'a> {
    pub(crate) cluster: &'a [u8],
    pub(crate) replica: &'a [u8],
    /// The bytes of the replica label, name included.
    pub(crate) replica_label: Range<usize>,
}

/// `None` unless the series has both labels. With two replica labels it is invalid, and is left to the writer.
pub(crate) fn find<'a>(packed: &'a [u8], cluster_label: &str, replica_label: &str) -> Option<PairLabelMatch<'a>> {
    let mut rest = packed;
    let mut cluster = None;
    let mut replica = None;
    while !rest.is_empty() {
        let start = packed.len() - rest.len();
        let name = take_text(&mut rest)?;
        let value = take_text(&mut rest)?;
        if name == cluster_label.as_bytes() {
            cluster = Some(value);
        } else if name == replica_label.as_bytes()
            && replica.replace((value, start..packed.len() - rest.len())).is_some()
        {
            return None;
        }
    }
    let (replica, replica_label) = replica?;
    Some(PairLabelMatch { cluster: cluster?, replica, replica_label })
}

impl PairLabelMatch<'_> {
    /// Writes bytes that identify the replica within a tenant.
    pub(crate) fn write_key(&self, key: &mut Vec<u8>) {
        key.clear();
        key.extend_from_slice(&self.cluster.len().to_le_bytes());
        key.extend_from_slice(self.cluster);
        key.extend_from_slice(self.replica);
    }
}

/// The pair of a replica. The Prometheus Operator gives all shards the same cluster label, although they scrape different
/// targets. It names the pods of all but the first shard `…-shard-N-M`, so each of these shards is a pair of its own.
pub(crate) fn pair_of(cluster: PairName, replica: &PairName) -> PairName {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let numbers = replica.as_str().rsplit_once("-shard-").and_then(|(_, numbers)| numbers.split_once('-'));
    match numbers {
        Some((shard, pod)) if is_number(shard) && is_number(pod) => {
            PairName::new(&format!("{}/shard-{shard}", cluster.as_str())).unwrap_or(cluster)
        }
        _ => cluster,
    }
}

fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut len = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        len |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return rest.split_off(..len);
        }
    }
    None
}
