//! Reads any time range from a server: retries, and divides by time and by series until the server accepts the requests.

mod first_day;
mod halves;
mod victoria;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use httpclient::{BodyError, FetchError, HeaderMap, HeaderName, HeaderValue, Method};
use model::{DurationMs, Matcher, TimeRange, TimestampMs};
use protowire::{Content, Fields};
use read_protocol::remote_read::{self, CHUNKS_TYPE, REQUEST_HEADERS, RemoteReadQuery, SAMPLES_TYPE};
use read_protocol::{DecodeError, RawSeries};
use storage::{Chunk, SelectError, Shard};
use xxhash_rust::xxh3::xxh3_128;

pub use self::victoria::is_victoria;
use crate::connection::shown;
use crate::slices::ReadSlices;
use crate::{Connection, Error, Response, TransferProgress};

const PATH: &str = "/api/v1/read";
/// The default of Prometheus' client. Servers end a frame at about 1 MiB.
const FRAME_BYTES_MAX: usize = 50_000_000;
/// Limit of a response that is not streamed, before and after decompression.
const BODY_BYTES_MAX: usize = 128 << 20;
/// The pauses before a request is sent again to a server that is busy, or that lacks a node.
const RETRY_PAUSES: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];
const GAPS_MAX: usize = 20;
/// Maximum number of invalid series that are reported by name.
const INVALID_MAX: usize = 100;
/// Limit of the parts into which selectors are divided. Each takes at least a request for a day.
const PARTS_MAX: usize = 4096;

/// Which series a server returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesView {
    /// What any server of remote read returns, with its external labels.
    Served,
    /// The series of a Narthex as it stores them: no external labels, no foreign buckets.
    Stored,
    /// What a VictoriaMetrics exports.
    Victoria,
}

pub struct Reader<'a> {
    connection: &'a Connection,
    view: SeriesView,
    selectors: Vec<Vec<Matcher>>,
    parts: Vec<Part>,
    slices: ReadSlices,
    unread: Unread,
}

/// A selector, or some of its series.
struct Part {
    /// An index of [`Reader::selectors`].
    selector: usize,
    matchers: Vec<Matcher>,
    /// The current read has passed on the samples before this time.
    done: TimestampMs,
}

/// The data that the caller does not receive.
#[derive(Default)]
struct Unread {
    gaps: BTreeSet<String>,
    series: BTreeSet<String>,
    duplicates: u64,
}

/// By the hash of its labels, the time before which the caller has the samples of a series from a failed response.
type Delivered = HashMap<u128, TimestampMs>;
type Each<'a, E> = dyn FnMut(RawSeries) -> Result<(), Stop<E>> + 'a;

/// Counts the failures of one request.
#[derive(Default)]
struct Retries(usize);

