use super::*;
use crate::{Blocks, Manifest};

const CLUSTER: &str = "c";

/// A data directory `data`, and buckets beside it.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        std::fs::create_dir(site.path("data")).unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn bucket(&self, name: &str) -> Bucket {
        Bucket::local(&self.path(name)).unwrap()
    }

    fn copy(&self, from: &str, to: &str) {
        let copied = std::process::Command::new("cp").arg("-a").args([self.path(from), self.path(to)]).status();
        assert!(copied.unwrap().success());
    }

    /// Starts a single process whose log has closed the range at `newest`.
    async fn start(&self, name: &str, newest: Option<i64>) -> (Bucket, Option<Move>) {
        let bucket = self.bucket(name);
        let newest = newest.map(|start| ManifestId { start, group: 0 });
        let (binding, moving) =
            Binding::for_single_process(&self.path("data"), CLUSTER, newest, &bucket).await.unwrap();
        (bucket.with_binding(&binding), moving)
    }

    async fn passes(&self, name: &str, newest: Option<i64>) -> bool {
        self.start(name, newest).await.0.check_binding().await.is_ok()
    }

    /// Closes a range with one block, which is named by `start`.
    async fn close(&self, bucket: &Bucket, start: i64) {
        let block = tempfile::tempdir().unwrap();
        let ulid = Ulid(start as u128);
        let meta = serde_json::json!({"ulid": ulid.to_string(), "minTime": start, "maxTime": start + 1, "version": 1});
        std::fs::write(block.path().join("meta.json"), meta.to_string()).unwrap();
        std::fs::write(block.path().join("index"), "index").unwrap();
        bucket.upload(block.path(), ulid).await.unwrap();
        let cluster = CLUSTER.to_owned();
        let manifest = Manifest {
            cluster,
            group: 0,
            generation: 1,
            start,
            end: start + 1,
            sealed: vec![],
            blocks: vec![],
            holes: vec![],
        };
        bucket.create_manifest(&manifest).await.unwrap();
        bucket.remember_manifest(ManifestId { start, group: 0 }).await.unwrap();
    }

    async fn move_to(&self, name: &str, newest: i64) -> (Bucket, Move) {
        let (bucket, moving) = self.start(name, Some(newest)).await;
        assert!(matches!(bucket.check_binding().await, Err(Error::Moving)), "{name}");
        let moving = moving.unwrap();
        moving.copy(&Blocks::new(bucket.clone())).await;
        (bucket, moving)
    }
}

#[tokio::test]
async fn a_whole_copy_passes_and_a_stale_or_empty_bucket_only_once_it_is_accepted() {
    let site = Site::new();
    assert!(site.passes("first", None).await && !site.passes("empty", None).await);
    site.copy("first", "stale");
    site.close(&site.start("first", None).await.0, 1).await;
    site.copy("first", "whole");
    for (name, passes) in [("empty", false), ("data/bucket", false), ("stale", false), ("whole", true), ("first", true)]
    {
        assert_eq!(site.passes(name, None).await, passes, "{name}");
    }
    let (stale, _) = site.start("stale", None).await;
    assert!(matches!(stale.note_emptied(CLUSTER, Ulid(1)).await, Err(Error::WrongBucket { .. })));
    let warnings = |mint| stale.binding_warnings(TimeRange::new(TimestampMs(mint), TimestampMs::MAX)).unwrap().len();
    assert_eq!([warnings(0), warnings(harness::now_ms() - 600_000)], [1, 0]);
    site.bucket("stale").accept_for(CLUSTER, TimestampMs(5)).await.unwrap();
    stale.ensure_binding().await.unwrap();
    assert!(site.passes("stale", Some(1)).await && !site.passes("first", Some(1)).await);
}

#[tokio::test]
async fn the_newest_manifest_binds_where_no_mark_is_and_an_unreadable_mark_is_not_a_missing_one() {
    let site = Site::new();
    site.close(&site.bucket("first"), 1).await;
    assert!(!site.passes("empty", Some(1)).await && site.passes("first", Some(1)).await);
    let mark = site.path("first/closed/c/mark.json");
    std::fs::write(&mark, "{").unwrap();
    let (bucket, _) = site.start("first", Some(1)).await;
    bucket.check_binding().await.expect("its proof stands in for a mark that is damaged or archived");
    let proof = site.path("first").join(proof_key(CLUSTER, &bucket.binding().unwrap().bound_to().unwrap().0).as_ref());
    std::fs::remove_file(&proof).unwrap();
    let (bucket, _) = site.start("first", Some(1)).await;
    let error = bucket.check_binding().await.unwrap_err().to_string();
    assert!(error.contains("may be deleted") && !bucket.is_rejected(), "{error}");
    std::os::unix::fs::symlink(&proof, &proof).unwrap();
    assert_eq!(bucket.check_binding().await.unwrap_err().to_string(), error, "a failing proof hides no error");
    std::fs::remove_file(&proof).unwrap();
    std::fs::remove_file(&mark).unwrap();
    assert!(bucket.check_binding().await.is_ok() && mark.exists());
}

