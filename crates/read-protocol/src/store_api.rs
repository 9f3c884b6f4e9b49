//! Thanos' services `Info` and `Store`. Source of the field numbers: `pkg/info/infopb/rpc.proto`,
//! `pkg/store/storepb/rpc.proto` and `types.proto` of Thanos 0.42.

use bytes::Bytes;
use model::{DurationMs, Labels, Matcher, TimeRange};
use protowire::{Content, Fields};
use storage::{Aggregates, ChunkEncoding, SampleUse};

use crate::error::{DecodeError, at_most, text};
use crate::grpc::take_message;
use crate::matchers::{MatcherReader, Reserve, put_matchers, put_range, range_of};
use crate::series::{RawSeries, SeriesReader, number_and_bytes, put_labels, read_labels};
use crate::write::{put_bytes, put_int, put_message};

pub const INFO_PATH: &str = "/thanos.info.Info/Info";

/// The encodings that the protocol has, by their numbers.
pub const ENCODINGS: [ChunkEncoding; 3] = [ChunkEncoding::Xor, ChunkEncoding::Histogram, ChunkEncoding::FloatHistogram];

/// Limit of label sets in an `InfoResponse`. Each query compares its matchers with them.
const LABEL_SETS_MAX: usize = 100_000;
/// Limit of `without_replica_labels`. Each label of each series is compared with them.
const REPLICA_LABELS_MAX: usize = 100;

/// `max_resolution_window`, `aggregates` and `shard_info` of a `SeriesRequest`.
const RESOLUTION_FIELD: u64 = 4;
const AGGREGATES_FIELD: u64 = 5;
const SHARD_FIELD: u64 = 13;

/// A method of the service `Store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreApiMethod {
    Series,
    LabelNames,
    LabelValues,
}

/// The numbers of the fields in the request of a method; 0 if it has none.
struct Numbers {
    range: [u64; 2],
    matchers: u64,
    label: u64,
    /// `partial_response_disabled` and `partial_response_strategy`.
    aborts: [u64; 2],
    skip_chunks: u64,
    without_labels: u64,
    limit: u64,
    batch_size: u64,
}

impl StoreApiMethod {
    pub const ALL: [StoreApiMethod; 3] =
        [StoreApiMethod::Series, StoreApiMethod::LabelNames, StoreApiMethod::LabelValues];

    pub fn path(self) -> &'static str {
        match self {
            StoreApiMethod::Series => "/thanos.Store/Series",
            StoreApiMethod::LabelNames => "/thanos.Store/LabelNames",
            StoreApiMethod::LabelValues => "/thanos.Store/LabelValues",
        }
    }

    #[rustfmt::skip]
    fn numbers(self) -> Numbers {
        match self {
            StoreApiMethod::Series => Numbers {
                range: [1, 2], matchers: 3, label: 0, aborts: [6, 7], skip_chunks: 8, without_labels: 14, limit: 15, batch_size: 16,
            },
            StoreApiMethod::LabelNames => Numbers {
                range: [3, 4], matchers: 6, label: 0, aborts: [1, 2], skip_chunks: 0, without_labels: 7, limit: 8, batch_size: 0,
            },
            StoreApiMethod::LabelValues => Numbers {
                range: [4, 5], matchers: 7, label: 1, aborts: [2, 3], skip_chunks: 0, without_labels: 8, limit: 9, batch_size: 0,
            },
        }
    }
}

/// The request of any [`StoreApiMethod`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreApiRequest {
    pub method: StoreApiMethod,
    pub range: TimeRange,
    pub matchers: Vec<Matcher>,
    /// The name whose values are requested.
    pub label: String,
    /// Whether missing data is an error instead of a warning.
    pub aborts: bool,
    pub skip_chunks: bool,
    /// Labels to remove before series are sorted.
    pub without_labels: Vec<String>,
    /// Maximum number of series, label names or label values to return; 0 for all.
    pub limit: u32,
    /// Maximum number of series in a message. With 0 or 1, the client does not support batches.
    pub batch_size: u32,
    /// `None` for raw chunks. Decoding ignores this field, because a server may always respond with raw chunks.
    pub downsampling: Option<Downsampling>,
    /// Set by decoding: the client reads downsampled chunks, as a Thanos querier does.
    pub names_aggregates: bool,
}

