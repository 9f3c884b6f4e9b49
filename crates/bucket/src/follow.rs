//! Follows the blocks of a bucket with a number of requests that does not depend on the old ones.
//!
//! A small bucket is listed whole at each refresh. Of a large one, a refresh reads three things:
//!
//! - the *change notice*. If a writer has replaced it, the bucket is listed whole;
//! - the next page of the *sweep*, which goes through all keys and starts again. It finds what others have changed;
//! - the *recent* blocks. The name of a block begins with the time at which it was made, so these are at the end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::TryStreamExt;
use futures::future::BoxFuture;
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, PutPayload};
use tracing::warn;
use ulid::Ulid;

use crate::marks::DELETION_MARK;
use crate::store::fail;
use crate::{Bucket, Error, ForeignFolders, ListedBlock};

const NOTICE: &str = "closed/changed.json";
/// For a change notice longer than this, only the time and the ETag are compared.
const NOTICE_BYTES_MAX: u64 = 1 << 10;
/// Objects in the response to a listing.
const PAGE_OBJECTS: usize = 1000;
/// Up to this number of objects, a whole listing takes no more requests than an incremental refresh.
const SMALL_OBJECTS_MAX: usize = 3 * PAGE_OBJECTS;
/// Maximum number of refreshes per sweep: six hours. Ingesters report a block for a day; after that, only a listing
/// finds it.
const SWEEP_REFRESHES_MAX: usize = 720;
/// A block is recent for this long after the time in its name.
const RECENT_MS: u64 = 3_600_000;
/// A block that is completed this long after the time in its name gets a change notice. The other half of `RECENT_MS`
/// allows for clock skew.
const NOTICE_AFTER_MS: u64 = RECENT_MS / 2;
/// Names further in the future than this are left to the sweep: they may be folders of other systems.
const AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// The blocks of a bucket, as far as the listings have shown them.
pub struct BucketFollower {
    bucket: Bucket,
    /// Locked during a refresh.
    state: tokio::sync::Mutex<State>,
    is_whole_wanted: AtomicBool,
}

#[derive(Default)]
struct State {
    blocks: BTreeMap<Ulid, FollowState>,
    folders: ForeignFolders,
    /// Number of objects, by the last whole listing or sweep. `None` before the first.
    objects: Option<usize>,
    /// Whether the object store lists keys in order, so that a listing can be continued.
    is_ordered: bool,
    /// The change notice before the last whole listing. `None` if that listing has to be repeated.
    notice: Option<String>,
    /// When the last refresh began, by the clock that block names use.
    refreshed_ms: u64,
    sweep: Sweep,
}

struct FollowState {
    is_marked: bool,
    /// The last sweep that listed the block.
    seen: u64,
    /// The last sweep that listed the block without a deletion mark.
    seen_unmarked: u64,
}

#[derive(Default)]
struct Sweep {
    number: u64,
    /// The last key so far.
    after: Key,
    objects: usize,
    folders: ForeignFolders,
    keys: BlockKeys,
}

/// Finds blocks in keys that come in order.
#[derive(Default)]
struct BlockKeys {
    /// The last block with a deletion mark, which is listed before its `meta.json`.
    marked: Option<Ulid>,
}

impl BlockKeys {
    fn next(&mut self, key: &Key) -> Option<ListedBlock> {
        let (folder, file) = key.as_ref().split_once('/')?;
        let ulid: Ulid = folder.parse().ok()?;
        if file == DELETION_MARK {
            self.marked = Some(ulid);
        }
        (file == "meta.json").then_some(ListedBlock { ulid, marked_for_deletion: self.marked == Some(ulid) })
    }
}

impl BucketFollower {
    pub fn new(bucket: Bucket) -> BucketFollower {
        BucketFollower { bucket, state: tokio::sync::Mutex::default(), is_whole_wanted: AtomicBool::new(false) }
    }

    /// Makes the next refresh list the whole bucket.
    pub fn list_whole_next(&self) {
        self.is_whole_wanted.store(true, Ordering::Relaxed);
    }

    /// Returns the same as [`Bucket::survey`], except for changes that the sweep has not reached yet.
    #[inline(never)]
    pub fn refresh(&self) -> BoxFuture<'_, Result<(Vec<ListedBlock>, ForeignFolders), Error>> {
        Box::pin(async move {
            let bucket = &self.bucket;
            let state = &mut *self.state.lock().await;
            bucket.release_cache_space().await;
            if let Err(e) = bucket.check_binding().await {
                state.notice.take_if(|_| bucket.is_rejected());
                return Err(e);
            }
            let began_ms = now_ms();
            if self.is_whole_wanted.swap(false, Ordering::Relaxed) {
                state.notice = None;
            }
            let may_be_large = state.objects.is_none_or(|objects| state.is_ordered && objects > SMALL_OBJECTS_MAX);
            let notice = if bucket.is_remote() && may_be_large { Some(bucket.change_notice().await?) } else { None };
            if notice.is_some() && notice == state.notice {
                state.continue_sweep(bucket).await?;
                state.list_recent(bucket, began_ms).await?;
            } else {
                state.list_whole(bucket).await?;
                state.notice = notice;
            }
            state.refreshed_ms = began_ms;
            let listed = |(ulid, block): (&Ulid, &FollowState)| ListedBlock {
                ulid: *ulid,
                marked_for_deletion: block.is_marked,
            };
            Ok((state.blocks.iter().map(listed).collect(), state.folders.clone()))
        })
    }
}

