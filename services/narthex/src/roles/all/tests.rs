//! Tests of the process with an unreachable bucket and a damaged log.

use std::path::Path;
use std::time::Duration;

use raft::Node;
use tokio::sync::watch;

use super::*;

/// Opens the control plane and the ingester as [`serve`] does.
async fn open(storage: &Path) -> (Arc<Node>, Arc<ingester::Ingester>, Arc<ActiveConfig>) {
    let file = storage.join("prometheus.yml");
    std::fs::write(&file, "global: {}").unwrap();
    let active_config = ActiveConfig::load(Source::for_node(&file), &Metrics::default()).unwrap();
    let incarnation = data_dir::open(storage).unwrap().incarnation;
    let control_plane = control_plane::open(storage, incarnation, Features::default()).await.unwrap();
    let options = IngesterOptions {
        storage,
        replica: control_plane::replica(incarnation).unwrap(),
        entry: control_plane::group(&control_plane).unwrap(),
        partition_count: control_plane::PARTITION_COUNT,
        wal_sync: crate::flags::WalSync::Commit,
        log_bytes_max: None,
        progress: ReplayProgress::default(),
        time: SettledTime::open(storage).unwrap(),
    };
    let ingester = storage_parts::open_ingester(options, &active_config).await.unwrap();
    (control_plane, ingester, active_config)
}

#[tokio::test(flavor = "multi_thread")]
async fn upkeep_stops_at_once_while_the_bucket_does_not_answer() {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = tempfile::tempdir().unwrap();
    let (control_plane, ingester, active_config) = open(folder.path()).await;
    let silent_bucket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (file, endpoint) = (folder.path().join("bucket.yml"), silent_bucket.local_addr().unwrap());
    let keys = "access_key: a, secret_key: b, insecure: true";
    std::fs::write(&file, format!("type: S3\nconfig: {{bucket: blocks, endpoint: '{endpoint}', {keys}}}")).unwrap();
    let blocks = Arc::new(bucket::Blocks::new(storage_parts::open_bucket(Some(&file), folder.path()).unwrap()));
    let cluster = control_plane.map().borrow().cluster().unwrap();
    let record_loss = control_plane::record_loss(&control_plane, &ingester).unwrap();
    let members = Arc::new(LocalMembers::new(&ingester));
    let scratch = folder.path().join("cut");
    let closer = Closer::new(ingester, members, blocks.clone(), scratch, cluster, record_loss);
    let (bucket_status, metrics) = (BucketStatus::default(), UpkeepMetrics::default());
    let upkeep = Upkeep { closer, active_config, blocks, compact: None, bucket_status, metrics };
    let (stop, stopped) = watch::channel(false);
    let running = tokio::spawn(upkeep.run(stopped));
    let _connection = silent_bucket.accept().await.unwrap();
    stop.send_replace(true);
    // The timeout of the bucket is much longer.
    tokio::time::timeout(Duration::from_secs(5), running).await.expect("it stops").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn later_starts_do_not_record_a_loss_again() {
    let folder = tempfile::tempdir().unwrap();
    let storage = folder.path();
    let (control_plane, ingester, _) = open(storage).await;
    ingester.stop();
    control_plane.shutdown().await;
    drop((control_plane, ingester));
    let segment = storage.join("log/00000000000000000001");
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 0x55;
    std::fs::write(&segment, bytes).unwrap();
    let (now, mut recorded) = (clock::now(), Vec::new());
    for start in 0..3 {
        let (control_plane, ingester, _) = open(storage).await;
        assert_eq!(ingester.recovery().lost.len(), usize::from(start == 0), "at start {start}");
        control_plane::record_losses(&control_plane, &ingester, now + DurationMs::hours(start)).await.unwrap();
        recorded.push(control_plane.map().borrow().holes().clone());
        ingester.stop();
        control_plane.shutdown().await;
    }
    assert_eq!(recorded[0].iter().count(), 1);
    assert!(recorded.iter().all(|holes| *holes == recorded[0]), "{recorded:?}");
}