/// Requests the coarsest chunks up to a resolution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downsampling {
    pub resolution: DurationMs,
    /// Selects the aggregates.
    pub used: Option<SampleUse>,
}

impl StoreApiRequest {
    pub fn new(method: StoreApiMethod, range: TimeRange, matchers: Vec<Matcher>) -> StoreApiRequest {
        let (label, without_labels) = Default::default();
        StoreApiRequest {
            method,
            range,
            matchers,
            label,
            aborts: false,
            skip_chunks: false,
            without_labels,
            limit: 0,
            batch_size: 0,
            downsampling: None,
            names_aggregates: false,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let numbers = self.method.numbers();
        let mut out = Vec::new();
        put_range(&mut out, numbers.range, self.range);
        put_matchers(&mut out, numbers.matchers, &self.matchers);
        if numbers.label != 0 {
            put_bytes(&mut out, numbers.label, self.label.as_bytes());
        }
        self.without_labels.iter().for_each(|name| put_bytes(&mut out, numbers.without_labels, name.as_bytes()));
        for (number, value) in [
            (numbers.aborts[1], u32::from(self.aborts)),
            (numbers.skip_chunks, u32::from(self.skip_chunks)),
            (numbers.limit, self.limit),
            (numbers.batch_size, self.batch_size),
        ] {
            if number != 0 {
                put_int(&mut out, number, value.into());
            }
        }
        if let Some(Downsampling { resolution, used }) = self.downsampling {
            put_int(&mut out, RESOLUTION_FIELD, resolution.0);
            let aggregates: &[u8] = match used {
                None | Some(SampleUse::Lookback) => &[1, 2],
                Some(SampleUse::Count) => &[1],
                Some(SampleUse::Sum) => &[2],
                Some(SampleUse::Min) => &[3],
                Some(SampleUse::Max) => &[4],
                Some(SampleUse::Counter | SampleUse::CounterLookback) => &[5],
            };
            put_bytes(&mut out, AGGREGATES_FIELD, aggregates);
        }
        out
    }

    /// Compiles regular expressions, which can take long.
    pub fn decode(method: StoreApiMethod, message: &[u8]) -> Result<StoreApiRequest, DecodeError> {
        StoreApiRequest::decode_within(method, message, &|_| true)
    }

    /// Like [`StoreApiRequest::decode`], within the memory that `reserve` grants.
    pub fn decode_within(
        method: StoreApiMethod,
        message: &[u8],
        reserve: Reserve<'_>,
    ) -> Result<StoreApiRequest, DecodeError> {
        let numbers = method.numbers();
        let mut ends = [0; 2];
        let mut matchers = MatcherReader::new(reserve);
        let mut request = StoreApiRequest::new(method, range_of(ends), Vec::new());
        let count = |n: u64| u32::try_from(n.cast_signed().max(0)).unwrap_or(u32::MAX);
        let mut has_shard = false;
        let mut fields = Fields::new(message);
        while let Some((number, content)) = fields.next()? {
            match content {
                Content::Bytes(_) if number == SHARD_FIELD => has_shard = true,
                _ if method == StoreApiMethod::Series && number == AGGREGATES_FIELD => request.names_aggregates = true,
                Content::Varint(n) if number == numbers.range[0] => ends[0] = n,
                Content::Varint(n) if number == numbers.range[1] => ends[1] = n,
                Content::Varint(n) if numbers.aborts.contains(&number) => request.aborts |= n != 0,
                Content::Varint(n) if number == numbers.skip_chunks => request.skip_chunks = n != 0,
                Content::Varint(n) if number == numbers.limit => request.limit = count(n),
                Content::Varint(n) if number == numbers.batch_size => request.batch_size = count(n),
                Content::Bytes(name) if number == numbers.label => text(name)?.clone_into(&mut request.label),
                Content::Bytes(name) if number == numbers.without_labels => {
                    request.without_labels.push(text(name)?.to_owned());
                    at_most(request.without_labels.len(), REPLICA_LABELS_MAX, "replica labels")?;
                }
                Content::Bytes(matcher) if number == numbers.matchers => request.matchers.push(matchers.read(matcher)?),
                _ => {}
            }
        }
        // Thanos applies the shard for a store that does not shard, but not to the series in a batch.
        if has_shard {
            request.batch_size = 0;
        }
        Ok(StoreApiRequest { range: range_of(ends), ..request })
    }
}

/// What an endpoint announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreAnnouncement {
    /// Such as `sidecar`, `store` or `receive`.
    pub component: String,
    /// Each series has the labels of one of the sets. Without sets, nothing is known.
    pub label_sets: Vec<Labels>,
    /// `None` if it does not serve `Store`.
    pub range: Option<TimeRange>,
}

