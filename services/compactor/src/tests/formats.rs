//! Conversions between the formats, with crashes, corruption, deletions and late imports.

use block::Format::{self, CompactParquet, Parquet, Prometheus};
use bucket::{ImportOwner, imported_for};

use super::*;

fn to(format: Format) -> CompactorPolicy {
    CompactorPolicy { format: Some(format), ..policy() }
}

impl Place {
    /// Blocks in this format that are too far apart to be merged. The newest is the last.
    async fn with_format(format: Format, hours: &[i64]) -> Place {
        let mut place = Place::new();
        place.now.store(2000 * HOUR, Ordering::SeqCst);
        for hour in hours {
            place.put(cut(*hour, 0)).await;
        }
        place.compact(to(format)).await;
        place
    }

    /// Of all blocks in the bucket, the oldest samples first.
    async fn formats(&self) -> Vec<Format> {
        let mut metas = self.blocks().await.metas();
        metas.sort_by_key(|meta| (meta.min_time, meta.compaction.level));
        metas.iter().map(|meta| meta.format()).collect()
    }

    async fn check_each_sample_is_read_once(&self, when: &str) {
        let blocks = self.blocks().await;
        let (found, read_samples) = read(&blocks).await;
        assert_eq!((&found, read_samples), (&self.written, count(&found)), "{when}");
        let missing = blocks.missing(&TenantId::anonymous(), TimeRange::new(TimestampMs(0), TimestampMs::MAX));
        assert!(missing.is_empty(), "{when}: {missing:?}");
    }

    /// Runs a compactor until it is done, or killed at a step. Returns whether it was killed.
    async fn run_until(&self, step: u64, policy: CompactorPolicy) -> bool {
        let store = Store::new(self.objects.clone());
        store.stop_at(step);
        let (mut compactor, _) = self.compactor(Bucket::from_store(Arc::new(store.clone())), "a", policy);
        tokio::select! {
            () = self.finish(&mut compactor) => false,
            () = store.stopped() => true,
        }
    }

    async fn object(&self, key: &str) -> Vec<u8> {
        self.objects.get(&Key::from(key)).await.unwrap().bytes().await.unwrap().to_vec()
    }

    async fn bytes(&self) -> u64 {
        self.bucket().inventory().await.unwrap().values().map(|listed| listed.bytes).sum()
    }

    /// Changes `meta.json` of the first block.
    async fn edit_meta(&self, edit: impl FnOnce(&mut serde_json::Value)) {
        let key = format!("{}/meta.json", self.names().await[0]);
        let mut meta = serde_json::from_slice(&self.object(&key).await).unwrap();
        edit(&mut meta);
        self.objects.put(&Key::from(key), PutPayload::from(meta.to_string())).await.unwrap();
    }
}

