//! Opens the bucket that a file in Thanos' format describes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::object_store::Bucket as Kind;
use tracing::warn;

use crate::{Blocks, Bucket, Error};

/// Why the bucket of a file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file cannot be read.
    #[error("read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// The file is invalid.
    #[error("parse {}", .0.display())]
    Parse(PathBuf, #[source] config::Refused),
    /// The settings of S3 cannot be used.
    #[error("use {}", .0.display())]
    S3(PathBuf, #[source] Box<Error>),
    /// The bucket cannot be reached. Another attempt may succeed.
    #[error(transparent)]
    Unreachable(#[from] Error),
}

impl Bucket {
    /// The bucket of an object store configuration. `variable` reads the environment.
    pub fn from_file(file: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Bucket, OpenError> {
        let text = std::fs::read(file).and_then(config::text_of).map_err(|e| OpenError::Read(file.into(), e))?;
        let parsed = config::parse_object_store(&text).map_err(|e| OpenError::Parse(file.into(), e))?;
        match parsed.bucket {
            Kind::Filesystem { directory } => Ok(Bucket::local(&Path::new(&directory).join(parsed.prefix))?),
            Kind::S3(s3) => {
                for key in &s3.ignored {
                    warn!(key, file = %file.display(), "this key of the object store is not acted on");
                }
                Bucket::s3(&s3, &parsed.prefix, variable).map_err(|e| match e {
                    Error::Local { .. } | Error::Store { .. } => OpenError::Unreachable(e),
                    _ => OpenError::S3(file.into(), e.into()),
                })
            }
        }
    }
}

impl Blocks {
    /// The blocks of a bucket. Blocks in a local folder are listed when this returns. A remote bucket can have thousands
    /// of blocks or be unreachable, so the caller lists them later; until then, query results have a warning.
    pub async fn load(bucket: Bucket) -> Result<Arc<Blocks>, Error> {
        let is_remote = bucket.is_remote();
        let blocks = Arc::new(Blocks::new(bucket));
        if !is_remote {
            blocks.refresh().await?;
        }
        Ok(blocks)
    }
}