impl StoreAnnouncement {
    /// As `InfoResponse` of a store that removes replica labels and does not shard.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.label_sets.iter().for_each(|labels| put_message(&mut out, 1, |out| put_labels(out, labels)));
        put_bytes(&mut out, 2, self.component.as_bytes());
        if let Some(range) = self.range {
            put_message(&mut out, 3, |out| {
                put_range(out, [1, 2], range);
                put_int(out, 5, 1);
                for labels in &self.label_sets {
                    put_message(out, 6, |out| {
                        put_message(out, 1, |out| put_labels(out, labels));
                        put_range(out, [2, 3], range);
                    });
                }
            });
        }
        out
    }

    /// Decodes the body of a response.
    pub fn decode(mut body: &[u8]) -> Result<StoreAnnouncement, DecodeError> {
        let mut found = StoreAnnouncement { component: String::new(), label_sets: Vec::new(), range: None };
        let mut fields = Fields::new(take_message(&mut body)?);
        while let Some(field) = fields.next()? {
            match field {
                (1, Content::Bytes(labels)) => {
                    found.label_sets.push(read_labels(labels)?);
                    at_most(found.label_sets.len(), LABEL_SETS_MAX, "label sets")?;
                }
                (2, Content::Bytes(component)) => text(component)?.clone_into(&mut found.component),
                (3, Content::Bytes(store)) => {
                    let mut fields = Fields::new(store);
                    let mut ends = [0; 2];
                    while let Some(field) = fields.next()? {
                        if let (number @ (1 | 2), Content::Varint(n)) = field {
                            ends[number as usize - 1] = n;
                        }
                    }
                    found.range = Some(range_of(ends));
                }
                _ => {}
            }
        }
        Ok(found)
    }
}

/// A `SeriesResponse` with one series. Its chunks must have one of [`ENCODINGS`].
pub fn put_series(out: &mut Vec<u8>, series: &RawSeries) {
    put_message(out, 1, |out| {
        put_labels(out, &series.labels);
        for chunk in &series.chunks {
            let encoding = ENCODINGS.iter().position(|known| *known == chunk.encoding).expect("a known encoding");
            put_message(out, 2, |out| {
                put_int(out, 1, chunk.mint.0);
                put_int(out, 2, chunk.maxt.0);
                put_message(out, 3, |out| {
                    put_int(out, 1, encoding as i64);
                    put_bytes(out, 2, &chunk.data);
                });
            });
        }
    });
}

/// A `SeriesResponse` with a batch.
pub fn put_batch(out: &mut Vec<u8>, batch: &[RawSeries]) {
    put_message(out, 4, |out| batch.iter().for_each(|series| put_series(out, series)));
}

/// A `SeriesResponse` with a warning, or a warning in the response of another method.
pub fn put_warning(out: &mut Vec<u8>, warning: &str) {
    put_bytes(out, 2, warning.as_bytes());
}

/// A name or value in the response of `LabelNames` or `LabelValues`.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, 1, text.as_bytes());
}

