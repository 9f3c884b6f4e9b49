//! What stores need from a bucket: a list of the blocks with their deletion marks, and manifests by name.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use ulid::Ulid;

use crate::marks::{ADOPTION_MARK, DELETION_MARK, NO_COMPACT_MARK};
use crate::{Bucket, Error, ForeignFolders, Manifest};

/// Maximum number of objects that are listed of a foreign folder: ten requests.
const FOLDER_OBJECTS_MAX: usize = 10_000;

/// The objects under the name of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockObjects {
    /// Whether there is a `meta.json`. Otherwise the block is being uploaded or deleted.
    pub is_complete: bool,
    /// Whether it is going to be deleted.
    pub has_deletion_mark: bool,
    /// Whether no compactor may merge it.
    pub has_no_compact_mark: bool,
    /// Whether it was given an owner after its import.
    pub has_adoption_mark: bool,
    /// Bytes of all files.
    pub bytes: u64,
    /// The part of `bytes` in the file `skeletons`, which `meta.json` does not list. Zero if there is no such file.
    pub skeleton_bytes: u64,
}

/// A listed block; its `meta.json` exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedBlock {
    pub ulid: Ulid,
    /// A compactor has marked it: it is going to be deleted, and another block holds its samples.
    pub marked_for_deletion: bool,
}

/// One listing of the whole bucket.
pub(crate) struct WholeListing {
    found: BTreeMap<Ulid, BlockObjects>,
    pub(crate) folders: ForeignFolders,
    pub(crate) objects: usize,
    /// Whether the keys came in order.
    pub(crate) is_ordered: bool,
}

impl WholeListing {
    pub(crate) fn complete(&self) -> impl Iterator<Item = ListedBlock> {
        let blocks = self.found.iter().filter(|(_, listed)| listed.is_complete);
        blocks.map(|(ulid, listed)| ListedBlock { ulid: *ulid, marked_for_deletion: listed.has_deletion_mark })
    }
}

impl Bucket {
    /// Everything under the names of blocks, from one listing of the whole bucket.
    pub async fn inventory(&self) -> Result<BTreeMap<Ulid, BlockObjects>, Error> {
        Ok(self.list_all().await?.found)
    }

    pub(crate) async fn list_all(&self) -> Result<WholeListing, Error> {
        let mut count = 0;
        let mut is_ordered = true;
        let mut last = Key::default();
        let mut folders = ForeignFolders::default();
        let failed = |source| Error::Store { action: "list", key: "blocks".to_owned(), source };
        let mut objects = self.all_objects().await?;
        let mut found: BTreeMap<Ulid, BlockObjects> = BTreeMap::new();
        while let Some(object) = objects.try_next().await.map_err(failed)? {
            count += 1;
            is_ordered &= std::mem::replace(&mut last, object.location.clone()) < object.location;
            folders.add(object.location.as_ref());
            let Some((folder, file)) = object.location.as_ref().split_once('/') else { continue };
            let Ok(ulid) = folder.parse::<Ulid>() else { continue };
            let listed = found.entry(ulid).or_default();
            listed.bytes += object.size;
            match file {
                "meta.json" => listed.is_complete = true,
                "skeletons" => listed.skeleton_bytes = object.size,
                DELETION_MARK => listed.has_deletion_mark = true,
                NO_COMPACT_MARK => listed.has_no_compact_mark = true,
                ADOPTION_MARK => listed.has_adoption_mark = true,
                _ => {}
            }
        }
        Ok(WholeListing { found, folders, objects: count, is_ordered })
    }

    /// All blocks, sorted by name, and the folders with blocks of others, from one listing.
    pub async fn survey(&self) -> Result<(Vec<ListedBlock>, ForeignFolders), Error> {
        let listing = self.list_all().await?;
        Ok((listing.complete().collect(), listing.folders.clone()))
    }

    /// Returns the folders among `names` that have blocks. A folder that cannot be listed is skipped, because Narthex
    /// need not have access to it.
    pub(crate) async fn foreign_folders(&self, names: &[String]) -> ForeignFolders {
        let mut folders = ForeignFolders::default();
        for name in names {
            let mut objects = self.objects().list(Some(&name.as_str().into()));
            let mut count = 0;
            while let Some(Ok(object)) = objects.next().await {
                folders.add(object.location.as_ref());
                count += 1;
                if count == FOLDER_OBJECTS_MAX {
                    folders.extend_to_now(name);
                    break;
                }
            }
        }
        folders
    }

    /// The manifest with this name. `None` if it does not exist or the name is not that of a manifest.
    pub async fn manifest_named(&self, name: &str) -> Result<Option<Manifest>, Error> {
        let Some((cluster, group, start)) = parse_name(name) else { return Ok(None) };
        self.manifest(cluster, group, start).await
    }
}

/// The parts of `closed/<cluster>/<group>/<start>.json`.
fn parse_name(name: &str) -> Option<(&str, u32, i64)> {
    let mut parts = name.strip_prefix("closed/")?.strip_suffix(".json")?.split('/');
    let cluster = parts.next()?;
    let group = parts.next()?.parse().ok()?;
    let start = parts.next()?.parse().ok()?;
    let is_canonical = parts.next().is_none() && Bucket::manifest_name(cluster, group, start) == name;
    is_canonical.then_some((cluster, group, start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn folders_of_the_volume_and_unreadable_ones_disturb_no_listing() {
        let root = tempfile::tempdir().unwrap();
        let block = Ulid(1);
        for folder in ["", ".snapshot/hourly.0"] {
            let folder = root.path().join(folder).join(block.to_string());
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("meta.json"), "{}").unwrap();
        }
        // Unlike permissions, a name that is no valid key fails a listing for root too.
        let make_unreadable = |folder: &str| {
            std::fs::create_dir_all(root.path().join(folder)).unwrap();
            std::fs::write(root.path().join(folder).join("\u{1}"), "").unwrap();
        };
        make_unreadable("lost+found");
        make_unreadable("private");
        let bucket = Bucket::local(root.path()).unwrap();
        let listed = ListedBlock { ulid: block, marked_for_deletion: false };
        assert_eq!(bucket.survey().await.unwrap(), (vec![listed], ForeignFolders::default()));
        assert_eq!(Vec::from_iter(bucket.files_by_block().await.unwrap().into_keys()), [block]);
        assert_eq!(bucket.top_folders().await.unwrap(), [block.to_string(), "private".to_owned()].into());
        make_unreadable(&block.to_string());
        assert!(bucket.inventory().await.is_err(), "a block is never listed in part");
    }

    #[test]
    fn only_names_of_manifests_are_read() {
        assert_eq!(parse_name(&Bucket::manifest_name("c", 3, -7)), Some(("c", 3, -7)));
        for name in ["", "closed/c/3/7", "closed/c/3/7/8.json", "closed/../3/7.json", "closed/c/+3/7.json", "meta.json"]
        {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }
}
