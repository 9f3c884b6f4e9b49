//! The buckets of Thanos and Mimir that a process reads in place.
//!
//! External labels change the id of a series, so a query collects the matching series of all blocks. What cannot be read
//! fails the queries that need it, but no rule.

mod collect;
mod labels;
mod listing;
mod metrics;
mod reading;
mod source;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bucket::{PageCache, ReadOnlyBucket};
use config::foreign_buckets::{ForeignBucket, ForeignBucketLayout, parse_foreign_buckets};
use health::{Problem, ProblemName};
use model::{Matcher, TimeRange};
use parking_lot::Mutex;
use process::task;
use tokio::sync::{Notify, mpsc};

use crate::source::is_blank;
use crate::{dedup, downsampled};
use labels::Mapping;
use listing::ForeignBlock;
pub use metrics::BucketMetrics;
use reading::{ForeignBlockReader, SourceBlock};
use source::BucketSource;

/// How long startup waits for the first listings. Until they are done, queries lack their samples.
const START_TIMEOUT: Duration = Duration::from_secs(2);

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
    sources: Vec<Arc<BucketSource>>,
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
        variable: &dyn Fn(&str) -> Option<String>,
        cache: Option<&PageCache>,
        memory: &limits::Memory,
        metrics: &BucketMetrics,
    ) -> Result<ForeignBuckets, OpenError> {
        let text = std::fs::read(file).and_then(config::text_of).map_err(|e| OpenError::Read(file.into(), e))?;
        let mut sources = Vec::new();
        for config in parse_foreign_buckets(&text).map_err(|e| OpenError::Parse(file.into(), e))? {
            let store_file = file.parent().unwrap_or(Path::new("")).join(&config.objstore_config_file);
            for (folder, mapping) in folders(&config) {
                let name = if folder.is_empty() { config.name.clone() } else { format!("{}/{folder}", config.name) };
                let bucket = ReadOnlyBucket::from_file(&store_file, &folder, variable);
                let bucket = bucket.map_err(|e| OpenError::Bucket(name.clone(), e.into()))?;
                sources.push(Arc::new(BucketSource {
                    bucket: cache.into_iter().fold(bucket, ReadOnlyBucket::with_cache),
                    name,
                    mapping,
                    replica_labels: config.replica_labels.clone(),
                    interval: config.sync_interval.to_std(),
                    metrics: metrics.clone(),
                    state: Mutex::default(),
                    known: tokio::sync::Mutex::default(),
                    outdated: Notify::new(),
                }));
            }
        }
        Ok(ForeignBuckets {
            blank_file: is_blank(&text, sources.len()).then(|| file.to_owned()),
            sources,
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
        for source in self.sources.iter().map(Arc::downgrade) {
            health.add_source(move || source.upgrade()?.problem());
        }
    }

    /// Starts listing the buckets periodically. Waits briefly for the first listings.
    pub async fn start(&mut self) {
        // Closed when all first listings have ended.
        let (running, mut ended) = mpsc::channel::<()>(1);
        for source in &self.sources {
            let source = source.clone();
            let running = running.clone();
            self.listing.push(task::spawn_owned("foreign bucket", async move {
                task::survive("listing of a foreign bucket", source.refresh()).await;
                drop(running);
                while task::survive("listing of a foreign bucket", source.follow()).await.is_none() {}
            }));
        }
        drop(running);
        drop(tokio::time::timeout(START_TIMEOUT, ended.recv()).await);
    }

    /// Finds the blocks that may have series that satisfy one of the sets of matchers.
    fn plan(&self, range: TimeRange, sets: &[Vec<Matcher>], margin: Margin) -> Plan {
        let mut plan = Plan::default();
        let range = if margin == Margin::Samples { dedup::widened(range) } else { range };
        let wide = if margin == Margin::Samples { downsampled::widened(range) } else { range };
        for source in &self.sources {
            let is_wanted = |block: &ForeignBlock| {
                block.meta.range().overlaps(&wide) && sets.iter().any(|set| block.labels.satisfy(set))
            };
            let mut blocks = source.blocks(is_wanted, &mut plan.warnings);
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

/// The folders of a bucket that have blocks to read. The empty name is its top.
fn folders(config: &ForeignBucket) -> Vec<(String, Mapping)> {
    let mapping = |tenants| Mapping { layout: config.layout, tenants };
    match config.layout {
        ForeignBucketLayout::Thanos => vec![(String::new(), mapping(config.tenants.clone()))],
        ForeignBucketLayout::Mimir => {
            config.tenants.iter().map(|t| (t.source.clone(), mapping(vec![t.clone()]))).collect()
        }
    }
}
