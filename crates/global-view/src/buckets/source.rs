//! One folder with blocks: a bucket of Thanos, or a tenant of Mimir. Lists it, and knows what is missing of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bucket::ReadOnlyBucket;
use futures::StreamExt;
use health::{Problem, ProblemName};
use model::TimeRange;
use parking_lot::Mutex;
use process::task;
use storage::chain;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tracing::{info, warn};
use ulid::Ulid;

use super::BucketMetrics;
use super::folders::FirstListing;
use super::labels::Mapping;
use super::listing::{ForeignBlock, ForeignListing};
use super::metrics::OfBucket;
use super::readers::{Reader, is_undivided};

/// A block list stays valid for this many intervals if the listings after it fail.
const LIST_INTERVALS_MAX: u32 = 3;
pub(crate) const LISTING_ADVICE: &str = "Check the object store, its credentials and the network.";

pub(crate) struct BucketSource {
    /// The name of the bucket, followed by the folder if there is one.
    pub(crate) name: String,
    pub(crate) bucket: ReadOnlyBucket,
    pub(crate) mapping: Mapping,
    /// Limits the concurrent listings of the bucket's folders.
    pub(crate) listings: Arc<Semaphore>,
    pub(crate) metrics: BucketMetrics,
    /// The lock is held only briefly.
    pub(crate) state: Mutex<BucketSourceState>,
    /// Held during a refresh.
    pub(crate) known: tokio::sync::Mutex<KnownBlocks>,
    /// Triggers an early listing, because a block could not be read. The block may have been deleted.
    pub(crate) outdated: Notify,
}

#[derive(Default)]
pub(crate) struct BucketSourceState {
    /// The last successful listing, with its time.
    listed: Option<(Arc<ForeignListing>, Instant)>,
    /// Why the last listing failed, if it did.
    error: Option<String>,
}

#[derive(Default)]
pub(crate) struct KnownBlocks {
    /// The source of each block, and the block if that source is read.
    blocks: BTreeMap<Ulid, (String, Option<Arc<ForeignBlock>>)>,
    marked: BTreeSet<Ulid>,
}

impl BucketSource {
    pub(crate) fn label(&self) -> OfBucket {
        [("bucket", self.name.clone())]
    }

    fn interval(&self) -> Duration {
        self.mapping.bucket.sync_interval.to_std()
    }

    /// Starts the task that lists the folder.
    pub(crate) fn start(self: &Arc<Self>, first: Option<FirstListing>) -> task::Owned {
        let source = self.clone();
        task::spawn_owned("foreign bucket", async move {
            task::survive("listing of a foreign bucket", source.refresh()).await;
            drop(first);
            while task::survive("listing of a foreign bucket", source.follow()).await.is_none() {}
        })
    }

    /// Lists the folder regularly, after a first [`BucketSource::refresh`].
    async fn follow(&self) {
        loop {
            // This is also the minimum time between listings that queries trigger.
            let soon = bucket::RETRY_INTERVAL.min(self.interval());
            tokio::time::sleep(soon).await;
            if self.state.lock().error.is_none() {
                drop(tokio::time::timeout(self.interval() - soon, self.outdated.notified()).await);
            }
            self.refresh().await;
        }
    }

    pub(crate) async fn refresh(&self) {
        let listed = self.list().await;
        let mut state = self.state.lock();
        match listed {
            Ok(listing) => {
                if state.listed.is_none() || state.error.is_some() {
                    info!(bucket = self.name, blocks = listing.read.len(), "foreign bucket listed");
                }
                let count = i64::try_from(listing.read.len()).unwrap_or(i64::MAX);
                self.metrics.blocks.get_or_create(&self.label()).set(count);
                *state = BucketSourceState { listed: Some((Arc::new(listing), Instant::now())), error: None };
            }
            Err(e) => {
                self.metrics.failed_listings.get_or_create(&self.label()).inc();
                if state.error.replace(chain(&e)).is_none() {
                    warn!(bucket = self.name, error = chain(&e), "list foreign bucket failed");
                }
            }
        }
    }

    async fn list(&self) -> Result<ForeignListing, bucket::Error> {
        let mut known = self.known.lock().await;
        let _permit = self.listings.acquire().await;
        let mut listed = self.bucket.list().await?;
        let marked: BTreeSet<Ulid> = listed.iter().filter(|b| b.marked_for_deletion).map(|b| b.ulid).collect();
        // A listing takes time. It may show a new mark, and have passed the place of the block that replaces the marked
        // one. That block is complete before the mark is written, so a second listing has it.
        if !marked.is_subset(&known.marked) {
            listed = self.bucket.list().await?;
        }
        let names: BTreeSet<Ulid> =
            listed.iter().map(|block| block.ulid).filter(|ulid| !marked.contains(ulid)).collect();
        known.marked = marked;
        known.blocks.retain(|ulid, _| names.contains(ulid));
        let new: Vec<Ulid> = names.into_iter().filter(|ulid| !known.blocks.contains_key(ulid)).collect();
        let mut reading = futures::stream::iter(new)
            .map(|ulid| async move { (ulid, self.bucket.meta(ulid).await) })
            .buffer_unordered(self.bucket.meta_reads_max());
        let mut unknown = BTreeMap::new();
        while let Some((ulid, read)) = reading.next().await {
            match read {
                // Take the ULID from the folder name, because the block is read from that folder.
                Ok(Some(meta)) => {
                    let source = self.mapping.source_of(&meta);
                    let block = ForeignBlock::new(block::BlockMeta { ulid, ..meta }, &self.mapping);
                    known.blocks.insert(ulid, (source, block));
                }
                Ok(None) => {
                    unknown.insert(ulid, "it was deleted during the listing".to_owned());
                }
                Err(e) => {
                    unknown.insert(ulid, chain(&e));
                }
            }
        }
        let blocks = known.blocks.values().filter_map(|(_, block)| block.clone()).collect();
        Ok(ForeignListing::new(blocks, unknown, known.blocks.values().map(|(source, _)| source.clone()).collect()))
    }