impl<'a> Reader<'a> {
    /// Reads the series that match any of `selectors`, each once. Without selectors it reads all.
    pub fn new(connection: &'a Connection, view: SeriesView, mut selectors: Vec<Vec<Matcher>>) -> Reader<'a> {
        if selectors.is_empty() {
            let other = if view == SeriesView::Victoria { victoria::UNUSED_NAME } else { "" };
            let all = Matcher::new(model::METRIC_NAME, model::MatchOp::NotEqual, other).expect("it has no pattern");
            selectors.push(vec![all]);
        }
        let slices = match view {
            SeriesView::Served | SeriesView::Victoria => ReadSlices::by_time(),
            SeriesView::Stored => ReadSlices::by_time_and_series(),
        };
        let part = |(selector, matchers)| Part { selector, matchers, done: TimestampMs::MIN };
        let parts = selectors.iter().cloned().enumerate().map(part).collect();
        Reader { connection, view, selectors, parts, slices, unread: Unread::default() }
    }

    /// Passes the samples of `range` to `each`, and returns their number. Series come in no order and in several parts,
    /// later parts with later samples. Chunks are valid and within `range`. After an error, `each` has got only some.
    ///
    /// `progress` advances by the milliseconds of `range`, and counts samples.
    pub fn read<E: From<Error>>(
        &mut self,
        range: TimeRange,
        progress: &mut TransferProgress,
        mut each: impl FnMut(RawSeries) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut samples = 0;
        let mut counted = |series: RawSeries, progress: &mut TransferProgress| {
            let count = sample_count(&series.chunks);
            samples += count;
            progress.advance(0, count);
            each(series)
        };
        let mut advanced = 0;
        let mut delivered = Delivered::new();
        for part in &mut self.parts {
            part.done = range.mint;
        }
        let mut part = 0;
        while part < self.parts.len() {
            self.slices.forget_rejections();
            while self.parts[part].done < range.maxt {
                self.read_slice(part, range.maxt, &mut delivered, &mut |series| counted(series, progress))?;
                let done: u64 = self.parts.iter().map(|part| (part.done - range.mint).0.unsigned_abs()).sum();
                let due = (done / self.parts.len() as u64).max(advanced);
                progress.advance(due - advanced, 0);
                advanced = due;
            }
            part += 1;
        }
        Ok(samples)
    }

    /// Data that a Narthex has lost for good in the ranges read so far, in its words. Data that is missing for a while
    /// makes [`Reader::read`] fail.
    pub fn gaps(&self) -> Vec<String> {
        self.unread.gaps.iter().cloned().collect()
    }

    /// Like [`Reader::gaps`], since the last call of this.
    pub fn take_gaps(&mut self) -> Vec<String> {
        std::mem::take(&mut self.unread.gaps).into_iter().collect()
    }

    /// Series of another system that were skipped, each with the reason.
    pub fn invalid_series(&self) -> &BTreeSet<String> {
        &self.unread.series
    }

    /// The number of samples that were dropped since the last call, because their series has another at the same time.
    pub fn take_duplicates(&mut self) -> u64 {
        std::mem::take(&mut self.unread.duplicates)
    }

    /// Reads the next slice of a part, or divides the part.
    fn read_slice<E: From<Error>>(
        &mut self,
        part: usize,
        end: TimestampMs,
        delivered: &mut Delivered,
        each: &mut dyn FnMut(RawSeries) -> Result<(), E>,
    ) -> Result<(), E> {
        let rest = TimeRange::new(self.parts[part].done, end);
        let mut slice = self.slices.first_of(rest);
        let mut shard = 0;
        let mut bytes = 0;
        let mut retries = Retries::default();
        while shard < self.slices.shards {
            match self.attempt(part, slice, shard, delivered, each) {
                Ok(more) => {
                    bytes += more;
                    shard += 1;
                    retries = Retries::default();
                }
                Err(Stop::Read(error)) if is_limit(&error) => {
                    if shard == 0 && self.slices.shorten() {
                        slice = self.slices.first_of(rest);
                    } else if self.slices.split() {
                        shard *= 2;
                    } else if self.divide(part, rest) {
                        return Ok(());
                    } else {
                        retries.pause(error).map_err(|error| Error::Limit { range: slice, source: Box::new(error) })?;
                    }
                }
                Err(Stop::Read(error @ Error::Send(_))) if !self.connection.has_responded() => return Err(error.into()),
                Err(Stop::Read(error)) => retries.pause(error)?,
                Err(Stop::Caller(error)) => return Err(error),
            }
        }
        self.slices.on_response(slice, bytes);
        self.parts[part].done = slice.maxt;
        Ok(())
    }

    /// Sends one request, and passes on the samples that no earlier attempt has delivered. Returns the bytes of its
    /// series.
    fn attempt<E>(
        &mut self,
        part: usize,
        slice: TimeRange,
        shard: u32,
        delivered: &mut Delivered,
        each: &mut dyn FnMut(RawSeries) -> Result<(), E>,
    ) -> Result<u64, Stop<E>> {
        let Part { selector, matchers, .. } = &self.parts[part];
        let earlier = &self.selectors[..*selector];
        let mut bytes = 0;
        let mut passed = Vec::new();
        let mut unread = Unread::default();
        let shard = Shard { index: shard, count: self.slices.shards };
        let read = self.request(matchers, slice, shard, &mut unread, &mut |series| {
            if earlier.iter().any(|matchers| matchers.iter().all(|m| m.matches_labels(&series.labels))) {
                return Ok(());
            }
            bytes += series.memory_bytes() as u64;
            let hash = xxh3_128(series.labels.as_packed());
            let from = delivered.get(&hash).map_or(slice.mint, |until| (*until).clamp(slice.mint, slice.maxt));
            let series = within(series, TimeRange::new(from, slice.maxt))?;
            let Some(last) = series.chunks.last() else { return Ok(()) };
            passed.push((hash, last.maxt + DurationMs(1)));
            each(series).map_err(Stop::Caller)
        });
        if read.is_ok() {
            self.unread.extend(unread)
        } else {
            delivered.extend(passed)
        }
        read.map(|()| bytes)
    }

    /// Returns whether a part could be replaced with its halves.
    fn divide(&mut self, part: usize, rest: TimeRange) -> bool {
        if self.view == SeriesView::Stored || self.parts.len() >= PARTS_MAX {
            return false;
        }
        let Part { selector, ref matchers, done } = self.parts[part];
        let Some(halves) = halves::split_selector(self.connection, matchers, rest) else { return false };
        self.parts.splice(part..=part, halves.map(|matchers| Part { selector, matchers, done }));
        self.slices = ReadSlices::by_time();
        true
    }

    fn request<E>(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        shard: Shard,
        unread: &mut Unread,
        each: &mut Each<'_, E>,
    ) -> Result<(), Stop<E>> {
        let path = match self.view {
            SeriesView::Served => PATH.to_owned(),
            SeriesView::Stored => format!("{PATH}?stored=true&shard={}&shards={}", shard.index, shard.count),
            SeriesView::Victoria => return victoria::read(self.connection, matchers, range, unread, each),
        };
        let response =
            self.send(&path, &RemoteReadQuery { range, matchers: matchers.to_vec(), is_labels_only: false })?;
        let gap = response.header(remote_read::WARNING_HEADER);
        if !gap.is_empty() {
            unread.gaps.insert(gap.to_owned());
        }
        // Narthex stores no invalid series, so one in its response indicates corruption.
        read_response(response, (self.view == SeriesView::Served).then_some(unread), each)
    }

    fn send(&self, path: &str, query: &RemoteReadQuery) -> Result<Response<'a>, Error> {
        let body = Bytes::from(query.to_request());
        let headers =
            REQUEST_HEADERS.map(|(name, text)| (HeaderName::from_static(name), HeaderValue::from_static(text)));
        let response = self.connection.send(Method::POST, path, HeaderMap::from_iter(headers), body)?;
        let content_type = response.header("content-type");
        if !content_type.starts_with(CHUNKS_TYPE) && !content_type.starts_with(SAMPLES_TYPE) {
            return Err(Error::NotRemoteRead { url: response.url().to_owned(), content_type: content_type.to_owned() });
        }
        if self.view == SeriesView::Stored && response.header(remote_read::STORED_HEADER).is_empty() {
            return Err(Error::NotStored { url: self.connection.name() });
        }
        Ok(response)
    }
}

