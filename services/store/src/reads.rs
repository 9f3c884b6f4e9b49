//! Counts requests to the bucket. The page cache reads through this, so its hits are not counted.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use block::{BlockFile, BlockSource, RangeRead};
use bucket::BytesRead;
use bytes::Bytes;

use crate::Metrics;

/// A block whose reads are counted.
pub(crate) struct CountedBlock {
    pub(crate) inner: Arc<dyn BlockSource>,
    pub(crate) metrics: Metrics,
}

struct CountedFile {
    inner: Arc<dyn RangeRead>,
    metrics: Metrics,
}

impl CountedBlock {
    fn counted(&self, inner: Arc<dyn RangeRead>) -> Arc<dyn RangeRead> {
        Arc::new(CountedFile { inner, metrics: self.metrics.clone() })
    }
}

impl BlockSource for CountedBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        self.inner.open(file).map(|inner| self.counted(inner))
    }

    fn open_sized(&self, file: BlockFile, len: u64) -> io::Result<Arc<dyn RangeRead>> {
        self.inner.open_sized(file, len).map(|inner| self.counted(inner))
    }
}

impl RangeRead for CountedFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.count(len as u64);
        self.inner.read(offset, len)
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        ranges.iter().for_each(|range| self.count(range.end - range.start));
        self.inner.read_many(ranges)
    }

    fn is_mapped(&self) -> bool {
        self.inner.is_mapped()
    }
}

impl CountedFile {
    fn count(&self, bytes: u64) {
        self.metrics.reads.inc();
        self.metrics.read_bytes.inc_by(bytes);
        // A file in an object store already counts its reads for the query.
        if self.inner.is_mapped() {
            BytesRead::add_from_bucket(bytes);
        }
    }
}
