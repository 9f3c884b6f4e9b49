//! Members name their cluster map in their responses to reads. Up to version 0.6 it is a header:
//! `VERSION GROUP GROUP …`.

use std::sync::Arc;

use cluster::{ClusterMap, GroupId, MapVersion};
use parking_lot::Mutex;
use proto::v1::{self, ReplyFields};
use role_api::MapSummary;
use tonic::metadata::MetadataMap;

use crate::service::AdmittedCall;

const HEADER: &str = "narthex-map";

pub(crate) fn write(map: &ClusterMap, call: &mut AdmittedCall) {
    let MapSummary { version, groups, homes_widened } = MapSummary::from_map(map);
    if call.request_fields.is_some() {
        let groups = groups.iter().map(|group| group.0).collect();
        call.reply_fields.get_or_insert_default().map =
            Some(v1::MapSummary { version: version.0, groups, homes_widened: homes_widened.0 });
        return;
    }
    let text = groups.iter().fold(version.to_string(), |text, group| text + " " + &group.to_string());
    call.reply_headers.insert(HEADER, text.parse().expect("digits and spaces are a valid header"));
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

    pub(crate) fn record_header(&self, headers: &MetadataMap) {
        if let Some(summary) = headers.get(HEADER).and_then(|value| parse(value.to_str().ok()?)) {
            self.record(summary);
        }
    }

    fn record(&self, summary: MapSummary) {
        let mut newest = self.0.lock();
        if newest.as_ref().is_none_or(|newest| newest.version < summary.version) {
            *newest = Some(Arc::new(summary));
        }
    }
}

fn parse(text: &str) -> Option<MapSummary> {
    let mut words = text.split(' ');
    let version = MapVersion(words.next()?.parse().ok()?);
    let groups =
        words.take(ClusterMap::GROUPS_MAX).map(|word| word.parse().ok().map(GroupId)).collect::<Option<_>>()?;
    Some(MapSummary { version, groups, homes_widened: MapVersion(0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_valid_header_counts() {
        let newest = NewestMap::default();
        for text in ["7 0", "9 0 2", "8 0 1", "", "10 x", "11  1", "-1"] {
            let mut headers = MetadataMap::new();
            headers.insert(HEADER, text.parse().unwrap());
            newest.record_header(&headers);
        }
        newest.record_header(&MetadataMap::new());
        let expected =
            MapSummary { version: MapVersion(9), groups: vec![GroupId(0), GroupId(2)], homes_widened: MapVersion(0) };
        assert_eq!(newest.get().as_deref(), Some(&expected));
    }
}
