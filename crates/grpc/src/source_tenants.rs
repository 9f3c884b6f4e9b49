//! Carries the source tenants of federated rule groups. They are not part of the record of a group, which released
//! versions read.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use proto::v1::SourceTenants;
use role_api::RulerStatus;

use crate::MESSAGE_BYTES_MAX;

/// Maximum size of all names, which share one message with the reasons of held alerts. Further groups are shown without
/// their source tenants.
const BYTES_MAX: usize = MESSAGE_BYTES_MAX / 4;
/// At most the size of an index, or of the framing of a name.
const ITEM_BYTES: usize = 8;

pub(crate) fn collect(status: &[RulerStatus]) -> Vec<SourceTenants> {
    let mut by_names = BTreeMap::<&[TenantId], Vec<u32>>::new();
    let mut bytes = 0;
    let groups = (0..).zip(status.iter().flat_map(|status| &status.groups));
    for (index, group) in groups.filter(|(_, group)| !group.source_tenants.is_empty()) {
        let names = group.source_tenants.as_slice();
        bytes += ITEM_BYTES;
        if !by_names.contains_key(names) {
            bytes += names.iter().map(|name| ITEM_BYTES + name.as_str().len()).sum::<usize>();
        }
        if bytes > BYTES_MAX {
            break;
        }
        by_names.entry(names).or_default().push(index);
    }
    let texts = |names: &[TenantId]| names.iter().map(|name| name.as_str().to_owned()).collect();
    by_names.into_iter().map(|(names, indexes)| SourceTenants { names: texts(names), indexes }).collect()
}

/// The inverse of [`collect`].
pub(crate) fn set(status: &mut [RulerStatus], sources: Vec<SourceTenants>) {
    let mut groups = Vec::from_iter(status.iter_mut().flat_map(|status| &mut status.groups));
    for SourceTenants { names, indexes } in sources {
        let names = Vec::from_iter(names.iter().filter_map(|name| TenantId::new(name)));
        for index in indexes {
            if let Some(group) = groups.get_mut(index as usize) {
                Arc::make_mut(group).source_tenants.clone_from(&names);
            }
        }
    }
}