impl State {
    async fn list_whole(&mut self, bucket: &Bucket) -> Result<(), Error> {
        let listing = bucket.list_all().await?;
        self.blocks.clear();
        listing.complete().for_each(|block| self.add(block));
        (self.objects, self.is_ordered, self.folders) = (Some(listing.objects), listing.is_ordered, listing.folders);
        self.sweep = Sweep { number: self.sweep.number + 1, ..Sweep::default() };
        Ok(())
    }

    /// Records a listed block. For a block that is already known, a deletion mark takes effect only at the end of a
    /// sweep.
    fn add(&mut self, ListedBlock { ulid, marked_for_deletion: is_marked }: ListedBlock) {
        let sweep = self.sweep.number;
        let block = self.blocks.entry(ulid).or_insert(FollowState { is_marked, seen: sweep, seen_unmarked: sweep });
        block.seen = sweep;
        if !is_marked {
            (block.is_marked, block.seen_unmarked) = (false, sweep);
        }
    }

    async fn continue_sweep(&mut self, bucket: &Bucket) -> Result<(), Error> {
        let share = self.objects.unwrap_or(0).div_ceil(SWEEP_REFRESHES_MAX).next_multiple_of(PAGE_OBJECTS);
        let end = self.sweep.objects + share;
        let mut objects = match self.sweep.objects {
            0 => bucket.objects().list(None),
            _ => bucket.objects().list_with_offset(None, &self.sweep.after),
        };
        while self.sweep.objects < end {
            let Some(object) = objects.try_next().await.map_err(list_failed)? else {
                self.end_sweep();
                break;
            };
            // Some small servers ignore the offset.
            if object.location <= self.sweep.after {
                continue;
            }
            if let Some(block) = self.sweep.keys.next(&object.location) {
                self.add(block);
            }
            self.folders.add(object.location.as_ref());
            self.sweep.folders.add(object.location.as_ref());
            (self.sweep.after, self.sweep.objects) = (object.location, self.sweep.objects + 1);
        }
        Ok(())
    }

    /// Ends a sweep. A block that is marked or gone may have been merged into one whose name the sweep had already
    /// passed. So the block is kept until one more sweep has ended: otherwise query results would lack its samples
    /// without a warning.
    fn end_sweep(&mut self) {
        let next = Sweep { number: self.sweep.number + 1, ..Sweep::default() };
        let ended = std::mem::replace(&mut self.sweep, next);
        self.blocks.retain(|_, block| {
            block.is_marked |= block.seen_unmarked + 1 < ended.number;
            block.seen + 1 >= ended.number
        });
        (self.objects, self.folders) = (Some(ended.objects), ended.folders);
    }

    /// Lists the blocks that were recent at any time since the last refresh.
    async fn list_recent(&mut self, bucket: &Bucket, now_ms: u64) -> Result<(), Error> {
        let since_ms = self.refreshed_ms.min(now_ms).saturating_sub(RECENT_MS);
        let names = Ulid::from_parts(since_ms, 0)..Ulid::from_parts(now_ms + AHEAD_MS_MAX, 0);
        let [start, end] = [names.start, names.end].map(|name| Key::from(name.to_string()));
        let mut objects = bucket.objects().list_with_offset(None, &start);
        let mut keys = BlockKeys::default();
        let mut recent = Vec::new();
        while let Some(object) = objects.try_next().await.map_err(list_failed)?.filter(|object| object.location < end) {
            recent.extend(keys.next(&object.location));
        }
        self.blocks.extract_if(names, |_, _| true).for_each(drop);
        recent.into_iter().for_each(|block| self.add(block));
        Ok(())
    }
}

impl Bucket {
    /// Makes followers list the whole bucket, after a change of a block that is not recent. If this fails, their sweeps
    /// find the change.
    #[inline(never)]
    pub fn write_change_notice(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.is_remote() {
                return;
            }
            let notice = PutPayload::from(format!("{{\"change\": \"{}\"}}\n", Ulid::generate()));
            if let Err(e) = self.objects().put(&Key::from(NOTICE), notice).await {
                warn!(
                    key = NOTICE,
                    error = storage::chain(&e),
                    "write change notice failed; stores find the change later"
                );
            }
        })
    }

    /// Writes a change notice if the block is too old to be found among the recent ones. Call it when a block is
    /// complete.
    pub(crate) async fn announce_if_old(&self, ulid: Ulid) {
        if now_ms().abs_diff(ulid.timestamp_ms()) > NOTICE_AFTER_MS {
            self.write_change_notice().await;
        }
    }

    /// A text that differs whenever the notice was written.
    async fn change_notice(&self) -> Result<String, Error> {
        let key = Key::from(NOTICE);
        let got = match self.objects().get(&key).await {
            Ok(got) => got,
            Err(object_store::Error::NotFound { .. }) => return Ok(String::new()),
            Err(e) => return Err(fail("get", &key)(e)),
        };
        let version = format!("{} {:?}", got.meta.last_modified, got.meta.e_tag);
        if got.meta.size > NOTICE_BYTES_MAX {
            return Ok(version);
        }
        Ok(version + &String::from_utf8_lossy(&got.bytes().await.map_err(fail("get", &key))?))
    }
}

/// The time in the name that a block would get now.
fn now_ms() -> u64 {
    Ulid::generate().timestamp_ms()
}

fn list_failed(source: object_store::Error) -> Error {
    Error::Store { action: "list", key: "blocks".to_owned(), source }
}