/// A part of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseItem {
    /// Series come in any order, and one can come in several parts.
    Series(RawSeries),
    /// The chunks of a series that are not raw.
    Downsampled(Labels, Vec<Aggregates>),
    /// A label name or value.
    Text(String),
    Warning(String),
}

/// Decodes the whole body of a response. `each` can stop that with an error.
pub fn read_response<E: From<DecodeError>>(
    method: StoreApiMethod,
    body: &Bytes,
    each: impl FnMut(ResponseItem) -> Result<(), E>,
) -> Result<(), E> {
    let mut reader = SeriesReader::new(body, read_chunk);
    read_items(method, body, |series| reader.read(series).map(ResponseItem::Series), each)
}

/// Like [`read_response`], for a request with [`Downsampling`]. Raw chunks are left out.
pub fn read_downsampled<E: From<DecodeError>>(
    body: &Bytes,
    each: impl FnMut(ResponseItem) -> Result<(), E>,
) -> Result<(), E> {
    let read_series = |series: &[u8]| {
        let labels = read_labels(series)?;
        let mut chunks = Vec::new();
        let mut fields = Fields::new(series);
        while let Some(field) = fields.next()? {
            if let (2, Content::Bytes(chunk)) = field {
                let read = read_aggregates(body, chunk);
                chunks.extend(read.map_err(|reason| DecodeError::Series { labels: labels.clone(), reason })?);
            }
        }
        Ok(ResponseItem::Downsampled(labels, chunks))
    };
    read_items(StoreApiMethod::Series, body, read_series, each)
}

fn read_items<E: From<DecodeError>>(
    method: StoreApiMethod,
    mut rest: &[u8],
    mut read_series: impl FnMut(&[u8]) -> Result<ResponseItem, DecodeError>,
    mut each: impl FnMut(ResponseItem) -> Result<(), E>,
) -> Result<(), E> {
    while !rest.is_empty() {
        let mut fields = Fields::new(take_message(&mut rest)?);
        while let Some((number, content)) = fields.next().map_err(DecodeError::from)? {
            let Content::Bytes(bytes) = content else { continue };
            match (number, method) {
                (1, StoreApiMethod::Series) => each(read_series(bytes)?)?,
                (1, _) => each(ResponseItem::Text(text(bytes)?.to_owned()))?,
                (2, _) => each(ResponseItem::Warning(String::from_utf8_lossy(bytes).into_owned()))?,
                (4, StoreApiMethod::Series) => {
                    let mut batch = Fields::new(bytes);
                    while let Some(field) = batch.next().map_err(DecodeError::from)? {
                        if let (1, Content::Bytes(series)) = field {
                            each(read_series(series)?)?;
                        }
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Reads an `AggrChunk` that must be raw.
fn read_chunk(message: &[u8]) -> Result<(ChunkEncoding, &[u8]), String> {
    read_part(message, 3)?.ok_or_else(|| "a chunk is downsampled, although raw ones were requested".to_owned())
}

/// Reads an `AggrChunk`. `None` if it is raw.
fn read_aggregates(body: &Bytes, message: &[u8]) -> Result<Option<Aggregates>, String> {
    let part =
        |field| read_part(message, field).map(|part| part.map(|(encoding, data)| (encoding, body.slice_ref(data))));
    let all = Aggregates { count: part(4)?, sum: part(5)?, min: part(6)?, max: part(7)?, counter: part(8)? };
    Ok((all != Aggregates::default()).then_some(all))
}

/// Reads a field of an `AggrChunk`.
fn read_part(message: &[u8], field: u64) -> Result<Option<(ChunkEncoding, &[u8])>, String> {
    let (_, part) = number_and_bytes(message, 1, field)?;
    if part.is_empty() {
        return Ok(None);
    }
    let (number, data) = number_and_bytes(part, 1, 2)?;
    let encoding = usize::try_from(number).ok().and_then(|number| ENCODINGS.get(number));
    Ok(Some((*encoding.ok_or_else(|| format!("a chunk has the unknown encoding {number}"))?, data)))
}
