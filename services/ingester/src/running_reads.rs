//! Tracks the reads of the head, so that a dropped range can be freed as soon as no read depends on it.

use std::sync::{Arc, Weak};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct RunningReads(Mutex<Arc<()>>);

/// Marks a running read. A read takes the guard before it learns which ranges are dropped, and holds it until it has
/// read the head.
pub(crate) struct ReadGuard {
    _epoch: Arc<()>,
}

/// The reads that began between two calls of [`RunningReads::end_epoch`].
pub(crate) struct ReadEpoch(Weak<()>);

impl RunningReads {
    pub(crate) fn begin(&self) -> ReadGuard {
        ReadGuard { _epoch: self.0.lock().clone() }
    }

    pub(crate) fn end_epoch(&self) -> ReadEpoch {
        ReadEpoch(Arc::downgrade(&std::mem::take(&mut *self.0.lock())))
    }
}

impl ReadGuard {
    /// Ends the read when `stream` is dropped.
    pub(crate) fn attach<T: 'static>(self, stream: impl Stream<Item = T> + Send + 'static) -> BoxStream<'static, T> {
        let hold = move |item| {
            let _guard = &self;
            item
        };
        stream.map(hold).boxed()
    }
}

impl ReadEpoch {
    pub(crate) fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }
}
