//! One folder with blocks: a bucket of Thanos, or a tenant of Mimir. Lists it, and knows what is missing of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bucket::ReadOnlyBucket;
use futures::StreamExt;
use health::{Problem, ProblemName};
use model::TimeRange;
use parking_lot::Mutex;
use storage::chain;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};
use ulid::Ulid;

use super::BucketMetrics;
use super::labels::Mapping;
use super::listing::{ForeignBlock, ForeignListing};
use super::metrics::OfBucket;

/// A block list stays valid for this many intervals if the listings after it fail.
const LIST_INTERVALS_MAX: u32 = 3;

pub(crate) struct BucketSource {
    /// The name of the bucket, followed by the folder if there is one.
    pub(crate) name: String,
    pub(crate) bucket: ReadOnlyBucket,
    pub(crate) mapping: Mapping,
    pub(crate) replica_labels: Vec<String>,
    pub(crate) interval: Duration,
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
    /// `None` for blocks of tenants that are not read.
    blocks: BTreeMap<Ulid, Option<Arc<ForeignBlock>>>,
    marked: BTreeSet<Ulid>,
}

impl BucketSource {
    pub(crate) fn label(&self) -> OfBucket {
        [("bucket", self.name.clone())]
    }

    /// Lists the folder regularly, after a first [`BucketSource::refresh`].
    pub(crate) async fn follow(&self) {
        loop {
            // This is also the minimum time between listings that queries trigger.
            let soon = bucket::RETRY_INTERVAL.min(self.interval);
            tokio::time::sleep(soon).await;
            if self.state.lock().error.is_none() {
                drop(tokio::time::timeout(self.interval - soon, self.outdated.notified()).await);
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
                    known.blocks.insert(ulid, ForeignBlock::new(block::BlockMeta { ulid, ..meta }, &self.mapping));
                }
                Ok(None) => {
                    unknown.insert(ulid, "it was deleted during the listing".to_owned());
                }
                Err(e) => {
                    unknown.insert(ulid, chain(&e));
                }
            }
        }
        Ok(ForeignListing::new(known.blocks.values().flatten().cloned().collect(), unknown, &self.mapping))
    }

    /// Returns the readable blocks for which `is_wanted` holds. Adds warnings about those that are missing.
    pub(crate) fn blocks(
        &self,
        is_wanted: impl Fn(&ForeignBlock) -> bool,
        warnings: &mut Vec<String>,
    ) -> Vec<Arc<ForeignBlock>> {
        let name = &self.name;
        let listing = {
            let state = self.state.lock();
            let Some((listing, at)) = &state.listed else {
                warnings.push(format!("foreign bucket {name} could not be listed yet, its samples are missing"));
                return Vec::new();
            };
            if state.error.is_some() && at.elapsed() > self.interval * LIST_INTERVALS_MAX {
                warnings
                    .push(format!("foreign bucket {name} cannot be listed, the samples of its new blocks are missing"));
            }
            listing.clone()
        };
        if let Some((ulid, reason)) = listing.unknown.first_key_value() {
            warnings.push(format!(
                "foreign bucket {name}: samples of any time may be missing, because the meta.json of {} of its blocks \
                 cannot be read, such as {ulid}: {reason}",
                listing.unknown.len()
            ));
            self.outdated.notify_one();
        }
        listing.read.iter().filter(|block| is_wanted(block)).cloned().collect()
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
        let listed = || listing_problem(&state.listed.as_ref()?.0);
        let (fault, advice) = match &state.error {
            Some(error) => {
                (format!("cannot be listed: {error}"), "Check the object store, its credentials and the network.")
            }
            None => listed()?,
        };
        let description = format!("The foreign bucket {} {fault}.", self.name);
        Some(Problem::warning(ProblemName::ForeignBucketUnreadable, &self.name, description, advice))
    }
}

/// What is wrong with the blocks, and what to do about it.
fn listing_problem(listing: &ForeignListing) -> Option<(String, &'static str)> {
    let unknown = listing.unknown.iter().map(|(ulid, reason)| (*ulid, reason.clone()));
    let corrupt = listing.read.iter().filter_map(|block| Some((block.meta.ulid, block.corruption.lock().clone()?)));
    if let Some((ulid, reason)) = unknown.chain(corrupt).next() {
        let advice = "Restore the block, or delete it with the tools of the system that wrote it.";
        return Some((format!("has a block that cannot be read, {ulid}: {reason}"), advice));
    }
    let advice = "Check layout, tenants and the prefix of the object store in --objstore.foreign-config-file.";
    match listing.empty_tenants.first() {
        Some(tenant) => Some((format!("has no blocks of the tenant {tenant:?}"), advice)),
        None => listing.read.is_empty().then(|| ("has no blocks".to_owned(), advice)),
    }
}

/// The least range that contains all of them.
pub(crate) fn span(ranges: impl Iterator<Item = TimeRange>) -> Option<TimeRange> {
    ranges.reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)))
}
