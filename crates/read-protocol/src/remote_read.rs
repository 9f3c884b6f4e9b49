//! Prometheus' remote read. Source of the field numbers: `prompb/remote.proto` and `types.proto`.

use bytes::Bytes;
use model::varint::put_uvarint;
use model::{FloatHistogram, Histogram, Labels, Matcher, SampleValue, TimeRange};
use protowire::{Content, Fields, Malformed};
use storage::{Chunk, ChunkEncoding};

use crate::error::{DecodeError, at_most};
use crate::matchers::{MatcherReader, Reserve, put_matchers, put_range, range_of};
use crate::series::{RawSeries, SeriesReader, check_timestamp, number_and_bytes, put_labels, read_labels};
use crate::write::{put_bytes, put_double, put_int, put_message};

pub const SAMPLES_TYPE: &str = "application/x-protobuf";
pub const CHUNKS_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
/// The headers of a request.
pub const REQUEST_HEADERS: [(&str, &str); 4] = [
    ("accept-encoding", "snappy"),
    ("content-encoding", "snappy"),
    ("content-type", SAMPLES_TYPE),
    ("x-prometheus-remote-read-version", "0.1.0"),
];
/// Names data that Narthex has lost for good. The protocol has no warnings.
pub const WARNING_HEADER: &str = "narthex-warning";
/// Confirms the parameter `stored`, which other servers ignore.
pub const STORED_HEADER: &str = "narthex-stored";

/// Limit of a request, before and after decompression, as in Prometheus.
pub const REQUEST_BYTES_MAX: usize = 32 << 20;
/// Limit of queries in a request. Each is a selection on all nodes.
const QUERIES_MAX: usize = 1000;
/// Samples of a response that are decoded at a time. They take much more memory than their chunks.
const RUN_SAMPLES_MAX: usize = 4096;
/// The function in the hints of a query that needs no samples.
const LABELS_ONLY: &[u8] = b"series";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseType {
    Samples,
    Chunks,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteReadQuery {
    /// The range of the query's hints if it has any, else its own range.
    pub range: TimeRange,
    pub matchers: Vec<Matcher>,
    pub is_labels_only: bool,
}

#[derive(Debug)]
pub struct RemoteReadRequest {
    /// An error here means an invalid matcher. Prometheus responds to that with another status than to an invalid
    /// message.
    pub queries: Result<Vec<RemoteReadQuery>, DecodeError>,
    /// The first known response type that the client accepts.
    pub response_type: ResponseType,
}

impl RemoteReadQuery {
    /// The body of a request that prefers chunks and accepts samples.
    pub fn to_request(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_message(&mut out, 1, |out| {
            put_range(out, [1, 2], self.range);
            put_matchers(out, 3, &self.matchers);
            put_message(out, 4, |out| {
                if self.is_labels_only {
                    put_bytes(out, 2, LABELS_ONLY);
                }
                put_range(out, [3, 4], self.range);
            });
        });
        put_bytes(&mut out, 2, &[1, 0]);
        remote_write::compress(&out)
    }

    fn decode(message: &[u8], reader: &mut MatcherReader<'_>) -> Result<RemoteReadQuery, DecodeError> {
        let mut ends = [0; 2];
        let mut hints = None::<Fields<'_>>;
        let mut matchers = Vec::new();
        let mut is_labels_only = false;
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (number @ (1 | 2), Content::Varint(n)) => ends[number as usize - 1] = n,
                (3, Content::Bytes(matcher)) => matchers.push(reader.read(matcher)?),
                (4, Content::Bytes(message)) => hints = Some(Fields::new(message)),
                _ => {}
            }
        }
        if let Some(mut hints) = hints {
            ends = [0; 2];
            while let Some(field) = hints.next()? {
                match field {
                    (2, Content::Bytes(function)) => is_labels_only = function == LABELS_ONLY,
                    (number @ (3 | 4), Content::Varint(n)) => ends[number as usize - 3] = n,
                    _ => {}
                }
            }
        }
        Ok(RemoteReadQuery { range: range_of(ends), matchers, is_labels_only })
    }
}

impl RemoteReadRequest {
    /// Decodes a compressed body. Compiles regular expressions, which can take long.
    pub fn decode(body: &[u8]) -> Result<RemoteReadRequest, DecodeError> {
        RemoteReadRequest::decode_within(body, &|_| true)
    }

