//! Tests streams that are not read, dropped, late or interrupted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::StreamExt;
use storage::{SelectError, SelectRequest};

use super::support::{Fake, TestNode, batch, member_at, select_request, until};
use crate::Limits;

#[tokio::test]
async fn streams_follow_their_reader_and_stop_when_dropped() {
    let fake = Arc::new(Fake { endless: 200_000, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());
    let mut selected = far.select(entry.clone(), select_request()).await.unwrap();
    assert_eq!(selected.series.next().await.unwrap().unwrap().len(), 1);
    // While nobody reads, other calls on the connection are served, and only as much is produced as fits into the flow
    // control windows.
    for seq in 0..200 {
        far.push(entry.clone(), batch(seq, 100)).await.unwrap();
    }
    let made = fake.sent_batches.load(Ordering::SeqCst);
    assert!(made < 40, "{made} batches of 200 kB were made for nobody");
    for _ in 0..100 {
        assert!(selected.series.next().await.unwrap().is_ok());
    }
    drop(selected);
    until("the work ends", || fake.active.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test]
async fn unread_streams_do_not_block_others() {
    let fake = Arc::new(Fake { endless: 200_000, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(far.select(entry.clone(), select_request()).await.unwrap());
    }
    let mut read = far.select(entry, select_request()).await.unwrap();
    for _ in 0..50 {
        assert!(read.series.next().await.unwrap().is_ok());
    }
}

#[tokio::test]
async fn late_responses_fail_and_their_work_is_cancelled() {
    let fake = Arc::new(Fake { hangs: true, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let short = Duration::from_millis(300);
    let limits = Limits { push_timeout: short, short_timeout: short, stream_timeout: short, ..Limits::default() };
    let (far, entry) = member_at(&node.address, limits);
    assert!(far.push(entry.clone(), batch(1, 3)).await.is_err());
    assert!(far.seal(entry.clone(), model::TimestampMs(0)).await.is_err());
    assert!(far.select(entry, select_request()).await.is_err());
    until("the work ends", || fake.active.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test]
async fn selections_end_with_the_timeout_of_their_reader() {
    let fake = Arc::new(Fake { hangs: true, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());
    let deadline = Some(Instant::now() + Duration::from_millis(300));
    let request = SelectRequest { deadline, ..select_request() };
    assert!(far.select(entry.clone(), request.clone()).await.is_err());
    assert!(far.select_alone(entry, request).await.is_err());
    until("the work ends", || fake.active.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test]
async fn streams_fail_after_their_timeout() {
    let fake = Arc::new(Fake { endless: 1_000, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let (far, entry) =
        member_at(&node.address, Limits { stream_timeout: Duration::from_millis(500), ..Limits::default() });
    let mut selected = far.select(entry, select_request()).await.unwrap();
    let error = loop {
        match selected.series.next().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => break error,
            None => panic!("an endless stream does not end well"),
        }
    };
    assert!(matches!(error, SelectError::Unavailable(_)), "{error}");
    assert!(selected.series.next().await.is_none());
    until("the work ends", || fake.active.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test]
async fn killed_servers_are_detected_at_once() {
    let fake = Arc::new(Fake { endless: 1_000, ..Fake::default() });
    let mut node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());
    let mut selected = far.select(entry.clone(), select_request()).await.unwrap();
    assert!(selected.series.next().await.unwrap().is_ok());
    node.kill();
    let began = Instant::now();
    let error = loop {
        match selected.series.next().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => break error,
            None => panic!("a stream that was cut does not end well"),
        }
    };
    assert!(matches!(error, SelectError::Unavailable(_)), "{error}");
    // Further callers also get the error immediately, long before any timeout.
    far.push(entry.clone(), batch(1, 3)).await.unwrap_err();
    far.push(entry, batch(2, 3)).await.unwrap_err();
    assert!(began.elapsed() < Limits::default().push_timeout, "{:?}", began.elapsed());
}

#[tokio::test]
async fn calls_beyond_the_limit_of_a_node_are_rejected() {
    let fake = Arc::new(Fake { hangs: true, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let limits = || Limits { stream_timeout: Duration::from_secs(3600), ..Limits::default() };
    // Several connections, because one carries a limited number of calls.
    let members: Vec<_> = (0..8).map(|_| member_at(&node.address, limits())).collect();
    let calls = members.iter().cycle().take(513).map(|(far, entry)| far.select(entry.clone(), select_request()));
    let (first, _, waiting) = futures::future::select_all(calls).await;
    let rejected = first.err().unwrap().to_string();
    assert!(rejected.contains("too many calls at once"), "{rejected}");
    drop(waiting);
}
