//! A data directory whose `bucket/` was copied before its WAL.

use std::fs;
use std::path::{Path, PathBuf};

use bucket::Binding;
use replication::range::span_of;

use super::*;

/// Starts the closer of a single process in `storage`.
async fn start(closers: &Closers, storage: &Path, bucket: &str) -> (RangeCloser, Arc<Blocks>) {
    let node = closers.group.node(0);
    let bucket = Bucket::local(&storage.join(bucket)).unwrap();
    let newest = node.newest_manifest(ClusterId(7));
    let (binding, _) = Binding::for_single_process(storage, &ClusterId(7).to_string(), newest, &bucket).await.unwrap();
    let blocks = Blocks::load(bucket.with_binding(&binding)).await.unwrap();
    let members = Arc::new(MembersFrom { network: closers.group.network.clone(), from: 0 });
    let losses = closers.losses.clone();
    let record: RecordLoss = Arc::new(move |range| {
        let recorded = losses.lock().as_mut().map(|losses| losses.push(range));
        Box::pin(async move { recorded.ok_or_else(|| RpcError("no ruler".to_owned())) })
    });
    let closer = RangeCloser::new(node, members, blocks.clone(), storage.join("cut"), ClusterId(7), record);
    (closer.reopening(Arc::new(|| TimestampMs::MAX)), blocks)
}

/// Closes all ranges in `storage`, runs on for `held_for`, and restarts the ingester.
async fn close(storage: &Path, bucket: &str, held_for: DurationMs) -> Closers {
    let mut closers = Closers::new().await;
    closers.closers[0] = Arc::new(start(&closers, storage, bucket).await.0);
    closers.group.set_clock(closers.due(0));
    closers.close_all(&[0]).await;
    closers.group.set_clock(closers.due(0) + held_for);
    for _ in 0..2 {
        closers.closers[0].run().await.unwrap();
    }
    closers.restart(0);
    closers
}

fn manifest_path(bucket: &Path, range: TimestampMs) -> PathBuf {
    bucket.join(Bucket::manifest_name(&ClusterId(7).to_string(), 0, range.0))
}

fn remove_block(bucket: &Path, range: TimestampMs) {
    let manifest: bucket::Manifest = serde_json::from_slice(&fs::read(manifest_path(bucket, range)).unwrap()).unwrap();
    fs::remove_dir_all(bucket.join(&manifest.blocks[0].ulid)).unwrap();
}

fn last_range(closers: &Closers) -> TimestampMs {
    *closers.written.keys().next_back().unwrap()
}

/// Starts twice. Returns the number of samples in blocks, the holes and the names of the problems.
async fn continue_copy(closers: &mut Closers, storage: &Path) -> (u64, Vec<TimeRange>, Vec<String>) {
    let health = health::ProblemRegistry::default();
    let mut samples = 0;
    for _ in 0..2 {
        closers.restart(0);
        let (closer, blocks) = start(closers, storage, "bucket").await;
        closer.with_health(&health).run().await.unwrap();
        blocks.refresh().await.unwrap();
        samples = blocks.metas().iter().map(|meta| meta.stats.num_samples).sum();
    }
    let mut holes = closers.losses.lock().clone().unwrap();
    holes.dedup();
    (samples, holes, health.own(process::clock::now()).iter().map(|listed| listed.problem.name.to_string()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_a_copy_lacks_is_cut_again_or_is_a_hole_once_it_is_freed() {
    for (has_block, has_manifest) in [(false, false), (false, true), (true, false), (true, true)] {
        for (is_freed, is_last) in [(false, false), (false, true), (true, false), (true, true)] {
            let storage = tempfile::tempdir().unwrap();
            let bucket = storage.path().join("bucket");
            let mut closers = close(storage.path(), "bucket", DurationMs::hours(is_freed.into())).await;
            let range = if is_last { last_range(&closers) } else { range_of(TimestampMs(NOW)) };
            if !has_block {
                remove_block(&bucket, range);
            }
            if !has_manifest {
                fs::remove_file(manifest_path(&bucket, range)).unwrap();
            }
            let expected = if is_freed && !has_block {
                (120 - closers.written[&range], vec![span_of(range)], vec!["NarthexSamplesLost".to_owned()])
            } else {
                (120, vec![], vec![])
            };
            let case = format!("block: {has_block}, manifest: {has_manifest}, freed: {is_freed}, last: {is_last}");
            assert_eq!(continue_copy(&mut closers, storage.path()).await, expected, "{case}");
            assert!(manifest_path(&bucket, range).exists(), "{case}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reopened_range_that_a_copy_lacks_is_a_hole() {
    let storage = tempfile::tempdir().unwrap();
    let mut closers = close(storage.path(), "bucket", DurationMs::ZERO).await;
    let range = last_range(&closers);
    fs::write(storage.path().join("cut/reopened.json"), format!("[{}]", range.0)).unwrap();
    remove_block(&storage.path().join("bucket"), range);
    assert_eq!(continue_copy(&mut closers, storage.path()).await.1, [span_of(range)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hole_that_is_not_recorded_yet_gets_no_manifest_and_does_not_stop_the_closer() {
    let storage = tempfile::tempdir().unwrap();
    let bucket = storage.path().join("bucket");
    let closers = close(storage.path(), "bucket", DurationMs::hours(1)).await;
    let range = last_range(&closers);
    remove_block(&bucket, range);
    fs::remove_file(manifest_path(&bucket, range)).unwrap();
    let closer = start(&closers, storage.path(), "bucket").await.0;
    for losses in [None, Some(Vec::new())] {
        closers.losses.lock().clone_from(&losses);
        closer.run().await.unwrap();
        assert_eq!(manifest_path(&bucket, range).exists(), losses.is_some());
    }
    assert_eq!(*closers.losses.lock(), Some(vec![span_of(range)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_bucket_stays_rejected_outside_the_directory_or_if_it_lacks_a_range_of_yesterday() {
    for (bucket, hours) in [("elsewhere", 0), ("bucket", 25)] {
        let storage = tempfile::tempdir().unwrap();
        let closers = close(storage.path(), bucket, DurationMs::hours(hours)).await;
        fs::remove_file(manifest_path(&storage.path().join(bucket), last_range(&closers))).unwrap();
        let (closer, blocks) = start(&closers, storage.path(), bucket).await;
        closer.run().await.unwrap_err();
        assert!(blocks.bucket().is_rejected() && closers.losses.lock().as_ref().unwrap().is_empty(), "{bucket}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_manifest_of_a_freed_range_does_not_stop_the_closer() {
    let storage = tempfile::tempdir().unwrap();
    let closers = close(storage.path(), "bucket", DurationMs::hours(1)).await;
    fs::write(manifest_path(&storage.path().join("bucket"), last_range(&closers)), "{").unwrap();
    start(&closers, storage.path(), "bucket").await.0.run().await.unwrap();
}
