//! Opens the bucket that a file in Thanos' format describes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::ObjectStoreConfig;
use config::object_store::BucketBackend as Kind;
use tracing::warn;

use crate::{Blocks, Bucket, ClientError, Error, azure, folder, gcs, s3};

/// Why the bucket of a file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file cannot be read.
    #[error("read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// The file is invalid.
    #[error("parse {}", .0.display())]
    Parse(PathBuf, #[source] config::TextError),
    /// The settings of the client cannot be used.
    #[error("use {}", .0.display())]
    Client(PathBuf, #[source] Box<ClientError>),
    /// The bucket cannot be reached. Another attempt may succeed.
    #[error(transparent)]
    Unreachable(#[from] Error),
}

impl Bucket {
    /// The bucket of an object store configuration. `variable` reads the environment.
    pub fn from_file(file: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Bucket, OpenError> {
        Bucket::from_config(file, &read_config(file)?, variable)
    }

    /// As [`Bucket::from_file`], for the content of such a file. `origin` names it in messages.
    pub fn from_text(origin: &str, text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Bucket, OpenError> {
        let config = config::parse_object_store(text).map_err(|e| OpenError::Parse(origin.into(), e))?;
        Bucket::from_config(Path::new(origin), &config, variable)
    }

    /// `file` names the configuration in messages.
    pub(crate) fn from_config(
        file: &Path,
        config: &ObjectStoreConfig,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Bucket, OpenError> {
        let prefix = &config.prefix;
        let (stores, ignored) = match &config.bucket {
            Kind::Filesystem { directory } => {
                return Ok(Bucket::shared(&Path::new(directory).join(prefix), folder::is_network)?);
            }
            Kind::S3(store) => (s3::stores(store, prefix, variable), &store.ignored),
            Kind::Gcs(store) => (gcs::stores(store, prefix, variable), &store.ignored),
            Kind::Azure(store) => (azure::stores(store, prefix, variable), &store.ignored),
        };
        for key in ignored {
            warn!(key, file = %file.display(), "this key of the object store is not acted on");
        }
        stores.map(Bucket::from_clients).map_err(|e| OpenError::Client(file.into(), e.into()))
    }
}

pub(crate) fn read_config(file: &Path) -> Result<ObjectStoreConfig, OpenError> {
    let text = std::fs::read(file).and_then(config::text_of).map_err(|e| OpenError::Read(file.into(), e))?;
    config::parse_object_store(&text).map_err(|e| OpenError::Parse(file.into(), e))
}

impl Blocks {
    /// The blocks of a bucket. Blocks in a local folder are listed when this returns. A remote bucket can have thousands
    /// of blocks or be unreachable, so the caller lists them later; until then, query results have a warning.
    pub async fn load(bucket: Bucket) -> Result<Arc<Blocks>, Error> {
        let is_remote = bucket.is_remote();
        let blocks = Arc::new(Blocks::new(bucket));
        if !is_remote
            && let Err(e) = blocks.refresh().await
            && !blocks.bucket().is_rejected()
        {
            return Err(e);
        }
        Ok(blocks)
    }
}
