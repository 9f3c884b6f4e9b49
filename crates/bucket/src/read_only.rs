//! A bucket of another system. Its handle has no method that writes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use block::{BlockMeta, BlockSource, ReadError};
use config::object_store::BucketBackend as Kind;
use ulid::Ulid;

use crate::open::read_config;
use crate::{Bucket, Error, ListedBlock, OpenError, PageCache};

pub struct ReadOnlyBucket(Bucket);

impl ReadOnlyBucket {
    /// The blocks in `folder` of the bucket that a file in Thanos' format describes; at its top if `folder` is empty.
    /// Sends no request yet. A local directory must exist.
    pub fn from_file(
        file: &Path,
        folder: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ReadOnlyBucket, OpenError> {
        let mut config = read_config(file)?;
        config.prefix = format!("{}/{folder}", config.prefix).trim_matches('/').to_owned();
        if let Kind::Filesystem { directory } = &config.bucket {
            // Check that the directory exists, because opening the bucket would create it.
            let path = Path::new(directory).join(&config.prefix);
            std::fs::read_dir(&path).map_err(|e| OpenError::Read(path.clone(), e))?;
        }
        Bucket::from_config(file, &config, variable).map(ReadOnlyBucket)
    }

    /// Keeps what queries read of a remote bucket in `cache`.
    pub fn with_cache(self, cache: &PageCache) -> ReadOnlyBucket {
        ReadOnlyBucket(self.0.with_cache(cache))
    }

    /// All blocks that have a `meta.json`, sorted by name.
    pub async fn list(&self) -> Result<Vec<ListedBlock>, Error> {
        self.0.release_cache_space().await;
        Ok(self.0.survey().await?.0)
    }

    /// The names at the top level.
    pub async fn folders(&self) -> Result<BTreeSet<String>, Error> {
        self.0.top_folders().await
    }

    /// The `meta.json` of a block, if it exists.
    pub async fn meta(&self, ulid: Ulid) -> Result<Option<BlockMeta>, ReadError> {
        self.0.meta(ulid).await
    }

    /// How many `meta.json` files to read at once.
    pub fn meta_reads_max(&self) -> usize {
        self.0.meta_reads_max()
    }

    pub fn source(&self, ulid: Ulid) -> Arc<dyn BlockSource> {
        self.0.cached(ulid, self.0.source(ulid))
    }
}
