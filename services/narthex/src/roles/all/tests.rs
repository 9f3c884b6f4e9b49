//! Tests of the process with an unreachable bucket and a damaged log.

use std::path::Path;

use clap::Parser as _;
use model::{DurationMs, TimestampMs};

use super::*;
use crate::command_line::{Command, CommandLine};

fn flags(storage: &Path, more: &[String]) -> AllFlags {
    let line = ["narthex".to_owned(), "all".to_owned(), format!("--storage.path={}", storage.display())];
    let Command::All(flags) = CommandLine::parse_from(line.iter().chain(more)).command else { panic!("not `all`") };
    *flags
}

async fn open(flags: &AllFlags, now: TimestampMs) -> LocalStorage {
    let config = config::parse("global: {}", "", &config::Defaults::default(), &|_| None).unwrap();
    let inputs = StorageInputs {
        access: &tenant_access::Access::default(),
        flags,
        incarnation: DataDir::open(&flags.storage.path).unwrap().incarnation,
        bucket: flags.bucket.open(&flags.storage).unwrap(),
        config: watch::channel(Arc::new(config)).1,
        replay: ReplayProgress::default(),
        process: &Process::default(),
        now,
    };
    LocalStorage::open(inputs).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_storage_stops_at_once_while_the_bucket_does_not_answer() {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = tempfile::tempdir().unwrap();
    let silent_bucket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let file = folder.path().join("bucket.yml");
    let endpoint = silent_bucket.local_addr().unwrap();
    let keys = "access_key: a, secret_key: b, insecure: true";
    std::fs::write(&file, format!("type: S3\nconfig: {{bucket: blocks, endpoint: '{endpoint}', {keys}}}")).unwrap();
    let flags = flags(folder.path(), &[format!("--objstore.config-file={}", file.display())]);
    let mut storage = open(&flags, clock::now()).await;
    let (stop, stopped) = watch::channel(false);
    storage.start(&flags, &stopped);
    let _connection = silent_bucket.accept().await.unwrap();
    stop.send_replace(true);
    // The timeout of the bucket is much longer.
    tokio::time::timeout(Duration::from_secs(5), storage.stop()).await.expect("it stops").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn later_starts_do_not_record_a_loss_again() {
    let folder = tempfile::tempdir().unwrap();
    let flags = flags(folder.path(), &[]);
    let now = clock::now();
    open(&flags, now).await.stop().await.unwrap();
    let segment = folder.path().join("log/00000000000000000001");
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 0x55;
    std::fs::write(&segment, bytes).unwrap();
    let mut recorded = Vec::new();
    for start in 0..3 {
        let storage = open(&flags, now + DurationMs::hours(start)).await;
        assert_eq!(storage.ingester.recovery().lost.len(), usize::from(start == 0), "at start {start}");
        recorded.push(storage.control_plane.map().borrow().holes().clone());
        storage.stop().await.unwrap();
    }
    assert_eq!(recorded[0].iter().count(), 1);
    assert!(recorded.iter().all(|holes| *holes == recorded[0]), "{recorded:?}");
}
