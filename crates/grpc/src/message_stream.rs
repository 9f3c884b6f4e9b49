//! Responses of any length as messages: a head, fragments of items, and an end with their number, or a failure instead.
//!
//! The end is a message of its own, because an interrupted stream looks the same as a complete one.

use std::sync::Arc;

use bytes::Bytes;
use cluster::DecodeError;
use cluster::codec::Encoder;
use futures::stream::{BoxStream, unfold};
use futures::{Stream, StreamExt};
use model::SeriesId;
use storage::{Chunk, SelectError, Series, SeriesBatch, WantedLabels};

use crate::record::{RecordSource, VERSION, WireRecord, impossible, put_part};

/// Length at which a fragment is sent.
const FRAGMENT_BYTES: usize = 256 << 10;

/// Types of messages.
mod kind {
    pub(super) const HEAD: u8 = 0;
    pub(super) const FRAGMENT: u8 = 1;
    /// A fragment of series. The last one may continue in the next fragment.
    pub(super) const SERIES: u8 = 2;
    pub(super) const END: u8 = 3;
    pub(super) const FAILED: u8 = 4;
}

/// Offset of the flag that the last series of a fragment continues in the next.
const CONTINUES_OFFSET: usize = 2;
/// Length of a chunk without its data, and of a series without labels and chunks.
const CHUNK_BYTES: usize = Chunk::BYTES_MIN;
const SERIES_BYTES: usize = Series::BYTES_MIN;

fn begin(kind: u8) -> Encoder {
    let mut out = Encoder::new(VERSION);
    out.u8(kind);
    out
}

fn message<R: WireRecord>(kind: u8, value: &R) -> Bytes {
    let mut out = begin(kind);
    value.put(&mut out);
    Bytes::from(out.finish())
}

/// Converts a head and items to messages, one at a time on request.
pub(crate) fn messages<H: WireRecord, T: WireRecord + Send + 'static>(
    head: &H,
    items: impl IntoIterator<Item = T, IntoIter: Send + 'static>,
) -> impl Stream<Item = Bytes> + Send + 'static {
    let mut items = items.into_iter().peekable();
    // `None` after the end.
    let mut sent = Some(0_u64);
    let rest = std::iter::from_fn(move || {
        let count = sent.as_mut()?;
        if items.peek().is_none() {
            return Some(message(kind::END, &sent.take()?));
        }
        let mut out = begin(kind::FRAGMENT);
        while let Some(item) = items.next_if(|_| out.byte_len() < FRAGMENT_BYTES) {
            item.put(&mut out);
            *count += 1;
        }
        Some(Bytes::from(out.finish()))
    });
    futures::stream::iter(std::iter::once(message(kind::HEAD, head)).chain(rest))
}

/// Converts a head and a stream of series to messages, one at a time on request. Series contain only the requested
/// labels.
pub(crate) fn series_messages<H: WireRecord>(
    head: &H,
    series: BoxStream<'static, Result<SeriesBatch, SelectError>>,
    wanted: WantedLabels,
) -> impl Stream<Item = Bytes> + Send + 'static {
    let head = futures::stream::iter([message(kind::HEAD, head)]);
    let wanted = Arc::new(wanted);
    let begun = (None::<SeriesMessages>, Some(series), 0, wanted);
    head.chain(unfold(begun, |(mut fragments, mut series, mut count, wanted)| async move {
        loop {
            if let Some(fragment) = fragments.as_mut().and_then(Iterator::next) {
                return Some((fragment, (fragments, series, count, wanted)));
            }
            let last = match series.as_mut()?.next().await {
                Some(Ok(batch)) => {
                    let len = batch.len();
                    fragments = Some(SeriesMessages::new(batch, count, wanted.clone()));
                    count += len;
                    continue;
                }
                Some(Err(error)) => message(kind::FAILED, &error),
                None => message(kind::END, &(count as u64)),
            };
            return Some((last, (None, None, count, wanted)));
        }
    }))
}

/// Converts series to fragments. Each fragment is encoded when it is requested, so that it is still in the core's cache when
/// it is sent.
pub(crate) struct SeriesMessages {
    batch: SeriesBatch,
    /// Index of the next series and of its next chunk.
    next: (usize, usize),
    /// Number of series in the response before this batch.
    before: usize,
    wanted: Arc<WantedLabels>,
    /// The requested labels of the current series, packed.
    labels: Vec<u8>,
}

impl SeriesMessages {
    pub(crate) fn new(batch: SeriesBatch, before: usize, wanted: Arc<WantedLabels>) -> SeriesMessages {
        if wanted.for_series(before).is_none() {
            storage::fetch(&batch);
        }
        SeriesMessages { batch, next: (0, 0), before, wanted, labels: Vec::new() }
    }

    /// Starts a fragment with enough capacity, because growing would copy it several times.
    fn begin(&self) -> Encoder {
        let chunk_bytes = |chunk: &Chunk| CHUNK_BYTES + chunk.data.len();
        let mut capacity = CONTINUES_OFFSET + 1;
        for series in &self.batch[self.next.0..] {
            capacity += SERIES_BYTES + series.labels.as_packed().len();
            capacity += series.chunks.iter().map(chunk_bytes).sum::<usize>();
            if capacity >= FRAGMENT_BYTES {
                break;
            }
        }
        let mut out = Encoder::with_capacity(VERSION, capacity.min(FRAGMENT_BYTES + FRAGMENT_BYTES / 8));
        out.u8(kind::SERIES);
        out.bool(false);
        out
    }
}