fn problems(compactor: &Compactor) -> Vec<String> {
    compactor.config.progress.format_problems().into_iter().map(|problem| problem.name.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_that_is_killed_at_any_step_loses_no_sample_in_either_direction() {
    for (from, wanted) in [(Prometheus, Parquet), (Parquet, Prometheus)] {
        for step in 2.. {
            let when = format!("to {wanted}, killed at step {step}");
            let place = Place::with_format(from, &[0]).await;
            let is_killed = place.run_until(step, to(wanted)).await;
            place.check_each_sample_is_read_once(&when).await;
            place.compact(to(wanted)).await;
            place.check_each_sample_is_read_once(&when).await;
            assert_eq!(place.formats().await, [wanted], "{when}");
            let name = place.names().await[0].to_string();
            assert!(place.keys().await.iter().all(|key| key.starts_with(&name)), "{when}");
            if !is_killed {
                assert!(step > 20, "{when}");
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_a_late_import_and_the_way_back_may_come_at_any_step() {
    for step in 2.. {
        let when = format!("killed at step {step}");
        let mut place = Place::with_format(Prometheus, &[0]).await;
        let is_killed = place.run_until(step, to(Parquet)).await;
        place.map.send_replace(map_with(r#"{n="of group 0"}"#, 0, 8));
        place.written.remove("of group 0");
        let imported = imported_for(&ImportOwner::Cluster(CLUSTER.to_owned()), TimestampMs(HOUR));
        place.put_with(&place.bucket(), 2, 1, imported).await;
        // Two steps belong to each write, so a period of three has both formats before and after writes.
        let wanted = if step % 3 == 0 { Prometheus } else { Parquet };
        place.compact(to(wanted)).await;
        place.check_each_sample_is_read_once(&when).await;
        assert_eq!(place.formats().await, [wanted], "{when}");
        assert!(place.forgotten.lock().contains(&5), "{when}");
        if !is_killed {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_block_stays_if_the_copy_in_the_bucket_is_not_what_was_written() {
    type Corruption = fn(&mut Vec<u8>);
    let flip: Corruption = |bytes| bytes[12] ^= 1;
    let shorten: Corruption = |bytes| bytes.truncate(bytes.len() - 1);
    let other_digest: Corruption = |bytes| {
        let mut meta: serde_json::Value = serde_json::from_slice(bytes).unwrap();
        meta["digest"] = "1".repeat(32).into();
        *bytes = meta.to_string().into();
    };
    for (wanted, file, corruption) in [
        (Parquet, "chunks/integers-000001.parquet", Some(flip)),
        (Parquet, "chunks/times-000001.parquet", Some(flip)),
        (Parquet, "chunks/times-000001.parquet", Some(shorten)),
        (Parquet, "chunks/times-000001.parquet", None),
        (Parquet, "index", Some(flip)),
        (Parquet, "meta.json", Some(other_digest)),
        (Prometheus, "chunks/000001", Some(flip)),
        (Prometheus, "meta.json", Some(other_digest)),
    ] {
        let place = Place::with_format(if wanted == Parquet { Prometheus } else { Parquet }, &[0]).await;
        let old = place.names().await[0];
        assert!(place.compactor(place.bucket(), "a", to(wanted)).0.run_round().await.unwrap());
        let new = place.names().await.into_iter().find(|ulid| *ulid != old).unwrap();
        let key = format!("{new}/{file}");
        let mut bytes = place.object(&key).await;
        place.objects.delete(&Key::from(key.as_str())).await.unwrap();
        if let Some(corruption) = corruption {
            corruption(&mut bytes);
            place.objects.put(&Key::from(key), PutPayload::from(bytes)).await.unwrap();
        }
        let metrics = place.compact(to(wanted)).await;
        assert_eq!((metrics.skipped_blocks.get(), metrics.merges.get()), (1, 0), "{file}");
        assert_eq!(place.bucket().deletion_mark(old).await.unwrap(), None, "{file}");

        // As the runbook says.
        place.bucket().delete(bucket::DeletionReason::Unlisted.permit(new)).await.unwrap();
        place.compact(to(wanted)).await;
        assert_eq!(place.formats().await, [wanted], "{file}");
        place.check_each_sample_is_read_once(file).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_compactor_merges_a_block_before_its_copy_is_checked() {
    let mut place = Place::with_format(Prometheus, &[0]).await;
    assert!(place.compactor(place.bucket(), "a", to(Parquet)).0.run_round().await.unwrap());
    place.put(cut(2, 0)).await;
    let (mut other, _) = place.compactor(place.bucket(), "b", to(Parquet));
    other.config.is_own_task = Arc::new(|hash| hash != 0);
    assert!(!other.run_round().await.unwrap());
    let (mut checking, _) = place.compactor(place.bucket(), "a", policy());
    checking.config.is_own_task = Arc::new(|hash| hash == 0);
    checking.run_round().await.unwrap();
    assert!(other.run_round().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_settled_blocks_of_the_cluster_are_converted_and_only_with_the_flag_and_the_feature() {
    let mut place = Place::with_format(Prometheus, &[0]).await;
    place.put(Cut { cluster: "another", ..cut(300, 0) }).await;
    place.put(cut(2000, 0)).await;
    let waiting = to(Parquet).with_features(&ClusterMap::default());
    let (mut compactor, _) = place.compactor(place.bucket(), "a", waiting);
    assert!(!compactor.run_round().await.unwrap());
    assert_eq!(compactor.config.progress.wanted_features().to_string(), "parquet-blocks");
    assert_eq!(problems(&compactor), ["NarthexConversionStopped"]);

    let (mut compactor, _) = place.compactor(place.bucket(), "a", to(Parquet));
    compactor.config.is_own_task = Arc::new(|hash| hash != 0);
    assert!(!compactor.run_round().await.unwrap(), "another one does the chores");
    let (mut compactor, _) = place.compactor(place.bucket(), "a", policy());
    assert!(!compactor.run_round().await.unwrap());
    assert!(
        compactor.config.progress.wanted_features().is_empty() && compactor.config.progress.status().formats.is_none()
    );

    place.compact(to(Parquet)).await;
    assert_eq!(place.formats().await, [Parquet, Prometheus, Prometheus]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_flag_a_merge_writes_parquet_only_if_an_input_is() {
    let mut place = Place::with_format(Parquet, &[0]).await;
    for hour in [2, 400, 402] {
        place.put(cut(hour, 0)).await;
    }
    place.compact(policy()).await;
    assert_eq!(place.formats().await, [Parquet, Prometheus]);
    place.check_each_sample_is_read_once("merged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_compact_formats_new_blocks_are_compact_and_earlier_parquet_blocks_stay() {
    let mut place = Place::with_format(Parquet, &[0, 400]).await;
    assert_eq!(place.formats().await, [Parquet, Parquet]);
    for hour in [402, 800] {
        place.put(cut(hour, 0)).await;
    }
    let compact = |format| CompactorPolicy { format_max: CompactParquet, ..to(format) };
    place.compact(compact(Parquet)).await;
    assert_eq!(place.formats().await, [Parquet, CompactParquet, CompactParquet]);
    place.check_each_sample_is_read_once("compact").await;

    // The map of this compactor is behind.
    place.put(cut(802, 0)).await;
    place.compact(policy()).await;
    assert_eq!(place.formats().await, [Parquet, CompactParquet, Parquet]);

    place.compact(compact(Prometheus)).await;
    assert_eq!(place.formats().await, [Prometheus; 3]);
    place.check_each_sample_is_read_once("back").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_counts_the_blocks_that_wait_and_the_newest_is_converted_first() {
    let place = Place::with_format(Prometheus, &[0, 400]).await;
    let (mut compactor, _) = place.compactor(place.bucket(), "a", to(Parquet));
    // Each job seems to take the time of a round.
    let now = place.now.clone();
    compactor.config.clock = Arc::new(move || TimestampMs(now.fetch_add(DurationMs::mins(6).0, Ordering::SeqCst)));
    for expected in [(0, 2), (1, 1), (2, 0)] {
        compactor.run_round().await.unwrap();
        let formats = compactor.config.progress.status().formats.unwrap();
        assert_eq!((formats.parquet_blocks, formats.pending_conversions), expected);
        if expected.0 == 0 {
            assert_eq!(place.formats().await, [Prometheus, Prometheus, Parquet]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_way_back_stops_before_the_size_of_the_retention_deletes_history() {
    let mut place = Place::with_format(Parquet, &[0]).await;
    // 60 samples, of 1,000 bytes each.
    place
        .edit_meta(|meta| meta["thanos"]["extensions"]["narthex"]["prometheus_bytes_per_1000"] = 1_000_000.into())
        .await;
    place.put(cut(2, 0)).await;
    let limited = |bytes| CompactorPolicy { retention_bytes: Some(bytes), ..to(Prometheus) };
    let (mut compactor, metrics) = place.compactor(place.bucket(), "a", limited(60_000));
    place.finish(&mut compactor).await;
    assert_eq!((place.formats().await, metrics.merges.get()), (vec![Parquet], 1), "a merge keeps the format too");
    assert_eq!(problems(&compactor), ["NarthexConversionStopped"]);
    assert!((50_000..60_500).contains(&compactor.config.progress.report().formats.saved_bytes));

    let (mut compactor, _) = place.compactor(place.bucket(), "a", limited(80_000));
    place.finish(&mut compactor).await;
    assert_eq!((place.formats().await, problems(&compactor).len()), (vec![Prometheus], 0));
    place.check_each_sample_is_read_once("back").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_grows_more_than_estimated_does_not_reach_the_bucket() {
    let mut place = Place::new();
    place.now.store(2000 * HOUR, Ordering::SeqCst);
    // Enough blocks that the merged one is larger in Prometheus' format, if only by its `meta.json`.
    for hour in (0..192).step_by(2) {
        place.put(cut(hour, 0)).await;
    }
    place.compact(policy()).await;
    place.compact(to(Parquet)).await;
    place.edit_meta(|meta| meta["thanos"]["extensions"]["narthex"]["prometheus_bytes_per_1000"] = 0.into()).await;
    let limited = CompactorPolicy { retention_bytes: Some(place.bytes().await + 1), ..to(Prometheus) };
    let (mut compactor, metrics) = place.compactor(place.bucket(), "a", limited);
    place.finish(&mut compactor).await;
    assert_eq!((place.formats().await, metrics.failed_merges.get()), (vec![Parquet], 1));
    assert_eq!(problems(&compactor), ["NarthexConversionStopped"]);
    place.check_each_sample_is_read_once("stopped").await;
}
