//! Counts the bytes that a query reads of blocks.
//!
//! Queries share open blocks and their files, so a read is counted for the query that its thread works for.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static CURRENT: RefCell<Option<BytesRead>> = const { RefCell::new(None) };
}

/// The bytes that a query has read, by origin. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct BytesRead(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    bucket: AtomicU64,
    cache: AtomicU64,
}

/// Restores the counts of a thread, also after a panic.
struct Restore(Option<BytesRead>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl BytesRead {
    /// Bytes that were fetched from the bucket.
    pub fn bucket(&self) -> u64 {
        self.0.bucket.load(Ordering::Relaxed)
    }

    /// Bytes that came from the page cache, or that another query was fetching.
    pub fn cache(&self) -> u64 {
        self.0.cache.load(Ordering::Relaxed)
    }

    /// Counts what `work` reads on this thread.
    pub fn count<T>(&self, work: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        work()
    }

    /// Runs `work`, and also returns the bytes that it has fetched from the bucket. Its reads count as without this call.
    pub(crate) fn measure<T>(work: impl FnOnce() -> T) -> (T, u64) {
        let own = BytesRead::default();
        let result = own.count(work);
        BytesRead::add_from_bucket(own.bucket());
        BytesRead::add_from_cache(own.cache());
        (result, own.bucket())
    }

    /// Called by a source of blocks that has read from the bucket.
    pub fn add_from_bucket(bytes: u64) {
        add(|counts| &counts.bucket, bytes);
    }

    pub(crate) fn add_from_cache(bytes: u64) {
        add(|counts| &counts.cache, bytes);
    }
}

fn add(field: fn(&Counts) -> &AtomicU64, bytes: u64) {
    CURRENT.with_borrow(|current| {
        if let Some(current) = current {
            field(&current.0).fetch_add(bytes, Ordering::Relaxed);
        }
    });
}
