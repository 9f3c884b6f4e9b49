//! Thanos' services `Info` and `Store`. Source of the field numbers: `pkg/info/infopb/rpc.proto`,
//! `pkg/store/storepb/rpc.proto` and `types.proto` of Thanos 0.42.

use bytes::Bytes;
use model::{Labels, Matcher, TimeRange};
use protowire::{Content, Fields};
use storage::ChunkEncoding;

use crate::error::{DecodeError, at_most, text};
use crate::grpc::take_message;
use crate::matchers::{MatcherReader, put_matchers, put_range, range_of};
use crate::series::{RawSeries, SeriesReader, number_and_bytes, put_labels, read_labels};
use crate::write::{put_bytes, put_int, put_message};

pub const INFO_PATH: &str = "/thanos.info.Info/Info";

/// The encodings that the protocol has, by their numbers.
pub const ENCODINGS: [ChunkEncoding; 3] = [ChunkEncoding::Xor, ChunkEncoding::Histogram, ChunkEncoding::FloatHistogram];

/// Limit of label sets in an `InfoResponse`. Each query compares its matchers with them.
const LABEL_SETS_MAX: usize = 100_000;
/// Limit of `without_replica_labels`. Each label of each series is compared with them.
const REPLICA_LABELS_MAX: usize = 100;

/// The field `shard_info` of a `SeriesRequest`.
const SHARD_FIELD: u64 = 13;

/// A method of the service `Store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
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

impl Method {
    pub const ALL: [Method; 3] = [Method::Series, Method::LabelNames, Method::LabelValues];

    pub fn path(self) -> &'static str {
        match self {
            Method::Series => "/thanos.Store/Series",
            Method::LabelNames => "/thanos.Store/LabelNames",
            Method::LabelValues => "/thanos.Store/LabelValues",
        }
    }

    #[rustfmt::skip]
    fn numbers(self) -> Numbers {
        match self {
            Method::Series => Numbers {
                range: [1, 2], matchers: 3, label: 0, aborts: [6, 7], skip_chunks: 8, without_labels: 14, limit: 15, batch_size: 16,
            },
            Method::LabelNames => Numbers {
                range: [3, 4], matchers: 6, label: 0, aborts: [1, 2], skip_chunks: 0, without_labels: 7, limit: 8, batch_size: 0,
            },
            Method::LabelValues => Numbers {
                range: [4, 5], matchers: 7, label: 1, aborts: [2, 3], skip_chunks: 0, without_labels: 8, limit: 9, batch_size: 0,
            },
        }
    }
}

/// The request of any [`Method`]. It always asks for raw chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: Method,
    pub range: TimeRange,
    pub matchers: Vec<Matcher>,
    /// The name whose values are requested.
    pub label: String,
    /// Whether missing data is an error instead of a warning.
    pub aborts: bool,
    pub skip_chunks: bool,
    /// Labels to remove before series are sorted.
    pub without_labels: Vec<String>,
    /// The most series or texts to return; 0 for all.
    pub limit: u32,
    /// The most series in a message. With 0 or 1, the client does not know batches.
    pub batch_size: u32,
}

impl Request {
    pub fn new(method: Method, range: TimeRange, matchers: Vec<Matcher>) -> Request {
        let (label, without_labels) = Default::default();
        Request {
            method,
            range,
            matchers,
            label,
            aborts: false,
            skip_chunks: false,
            without_labels,
            limit: 0,
            batch_size: 0,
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
        out
    }

    /// Compiles regular expressions, which can take long.
    pub fn decode(method: Method, message: &[u8]) -> Result<Request, DecodeError> {
        let numbers = method.numbers();
        let mut ends = [0; 2];
        let mut matchers = MatcherReader::default();
        let mut request = Request::new(method, range_of(ends), Vec::new());
        let count = |n: u64| u32::try_from(n.cast_signed().max(0)).unwrap_or(u32::MAX);
        let mut has_shard = false;
        let mut fields = Fields::new(message);
        while let Some((number, content)) = fields.next()? {
            match content {
                Content::Bytes(_) if number == SHARD_FIELD => has_shard = true,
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
        Ok(Request { range: range_of(ends), ..request })
    }
}

/// What an endpoint announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// Such as `sidecar`, `store` or `receive`.
    pub component: String,
    /// Each series has the labels of one of the sets. Without sets, nothing is known.
    pub label_sets: Vec<Labels>,
    /// `None` if it does not serve `Store`.
    pub range: Option<TimeRange>,
}

impl Announcement {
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
    pub fn decode(mut body: &[u8]) -> Result<Announcement, DecodeError> {
        let mut found = Announcement { component: String::new(), label_sets: Vec::new(), range: None };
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
pub enum Item {
    /// Series come in any order, and one can come in several parts.
    Series(RawSeries),
    /// A label name or value.
    Text(String),
    Warning(String),
}

/// Decodes the whole body of a response. `each` can stop that with an error.
pub fn read_response<E: From<DecodeError>>(
    method: Method,
    body: &Bytes,
    mut each: impl FnMut(Item) -> Result<(), E>,
) -> Result<(), E> {
    let mut rest = &body[..];
    let mut reader = SeriesReader::new(body, read_chunk);
    while !rest.is_empty() {
        let mut fields = Fields::new(take_message(&mut rest)?);
        while let Some((number, content)) = fields.next().map_err(DecodeError::from)? {
            let Content::Bytes(bytes) = content else { continue };
            match (number, method) {
                (1, Method::Series) => each(Item::Series(reader.read(bytes)?))?,
                (1, _) => each(Item::Text(text(bytes)?.to_owned()))?,
                (2, _) => each(Item::Warning(String::from_utf8_lossy(bytes).into_owned()))?,
                (4, Method::Series) => {
                    let mut batch = Fields::new(bytes);
                    while let Some(field) = batch.next().map_err(DecodeError::from)? {
                        if let (1, Content::Bytes(series)) = field {
                            each(Item::Series(reader.read(series)?))?;
                        }
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Reads an `AggrChunk`.
fn read_chunk(message: &[u8]) -> Result<(ChunkEncoding, &[u8]), String> {
    let (_, raw) = number_and_bytes(message, 1, 3)?;
    if raw.is_empty() {
        return Err("a chunk is downsampled, although raw ones were requested".to_owned());
    }
    let (number, data) = number_and_bytes(raw, 1, 2)?;
    let encoding = usize::try_from(number).ok().and_then(|number| ENCODINGS.get(number));
    Ok((*encoding.ok_or_else(|| format!("a chunk has the unknown encoding {number}"))?, data))
}
