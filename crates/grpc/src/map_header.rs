//! Members name their cluster map in a header of their answers to reads: `VERSION GROUP GROUP …`. Older nodes send none,
//! and ignore it.

use std::sync::Arc;

use cluster::{ClusterMap, GroupId, MapVersion};
use parking_lot::Mutex;
use role_api::MapSummary;
use tonic::metadata::MetadataMap;

const HEADER: &str = "narthex-map";

pub(crate) fn write(map: &ClusterMap, headers: &mut MetadataMap) {
    let MapSummary { version, groups } = MapSummary::of(map);
    let text = groups.iter().fold(version.to_string(), |text, group| text + " " + &group.to_string());
    headers.insert(HEADER, text.parse().expect("digits and spaces are a valid header"));
}

/// The newest map that any member has named. The lock guards a pointer.
#[derive(Default)]
pub(crate) struct NewestMap(Mutex<Option<Arc<MapSummary>>>);

impl NewestMap {
    pub(crate) fn get(&self) -> Option<Arc<MapSummary>> {
        self.0.lock().clone()
    }

    /// Takes in the headers of an answer.
    pub(crate) fn record(&self, headers: &MetadataMap) {
        let Some(summary) = headers.get(HEADER).and_then(|value| parse(value.to_str().ok()?)) else { return };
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
    Some(MapSummary { version, groups })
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
            newest.record(&headers);
        }
        newest.record(&MetadataMap::new());
        let expected = MapSummary { version: MapVersion(9), groups: vec![GroupId(0), GroupId(2)] };
        assert_eq!(newest.get().as_deref(), Some(&expected));
    }
}
