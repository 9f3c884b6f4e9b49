//! All foreign buckets of a process.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bucket::{PageCache, ReadOnlyBucket};
use config::foreign_buckets::{ForeignBucket, Layout, parse_foreign_buckets};
use model::{Matcher, TenantId, TimeRange};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use crate::collect::Budget;
use crate::labels::Mapping;
use crate::listing::ForeignBlock;
use crate::reading::{Reader, SourceBlock};
use crate::source::Source;
use crate::{Limits, Metrics};

/// How long a start waits for the first listings. Until they are done, answers have a warning.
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
    pub(crate) sources: Vec<Arc<Source>>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) budget: Arc<Budget>,
    /// The tasks that list. They end when this is dropped.
    listing: JoinSet<()>,
}

/// What a query has to read, and what it will lack.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) blocks: Vec<SourceBlock>,
    pub(crate) warnings: Vec<String>,
}

impl ForeignBuckets {
    /// The buckets of a file. Sends no request yet. `variable` reads an environment variable.
    pub fn from_file(
        file: &Path,
        variable: &dyn Fn(&str) -> Option<String>,
        cache: Option<&PageCache>,
        limits: Limits,
        metrics: &Metrics,
    ) -> Result<ForeignBuckets, OpenError> {
        let text = std::fs::read(file).and_then(config::text_of).map_err(|e| OpenError::Read(file.into(), e))?;
        let mut sources = Vec::new();
        for config in parse_foreign_buckets(&text).map_err(|e| OpenError::Parse(file.into(), e))? {
            let store_file = file.parent().unwrap_or(Path::new("")).join(&config.objstore_config_file);
            for (folder, mapping) in folders(&config) {
                let name = if folder.is_empty() { config.name.clone() } else { format!("{}/{folder}", config.name) };
                let bucket = ReadOnlyBucket::from_file(&store_file, &folder, variable);
                let bucket = bucket.map_err(|e| OpenError::Bucket(name.clone(), e.into()))?;
                sources.push(Arc::new(Source {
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
        let budget = Arc::new(Budget::new(limits, metrics.refused.clone()));
        Ok(ForeignBuckets {
            sources,
            reader: Arc::new(Reader::new(limits.open_bytes_max)),
            budget,
            listing: JoinSet::new(),
        })
    }

    /// Lists the problems of the buckets in `health`.
    pub fn report_to(&self, health: &health::Registry) {
        for source in self.sources.iter().map(Arc::downgrade) {
            health.add_source(move || source.upgrade()?.problem());
        }
    }

    /// Lists the buckets from now on. Waits a moment for the first listings.
    pub async fn start(&mut self) {
        // Closed when all first listings have ended.
        let (running, mut ended) = mpsc::channel::<()>(1);
        for source in &self.sources {
            let source = source.clone();
            let running = running.clone();
            self.listing.spawn(async move {
                source.refresh().await;
                drop(running);
                source.follow().await;
            });
        }
        drop(running);
        drop(tokio::time::timeout(START_TIMEOUT, ended.recv()).await);
    }

    /// For the series that satisfy one of the sets of matchers, or for all if there is no set. With `Margin::Replicas`,
    /// includes the blocks that decide which samples of a replica are used.
    pub(crate) fn plan(&self, tenant: &TenantId, range: TimeRange, sets: &[Vec<Matcher>], margin: Margin) -> Plan {
        let mut plan = Plan::default();
        for source in self.sources.iter().filter(|_| tenant.is_anonymous()) {
            let has_margin = margin == Margin::Replicas && !source.replica_labels.is_empty();
            let range = if has_margin { replicas::widened(range) } else { range };
            let is_wanted = |block: &ForeignBlock| {
                block.meta.range().overlaps(&range)
                    && (sets.is_empty() || sets.iter().any(|set| block.labels.satisfy(set)))
            };
            let blocks = source.blocks(is_wanted, &mut plan.warnings);
            plan.blocks.extend(blocks.into_iter().map(|block| SourceBlock { source: source.clone(), block, range }));
        }
        plan
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Margin {
    None,
    Replicas,
}

impl Plan {
    /// Whether the foreign buckets change nothing in the answer.
    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.warnings.is_empty()
    }
}

/// The folders of a bucket that have blocks to read. The empty name is its top.
fn folders(config: &ForeignBucket) -> Vec<(String, Mapping)> {
    let mapping = |tenants| Mapping { layout: config.layout, tenants };
    match config.layout {
        Layout::Thanos => vec![(String::new(), mapping(config.tenants.clone()))],
        Layout::Mimir => config.tenants.iter().map(|t| (t.source.clone(), mapping(vec![t.clone()]))).collect(),
    }
}
