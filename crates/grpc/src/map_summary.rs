//! Members name their cluster map in their responses to reads.

use std::sync::Arc;

use cluster::{ClusterMap, GroupId, MapVersion};
use parking_lot::Mutex;
use proto::v1::{self, ReplyFields};
use role_api::MapSummary;

use crate::service::AdmittedCall;

pub(crate) fn write(map: &ClusterMap, call: &mut AdmittedCall) {
    let MapSummary { version, groups, homes_widened } = MapSummary::from_map(map);
    let groups = groups.iter().map(|group| group.0).collect();
    call.reply_fields.get_or_insert_default().map =
        Some(v1::MapSummary { version: version.0, groups, homes_widened: homes_widened.0 });
}

/// The newest map that any member has named. The lock guards a pointer.
#[derive(Default)]
pub(crate) struct NewestMap(Mutex<Option<Arc<MapSummary>>>);

impl NewestMap {
    pub(crate) fn get(&self) -> Option<Arc<MapSummary>> {
        self.0.lock().clone()
    }

    pub(crate) fn record_fields(&self, fields: Option<&ReplyFields>) {
        if let Some(map) = fields.and_then(|fields| fields.map.as_ref()) {
            let groups = map.groups.iter().copied().take(ClusterMap::GROUPS_MAX).map(GroupId).collect();
            let homes_widened = MapVersion(map.homes_widened);
            self.record(MapSummary { version: MapVersion(map.version), groups, homes_widened });
        }
    }

    fn record(&self, summary: MapSummary) {
        let mut newest = self.0.lock();
        if newest.as_ref().is_none_or(|newest| newest.version < summary.version) {
            *newest = Some(Arc::new(summary));
        }
    }
}
