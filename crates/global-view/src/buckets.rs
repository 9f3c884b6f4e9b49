//! The buckets of Thanos and Mimir that a process reads in place.
//!
//! External labels change the id of a series, so a query collects the matching series of all blocks. What cannot be read
//! fails the queries that need it, but no rule.

mod collect;
mod folders;
mod labels;
mod listing;
mod metrics;
mod readers;
mod reading;
mod source;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bucket::PageCache;
use config::foreign_buckets::parse_foreign_buckets;
use health::{Problem, ProblemName};
use model::{Matcher, TenantId, TimeRange};
use process::task;
use tenants::Tenants;
use tokio::sync::mpsc;

use crate::source::is_blank;
use crate::{dedup, downsampled};
use folders::{BucketFolders, FolderDependencies};
use listing::ForeignBlock;
pub use metrics::BucketMetrics;
use readers::Reader;
use reading::{ForeignBlockReader, SourceBlock};

/// How long startup waits for the first listings. Until they are done, queries lack their samples.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads an environment variable.
type Variables = &'static (dyn Fn(&str) -> Option<String> + Sync);

/// Why the list of foreign buckets cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    #[error("parse {}, line {}", .0.display(), .1.at().line)]
    Parse(PathBuf, #[source] config::TextError),
    #[error("open the foreign bucket {0}")]
    Bucket(String, #[source] Box<bucket::OpenError>),
}

pub struct ForeignBuckets {
    buckets: Vec<Arc<BucketFolders>>,
    tenants: Tenants,
    reader: Arc<ForeignBlockReader>,
    metrics: BucketMetrics,
    /// The bucket file, if it lists no bucket and has no explicit `[]`.
    blank_file: Option<PathBuf>,
    /// The tasks that list the buckets. They end when this is dropped.
    listing: Vec<task::Owned>,
}

/// What a query has to read, and what it will lack.
#[derive(Default)]
struct Plan {
    blocks: Vec<SourceBlock>,
    warnings: Vec<String>,
}

impl ForeignBuckets {
    /// The buckets of a file. Sends no request yet. `variable` reads an environment variable.
    /// The symbols and tables of the blocks that stay open count in `memory`.
    pub fn from_file(
        file: &Path,
        variable: Variables,
        tenants: &Tenants,
        cache: Option<&PageCache>,
        memory: &limits::Memory,
        metrics: &BucketMetrics,
    ) -> Result<ForeignBuckets, OpenError> {
        let text = std::fs::read(file).and_then(config::text_of).map_err(|e| OpenError::Read(file.into(), e))?;
        let dependencies =
            FolderDependencies { variable, cache: cache.cloned(), metrics: metrics.clone(), tenants: tenants.clone() };
        let mut buckets = Vec::new();
        for config in parse_foreign_buckets(&text).map_err(|e| OpenError::Parse(file.into(), e))? {
            let store_file = file.parent().unwrap_or(Path::new("")).join(&config.objstore_config_file);
            buckets.push(Arc::new(BucketFolders::open(config, store_file, dependencies.clone())?));
        }
        Ok(ForeignBuckets {
            blank_file: is_blank(&text, buckets.len()).then(|| file.to_owned()),
            buckets,
            tenants: tenants.clone(),
            reader: Arc::new(ForeignBlockReader::new(memory)),
            metrics: metrics.clone(),
            listing: Vec::new(),
        })
    }

    /// Reports the problems of the buckets to `health`.
    pub fn report_to(&self, health: &health::ProblemRegistry) {
        if let Some(name) = self.blank_file.as_ref().map(|file| file.display().to_string()) {
            let description = format!("The foreign bucket file {name} lists no buckets.");
            let advice = "Restore the file and restart. If you want no buckets, write `buckets: []`.";
            health.add_source(move || {
                Some(Problem::warning(ProblemName::ForeignBucketUnreadable, &name, description.clone(), advice))
            });
        }
        for bucket in self.buckets.iter().map(Arc::downgrade) {
            health.add_source(move || bucket.upgrade().map(|bucket| bucket.problems()).unwrap_or_default());
        }
    }

    /// Starts listing the buckets periodically. Waits briefly for the first listings.
    pub async fn start(&mut self) {
        // Closed when all first listings have ended.
        let (running, mut ended) = mpsc::channel::<()>(1);
        self.listing.extend(self.buckets.iter().flat_map(|bucket| bucket.start(&running)));
        drop(running);
        drop(tokio::time::timeout(START_TIMEOUT, ended.recv()).await);
    }

    /// Whether a tenant may have blocks in one of the buckets.
    pub(crate) fn are_read_by(&self, tenant: &TenantId) -> bool {
        let file = self.tenants.current();
        let mut warnings = Vec::new();
        let reader = Reader::new(tenant, &file);
        self.buckets.iter().any(|bucket| !bucket.sources_of(reader, &mut warnings).is_empty()) || !warnings.is_empty()
    }

    /// Finds a tenant's blocks that may have series that satisfy one of the sets of matchers.
    fn plan(&self, tenant: &TenantId, range: TimeRange, sets: &[Vec<Matcher>], margin: Margin) -> Plan {
        let mut plan = Plan::default();
        let range = if margin == Margin::Samples { dedup::widened(range) } else { range };
        let wide = if margin == Margin::Samples { downsampled::widened(range) } else { range };
        let file = self.tenants.current();
        let reader = Reader::new(tenant, &file);
        let sources = Vec::from_iter(self.buckets.iter().flat_map(|one| one.sources_of(reader, &mut plan.warnings)));
        for source in sources {
            let is_wanted = |block: &ForeignBlock| {
                block.meta.range().overlaps(&wide) && sets.iter().any(|set| block.labels.satisfy(set))
            };
            let mut blocks = source.blocks(reader, is_wanted, &mut plan.warnings);
            let range = if blocks.iter().any(|block| block.resolution().is_some()) { wide } else { range };
            blocks.retain(|block| block.meta.range().overlaps(&range));
            plan.blocks.extend(blocks.into_iter().map(|block| SourceBlock { source: source.clone(), block, range }));
        }
        plan
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Margin {
    None,
    /// Widens the range by the time that decides which samples are used.
    Samples,
}
