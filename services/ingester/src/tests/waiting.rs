//! Work that neither fails nor ends.

use std::time::Duration;

use super::test_group::until;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_log_thread_that_hangs_is_a_failure_until_it_goes_on() {
    let (ingester, _writer) = open(&SimDisk::new());
    let health = health::ProblemRegistry::default();
    ingester.report_to(&health, None);
    let shared = ingester.shared.clone();
    let (release, released) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        // The WAL thread needs this lock for a truncation.
        let _held = shared.snapshot_position.lock();
        shared.request_truncation();
        released.blocking_recv().ok();
    });
    until("the log counts as failing", || {
        ingester.shared.logging.advance(Duration::from_secs(1));
        health.own(NOW).first().is_some_and(|listed| listed.problem.description.contains("has waited for the disk"))
    })
    .await;
    drop(release);
    until("the problem ends", || health.own(NOW).is_empty()).await;
}
