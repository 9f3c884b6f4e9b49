//! A WAL in memory, and what a writer puts into it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use batch::{Batch, SectionColumn};
use cluster::Replica;
use futures::FutureExt;
use model::{Labels, Metadata, SampleValue, SeriesId, TenantId, TimestampMs};
use remote_write_sender::{BatchName, PeerPosition, SampleWal, WalBatches};
use storage::{Appender, SampleSource};
use tokio::sync::watch;
use tokio::time::Instant;
use writer::testing::{ACCEPTED, replying};
use writer::{Limits, Writer};

/// A series with its samples.
pub(crate) type Series = (Labels, Vec<(i64, SampleValue)>);

struct Samples<'a>(&'a [Series]);

impl SampleSource for Samples<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (labels, samples) in self.0 {
            let Some(id) = appender.series(labels, samples.len() as u64) else { continue };
            for (timestamp, value) in samples {
                match value {
                    SampleValue::Float(value) => appender.sample(id, *timestamp, *value),
                    histogram => appender.histogram(id, *timestamp, histogram.clone()),
                }
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Content {
    /// The first one has position 1.
    batches: Vec<Arc<Batch>>,
    covers: Vec<(u64, PeerPosition)>,
    origins: HashMap<BatchName, PeerPosition>,
    labels: HashMap<SeriesId, Labels>,
    held: HashMap<String, u64>,
    newest: Option<i64>,
    pulled_at: Option<Instant>,
}

pub(crate) struct FakeWal {
    content: Arc<Mutex<Content>>,
    end: watch::Sender<u64>,
    writer: Writer,
    pub(crate) metadata: BTreeMap<String, Metadata>,
}

impl FakeWal {
    /// Must be called within a runtime.
    pub(crate) fn new() -> FakeWal {
        let content = Arc::<Mutex<Content>>::default();
        let end = watch::Sender::new(0);
        let logged = content.clone();
        let changed = end.clone();
        let take = move |batch: &Batch| {
            let mut content = logged.lock().unwrap();
            for column in batch.sections().flat_map(|section| section.columns()) {
                if let SectionColumn::Definitions(definitions) = column {
                    content.labels.extend(definitions.map(|d| (d.id, d.labels.to_labels())));
                }
            }
            content.newest = content.newest.max(batch.time_bounds().map(|(_, newest)| newest));
            content.batches.push(Arc::new(batch.clone()));
            changed.send_replace(content.batches.len() as u64);
            ACCEPTED
        };
        FakeWal { content, end, writer: replying(take, Limits::default()), metadata: BTreeMap::new() }
    }

    pub(crate) fn write(&self, now: TimestampMs, series: &[Series]) {
        let written = self.writer.write(&TenantId::anonymous(), &Samples(series), now).now_or_never().unwrap();
        assert_eq!(written.unwrap().rejections.len(), 0);
    }

    pub(crate) fn batches(&self) -> Vec<Arc<Batch>> {
        self.content.lock().unwrap().batches.clone()
    }

    /// Appends a batch of another WAL, unless this one has it. Returns whether it was new.
    pub(crate) fn copy(&self, batch: &Arc<Batch>, from: &FakeWal) -> bool {
        let mut content = self.content.lock().unwrap();
        let is_new = !content.batches.iter().rev().any(|known| Arc::ptr_eq(known, batch));
        if is_new {
            content.labels.extend(from.content.lock().unwrap().labels.clone());
            content.batches.push(batch.clone());
            self.end.send_replace(content.batches.len() as u64);
        }
        is_new
    }

    /// Appends the batches that the WAL of `peer` has after the position `after`, and then the new cover.
    pub(crate) fn pull(&self, peer: &Replica, batches: &[Arc<Batch>], after: u64, labels: &FakeWal) {
        let at = |position| PeerPosition { peer: peer.clone(), position };
        for (batch, position) in batches.iter().zip(1..).filter(|(_, position)| *position > after) {
            if self.copy(batch, labels) {
                self.content.lock().unwrap().origins.insert(BatchName::from_batch(batch), at(position));
            }
        }
        let end = *self.end.borrow();
        self.content.lock().unwrap().covers.push((end, at(batches.len() as u64)));
        self.content.lock().unwrap().pulled_at = Some(Instant::now());
    }

    /// The first position that an entry still needs.
    pub(crate) fn held_from(&self) -> Option<u64> {
        self.content.lock().unwrap().held.values().min().copied()
    }
}

impl SampleWal for FakeWal {
    fn end(&self) -> watch::Receiver<u64> {
        self.end.subscribe()
    }

    fn read(&self, first: u64, bytes_max: usize) -> Result<WalBatches, String> {
        let content = self.content.lock().unwrap();
        let mut read = WalBatches { next: first, ..WalBatches::default() };
        let mut bytes = 0;
        for batch in content.batches.iter().skip(usize::try_from(first - 1).unwrap()) {
            bytes += batch.bytes().len();
            if bytes > bytes_max && !read.batches.is_empty() {
                break;
            }
            read.batches.push((read.next, batch.clone()));
            read.next += 1;
        }
        read.covers = content.covers.iter().filter(|(at, _)| (first..read.next).contains(at)).cloned().collect();
        Ok(read)
    }

    fn bytes_from(&self, first: u64) -> Result<u64, String> {
        let content = self.content.lock().unwrap();
        let batches = content.batches.iter().skip(usize::try_from(first - 1).unwrap());
        Ok(batches.map(|batch| batch.bytes().len() as u64).sum())
    }

    fn hold(&self, holder: &str, first: Option<u64>) {
        let held = &mut self.content.lock().unwrap().held;
        match first {
            Some(first) => held.insert(holder.to_owned(), first),
            None => held.remove(holder),
        };
    }

    fn pull_age(&self) -> Option<Duration> {
        self.content.lock().unwrap().pulled_at.map(|at| at.elapsed())
    }

    fn pulled_from(&self, batch: BatchName) -> Option<PeerPosition> {
        self.content.lock().unwrap().origins.get(&batch).cloned()
    }

    fn definitions(&self, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)> {
        let content = self.content.lock().unwrap();
        ids.iter().filter_map(|id| Some((*id, content.labels.get(id)?.clone()))).collect()
    }

    fn metadata(&self) -> BTreeMap<String, Metadata> {
        self.metadata.clone()
    }

    fn family(&self, name: &str) -> Option<Metadata> {
        SampleWal::metadata(self).remove(name)
    }

    fn newest(&self) -> Option<TimestampMs> {
        self.content.lock().unwrap().newest.map(TimestampMs)
    }
}
