//! Following a large bucket, with the requests counted at the server.

use s3mock::MockS3;

use super::*;
use crate::BucketFollower;

fn bucket(mock: &MockS3) -> Bucket {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), mock.config("region: test")).unwrap();
    Bucket::from_file(file.path(), &|_| None).unwrap()
}

/// The name of the `n`th block, made in 1970.
fn old(n: u64) -> Ulid {
    Ulid::from_parts(n, 0)
}

/// Adds the objects of a block as other software does: without a change notice.
fn copy_in(mock: &MockS3, ulid: Ulid) {
    for file in ["chunks/000001", "index", "meta.json", "tombstones"] {
        mock.put(&format!("{ulid}/{file}"), *b"{}");
    }
}

/// A bucket with the blocks `old(2)`, `old(4)` and so on, after its first listing.
async fn followed(blocks: u64) -> (MockS3, Bucket, BucketFollower) {
    let mock = MockS3::start().unwrap();
    (1..=blocks).for_each(|n| copy_in(&mock, old(2 * n)));
    let bucket = bucket(&mock);
    let follower = BucketFollower::new(bucket.clone());
    assert_eq!(refresh(&follower).await.len() as u64, blocks);
    mock.take_requests();
    (mock, bucket, follower)
}

/// The requests since the last call, without those that the client has repeated because the machine is slow.
fn requests(mock: &MockS3) -> usize {
    let distinct = mock.take_requests().into_iter().map(|request| (request.key, request.query));
    distinct.collect::<std::collections::BTreeSet<_>>().len()
}

/// The blocks without a deletion mark.
async fn refresh(follower: &BucketFollower) -> Vec<Ulid> {
    let blocks = follower.refresh().await.unwrap().0.into_iter();
    blocks.filter(|block| !block.marked_for_deletion).map(|block| block.ulid).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn following_takes_three_requests_however_many_old_blocks_there_are() {
    for (blocks, expected) in [(80, 1), (800, 3), (8000, 3)] {
        let (mock, bucket, follower) = followed(blocks).await;
        for round in 1..=5 {
            let new = put(&bucket, 0, "a").await;
            mock.take_requests();
            let listed = refresh(&follower).await;
            assert!(listed.contains(&new) && listed.len() as u64 == blocks + round, "{blocks} blocks");
            assert_eq!(requests(&mock), expected, "{blocks} blocks");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_notices_and_changes_of_recent_blocks_show_at_the_next_refresh() {
    let (mock, bucket, follower) = followed(1000).await;
    let (_folder, path, _) = cut(0, "a", TenantId::ANONYMOUS);
    bucket.upload(&path, old(1999)).await.unwrap();
    assert!(refresh(&follower).await.contains(&old(1999)));
    bucket.mark_for_deletion(old(2000), String::new(), 0).await.unwrap();
    bucket.write_change_notice().await;
    assert!(!refresh(&follower).await.contains(&old(2000)));
    mock.remove(&format!("{}/meta.json", old(1998)));
    follower.list_whole_next();
    assert!(!refresh(&follower).await.contains(&old(1998)));
    let [marked, deleted] = [put(&bucket, 0, "a").await, put(&bucket, 0, "b").await];
    assert_eq!(refresh(&follower).await.len(), 1001);
    bucket.mark_for_deletion(marked, String::new(), 0).await.unwrap();
    bucket.delete(crate::DeletionReason::Unlisted.permit(deleted)).await.unwrap();
    mock.take_requests();
    assert_eq!((refresh(&follower).await.len(), requests(&mock)), (999, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_finds_a_merged_block_of_others_before_it_drops_what_was_merged() {
    // A sweep takes four refreshes.
    let (mock, _, follower) = followed(900).await;
    refresh(&follower).await;
    // The sweep has passed the name of the merged block, and not those of the others.
    let merged = old(1);
    let marked = old(1000);
    let deleted = old(1002);
    copy_in(&mock, merged);
    mock.put(&format!("{marked}/deletion-mark.json"), *b"{}");
    mock.remove(&format!("{deleted}/meta.json"));
    mock.put(&format!("team/{merged}/meta.json"), *b"{}");
    let mut states = Vec::new();
    for _ in 0..11 {
        let listed = refresh(&follower).await;
        states.push([merged, marked, deleted].map(|ulid| listed.contains(&ulid)));
    }
    let expected = [([false, true, true], 3), ([true, true, true], 3), ([true, false, false], 5)];
    assert_eq!(states, expected.map(|(state, refreshes)| vec![state; refreshes]).concat());
    let (blocks, folders) = follower.refresh().await.unwrap();
    assert!(blocks.len() == 900 && folders != crate::ForeignFolders::default());
}
