//! Estimates the memory that the status of rules takes on its way to a querier.

use std::collections::BTreeMap;

use role_api::RulerStatus;

/// A group, rule or alert without its texts: in a reply, and in memory, where a map takes over 500 bytes.
const ENCODED_ITEM_BYTES: usize = 96;
const DECODED_ITEM_BYTES: usize = 800;

/// Copies of a reply that exist at once while it is encoded, or decoded.
pub(crate) const COPIES: usize = 3;

pub(crate) fn encoded_bytes(status: &[RulerStatus]) -> usize {
    bytes(status, ENCODED_ITEM_BYTES)
}

pub(crate) fn decoded_bytes(status: &[RulerStatus]) -> usize {
    bytes(status, DECODED_ITEM_BYTES)
}

fn bytes(status: &[RulerStatus], item_bytes: usize) -> usize {
    let of_map =
        |map: &BTreeMap<String, String>| map.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
    let mut bytes = 0;
    for group in status.iter().flat_map(|tenant| &tenant.groups) {
        bytes += item_bytes + group.file.len() + group.name.len();
        for rule in &group.rules {
            bytes += item_bytes + rule.name.len() + rule.query.len() + of_map(&rule.labels);
            bytes += rule.last_error.as_ref().map_or(0, String::len);
            bytes += rule.empty_selectors.iter().map(|empty| empty.selector.len()).sum::<usize>();
            let reasons = rule.diagnosis.iter().flat_map(|diagnosis| &diagnosis.reasons);
            bytes += reasons.map(|reason| item_bytes + reason.text.len()).sum::<usize>();
            let Some(alerting) = &rule.alerting else { continue };
            bytes += of_map(&alerting.annotations);
            for alert in &alerting.alerts {
                bytes += item_bytes + alert.labels.as_packed().len() + of_map(&alert.annotations);
            }
        }
    }
    bytes
}