    /// Like [`RemoteReadRequest::decode`], within the memory that `reserve` grants.
    pub fn decode_within(body: &[u8], reserve: Reserve<'_>) -> Result<RemoteReadRequest, DecodeError> {
        let message_bytes = decompressed_len(body)?;
        at_most(message_bytes, REQUEST_BYTES_MAX, "bytes in a request")?;
        let mut matchers = MatcherReader::new(reserve);
        matchers.reserve(message_bytes)?;
        let message = decompress(body)?;
        let mut fields = Fields::new(&message);
        let mut queries = Vec::new();
        let mut known = None::<ResponseType>;
        let mut unknown = Vec::<u64>::new();
        let mut invalid = None::<DecodeError>;
        let in_words = |e: Malformed| if e == Malformed::IllegalWireType(4) { DecodeError::EndGroup } else { e.into() };
        while let Some(field) = fields.next().map_err(in_words)? {
            match field {
                (1, Content::Bytes(_)) if invalid.is_some() => {}
                (1, Content::Bytes(query)) => {
                    at_most(queries.len() + 1, QUERIES_MAX, "queries")?;
                    match RemoteReadQuery::decode(query, &mut matchers) {
                        Err(error @ (DecodeError::MatcherType | DecodeError::Regexp(_))) => invalid = Some(error),
                        query => queries.push(query?),
                    }
                }
                (1, _) => return Err(Malformed::WrongWireType.into()),
                (2, types) => types.varints(|number| match number {
                    0 => known = known.or(Some(ResponseType::Samples)),
                    1 => known = known.or(Some(ResponseType::Chunks)),
                    _ => {
                        if unknown.len() < 10 {
                            unknown.push(number);
                        }
                    }
                })?,
                _ => {}
            }
        }
        if known.is_none() && !unknown.is_empty() {
            return Err(DecodeError::ResponseTypes(unknown));
        }
        Ok(RemoteReadRequest {
            queries: invalid.map_or(Ok(queries), Err),
            response_type: known.unwrap_or(ResponseType::Samples),
        })
    }
}

/// The length that a compressed body claims, if it is possible.
pub fn decompressed_len(body: &[u8]) -> Result<usize, DecodeError> {
    // Snappy expands data at most about 22 times.
    let is_possible = |len: &usize| !body.is_empty() && *len <= body.len().saturating_mul(64);
    snap::raw::decompress_len(body).ok().filter(is_possible).ok_or(DecodeError::Snappy)
}

fn decompress(body: &[u8]) -> Result<Vec<u8>, DecodeError> {
    decompressed_len(body)?;
    snap::raw::Decoder::new().decompress_vec(body).map_err(|_| DecodeError::Snappy)
}

/// Compresses a `ReadResponse`. `None` if it is too long for snappy, which ends below 4 GiB.
pub fn compress(response: &[u8]) -> Option<Vec<u8>> {
    snap::raw::Encoder::new().compress_vec(response).ok()
}

/// Appends the result of a query to a `ReadResponse`. `put` calls [`put_time_series`].
pub fn put_result<T>(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    put_message(out, 1, put)
}

/// `put` calls [`put_sample`].
pub fn put_time_series<T>(out: &mut Vec<u8>, labels: &Labels, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    put_message(out, 1, |out| {
        put_labels(out, labels);
        put(out)
    })
}

pub fn put_sample(out: &mut Vec<u8>, at: i64, value: &SampleValue) {
    match value {
        SampleValue::Float(value) => put_message(out, 2, |out| {
            put_double(out, 1, *value);
            put_int(out, 2, at);
        }),
        histogram => put_message(out, 4, |out| remote_write::put_histogram(out, at, histogram)),
    }
}

/// Appends a series to a stream of chunks. As in Prometheus, a frame ends with the chunk that fills it.
pub fn put_frames(out: &mut Vec<u8>, query_index: usize, series: &RawSeries, frame_bytes_max: usize) {
    let mut chunks = series.chunks.iter().peekable();
    let mut message = Vec::new();
    while chunks.peek().is_some() {
        message.clear();
        put_message(&mut message, 1, |out| {
            put_labels(out, &series.labels);
            for chunk in chunks.by_ref() {
                put_chunk(out, chunk);
                if out.len() >= frame_bytes_max {
                    break;
                }
            }
        });
        put_int(&mut message, 2, query_index as i64);
        put_uvarint(out, message.len() as u64);
        out.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
        out.extend_from_slice(&message);
    }
}

fn put_chunk(out: &mut Vec<u8>, chunk: &Chunk) {
    put_message(out, 2, |out| {
        put_int(out, 1, chunk.mint.0);
        put_int(out, 2, chunk.maxt.0);
        put_int(out, 3, chunk.encoding.number().into());
        put_bytes(out, 4, &chunk.data);
    });
}

/// Decodes a whole stream of chunks. `each` gets the number of a query and a series or a part of one, and can stop the
/// decoding with an error.
pub fn read_frames<E: From<DecodeError>>(
    body: &Bytes,
    frame_bytes_max: usize,
    mut each: impl FnMut(u64, RawSeries) -> Result<(), E>,
) -> Result<(), E> {
    let mut rest = &body[..];
    let mut reader = SeriesReader::new(body, read_chunk);
    while !rest.is_empty() {
        let message = take_frame(&mut rest, frame_bytes_max)?;
        let query_index = number_and_bytes(message, 2, 0).map_or(0, |(index, _)| index);
        for_each_message(message, |series| each(query_index, reader.read(series)?))?;
    }
    Ok(())
}