pub fn sample_count(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.sample_count())).sum()
}

impl Unread {
    fn add_series(&mut self, name: String) {
        if self.series.len() < INVALID_MAX {
            self.series.insert(name);
        }
    }

    fn extend(&mut self, other: Unread) {
        if self.gaps.len() < GAPS_MAX {
            self.gaps.extend(other.gaps);
        }
        for name in other.series {
            self.add_series(name);
        }
        self.duplicates += other.duplicates;
    }
}

impl Retries {
    /// Waits for the next attempt, or returns the error if there is none.
    fn pause(&mut self, error: Error) -> Result<(), Error> {
        let retries_max = match error {
            Error::Rejected { status: 429 | 502..=504, .. }
            | Error::Send(FetchError::Send { .. })
            | Error::Body { source: BodyError::Connection(_), .. } => RETRY_PAUSES.len(),
            // Most of these failures are permanent.
            Error::Rejected { status: 500, .. } | Error::EndsEarly { .. } | Error::Timeout { .. } => 1,
            _ => 0,
        };
        std::thread::sleep(*RETRY_PAUSES[..retries_max].get(self.0).ok_or(error)?);
        self.0 += 1;
        Ok(())
    }
}

enum Stop<E> {
    Read(Error),
    Caller(E),
}

impl<E> From<Error> for Stop<E> {
    fn from(error: Error) -> Stop<E> {
        Stop::Read(error)
    }
}

impl<E> From<DecodeError> for Stop<E> {
    fn from(error: DecodeError) -> Stop<E> {
        Stop::Read(error.into())
    }
}

/// Whether a smaller request may succeed. The protocol has no status for that.
fn is_limit(error: &Error) -> bool {
    match error {
        Error::Rejected { status: 413 | 422, .. } | Error::Body { source: BodyError::TooLong { .. }, .. } => true,
        Error::Rejected { status: 400 | 500, text, .. } | Error::EndsEarly { text, .. } => {
            ["limit", "exceed", "-search.max"].iter().any(|word| text.contains(word))
        }
        Error::Rejected { status: 503, text, .. } => text.contains("--memory.limit"),
        _ => false,
    }
}