#[tokio::test]
async fn a_mark_that_is_deleted_before_the_first_range_closes_is_written_again() {
    let site = Site::new();
    assert!(site.passes("first", None).await);
    let mark = site.path("first/closed/c/mark.json");
    let before = std::fs::read(&mark).unwrap();
    std::fs::remove_file(&mark).unwrap();
    assert!(site.passes("first", None).await);
    assert_eq!(std::fs::read(&mark).unwrap(), before);
}

#[tokio::test]
async fn a_node_with_an_empty_directory_goes_by_the_announcement_of_the_leader() {
    let site = Site::new();
    let (first, _) = site.start("first", None).await;
    first.check_binding().await.unwrap();
    site.copy("first", "stale");
    site.close(&first, 1).await;
    let (mark, newest) = first.binding().unwrap().bound_to().unwrap();
    for (name, passes) in [("empty", false), ("stale", false), ("first", true)] {
        let storage = tempfile::tempdir().unwrap();
        let announced =
            BindingAnnouncement { cluster: CLUSTER.to_owned(), mark: Some(mark.clone()), newest, node: "a".to_owned() };
        let binding = Binding::open(storage.path(), move || Some(announced.clone())).unwrap();
        binding.set_ingester(CLUSTER, None);
        assert_eq!(site.bucket(name).with_binding(&binding).check_binding().await.is_ok(), passes, "{name}");
    }
}

#[tokio::test]
async fn founders_whose_marks_have_overwritten_each_other_follow_the_one_that_the_leader_names() {
    let site = Site::new();
    let announced = Arc::new(Mutex::new(None));
    let mut founders = Vec::new();
    for name in ["a", "b"] {
        std::fs::create_dir(site.path(name)).unwrap();
        let mark = announced.clone();
        let announce = move || {
            Some(BindingAnnouncement { cluster: CLUSTER.to_owned(), mark: mark.lock().clone(), ..Default::default() })
        };
        let binding = Binding::open(&site.path(name), announce).unwrap();
        binding.set_ingester(CLUSTER, None);
        drop(std::fs::remove_file(site.path("store/closed/c/mark.json")));
        let founder = site.bucket("store").with_binding(&binding);
        founder.check_binding().await.unwrap();
        founders.push(founder);
    }
    let bound = |founder: &Bucket| founder.binding().unwrap().bound_to().map(|(mark, _)| mark);
    assert_ne!(bound(&founders[0]), bound(&founders[1]));
    *announced.lock() = bound(&founders[0]);
    for founder in &founders {
        founder.check_binding().await.unwrap();
        assert_eq!(bound(founder), *announced.lock());
    }
    assert!(site.bucket("other").with_binding(founders[0].binding().unwrap()).check_binding().await.is_err());
}

#[tokio::test]
async fn a_move_can_be_undone_or_redirected_until_its_delay_ends() {
    for is_released in [false, true] {
        let site = Site::new();
        let local = if is_released { site.bucket("data/bucket") } else { site.start("data/bucket", None).await.0 };
        site.close(&local, 1).await;
        site.close(&site.move_to("mistyped", 1).await.0, 2).await;
        site.close(&site.move_to("store", 2).await.0, 3).await;
        site.close(&site.start("data/bucket", Some(3)).await.0, 4).await;
        let (store, moving) = site.move_to("store", 4).await;
        assert_eq!(store.block_ids().await.unwrap(), [1, 2, 3, 4].map(Ulid).into());
        assert_eq!(store.closed_ranges(CLUSTER, 0).await.unwrap(), [1, 2, 3, 4].into());
        assert!(site.passes("store", Some(4)).await, "a restart copies nothing again");
        moving.mirror(DurationMs(1)).await;
        assert!(!store.is_mirrored());
        for (name, passes) in [("data/bucket", false), ("mistyped", false), ("store", true)] {
            assert_eq!(site.passes(name, Some(4)).await, passes, "{name}");
        }
    }
}

#[tokio::test]
async fn imported_blocks_of_a_version_without_marks_move_although_no_range_was_closed() {
    let site = Site::new();
    site.bucket("data/bucket").upload(merged(1, CLUSTER).path(), Ulid(1)).await.unwrap();
    let (bucket, moving) = site.start("store", None).await;
    assert!(matches!(bucket.check_binding().await, Err(Error::Moving)));
    moving.unwrap().copy(&Blocks::new(bucket.clone())).await;
    assert!(bucket.has(Ulid(1)).await.unwrap());
    assert!(site.passes("store", None).await);
}

