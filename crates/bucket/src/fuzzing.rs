//! Fuzz targets: objects that other software puts into the bucket.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{BlockPartitions, ExpiryTimes, Manifest, Retentions, SeriesRetentions};

/// Decodes a manifest, and checks that it is equal after encoding it again.
pub fn fuzz_manifest(bytes: &[u8]) {
    let Ok(manifest) = Manifest::read(bytes) else { return };
    assert_eq!(Manifest::read(&manifest.write()).expect("we wrote it"), manifest);
}

/// Decodes the list of a block's partitions, and checks that it is equal after encoding it again.
pub fn fuzz_partitions(bytes: &[u8]) {
    let Some(list) = serde_json::from_slice(bytes).ok().as_ref().and_then(BlockPartitions::from_json) else { return };
    assert!(list.ids().iter().all(|id| id.0 < list.count()));
    assert_eq!(BlockPartitions::from_json(&list.to_json()), Some(list));
}

/// Decodes `expired.json` and the notes of retentions, and checks that they are equal after encoding them again.
pub fn fuzz_retention(bytes: &[u8]) {
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
        let Ok(read) = serde_json::from_slice::<T>(bytes) else { return };
        let written = serde_json::to_vec(&read).expect("it is plain data");
        assert_eq!(serde_json::from_slice::<T>(&written).expect("we wrote it"), read);
    }
    check::<ExpiryTimes>(bytes);
    check::<Retentions>(bytes);
    check::<SeriesRetentions>(bytes);
}
