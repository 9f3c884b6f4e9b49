//! Entry points for fuzzers: a map from disk, and a report of a node.

use cluster::{ClusterMap, Incarnation, NodeId, Replica};
use model::TimestampMs;

use crate::{map_file, wire};

/// Decodes the bytes as the file `map`, once as they are and once with the correct checksum. If that works, encoding
/// must give the same bytes.
#[doc(hidden)]
pub fn fuzz_map_file(bytes: &[u8]) {
    map_file(bytes);
    if bytes.len() > 8 {
        let mut sealed = bytes.to_vec();
        sealed[4..8].copy_from_slice(&crc32c::crc32c(&bytes[8..]).to_le_bytes());
        map_file(&sealed);
    }
}

fn map_file(bytes: &[u8]) {
    if let Ok((map, as_of)) = map_file::decode(bytes) {
        assert_eq!(map_file::encode(&map, as_of), bytes, "a map file has one encoding");
    }
}

/// Decodes the bytes as the command of a report.
#[doc(hidden)]
pub fn fuzz_report(bytes: &[u8]) {
    let Some(node) = NodeId::new("a") else { return };
    drop(wire::decode_report(&Replica { node, incarnation: Incarnation(1) }, bytes));
}

/// A map as the file `map` stores it.
#[doc(hidden)]
pub fn map_file_of(map: &ClusterMap, as_of: TimestampMs) -> Vec<u8> {
    map_file::encode(map, as_of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::held::tests::map;

    #[test]
    fn mutated_bytes_do_no_harm() {
        let filled = cluster::ClusterCommand::ReportFilled {
            group: cluster::GroupId(0),
            seen: cluster::GenerationNumber(1),
            replica: Replica { node: NodeId::new("a").unwrap(), incarnation: Incarnation(1) },
        };
        let seeds = [map_file::encode(&map(5), TimestampMs(9)), filled.encode()];
        for bytes in harness::corrupted(&seeds, 0x2545_f491_4f6c_dd1d).take(6000) {
            fuzz_map_file(&bytes);
            fuzz_report(&bytes);
        }
    }
}