/// The length of the first frame of a stream, or `None` if it has not arrived whole.
pub fn frame_len(stream: &[u8], bytes_max: usize) -> Result<Option<usize>, DecodeError> {
    const VARINT_BYTES_MAX: usize = 10;
    let continued = stream.iter().take(VARINT_BYTES_MAX).take_while(|byte| **byte >= 0x80).count();
    if continued == stream.len() {
        return Ok(None);
    }
    let length = usize::try_from(Fields::new(stream).packed_varint()?.unwrap_or(0)).unwrap_or(usize::MAX);
    at_most(length, bytes_max, "bytes in a frame")?;
    Ok(Some(length.saturating_add(continued + 1 + size_of::<u32>())).filter(|whole| *whole <= stream.len()))
}

fn take_frame<'a>(stream: &mut &'a [u8], bytes_max: usize) -> Result<&'a [u8], DecodeError> {
    let length = Fields::new(stream).packed_varint()?.unwrap_or(0);
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    at_most(length, bytes_max, "bytes in a frame (chunked_read_limit)")?;
    let after_length = stream.iter().take_while(|byte| **byte >= 0x80).count() + 1;
    let (checksum, rest) = stream[after_length..].split_first_chunk::<4>().ok_or(Malformed::EndsEarly)?;
    let (message, rest) = rest.split_at_checked(length).ok_or(Malformed::EndsEarly)?;
    if crc32c::crc32c(message) != u32::from_be_bytes(*checksum) {
        return Err(DecodeError::Checksum);
    }
    *stream = rest;
    Ok(message)
}

fn read_chunk(message: &[u8]) -> Result<(ChunkEncoding, &[u8]), String> {
    let (number, data) = number_and_bytes(message, 3, 4)?;
    let encoding = u8::try_from(number).ok().and_then(ChunkEncoding::from_number);
    Ok((encoding.ok_or_else(|| format!("a chunk has the unknown encoding {number}"))?, data))
}

/// Like [`read_frames`], for a compressed `ReadResponse`. The caller limits [`decompressed_len`].
pub fn read_samples<E: From<DecodeError>>(
    body: &[u8],
    each: impl FnMut(u64, RawSeries) -> Result<(), E>,
) -> Result<(), E> {
    read_samples_or(body, each, |_, error| Err(error))
}

/// Like [`read_samples`]. `on_error` gets the message of a series that fails, and returns `Ok` to go on with the next.
pub fn read_samples_or<E: From<DecodeError>>(
    body: &[u8],
    mut each: impl FnMut(u64, RawSeries) -> Result<(), E>,
    mut on_error: impl FnMut(&[u8], E) -> Result<(), E>,
) -> Result<(), E> {
    let mut results = 0;
    for_each_message(&decompress(body)?, |result| {
        results += 1;
        for_each_message(result, |message| {
            read_time_series(message, |series| each(results - 1, series)).or_else(|error| on_error(message, error))
        })
    })
}

/// Calls `each` for the messages of field 1.
fn for_each_message<E: From<DecodeError>>(
    message: &[u8],
    mut each: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next().map_err(DecodeError::from)? {
        if let (1, Content::Bytes(inner)) = field {
            each(inner)?;
        }
    }
    Ok(())
}

fn read_time_series<E: From<DecodeError>>(
    message: &[u8],
    mut each: impl FnMut(RawSeries) -> Result<(), E>,
) -> Result<(), E> {
    let labels = read_labels(message)?;
    let mut fields = Fields::new(message);
    let mut run = Vec::new();
    let invalid = |reason| DecodeError::Series { labels: labels.clone(), reason };
    while let Some(field) = fields.next().map_err(DecodeError::from)? {
        let (at, value) = match field {
            (2, Content::Bytes(sample)) => read_float(sample)?,
            (4, Content::Bytes(histogram)) => read_histogram(histogram).map_err(invalid)?,
            _ => continue,
        };
        run.push((check_timestamp(at).map_err(invalid)?.0, value));
        if run.len() == RUN_SAMPLES_MAX {
            each(RawSeries { labels: labels.clone(), chunks: storage::chunks::encode(std::mem::take(&mut run)) })?;
        }
    }
    each(RawSeries { labels, chunks: storage::chunks::encode(run) })
}

fn read_float(message: &[u8]) -> Result<(i64, SampleValue), DecodeError> {
    let mut fields = Fields::new(message);
    let mut at = 0;
    let mut bits = 0;
    while let Some(field) = fields.next()? {
        match field {
            (1, Content::Fixed64(found)) => bits = found,
            (2, Content::Varint(found)) => at = found,
            _ => {}
        }
    }
    Ok((at.cast_signed(), SampleValue::Float(f64::from_bits(bits))))
}

fn read_histogram(message: &[u8]) -> Result<(i64, SampleValue), String> {
    let (at, mut value) = remote_write::read_histogram(message).map_err(|e| e.to_string())?;
    let is_stale = value.is_stale();
    match &mut value {
        SampleValue::Float(_) => {}
        SampleValue::Histogram(h) if is_stale => **h = Histogram::stale(),
        SampleValue::FloatHistogram(h) if is_stale => **h = FloatHistogram { sum: h.sum, ..FloatHistogram::default() },
        SampleValue::Histogram(h) => h.normalize().map_err(|e| e.to_string())?,
        SampleValue::FloatHistogram(h) => h.normalize().map_err(|e| e.to_string())?,
    }
    Ok((at, value))
}
