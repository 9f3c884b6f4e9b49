//! The objects that a compactor writes beside blocks: marks on blocks that are going to be deleted, and records of
//! uploads in progress.

use std::path::Path;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, PutPayload};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::folder::LONG_TIMEOUT;
use crate::store::fail;
use crate::{Bucket, Error, ImportOwner};

/// Name of the mark within a block.
pub(crate) const DELETION_MARK: &str = "deletion-mark.json";
/// Name of the mark on a block that no compactor may merge.
pub(crate) const NO_COMPACT_MARK: &str = "no-compact-mark.json";
/// Name of the mark that gives an imported block an owner.
pub(crate) const ADOPTION_MARK: &str = "adoption-mark.json";
const MARK_VERSION: u32 = 1;

/// A mark on a block that is going to be deleted. Source: Thanos `pkg/block/metadata/markers.go`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionMark {
    pub id: String,
    /// Always 1.
    pub version: u32,
    /// The reason, for human readers.
    #[serde(default)]
    pub details: String,
    /// When it was marked, in seconds since 1970.
    pub deletion_time: i64,
}

/// An upload in progress. If the block has no `meta.json` after a day, the upload was abandoned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BegunUpload {
    /// The data directory of the compactor.
    pub holder: String,
    /// When it began, in milliseconds since 1970.
    pub begun: i64,
}

fn emptied_key(cluster: &str, ulid: Ulid) -> Key {
    Key::from(format!("closed/{cluster}/emptied/{ulid}.json"))
}

/// Links all files of a folder, or copies them to another file system.
fn link_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            link_folder(&source, &target)?;
        } else if std::fs::hard_link(&source, &target).is_err() {
            std::fs::copy(&source, &target)?;
        }
    }
    Ok(())
}

fn upload_key(cluster: &str, ulid: Ulid) -> Key {
    Key::from(format!("merging/{cluster}/{ulid}.json"))
}

impl Bucket {
    pub(crate) async fn read_json<T: DeserializeOwned>(&self, key: &Key) -> Result<Option<T>, Error> {
        let got = match self.objects().get(key).await {
            Ok(got) => got,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(e) => return Err(fail("get", key)(e)),
        };
        let bytes = got.bytes().await.map_err(fail("get", key))?;
        serde_json::from_slice(&bytes).map(Some).map_err(|source| Error::Json { key: key.to_string(), source })
    }

    pub(crate) async fn write_json(&self, key: &Key, value: &impl Serialize) -> Result<(), Error> {
        let json = serde_json::to_vec_pretty(value).map_err(|source| Error::Json { key: key.to_string(), source })?;
        self.check_folder().await?;
        self.ensure_binding().await?;
        self.objects().put(key, PutPayload::from(json)).await.map(drop).map_err(fail("put", key))
    }

    pub(crate) async fn remove(&self, key: &Key) -> Result<(), Error> {
        self.ensure_binding().await?;
        match self.objects().delete(key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(e) => Err(fail("delete", key)(e)),
        }
    }

    /// Marks a block for deletion. `now` is in milliseconds since 1970.
    pub async fn mark_for_deletion(&self, ulid: Ulid, details: String, now: i64) -> Result<(), Error> {
        let id = ulid.to_string();
        let deletion_time = now.div_euclid(1000);
        let mark = DeletionMark { id, version: MARK_VERSION, details, deletion_time };
        self.write_json(&Key::from(format!("{ulid}/{DELETION_MARK}")), &mark).await
    }

    /// The mark of a block, if it has one.
    pub async fn deletion_mark(&self, ulid: Ulid) -> Result<Option<DeletionMark>, Error> {
        self.read_json(&Key::from(format!("{ulid}/{DELETION_MARK}"))).await
    }

    /// Removes the deletion mark, so that the block is kept.
    pub async fn remove_deletion_mark(&self, ulid: Ulid) -> Result<(), Error> {
        self.remove(&Key::from(format!("{ulid}/{DELETION_MARK}"))).await
    }

