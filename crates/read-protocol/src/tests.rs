use bytes::Bytes;
use chunkenc::XorEncoder;
use model::{Histogram, Labels, MatchOp, Matcher, SampleValue, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding};

use crate::grpc::{self, GrpcCompression};
use crate::store_api::{self, ResponseItem, StoreAnnouncement, StoreApiMethod};
use crate::write::put_bytes;
use crate::{DecodeError, RawSeries, remote_read};

const RANGE: TimeRange = TimeRange { mint: TimestampMs(-5), maxt: TimestampMs(1001) };

fn series() -> RawSeries {
    let histogram = Histogram { count: 2, zero_count: 2, ..Histogram::default() };
    let floats = (0..300).map(|at| (at, SampleValue::Float(at as f64 / 7.0)));
    let chunks = storage::chunks::encode(floats.chain([(400, SampleValue::Histogram(Box::new(histogram)))]).collect());
    RawSeries { labels: Labels::from_pairs([("__name__", "x"), ("é", "1")]).unwrap(), chunks }
}

fn matchers() -> Vec<Matcher> {
    let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
    ops.map(|op| Matcher::new("a", op, "b").unwrap()).into()
}

fn framed(message: &[u8]) -> Bytes {
    let mut body = Vec::new();
    grpc::put_frame(&mut body, message, GrpcCompression::Identity);
    body.into()
}

fn items(method: StoreApiMethod, body: &Bytes) -> Result<Vec<ResponseItem>, DecodeError> {
    let mut items = Vec::new();
    let each = |item| {
        items.push(item);
        Ok::<(), DecodeError>(())
    };
    store_api::read_response(method, body, each)?;
    Ok(items)
}

fn frames(body: &[u8], bytes_max: usize) -> Result<Vec<(u64, RawSeries)>, DecodeError> {
    let mut parts = Vec::new();
    let each = |query, series| {
        parts.push((query, series));
        Ok::<(), DecodeError>(())
    };
    remote_read::read_frames(&Bytes::copy_from_slice(body), bytes_max, each)?;
    Ok(parts)
}

#[test]
fn requests_of_store_api_have_the_field_numbers_of_thanos() {
    let series = [8, 1, 16, 9, 26, 8, 8, 2, 18, 1, b'a', 26, 1, b'b', 56, 1, 64, 1, 114, 1, b'r', 120, 3, 128, 1, 4];
    let names = [24, 1, 32, 9, 50, 8, 8, 2, 18, 1, b'a', 26, 1, b'b', 8, 1, 58, 1, b'r', 64, 3];
    let values = [10, 1, b'l', 32, 1, 40, 9, 58, 8, 8, 2, 18, 1, b'a', 26, 1, b'b', 24, 1, 66, 1, b'r', 72, 3];
    let range = TimeRange::new(TimestampMs(1), TimestampMs(10));
    let common = |method| store_api::StoreApiRequest {
        aborts: true,
        without_labels: vec!["r".to_owned()],
        limit: 3,
        ..store_api::StoreApiRequest::new(method, range, vec![matchers().remove(2)])
    };
    for (bytes, request) in [
        (
            &series[..],
            store_api::StoreApiRequest { skip_chunks: true, batch_size: 4, ..common(StoreApiMethod::Series) },
        ),
        (&names, common(StoreApiMethod::LabelNames)),
        (&values, store_api::StoreApiRequest { label: "l".to_owned(), ..common(StoreApiMethod::LabelValues) }),
    ] {
        assert_eq!(store_api::StoreApiRequest::decode(request.method, bytes).unwrap(), request);
        let mut body = Vec::new();
        grpc::put_frame(&mut body, &request.encode(), GrpcCompression::Snappy);
        let message = grpc::read_request(&body, GrpcCompression::Snappy).unwrap();
        assert_eq!(store_api::StoreApiRequest::decode(request.method, &message).unwrap(), request);
    }
}