    /// Returns a tenant's readable blocks for which `is_wanted` holds. Adds warnings about those that are missing.
    pub(crate) fn blocks(
        &self,
        reader: Reader<'_>,
        is_wanted: impl Fn(&ForeignBlock) -> bool,
        warnings: &mut Vec<String>,
    ) -> Vec<Arc<ForeignBlock>> {
        let name = &self.name;
        let listing = {
            let state = self.state.lock();
            let Some((listing, at)) = &state.listed else {
                warnings.push(not_listed(name));
                return Vec::new();
            };
            if state.error.is_some() && at.elapsed() > self.interval() * LIST_INTERVALS_MAX {
                warnings
                    .push(format!("foreign bucket {name} cannot be listed, the samples of its new blocks are missing"));
            }
            listing.clone()
        };
        if let Some((ulid, reason)) = listing.unknown.first_key_value() {
            // In a bucket of Thanos, these blocks may be those of other tenants.
            let cause = if self.mapping.folder.is_some() || is_undivided(&self.mapping.bucket) {
                let count = listing.unknown.len();
                format!("the meta.json of {count} of its blocks cannot be read, such as {ulid}: {reason}")
            } else {
                "a meta.json cannot be read".to_owned()
            };
            warnings.push(format!("foreign bucket {name}: samples of any time may be missing, because {cause}"));
            self.outdated.notify_one();
        }
        let is_own = |block: &ForeignBlock| reader.reads(&self.mapping.bucket, &block.source);
        listing.read.iter().filter(|block| is_wanted(block) && is_own(block)).cloned().collect()
    }

    pub(crate) fn has_blocks_of(&self, source: &str) -> bool {
        self.state.lock().listed.as_ref().is_some_and(|(listing, _)| listing.sources.contains(source))
    }

    /// Makes the last listing older.
    #[cfg(test)]
    pub(crate) fn age_list(&self, by: Duration) {
        self.state.lock().listed.iter_mut().for_each(|(_, at)| *at -= by);
    }

    /// The warning that the samples of `range` are missing.
    pub(crate) fn missing(&self, range: TimeRange, cause: &str) -> String {
        let [from, to] = [range.mint, range.maxt].map(model::date::format);
        format!("foreign bucket {}: samples between {from} and {to} are missing: {cause}", self.name)
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let state = self.state.lock();
        let listed = || listing_problem(&state.listed.as_ref()?.0, &self.mapping);
        let (fault, advice) = match &state.error {
            Some(error) => (format!("cannot be listed: {error}"), LISTING_ADVICE),
            None => listed()?,
        };
        let description = format!("The foreign bucket {} {fault}.", self.name);
        Some(Problem::warning(ProblemName::ForeignBucketUnreadable, &self.name, description, advice))
    }
}

pub(crate) fn not_listed(name: &str) -> String {
    format!("foreign bucket {name} could not be listed yet, its samples are missing")
}

/// What is wrong with the blocks, and what to do about it.
fn listing_problem(listing: &ForeignListing, mapping: &Mapping) -> Option<(String, &'static str)> {
    let unknown = listing.unknown.iter().map(|(ulid, reason)| (*ulid, reason.clone()));
    let corrupt = listing.read.iter().filter_map(|block| Some((block.meta.ulid, block.corruption.lock().clone()?)));
    if let Some((ulid, reason)) = unknown.chain(corrupt).next() {
        let advice = "Restore the block, or delete it with the tools of the system that wrote it.";
        return Some((format!("has a block that cannot be read, {ulid}: {reason}"), advice));
    }
    let advice = "Check layout, tenants and the prefix of the object store in --objstore.foreign-config-file.";
    match mapping.configured_sources().find(|source| !listing.sources.contains(*source)) {
        Some(tenant) => Some((format!("has no blocks of the tenant {tenant:?}"), advice)),
        // A folder that is read by name may have lost all blocks to the retention.
        None => (mapping.folder.is_none() && listing.read.is_empty()).then(|| ("has no blocks".to_owned(), advice)),
    }
}

/// The least range that contains all of them.
pub(crate) fn span(ranges: impl Iterator<Item = TimeRange>) -> Option<TimeRange> {
    ranges.reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)))
}
