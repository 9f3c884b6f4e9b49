//! Tests of the process with an unreachable bucket and a corrupt WAL.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use data_dir::DataDir;
use ingester::ReplayProgress;
use model::{DurationMs, TimestampMs};
use process::{Process, clock};
use tokio::sync::watch;

use super::*;
use crate::command_line::{Command, accepted};
use crate::node::{LocalStorage, StorageInputs};

fn flags(storage: &Path, more: &[String]) -> AllFlags {
    let line = ["narthex".to_owned(), "all".to_owned(), format!("--storage.path={}", storage.display())];
    let (line, _) = accepted::parse(line.iter().chain(more).map(Into::into).collect()).unwrap();
    let Command::All(flags) = line.command else { panic!("not `all`") };
    *flags
}

async fn open(flags: &AllFlags, now: TimestampMs) -> LocalStorage {
    let config = config::parse("global: {}", "", &config::Defaults::default(), &|_| None).unwrap();
    let inputs = StorageInputs {
        access: &tenant_access::Access::default(),
        flags,
        incarnation: DataDir::open(&flags.storage.path).unwrap().incarnation,
        bucket: flags.bucket.open(&flags.storage).unwrap(),
        config: watch::Sender::new(Arc::new(config)),
        replay: ReplayProgress::default(),
        process: &Process::default(),
        now,
    };
    LocalStorage::open(inputs).await.unwrap().0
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
    let config = folder.path().join("prometheus.yml");
    std::fs::write(&config, "global: {}").unwrap();
    let more = [
        format!("--objstore.config-file={}", file.display()),
        format!("--config.file={}", config.display()),
        "--web.listen-address=127.0.0.1:0".to_owned(),
    ];
    let flags = flags(folder.path(), &more);
    let setup = setup(&flags, flags.cluster.clone(), flags.storage.clone(), FlagValues::default());
    let mut stopping = None;
    let stop_signal = async {
        stopping = Some((silent_bucket.accept().await?, tokio::time::Instant::now()));
        Ok(())
    };
    single::serve(&flags, setup, stop_signal).await.unwrap();
    // The timeout of the bucket is much longer.
    assert!(stopping.unwrap().1.elapsed() < Duration::from_secs(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_are_handled_before_the_process_is_ready() {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("prometheus.yml");
    std::fs::write(&config, "global: {}").unwrap();
    let address = harness::free_address().unwrap();
    let more = [format!("--config.file={}", config.display()), format!("--web.listen-address={address}")];
    let flags = flags(folder.path(), &more);
    let setup = setup(&flags, flags.cluster.clone(), flags.storage.clone(), FlagValues::default());
    let stop_signal = async {
        let mut client = harness::Client::new(&address, Duration::from_secs(60));
        assert_eq!(client.request("GET", "/-/ready", &[], &[])?.status, 503);
        Ok(())
    };
    single::serve(&flags, setup, stop_signal).await.unwrap();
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