#[test]
fn a_request_for_a_shard_gets_no_batches() {
    let request = store_api::StoreApiRequest {
        batch_size: 64,
        ..store_api::StoreApiRequest::new(StoreApiMethod::Series, RANGE, Vec::new())
    };
    // `shard_info` with the first of four shards.
    let with_shard = [vec![13 << 3 | 2, 2, 16, 4], request.encode()].concat();
    assert_eq!(store_api::StoreApiRequest::decode(StoreApiMethod::Series, &with_shard).unwrap().batch_size, 0);
}

#[test]
fn a_request_shows_whether_its_client_reads_aggregates() {
    let coarse = store_api::Downsampling { resolution: model::DurationMs::ZERO, used: None };
    for downsampling in [None, Some(coarse)] {
        let request = store_api::StoreApiRequest {
            downsampling,
            ..store_api::StoreApiRequest::new(StoreApiMethod::Series, RANGE, Vec::new())
        };
        let decoded = store_api::StoreApiRequest::decode(StoreApiMethod::Series, &request.encode()).unwrap();
        assert_eq!(decoded.names_aggregates, downsampling.is_some());
    }
}

#[test]
fn responses_of_store_api_survive_encoding() {
    let announced =
        StoreAnnouncement { component: "store".into(), label_sets: vec![series().labels], range: Some(RANGE) };
    assert_eq!(StoreAnnouncement::decode(&framed(&announced.encode())).unwrap(), announced);

    let mut messages = [Vec::new(), Vec::new(), Vec::new()];
    store_api::put_series(&mut messages[0], &series());
    store_api::put_batch(&mut messages[1], &[series(), series()]);
    store_api::put_warning(&mut messages[2], "late");
    let body = Bytes::from(messages.map(|message| framed(&message)).concat());
    let one = ResponseItem::Series(series());
    let late = ResponseItem::Warning("late".to_owned());
    assert_eq!(items(StoreApiMethod::Series, &body).unwrap(), [one.clone(), one.clone(), one, late]);
    assert_eq!(items(StoreApiMethod::Series, &body.slice(..body.len() - 1)).unwrap_err().to_string(), "unexpected EOF");
}

#[test]
fn chunks_are_checked_and_their_time_is_that_of_their_samples() {
    let read = |times: &[i64], cut: usize| {
        let mut encoder = XorEncoder::new();
        times.iter().for_each(|at| encoder.append(*at, 1.0));
        let mut data = encoder.into_bytes();
        data.truncate(data.len() - cut);
        let chunk =
            Chunk { encoding: ChunkEncoding::Xor, mint: TimestampMs(7), maxt: TimestampMs(7), data: data.into() };
        let mut message = Vec::new();
        store_api::put_series(&mut message, &RawSeries { chunks: vec![chunk], ..series() });
        match items(StoreApiMethod::Series, &framed(&message)).as_deref() {
            Ok([ResponseItem::Series(series)]) => {
                format!("{:?}", Vec::from_iter(series.chunks.iter().map(|c| (c.mint.0, c.maxt.0))))
            }
            Ok(other) => panic!("{other:?}"),
            Err(e) => e.to_string(),
        }
    };
    assert_eq!(read(&[1, 2, 3], 0), "[(1, 3)]");
    assert!(read(&[1, 5, 4], 0).ends_with("the timestamps of a chunk do not ascend"));
    assert!(read(&[i64::MAX], 0).ends_with("is out of range"));
    assert!(read(&[1, 2, 3], 4).contains("chunk ends within sample"));
}

