//! S3 with faults. The tests always set credentials, so that the client does not look for those of the machine.

use s3mock::{Conditions, MockS3, Trouble};

use super::*;
use crate::s3;

/// Longer than a response takes on a busy machine, and short enough for a test.
const STALLED_AFTER: Duration = Duration::from_millis(250);

fn bucket(mock: &MockS3, more: &str) -> Bucket {
    let parsed = config::parse_object_store(&mock.config(more)).unwrap();
    let config::object_store::BucketBackend::S3(s3) = parsed.bucket else { panic!("S3") };
    Bucket::from_clients(s3::stores_with(&s3, &parsed.prefix, &|_| None, STALLED_AFTER).unwrap())
}

/// A server with one block for each of `ns`, and the blocks as a queryable.
async fn with_blocks(ns: &[&str]) -> (MockS3, Blocks) {
    let mock = MockS3::start().unwrap();
    let bucket = bucket(&mock, "");
    for n in ns {
        put(&bucket, 0, n).await;
    }
    mock.take_requests();
    // The open file outlives its folder.
    let cache = crate::PageCache::open(tempfile::tempdir().unwrap().path(), 1 << 20);
    (mock, Blocks::new(bucket.with_cache(&cache)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_block_takes_three_requests() {
    let (mock, blocks) = with_blocks(&["a", "b"]).await;
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().len(), 2);
    let mut requested: Vec<String> =
        mock.take_requests().into_iter().map(|r| format!("{} {}", r.method, r.key)).collect();
    requested.sort_unstable();
    let ulids: Vec<Ulid> = blocks.metas().iter().map(|meta| meta.ulid).collect();
    let of_block = |ulid: &Ulid| ["chunks/000001", "index", "meta.json"].map(|file| format!("GET {ulid}/{file}"));
    let expected: Vec<String> = ["GET ".to_owned()].into_iter().chain(ulids.iter().flat_map(of_block)).collect();
    assert_eq!(requested, expected, "the list, and of each block every file but its tombstones once");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_conflict_creating_a_manifest_is_retried() {
    let mock = MockS3::start().unwrap();
    let bucket = bucket(&mock, "");
    let ours = manifest(0, &[Ulid::generate()]);
    let theirs = manifest(0, &[]);
    mock.doom(Trouble::Conflict, 2, |request| request.method == "PUT");
    assert_eq!(bucket.create_manifest(&ours).await.unwrap(), CreateOutcome::Ours);
    assert_eq!(bucket.manifest("c", 1, 0).await.unwrap().as_ref(), Some(&ours));
    mock.doom(Trouble::Conflict, 1, |request| request.method == "PUT");
    assert_eq!(bucket.create_manifest(&theirs).await.unwrap(), CreateOutcome::Theirs(ours));
    // It lasts: the manifest is not created, so the range is not closed.
    mock.doom(Trouble::Conflict, usize::MAX, |request| request.method == "PUT");
    let error = bucket.create_manifest(&manifest(HOURS_2, &[])).await.unwrap_err();
    assert!(storage::chain(&error).contains("409"), "{}", storage::chain(&error));
    assert_eq!(bucket.manifest("c", 1, HOURS_2).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_does_not_change_who_created_a_manifest() {
    let mock = MockS3::start().unwrap();
    let bucket = bucket(&mock, "");
    mock.doom(Trouble::LoseResponse, 1, |request| request.method == "PUT");
    assert_eq!(bucket.create_manifest(&manifest(0, &[])).await.unwrap(), CreateOutcome::Ours);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_stalls_is_sent_again() {
    for trouble in [Trouble::Stall, Trouble::StallInBody] {
        let (mock, blocks) = with_blocks(&["a"]).await;
        mock.doom(trouble, 1, |request| request.is_listing());
        mock.doom(trouble, 1, |request| request.key.ends_with("meta.json"));
        mock.doom(trouble, 1, |request| request.key.contains("chunks"));
        blocks.refresh().await.unwrap();
        assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()), "{trouble:?}");
        assert_eq!(mock.take_requests().len(), 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_has_64_requests_under_way_and_a_slow_one_gets_a_copy_before_it_stalls() {
    let mock = MockS3::start().unwrap();
    let parsed = config::parse_object_store(&mock.config("")).unwrap();
    let config::object_store::BucketBackend::S3(s3) = parsed.bucket else { panic!("S3") };
    let bucket = Bucket::from_clients(s3::stores_with(&s3, "", &|_| None, Duration::from_secs(3600)).unwrap());
    let bytes = Vec::from_iter(0..=255);
    mock.put(&format!("{}/index", Ulid(1)), bytes.clone());
    let file = bucket.source(Ulid(1)).open_sized(block::BlockFile::Index, 256).unwrap();
    let read = |count: u64| {
        let file = file.clone();
        tokio::task::spawn_blocking(move || file.read_many(&Vec::from_iter((0..count).map(|at| at..at + 1))))
    };
    mock.change(|nature| nature.delay = Duration::from_secs(2));
    assert_eq!(read(65).await.unwrap().unwrap().concat(), bytes[..65]);
    let at_once = mock.take_requests().iter().filter(|request| request.in_a_row == 1).count();
    assert!((16..=64).contains(&at_once), "{at_once}");

    mock.change(|nature| nature.delay = Duration::ZERO);
    mock.doom(Trouble::Stall, 1, |request| request.header("range") == "bytes=200-200");
    // The client's own timeout is longer.
    let hedged = tokio::time::timeout(Duration::from_secs(25), read(256)).await;
    assert_eq!(hedged.unwrap().unwrap().unwrap().concat(), bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_without_a_response_does_not_fail_the_query() {
    let mock = MockS3::start().unwrap();
    let parsed = config::parse_object_store(&mock.config("max_retries: 1")).unwrap();
    let config::object_store::BucketBackend::S3(s3) = parsed.bucket else { panic!("S3") };
    let stalled_after = Duration::from_millis(20);
    let bucket = Bucket::from_clients(s3::stores_with(&s3, "", &|_| None, stalled_after).unwrap());
    let ulid = put(&bucket, 0, "a").await;
    let blocks = Blocks::new(bucket);
    blocks.refresh().await.unwrap();
    mock.doom(Trouble::Stall, usize::MAX, |request| request.key.ends_with("index"));
    let mut selection = blocks.select(everything(usize::MAX));
    assert!(selection.next().await.is_none());
    let named = selection.missing();
    assert!(named.len() == 1 && named[0].contains(&ulid.to_string()) && named[0].contains("no response"), "{named:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_requests_are_retried() {
    let (mock, blocks) = with_blocks(&["a"]).await;
    mock.doom(Trouble::SlowDown, 2, |_| true);
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_keys_do_not_fail_a_listing() {
    let (mock, blocks) = with_blocks(&["a"]).await;
    for key in ["backups//2026/x", "a/../b", "//x", "./x", "..", "a\u{1}b/c", "a\rb"] {
        mock.put(key, *b"x");
    }
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
    assert_eq!(blocks.bucket().survey().await.unwrap().0.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_listed_on_servers_that_ignore_the_delimiter() {
    let (mock, blocks) = with_blocks(&["a"]).await;
    mock.change(|nature| nature.lists_folders = false);
    mock.put("01ARZ3NDEKTSV4RRFFQ69G5FAV", *b"no folder");
    blocks.refresh().await.unwrap();
    assert_eq!((read(&blocks).await.unwrap().len(), missing(&blocks)), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_region_is_learned_once() {
    let (mock, blocks) = with_blocks(&["a"]).await;
    mock.change(|nature| nature.region = Some("eu-west-1".to_owned()));
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.unwrap().len(), 1);
    let rejected = mock.take_requests().into_iter().filter(|r| r.header("authorization").contains("us-east-1")).count();
    assert_eq!(rejected, 1);
    // The signature of an upload covers its body.
    let ulid = put(blocks.bucket(), 0, "b").await;
    assert!(blocks.bucket().has(ulid).await.unwrap());
    // A region in the file is used as it is.
    let of_file = bucket(&mock, "region: eu-west-1");
    assert!(of_file.has(ulid).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_that_cannot_delete_in_bulk_or_want_checksums_are_used() {
    let mock = MockS3::start().unwrap();
    mock.change(|nature| {
        nature.deletes_in_bulk = false;
        nature.needs_checksum = true;
    });
    let bucket = bucket(&mock, "");
    let ulid = put(&bucket, 0, "a").await;
    assert_eq!(bucket.create_manifest(&manifest(0, &[])).await.unwrap(), CreateOutcome::Ours);
    check_upload_in_parts(&bucket, 64 << 20).await;
    bucket.delete(crate::DeletionReason::Unlisted.permit(ulid)).await.unwrap();
    assert!(mock.keys().iter().all(|key| !key.starts_with(&ulid.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_of_an_old_server_is_complete_or_fails() {
    let (mock, blocks) = with_blocks(&["a", "b", "c"]).await;
    mock.change(|nature| {
        nature.lists_by_token = false;
        nature.page_keys = 2;
        nature.region = Some("eu-west-1".to_owned());
    });
    let error = storage::chain(&blocks.bucket().block_ids().await.unwrap_err());
    assert!(error.contains("list_objects_version: v1"), "{error}");
    assert!(blocks.bucket().survey().await.is_err());
    let by_marker = bucket(&mock, "list_objects_version: v1");
    assert_eq!(by_marker.block_ids().await.unwrap().len(), 3);
    assert_eq!(by_marker.survey().await.unwrap().0.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_is_created_without_conditional_writes_and_then_kept() {
    for conditions in [Conditions::Rejected(501), Conditions::Rejected(400), Conditions::Ignored] {
        let mock = MockS3::start().unwrap();
        mock.change(|nature| nature.conditions = conditions);
        let first = manifest(0, &[Ulid::generate()]);
        let alone = bucket(&mock, "");
        assert_eq!(alone.create_manifest(&first).await.unwrap(), CreateOutcome::Ours);
        assert_eq!(alone.create_manifest(&manifest(0, &[])).await.unwrap(), CreateOutcome::Theirs(first));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_of_the_probe_that_fails_once_is_no_defect() {
    for (failures, defects) in [(1, 0), (2, 1)] {
        let mock = MockS3::start().unwrap();
        mock.doom(Trouble::Denied, failures, |request| request.method == "PUT");
        assert_eq!(bucket(&mock, "").lasting_defects(1).await.unwrap().len(), defects);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_names_what_a_bucket_lacks() {
    for (conditions, denied, expected) in [
        (Conditions::Honoured, "", vec![]),
        (Conditions::Ignored, "", vec![]),
        (Conditions::Rejected(501), "DELETE", vec!["delete debug/"]),
        (Conditions::Honoured, "PUT", vec!["put debug/"]),
        (Conditions::Honoured, "GET", vec!["get debug/"]),
    ] {
        let mock = MockS3::start().unwrap();
        mock.change(|nature| nature.conditions = conditions);
        mock.doom(Trouble::Denied, usize::MAX, move |request| request.method == denied && !request.is_listing());
        let found = bucket(&mock, "").defects(1).await.unwrap();
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(found.iter().zip(expected).all(|(defect, text)| storage::chain(defect).contains(text)), "{found:?}");
        assert_eq!(mock.keys().len(), usize::from(denied == "DELETE"));
    }
}
