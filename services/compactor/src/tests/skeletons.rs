//! Skeletons of merged blocks, and of those that an earlier version has merged.

use storage::{SkeletonUse, StepWindows};

use super::*;

/// The encodings of the chunks that a query in steps of an hour gets.
async fn encodings(place: &Place) -> Vec<ChunkEncoding> {
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(8 * HOUR)),
        matchers: vec![Matcher::equal("n", "both")],
        shard: Shard::ALL,
        samples: WantedSamples::Windows(StepWindows::new(0, HOUR, 9, HOUR, SkeletonUse::Falls).unwrap()),
        labels: WantedLabels::All,
        series_max: 1000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let batches: Vec<SeriesBatch> = place.blocks().await.select(request).try_collect().await.unwrap();
    batches.iter().flatten().flat_map(|series| &series.chunks).map(|chunk| chunk.encoding).collect()
}

/// A place with one merged block, and the key of its skeletons.
async fn merged() -> (Place, Key) {
    let place = Place::with_blocks().await;
    place.compact(policy()).await;
    let [name] = place.names().await[..] else { panic!("not one block") };
    (place, Key::from(format!("{name}/skeletons")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_block_has_skeletons_and_one_without_gets_the_same() {
    let (place, key) = merged().await;
    assert_eq!(encodings(&place).await, [ChunkEncoding::Skeleton]);
    let of_merge = place.objects.get(&key).await.unwrap().bytes().await.unwrap();
    place.objects.delete(&key).await.unwrap();
    place.compact(CompactorPolicy { merges: false, ..policy() }).await;
    assert_eq!(encodings(&place).await, [ChunkEncoding::Xor]);

    place.compact(policy()).await;
    assert_eq!(place.objects.get(&key).await.unwrap().bytes().await.unwrap(), of_merge);
    assert_eq!(read(&place.blocks().await).await.0, place.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_of_another_cluster_get_no_skeletons() {
    let (place, key) = merged().await;
    place.objects.delete(&key).await.unwrap();
    let (mut other, _) = place.compactor(place.bucket(), "b", policy());
    other.config.cluster = "0".repeat(32);
    place.finish(&mut other).await;
    assert!(place.objects.head(&key).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn skeletons_count_in_the_size_of_a_block_and_go_with_it_but_not_into_backups() {
    let (place, key) = merged().await;
    let name = place.names().await[0];
    let bucket = place.bucket();
    let listed = bucket.inventory().await.unwrap()[&name];
    assert_eq!(listed.skeleton_bytes, place.objects.head(&key).await.unwrap().size);
    assert_eq!(listed.bytes - listed.skeleton_bytes, bucket.block_files(name).await.unwrap().values().sum::<u64>());

    bucket.delete(bucket::DeletionReason::Unlisted.permit(name)).await.unwrap();
    assert!(bucket.inventory().await.unwrap().is_empty());
    // An upload that ends after the deletion leaves nothing behind.
    let file = tempfile::NamedTempFile::new().unwrap();
    bucket.add_skeletons(file.path(), name).await.unwrap();
    assert!(bucket.inventory().await.unwrap().is_empty());
}