#[test]
fn messages_beyond_the_limits_of_decoders_are_rejected() {
    let rejection = |result: Result<(), DecodeError>| result.unwrap_err().to_string();
    let read = |message: Vec<u8>| remote_read::RemoteReadRequest::decode(&remote_write::compress(&message)).map(drop);
    assert_eq!(rejection(read([10, 0].repeat(1001))), "more than 1000 queries");
    let mut query = Vec::new();
    put_bytes(&mut query, 1, &[26, 0].repeat(6000));
    assert_eq!(rejection(read(query.repeat(2))), "more than 10000 matchers");
    assert_eq!(rejection(read(vec![0; 33 << 20])), "more than 33554432 bytes in a request");
    assert!(
        rejection(read(vec![16, 7])).starts_with("server does not support any of the requested response types: [7]")
    );
    assert_eq!(
        rejection(store_api::StoreApiRequest::decode(StoreApiMethod::Series, &[26, 0].repeat(10_001)).map(drop)),
        "more than 10000 matchers"
    );

    let mut body = Vec::new();
    grpc::put_frame(&mut body, &vec![0; 5 << 20], GrpcCompression::Snappy);
    assert_eq!(
        rejection(grpc::read_request(&body, GrpcCompression::Snappy).map(drop)),
        "more than 4194304 bytes in a request"
    );

    let with_labels = |labels: &[u8]| {
        let mut message = Vec::new();
        put_bytes(&mut message, 1, labels);
        items(StoreApiMethod::Series, &framed(&message)).map(drop)
    };
    assert_eq!(rejection(with_labels(&[10, 0].repeat(4097))), "more than 4096 labels in a series");
    assert_eq!(
        rejection(with_labels(&[10, 6, 10, 1, b'a', 18, 1, b'b'].repeat(2))),
        "a label name is empty or occurs twice"
    );
    assert_eq!(rejection(with_labels(&[10, 3, 10, 1, 0xff])), "a text is not UTF-8");
}

#[test]
fn messages_of_remote_read_survive_encoding() {
    let query = remote_read::RemoteReadQuery { range: RANGE, matchers: matchers(), is_labels_only: true };
    let request = remote_read::RemoteReadRequest::decode(&query.to_request()).unwrap();
    assert_eq!((request.queries.unwrap(), request.response_type), (vec![query], remote_read::ResponseType::Chunks));

    let mut stream = Vec::new();
    remote_read::put_frames(&mut stream, 2, &series(), 1);
    let part = |chunk| (2, RawSeries { chunks: vec![chunk], ..series() });
    assert_eq!(frames(&stream, 1 << 20).unwrap(), Vec::from_iter(series().chunks.into_iter().map(part)));
    assert_eq!(frames(&stream, 10).unwrap_err().to_string(), "more than 10 bytes in a frame (chunked_read_limit)");
    stream[50] ^= 1;
    assert!(matches!(frames(&stream, 1 << 20), Err(DecodeError::Checksum)));

    let samples = series().chunks.iter().flat_map(|chunk| storage::chunks::decode(chunk).unwrap()).collect::<Vec<_>>();
    let put_samples =
        |out: &mut Vec<u8>| samples.iter().for_each(|(at, value)| remote_read::put_sample(out, *at, value));
    let mut response = Vec::new();
    let mut read = Vec::new();
    remote_read::put_result(&mut response, |_| ());
    remote_read::put_result(&mut response, |out| remote_read::put_time_series(out, &series().labels, put_samples));
    let each = |query, series| {
        read.push((query, series));
        Ok::<(), DecodeError>(())
    };
    remote_read::read_samples(&remote_read::compress(&response).unwrap(), each).unwrap();
    assert_eq!(read, [(1, series())]);
}

#[test]
fn corrupt_messages_cause_no_panic() {
    let mut of_thanos = Vec::new();
    let mut of_prometheus = Vec::new();
    store_api::put_series(&mut of_thanos, &series());
    remote_read::put_frames(&mut of_prometheus, 0, &series(), 1 << 20);
    // Without the length and the checksum, which the fuzz target adds.
    let messages = [of_thanos, of_prometheus.split_off(6)];
    for bytes in harness::corrupted(&messages, harness::seed("read-protocol")).take(500) {
        crate::fuzzing::fuzz_store_api(&bytes);
        crate::fuzzing::fuzz_remote_read(&bytes);
    }
}
