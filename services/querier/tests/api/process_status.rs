//! The endpoints `status/self_metrics` and `notifications/live`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use querier::Notification;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

async fn subscribe(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /api/v1/notifications/live HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
    stream
}

/// What arrives up to and including `end`.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        received.push(tokio::time::timeout(Duration::from_secs(30), stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn a_subscriber_gets_notifications_and_their_ends_until_the_process_stops() {
    let (address, process) = start(MemoryStore::default()).await;
    let notify = |text: &str| {
        let notification = Notification { text: text.to_owned(), date: TimestampMs(0), active: true };
        *process.notifications.lock().unwrap() = vec![notification];
    };
    let event = |text: &str, active: bool| {
        format!("data: {{\"text\":\"{text}\",\"date\":\"1970-01-01T00:00:00Z\",\"active\":{active}}}\n\n")
    };
    notify("a\nb");
    let mut stream = subscribe(address).await;
    assert!(read_until(&mut stream, &event("a\\nb", true)).await.contains("text/event-stream"));
    notify("c");
    let changes = read_until(&mut stream, &(event("a\\nb", false) + &event("c", true))).await;
    assert_eq!(changes.matches("data: ").count(), 2, "{changes}");
    process.stopping.store(true, Ordering::SeqCst);
    assert!(!read_until(&mut stream, "\r\n0\r\n\r\n").await.contains("data: "));
}

#[tokio::test]
async fn subscribers_beyond_the_limit_get_no_content_until_one_leaves() {
    let (address, _) = start(MemoryStore::default()).await;
    let mut streams = Vec::new();
    for expected in ["200 OK"; 16].into_iter().chain(["204 No Content"]) {
        let mut stream = subscribe(address).await;
        assert_eq!(read_until(&mut stream, "\r\n").await, format!("HTTP/1.1 {expected}\r\n"));
        streams.push(stream);
    }
    streams.remove(0);
    let admitted = async { while !read_until(&mut subscribe(address).await, "\r\n").await.contains("200") {} };
    tokio::time::timeout(Duration::from_secs(30), admitted).await.unwrap();
}

#[tokio::test]
async fn self_metrics_are_selected_by_an_anchored_pattern() {
    let (address, _) = start(MemoryStore::default()).await;
    let request = async |query: &str| {
        let response = get(address, &format!("/api/v1/status/self_metrics?{query}")).await;
        serde_json::from_slice::<Value>(&response.body).unwrap()
    };
    assert!(request("").await["data"].as_array().unwrap().len() > 3);
    let requests = request("metric_name_pattern=.*http_requests_total").await;
    let labels = json!([{"name": "code", "value": "200"}, {"name": "handler", "value": "/api/v1/status/self_metrics"}]);
    assert_eq!(requests["data"][0]["metric"], json!([{"label": labels, "counter": {"value": 1.0}}]));
    assert_eq!(request("metric_name_pattern=http").await["data"], json!([]));
    assert_eq!(request("metric_name_pattern=(").await["errorType"], "bad_data");
}
