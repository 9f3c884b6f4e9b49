//! Builds requests, and shows what a writer stores of them.

use std::sync::{Arc, LazyLock, Mutex};

use batch::{Batch, SectionColumn};
use futures::FutureExt;
use model::{SampleValue, TenantId, TimestampMs};
use storage::{AppendError, AppendOutcome, SampleSource};
use tokio::runtime::Runtime;
use writer::Limits;
use writer::testing::{ACCEPTED, replying};

use crate::decode::put_text;

/// Encodes a field with bytes.
pub(crate) fn bytes_field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    put_text(&mut out, content);
    out
}

/// Encodes a field with a number of eight bytes.
pub(crate) fn double(number: u8, v: f64) -> Vec<u8> {
    [&[number << 3 | 1][..], &v.to_le_bytes()].concat()
}

/// The data that reached a replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    /// A sorted description of everything.
    pub(crate) lines: Vec<String>,
    /// The histograms in the order of arrival.
    pub(crate) histograms: Vec<SampleValue>,
}

impl Stored {
    fn take(&mut self, batch: &Batch) {
        let mut labels = std::collections::BTreeMap::new();
        let Stored { lines, histograms } = self;
        for column in batch.sections().flat_map(|s| s.columns()) {
            match column {
                SectionColumn::Definitions(d) => d.for_each(|d| drop(labels.insert(d.id, d.labels.to_labels()))),
                SectionColumn::Floats(f) => {
                    f.for_each_run(|id, s| lines.extend(s.map(|(t, v)| format!("{} {v} @{t}", labels[&id]))));
                }
                SectionColumn::Histograms(h) => lines.extend(h.map(|h| {
                    let (kind, f) = match &h.value {
                        SampleValue::Histogram(i) => ("integers", i.to_float()),
                        SampleValue::FloatHistogram(f) => ("floats", (**f).clone()),
                        SampleValue::Float(_) => unreachable!("a column of histograms"),
                    };
                    let bounds = &f.custom_values;
                    let buckets = &f.positive_buckets;
                    let line = format!("{} {kind} {} {bounds:?} {buckets:?} @{}", labels[&h.id], f.schema, h.timestamp);
                    histograms.push(h.value);
                    line
                })),
                SectionColumn::Exemplars(e) => {
                    lines.extend(e.map(|e| format!("exemplar {} {} @{}", e.labels.to_labels(), e.value, e.timestamp)));
                }
                SectionColumn::Metadata(m) => lines.extend(m.map(|m| {
                    let model::Metadata { metric_type, help, unit } = m.metadata;
                    format!("family {} {metric_type} {help:?} {unit:?}", m.name)
                })),
            }
        }
        lines.sort();
    }
}

/// Writers require a runtime, although nothing here waits.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap());

/// Writes a request at 100 ms, or returns the error.
pub(crate) fn write(
    request: Result<&(impl SampleSource + Sync), String>,
) -> (Stored, Result<AppendOutcome, AppendError>) {
    let stored = Arc::<Mutex<Stored>>::default();
    let _within = RUNTIME.enter();
    let replica = stored.clone();
    let take = move |batch: &Batch| {
        replica.lock().unwrap().take(batch);
        ACCEPTED
    };
    let writer = replying(take, Limits::default());
    let outcome = match request {
        Ok(request) => writer.write(&TenantId::anonymous(), request, TimestampMs(100)).now_or_never().unwrap(),
        Err(why) => Err(AppendError::Malformed(why)),
    };
    let stored = stored.lock().unwrap().clone();
    (stored, outcome)
}