impl Iterator for SeriesMessages {
    type Item = Bytes;

    /// A series larger than a fragment continues in the next one.
    fn next(&mut self) -> Option<Bytes> {
        self.batch.get(self.next.0)?;
        let mut out = self.begin();
        let empty = out.byte_len();
        let mut continues = false;
        while let Some(series) = self.batch.get(self.next.0).filter(|_| !continues && out.byte_len() < FRAGMENT_BYTES) {
            let chunks = &series.chunks[self.next.1..];
            let labels = match self.wanted.for_series(self.before + self.next.0) {
                None => series.labels.as_packed(),
                Some(names) => {
                    self.labels.clear();
                    series.labels.pack_only(names, &mut self.labels);
                    &self.labels
                }
            };
            let fixed = SERIES_BYTES + labels.len();
            let mut count = fitting(chunks, FRAGMENT_BYTES.saturating_sub(out.byte_len() + fixed));
            if count == 0 && !chunks.is_empty() {
                if out.byte_len() > empty {
                    break;
                }
                // At least one chunk whatever its length, so that each fragment makes progress.
                count = 1;
            }
            put_part(series, labels, &chunks[..count], &mut out);
            continues = count < chunks.len();
            self.next = if continues { (self.next.0, self.next.1 + count) } else { (self.next.0 + 1, 0) };
        }
        let mut fragment = out.finish();
        fragment[CONTINUES_OFFSET] = u8::from(continues);
        Some(Bytes::from(fragment))
    }
}

/// Number of chunks that fit into `capacity` bytes.
fn fitting(chunks: &[Chunk], capacity: usize) -> usize {
    let mut bytes = 0usize;
    let fits = |chunk: &&Chunk| {
        bytes += CHUNK_BYTES + chunk.data.len();
        bytes <= capacity
    };
    chunks.iter().take_while(fits).count()
}

/// A message of a streamed response, with its type decoded.
pub(crate) enum StreamMessage<'a> {
    Head(RecordSource<'a>),
    Fragment(RecordSource<'a>),
    Series(RecordSource<'a>),
    /// The number of items.
    End(u64),
    Failed(SelectError),
}

/// Decodes the type of a message.
pub(crate) fn read(bytes: &Bytes) -> Result<StreamMessage<'_>, DecodeError> {
    let mut from = RecordSource::new(bytes)?;
    match from.decoder.u8()? {
        kind::HEAD => Ok(StreamMessage::Head(from)),
        kind::FRAGMENT => Ok(StreamMessage::Fragment(from)),
        kind::SERIES => Ok(StreamMessage::Series(from)),
        kind::END => finished(from).map(StreamMessage::End),
        kind::FAILED => finished(from).map(StreamMessage::Failed),
        found => Err(impossible("a message's kind", found)),
    }
}

/// Decodes the only remaining value of a message.
pub(crate) fn finished<R: WireRecord>(mut from: RecordSource<'_>) -> Result<R, DecodeError> {
    let value = R::get(&mut from)?;
    from.decoder.finish()?;
    Ok(value)
}

/// Decodes all remaining values of a message.
pub(crate) fn items<R: WireRecord>(mut from: RecordSource<'_>, into: &mut Vec<R>) -> Result<(), DecodeError> {
    while !from.decoder.is_at_end() {
        into.push(R::get(&mut from)?);
    }
    Ok(())
}

/// Joins fragments of series, and checks conditions for the whole response.
#[derive(Debug, Default)]
pub(crate) struct SeriesReader {
    /// The last series of a fragment, if it continues in the next.
    partial: Option<Series>,
    last: Option<SeriesId>,
    count: u64,
    /// Number of series in the last fragment, as an estimate for the next.
    fragment_len: usize,
}

impl SeriesReader {
    /// Returns the series that are complete with this fragment.
    pub(crate) fn fragment(&mut self, mut from: RecordSource<'_>) -> Result<SeriesBatch, DecodeError> {
        let continues = from.decoder.bool("whether the last series continues")?;
        let mut batch: Vec<Series> = Vec::with_capacity(self.fragment_len + self.fragment_len / 8);
        if let Some(mut series) = self.partial.take() {
            let rest = Series::get(&mut from)?;
            if rest.id != series.id {
                return Err(DecodeError::Rule { rule: "a series that continues is the first of the next fragment" });
            }
            series.chunks.extend(rest.chunks);
            batch.push(series);
        }
        while !from.decoder.is_at_end() {
            let series = Series::get(&mut from)?;
            if self.last.is_some_and(|last| series.id < last) {
                return Err(DecodeError::Rule { rule: "series are sorted by id" });
            }
            self.last = Some(series.id);
            self.count += 1;
            batch.push(series);
        }
        self.fragment_len = batch.len();
        if continues {
            self.partial = batch.pop();
        }
        Ok(batch)
    }

    /// Checks that the response is complete.
    pub(crate) fn end(&self, count: u64) -> Result<(), DecodeError> {
        if self.partial.is_some() || self.count != count {
            return Err(DecodeError::Rule { rule: "an answer has as many series as its end says" });
        }
        Ok(())
    }
}