    /// Gives an owner to a block that was imported without one.
    pub async fn mark_adopted(&self, ulid: Ulid, owner: &ImportOwner) -> Result<(), Error> {
        self.write_json(&Key::from(format!("{ulid}/{ADOPTION_MARK}")), &owner.to_json()).await
    }

    /// The owner that has adopted a block.
    pub async fn adopted_by(&self, ulid: Ulid) -> Result<ImportOwner, Error> {
        let mark = self.read_json(&Key::from(format!("{ulid}/{ADOPTION_MARK}"))).await?;
        Ok(mark.as_ref().map_or(ImportOwner::Nobody, ImportOwner::from_json))
    }

    /// Notes that an upload begins, so that its parts can be found if it is never finished.
    pub async fn begin_upload(&self, cluster: &str, ulid: Ulid, upload: &BegunUpload) -> Result<(), Error> {
        self.write_json(&upload_key(cluster, ulid), upload).await
    }

    /// Forgets an upload that is finished, or whose parts were deleted.
    pub async fn end_upload(&self, cluster: &str, ulid: Ulid) -> Result<(), Error> {
        self.remove(&upload_key(cluster, ulid)).await
    }

    /// The uploads of a cluster that were begun and not ended.
    #[inline(never)]
    pub fn begun_uploads<'a>(&'a self, cluster: &'a str) -> BoxFuture<'a, Result<Vec<(Ulid, BegunUpload)>, Error>> {
        Box::pin(async move {
            let folder = Key::from(format!("merging/{cluster}"));
            let listed =
                self.objects().list(Some(&folder)).try_collect::<Vec<_>>().await.map_err(fail("list", &folder))?;
            let mut begun = Vec::new();
            for object in listed {
                let name = object.location.filename().and_then(|name| name.strip_suffix(".json"));
                let Some(ulid) = name.and_then(|name| name.parse().ok()) else { continue };
                if let Some(upload) = self.read_json(&object.location).await? {
                    begun.push((ulid, upload));
                }
            }
            Ok(begun)
        })
    }

    /// Moves a finished block from a local folder into the bucket. Returns false if the bucket is not on the same file
    /// system, or is mirrored; then it has to be uploaded.
    #[inline(never)]
    pub fn move_in<'a>(&'a self, folder: &'a Path, ulid: Ulid) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if self.is_remote() || self.is_mirrored() {
                return Ok(false);
            }
            let from = folder.to_owned();
            let rename = move |root: &Path| match std::fs::rename(from, root.join(ulid.to_string())) {
                Err(e) if e.kind() == std::io::ErrorKind::CrossesDevices => Ok(false),
                renamed => renamed.and_then(|()| std::fs::File::open(root)?.sync_all()).map(|()| true),
            };
            self.in_folder_within(LONG_TIMEOUT, rename).await
        })
    }

    /// Copies a block into `folder`, as hard links if possible. Returns false if the block is deleted meanwhile; the
    /// copy may be incomplete then.
    #[inline(never)]
    pub fn link_out<'a>(&'a self, ulid: Ulid, folder: &'a Path) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let Some(root) = self.folder() else { return Err(Error::NotLocal) };
            let to = folder.join(ulid.to_string());
            let link = move |root: &Path| Ok(link_folder(&root.join(ulid.to_string()), &to));
            let linked = self.in_folder_within(LONG_TIMEOUT, link).await?;
            // A deletion begins with `meta.json`.
            if !self.has(ulid).await? {
                return Ok(false);
            }
            linked.map(|()| true).map_err(|source| Error::Local { path: root.join(ulid.to_string()), source })
        })
    }

    /// Records that a block is deleted because all of its samples were deleted. An ingester that was down must not look
    /// for the block.
    pub async fn note_emptied(&self, cluster: &str, ulid: Ulid) -> Result<(), Error> {
        self.write_json(&emptied_key(cluster, ulid), &serde_json::json!({})).await
    }

    /// Whether a block was deleted because all of its samples were deleted.
    pub async fn is_emptied(&self, cluster: &str, ulid: Ulid) -> Result<bool, Error> {
        let noted: Option<serde_json::Value> = self.read_json(&emptied_key(cluster, ulid)).await?;
        Ok(noted.is_some())
    }
}
