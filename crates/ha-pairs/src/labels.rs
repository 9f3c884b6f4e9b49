//! Finds the labels of a pair in the packed labels of a series, which are not checked yet.

use std::ops::Range;

use cluster::PairName;
use model::{DurationMs, METRIC_NAME};
use xxhash_rust::xxh3::xxh3_64;

/// How a tenant's pairs are recognised, and when they fail over.
#[derive(Clone, Copy, Debug)]
pub struct PairSettings<'a> {
    /// The labels whose values together name a pair.
    pub cluster_labels: &'a [String],
    pub replica_label: &'a str,
    /// The labels of `up` that name a site.
    pub site_labels: &'a [String],
    /// How far the owner may be behind another replica.
    pub timeout: DurationMs,
}

/// The labels of a pair within packed labels.
pub(crate) struct PairLabelMatch<'a> {
    packed: &'a [u8],
    cluster_labels: &'a [String],
    /// The value of one cluster label. Saves a second search if there are no others.
    cluster: &'a [u8],
    pub(crate) is_up: bool,
    /// Whether the metric name has a colon, which is reserved for recording rules.
    pub(crate) is_recorded: bool,
    pub(crate) replica: &'a [u8],
    /// The bytes of the replica label, name included.
    pub(crate) replica_label: Range<usize>,
}

/// `None` unless the series has a cluster label and the replica label. With two replica labels it is invalid,
/// and is left to the writer.
pub(crate) fn find<'a>(
    packed: &'a [u8],
    cluster_labels: &'a [String],
    replica_label: &str,
) -> Option<PairLabelMatch<'a>> {
    let mut rest = packed;
    let mut cluster = None;
    let mut replica = None;
    let mut metric: &[u8] = &[];
    while !rest.is_empty() {
        let start = packed.len() - rest.len();
        let name = take_text(&mut rest)?;
        let value = take_text(&mut rest)?;
        if name == METRIC_NAME.as_bytes() {
            metric = value;
        }
        if cluster_labels.iter().any(|label| name == label.as_bytes()) {
            cluster = Some(value);
        } else if name == replica_label.as_bytes()
            && replica.replace((value, start..packed.len() - rest.len())).is_some()
        {
            return None;
        }
    }
    let (replica, replica_label) = replica?;
    let [is_up, is_recorded] = [metric == b"up", metric.contains(&b':')];
    Some(PairLabelMatch { packed, cluster_labels, cluster: cluster?, is_up, is_recorded, replica, replica_label })
}

impl PairLabelMatch<'_> {
    /// Writes bytes that identify the replica within a tenant.
    pub(crate) fn write_key(&self, key: &mut Vec<u8>) {
        key.clear();
        for (_, value) in self.cluster_values() {
            key.extend_from_slice(&value.len().to_le_bytes());
            key.extend_from_slice(value);
        }
        key.extend_from_slice(self.replica);
    }

    /// Each cluster label with its value, which is empty if the series lacks the label.
    pub(crate) fn cluster_values(&self) -> impl Iterator<Item = (&String, &[u8])> {
        self.cluster_labels.iter().map(|label| match self.cluster_labels {
            [_] => (label, self.cluster),
            _ => (label, value_of(self.packed, label).unwrap_or_default()),
        })
    }

    /// The values of the cluster labels, separated by commas. `None` if one of them is invalid.
    pub(crate) fn cluster_name(&self) -> Option<PairName> {
        if let [_] = self.cluster_labels {
            return name_of(self.cluster);
        }
        let mut values = Vec::new();
        for (_, value) in self.cluster_values() {
            let text = std::str::from_utf8(value).ok().filter(|text| text.len() <= PairName::BYTES_MAX)?;
            values.push(text.replace('\\', r"\\").replace(',', r"\,"));
        }
        values.iter().any(|value| !value.is_empty()).then(|| shortened(&values.join(",")))
    }

    /// The pairs to which the replica belongs if `cluster_label` is only one label of the list.
    pub(crate) fn former_pairs(&self, replica: &PairName) -> Vec<PairName> {
        if let [_] = self.cluster_labels {
            return Vec::new();
        }
        self.cluster_values().filter_map(|(_, value)| Some(pair_of(name_of(value)?, replica))).collect()
    }
}

pub(crate) fn name_of(value: &[u8]) -> Option<PairName> {
    PairName::new(std::str::from_utf8(value).ok()?)
}

pub(crate) fn value_of<'a>(mut packed: &'a [u8], label: &str) -> Option<&'a [u8]> {
    loop {
        let name = take_text(&mut packed)?;
        let value = take_text(&mut packed)?;
        if name == label.as_bytes() {
            return Some(value);
        }
    }
}

/// Replaces the end of a name that is too long by a hash, so that different names stay different.
pub(crate) fn shortened(name: &str) -> PairName {
    PairName::new(name).unwrap_or_else(|| {
        let hash = format!("~{:016x}", xxh3_64(name.as_bytes()));
        let start = &name[..name.floor_char_boundary(PairName::BYTES_MAX - hash.len())];
        PairName::new(&format!("{start}{hash}")).expect("the name is cut to fit")
    })
}

/// The pair of a replica. The Prometheus Operator gives all shards the same cluster label, although they scrape different
/// targets. It names the pods of all but the first shard `…-shard-N-M`, so each of these shards is a pair of its own.
pub(crate) fn pair_of(cluster: PairName, replica: &PairName) -> PairName {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let numbers = replica.as_str().rsplit_once("-shard-").and_then(|(_, numbers)| numbers.split_once('-'));
    match numbers {
        Some((shard, pod)) if is_number(shard) && is_number(pod) => {
            shortened(&format!("{}/shard-{shard}", cluster.as_str()))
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
