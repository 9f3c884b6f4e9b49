//! Finds the labels of a pair in the packed labels of a series, which are not checked yet.

use std::ops::Range;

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
