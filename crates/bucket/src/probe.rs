//! Tests the operations that a writer needs from a bucket, so that a defect shows at startup and not hours later.

use std::fmt::Display;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path as Key;

use crate::store::fail;
use crate::{Bucket, Error};

const CONTENT: &str = "Narthex has tested this bucket. This object can be deleted.\n";

/// A capability that a bucket lacks.
#[derive(Debug, thiserror::Error)]
pub enum Defect {
    #[error("does not list an object that was just written")]
    Unlisted,
    #[error("fails a request")]
    Request(#[from] Error),
}

impl Bucket {
    /// Writes, reads, lists and deletes a small object. Fails if the bucket cannot be reached at all. Calls with the
    /// same `name` leave at most one object behind.
    pub async fn defects(&self, name: impl Display) -> Result<Vec<Defect>, Error> {
        let store = self.objects();
        let folder = Key::from(format!("debug/probe-{name}"));
        let key = Key::from(format!("{folder}/object"));
        let list = async || store.list(Some(&folder)).try_collect::<Vec<_>>().await.map_err(fail("list", &folder));
        list().await?;
        match self.create(&key, CONTENT.into()).await {
            Ok(()) | Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(e) => return Ok(vec![fail("put", &key)(e).into()]),
        }
        let mut defects = Vec::new();
        if let Err(e) = store.get_range(&key, 1..2).await {
            defects.push(fail("get", &key)(e).into());
        }
        match list().await {
            Ok(listed) if listed.is_empty() => defects.push(Defect::Unlisted),
            Ok(_) => {}
            Err(e) => defects.push(e.into()),
        }
        if let Err(e) = store.delete(&key).await {
            defects.push(fail("delete", &key)(e).into());
        }
        Ok(defects)
    }
}