/// With `skipped`, an invalid series is noted there, and is no error.
fn read_response<E>(
    mut response: Response<'_>,
    mut skipped: Option<&mut Unread>,
    each: &mut Each<'_, E>,
) -> Result<(), Stop<E>> {
    let url = response.url().to_owned();
    let mut skip = |series: Option<&[u8]>, error: DecodeError| -> Result<(), Stop<E>> {
        let name = series.and_then(|series| invalid_series(series, &error));
        let (skipped, name) = skipped.as_mut().zip(name).ok_or(error)?;
        skipped.add_series(name);
        Ok(())
    };
    if response.header("content-type").starts_with(SAMPLES_TYPE) {
        let body = response.read(BODY_BYTES_MAX)?;
        if remote_read::decompressed_len(&body)? > BODY_BYTES_MAX {
            return Err(Error::Body { url, source: BodyError::TooLong { limit_bytes: BODY_BYTES_MAX } }.into());
        }
        let on_error = |series: &[u8], stop: Stop<E>| match stop {
            Stop::Read(Error::Decode(error)) => skip(Some(series), error),
            stop => Err(stop),
        };
        return remote_read::read_samples_or(&body, |_, series| each(series), on_error);
    }
    let mut pending = BytesMut::new();
    while let Some(piece) = response.chunk()? {
        pending.extend_from_slice(&piece);
        while let Some(length) = remote_read::frame_len(&pending, FRAME_BYTES_MAX)? {
            // A copy, so that a series that is kept holds no other frames in memory.
            let frame = Bytes::copy_from_slice(&pending[..length]);
            match remote_read::read_frames(&frame, FRAME_BYTES_MAX, |_, series| each(series)) {
                Err(Stop::Read(Error::Decode(_))) if is_text(&pending) => return Err(ends_early(url, &pending).into()),
                Err(Stop::Read(Error::Decode(error))) => skip(only_series(&frame), error)?,
                read => read?,
            }
            pending.advance(length);
        }
    }
    if pending.is_empty() { Ok(()) } else { Err(ends_early(url, &pending).into()) }
}

/// The message of a frame's series, unless it has several.
fn only_series(frame: &[u8]) -> Option<&[u8]> {
    let length_bytes = frame.iter().position(|byte| *byte < 0x80)? + 1;
    let [series] = first_fields(frame.get(length_bytes + size_of::<u32>()..)?)[..] else { return None };
    Some(series)
}

/// Describes the labels and the error, if the error concerns only this series.
fn invalid_series(series: &[u8], error: &DecodeError) -> Option<String> {
    let reason = match error {
        DecodeError::Series { reason, .. } => reason.clone(),
        DecodeError::NotUtf8 | DecodeError::LabelNames | DecodeError::TooMany { .. } => error.to_string(),
        _ => return None,
    };
    let labels = first_fields(series).into_iter().filter_map(|label| protowire::label(label).ok());
    let labels = labels.map(|(name, value)| format!("{}=\"{}\"", name.escape_ascii(), value.escape_ascii()));
    Some(format!("{{{}}}: {reason}", shown(Vec::from_iter(labels).join(", ").as_bytes())))
}

/// The messages of field 1.
fn first_fields(message: &[u8]) -> Vec<&[u8]> {
    let mut fields = Fields::new(message);
    let mut found = Vec::new();
    while let Ok(Some(field)) = fields.next() {
        if let (1, Content::Bytes(inner)) = field {
            found.push(inner);
        }
    }
    found
}

fn is_text(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace())
}

fn ends_early(url: String, rest: &[u8]) -> Error {
    Error::EndsEarly { url, text: if is_text(rest) { shown(rest) } else { String::new() } }
}

/// Some servers send whole chunks, even if they exceed the range.
fn within(mut series: RawSeries, range: TimeRange) -> Result<RawSeries, Error> {
    if series.chunks.iter().all(|chunk| range.contains(chunk.mint) && range.contains(chunk.maxt)) {
        return Ok(series);
    }
    let outside = [TimeRange::new(TimestampMs::MIN, range.mint), TimeRange::new(range.maxt, TimestampMs::MAX)];
    for chunk in std::mem::take(&mut series.chunks) {
        series.chunks.extend(compaction::without_deleted(chunk, &outside).map_err(SelectError::from)?);
    }
    Ok(series)
}

#[cfg(test)]
mod tests;
