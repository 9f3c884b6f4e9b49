use std::io::{Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use model::{Labels, SampleValue};

use super::*;
use crate::DAY;

const HOUR_MS: i64 = 3_600_000;

/// The status, the content type and the body.
type MockResponse = (u16, &'static str, Vec<u8>);

/// Reads a day from a server that responds to each range with `response`. Returns the times of the samples.
fn read(response: impl Fn(TimeRange) -> MockResponse + Send + Sync + 'static) -> Result<Vec<i64>, Error> {
    let response = std::sync::Arc::new(response);
    let router = axum::Router::new().route(
        "/prefix/api/v1/read",
        axum::routing::post(move |body: Bytes| {
            let query = remote_read::RemoteReadRequest::decode(&body).unwrap().queries.unwrap().remove(0);
            let (status, content_type, body) = response(query.range);
            std::future::ready((StatusCode::from_u16(status).unwrap(), [("content-type", content_type)], body))
        }),
    );
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://user:secret@{}/prefix/", listener.local_addr().unwrap());
    runtime.spawn(async { axum::serve(listener, router).await });
    let connection = connect(&url);
    let mut times = Vec::new();
    let day = TimeRange::new(TimestampMs(0), TimestampMs(DAY.0));
    let count = Reader::new(&connection, SeriesView::Served, Vec::new()).read(
        day,
        &mut TransferProgress::hidden(),
        |series| {
            times.extend(series.chunks.iter().flat_map(|chunk| storage::chunks::decode(chunk).unwrap()).map(|s| s.0));
            Ok::<(), Error>(())
        },
    )?;
    assert_eq!(count, times.len() as u64);
    Ok(times)
}

fn connect(url: &str) -> Connection {
    let config = config::HttpClientConfig::parse("{}", "").unwrap();
    let client = httpclient::Client::new(&config, &Default::default(), "test").unwrap();
    Connection::new(url, client, HeaderMap::new()).unwrap()
}

/// A sample each hour, also before and after the day.
fn hourly() -> RawSeries {
    let samples = (-2..26).map(|hour| (hour * HOUR_MS, SampleValue::Float(1.0))).collect();
    RawSeries { labels: Labels::from_pairs([("__name__", "a")]).unwrap(), chunks: storage::chunks::encode(samples) }
}

fn frames() -> Vec<u8> {
    let mut out = Vec::new();
    remote_read::put_frames(&mut out, 0, &hourly(), 1);
    out
}

fn check_whole(response: impl Fn(TimeRange) -> MockResponse + Send + Sync + 'static) {
    assert_eq!(read(response).unwrap(), Vec::from_iter((0..24).map(|hour| hour * HOUR_MS)));
}

#[test]
fn each_sample_comes_once_from_a_server_that_sends_too_much() {
    check_whole(|_| (200, CHUNKS_TYPE, frames()));
}

#[test]
fn a_server_may_answer_without_a_stream_and_with_an_invalid_series() {
    check_whole(|_| {
        let mut out = Vec::new();
        remote_read::put_result(&mut out, |out| {
            remote_read::put_time_series(out, &hourly().labels, |out| {
                *out.last_mut().unwrap() = 0xe9;
                remote_read::put_sample(out, 1, &SampleValue::Float(1.0));
            });
            remote_read::put_time_series(out, &hourly().labels, |out| {
                for hour in 0..=24 {
                    remote_read::put_sample(out, hour * HOUR_MS, &SampleValue::Float(1.0));
                }
            });
        });
        (200, SAMPLES_TYPE, remote_read::compress(&out).unwrap())
    });
}

#[test]
fn a_limit_shortens_the_slices() {
    check_whole(|range| match (range.maxt - range.mint).0 {
        ..=600_000 => (200, CHUNKS_TYPE, frames()),
        _ => (400, "text/plain", b"exceeded sample limit (1)".to_vec()),
    });
}

#[test]
fn a_limit_within_a_stream_shortens_the_slices_and_repeats_no_sample() {
    check_whole(|range| match (range.maxt - range.mint).0 {
        ..=1_800_000 => (200, CHUNKS_TYPE, frames()),
        _ => (200, CHUNKS_TYPE, [&frames()[..], b"too many chunks, limit: 1\n"].concat()),
    });
}

#[test]
fn memory_that_other_queries_hold_shortens_the_slices() {
    check_whole(|range| match (range.maxt - range.mint).0 {
        ..=1_800_000 => (200, CHUNKS_TYPE, frames()),
        _ => (503, "text/plain", b"other queries use the 9 MiB that queries may take of --memory.limit".to_vec()),
    });
}

#[test]
fn an_invalid_series_is_skipped_by_name() {
    let mut invalid = hourly();
    invalid.chunks.truncate(1);
    invalid.chunks[0].data.truncate(5);
    let mut frame = Vec::new();
    remote_read::put_frames(&mut frame, 0, &invalid, 1);
    assert_eq!(
        invalid_series(only_series(&frame).unwrap(), &DecodeError::NotUtf8).unwrap(),
        r#"{__name__="a"}: a text is not UTF-8"#
    );
    check_whole(move |_| (200, CHUNKS_TYPE, [frame.clone(), frames()].concat()));
}

#[test]
fn a_busy_server_is_asked_again() {
    let is_busy = AtomicBool::new(true);
    check_whole(move |_| (if is_busy.swap(false, Ordering::Relaxed) { 429 } else { 200 }, CHUNKS_TYPE, frames()));
}

#[test]
fn a_new_reader_retries_a_lost_connection_if_the_server_has_answered_before() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = connect(&listener.local_addr().unwrap().to_string());
    std::thread::spawn(move || {
        for responses in [false, true, false, true] {
            let mut stream = listener.accept().unwrap().0;
            stream.read_exact(&mut [0]).unwrap();
            if responses {
                let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0";
                write!(stream, "{head}\r\ncontent-type: {CHUNKS_TYPE}\r\n\r\n").unwrap();
                std::thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        }
    });
    let range = TimeRange::new(TimestampMs(0), TimestampMs(1));
    for expected in [false, true, true] {
        let mut reader = Reader::new(&connection, SeriesView::Served, Vec::new());
        let result = reader.read(range, &mut TransferProgress::hidden(), |_| Ok::<(), Error>(()));
        assert_eq!(result.is_ok(), expected, "{result:?}");
    }
}

#[test]
fn an_answer_that_names_a_flag_does_not_blame_the_url() {
    let text = "backups need --web.enable-backup-api";
    let error = crate::Error::Rejected { url: "u".into(), status: 404, text: text.into() };
    assert!(error.to_string().ends_with(text), "{error}");
}

#[test]
fn errors_name_the_cause_and_no_password() {
    let whole = frames();
    let mut corrupt = whole.clone();
    *corrupt.last_mut().unwrap() ^= 1;
    for (response, expected) in [
        (
            (401, "text/plain", b"who?\n".to_vec()),
            "/prefix/api/v1/read responds with status 401: who?; check the token",
        ),
        ((404, "text/plain", b"\x1b[2Jno".to_vec()), "status 404:  [2Jno; check the URL"),
        ((422, "text/plain", b"too many".to_vec()), "rejects even a small part"),
        ((200, "text/html", b"<html>".to_vec()), "is no endpoint of remote read"),
        ((200, CHUNKS_TYPE, whole[..whole.len() - 1].to_vec()), "ends early"),
        ((200, CHUNKS_TYPE, [&whole[..], "a long error ".repeat(20).as_bytes()].concat()), "ends early: a long error"),
        ((200, CHUNKS_TYPE, corrupt), "checksum"),
    ] {
        let error = storage::chain(&read(move |_| response.clone()).unwrap_err());
        assert!(error.contains(expected) && !error.contains("secret"), "{error}");
    }
}