#[tokio::test]
async fn a_start_with_a_mistyped_bucket_after_a_move_can_be_corrected() {
    let site = Site::new();
    site.close(&site.start("data/bucket", None).await.0, 1).await;
    site.close(&site.move_to("store", 1).await.0, 2).await;
    site.close(&site.move_to("mistyped", 2).await.0, 3).await;
    let (store, moving) = site.move_to("store", 3).await;
    assert_eq!(store.block_ids().await.unwrap(), [1, 2, 3].map(Ulid).into());
    moving.mirror(DurationMs(1)).await;
    assert!(site.passes("store", Some(3)).await && !site.passes("mistyped", Some(3)).await);
}

#[tokio::test]
async fn the_local_bucket_does_not_count_as_moved_to_a_bucket_that_was_accepted() {
    let site = Site::new();
    site.close(&site.start("data/bucket", None).await.0, 1).await;
    site.move_to("store", 1).await.1.mirror(DurationMs(1)).await;
    for (name, is_moved) in [("store", true), ("accepted", false)] {
        let (bucket, _) = site.start(name, Some(1)).await;
        site.bucket("accepted").accept_for(CLUSTER, TimestampMs(5)).await.unwrap();
        bucket.check_binding().await.unwrap();
        let state = bucket.binding().unwrap().0.state.lock().clone();
        let problem = state.local.problem(&state.record, &site.path("data")).unwrap();
        assert_eq!(problem.description.contains("were moved"), is_moved, "{name}");
    }
}

#[tokio::test]
async fn a_second_move_brings_no_block_back_whose_samples_were_deleted_after_the_first() {
    let site = Site::new();
    let (local, _) = site.start("data/bucket", None).await;
    for start in [1, 2, 3] {
        site.close(&local, start).await;
    }
    site.move_to("store", 3).await;
    let (local, _) = site.start("data/bucket", Some(3)).await;
    local.note_emptied(CLUSTER, Ulid(1)).await.unwrap();
    local.delete(crate::DeletionReason::Unlisted.permit(Ulid(1))).await.unwrap();
    // A block that is gone for an unknown reason keeps its copy.
    local.delete(crate::DeletionReason::Unlisted.permit(Ulid(2))).await.unwrap();
    local.check_binding().await.unwrap();
    let (store, _) = site.move_to("store", 3).await;
    assert_eq!(store.block_ids().await.unwrap(), [2, 3].map(Ulid).into());
}

/// A folder with a block that `cluster` has merged from the blocks 1 and 2.
fn merged(ulid: u128, cluster: &str) -> tempfile::TempDir {
    let block = tempfile::tempdir().unwrap();
    let meta = serde_json::json!({
        "ulid": Ulid(ulid).to_string(), "minTime": 1, "maxTime": 3, "version": 1,
        "compaction": {"level": 2, "sources": ([1, 2].map(|source| Ulid(source).to_string()))},
        "thanos": {"source": "narthex", "extensions": crate::merged_by(cluster, &[], &[])},
    });
    std::fs::write(block.path().join("meta.json"), meta.to_string()).unwrap();
    block
}

#[tokio::test]
async fn a_second_move_deletes_a_merged_block_that_only_the_object_store_has() {
    let site = Site::new();
    let (local, _) = site.start("data/bucket", None).await;
    for start in [1, 2] {
        site.close(&local, start).await;
    }
    let (store, _) = site.move_to("store", 2).await;
    assert!(!store.move_in(merged(7, CLUSTER).path(), Ulid(7)).await.unwrap(), "the local bucket must get it too");
    // As after a crash between the two uploads.
    site.bucket("store").upload(merged(8, CLUSTER).path(), Ulid(8)).await.unwrap();
    site.bucket("store").upload(merged(9, "other").path(), Ulid(9)).await.unwrap();
    let (local, _) = site.start("data/bucket", Some(2)).await;
    local.note_emptied(CLUSTER, Ulid(1)).await.unwrap();
    local.delete(crate::DeletionReason::Unlisted.permit(Ulid(1))).await.unwrap();
    local.check_binding().await.unwrap();
    let (store, _) = site.move_to("store", 2).await;
    assert_eq!(store.block_ids().await.unwrap(), [2, 9].map(Ulid).into());
}

#[tokio::test]
async fn a_node_with_a_wrong_bucket_does_not_name_itself_as_one_with_the_right_one() {
    let site = Site::new();
    let (first, _) = site.start("first", None).await;
    first.check_binding().await.unwrap();
    let mark = first.binding().unwrap().bound_to().map(|(mark, _)| mark);
    let announced = BindingAnnouncement { cluster: CLUSTER.to_owned(), mark, newest: None, node: "a".to_owned() };
    for (storage, is_named) in [("data", false), ("new", true)] {
        let announced = announced.clone();
        let binding = Binding::open(&site.path(storage), move || Some(announced.clone())).unwrap();
        site.bucket("empty").with_binding(&binding).check_binding().await.unwrap_err();
        let health = health::ProblemRegistry::default();
        binding.report_to(&health);
        assert_eq!(format!("{:?}", health.own(TimestampMs(0))).contains("which node a has"), is_named, "{storage}");
    }
}
