//! What is imported again and what is not, which folders can be removed, and who owns blocks.

use bucket::{Blocks, Bucket, ClusterState, ImportOwner};
use cluster::ClusterId;
use model::DurationMs;

use super::*;
use crate::into_bucket::import_new;
use crate::removable::{FolderFate, fates};
use crate::{AdoptError, BucketTarget, CompactorRetention, HeldBlocks, RetentionOfTenant};

const CLUSTER: ClusterId = ClusterId(7);
/// The time of a deletion.
const DELETED: TimestampMs = TimestampMs(1000);
const NAME: Ulid = Ulid(1);

impl Folders {
    fn bucket(&self) -> Bucket {
        Bucket::local(&self.data().join("bucket")).unwrap()
    }

    async fn blocks(&self) -> Arc<Blocks> {
        Blocks::load(self.bucket()).await.unwrap()
    }

    /// Starts a process. Returns the number of blocks that it imports, and how many of them the deletion spares.
    async fn start(&self) -> (usize, usize) {
        let blocks = self.blocks().await;
        let before = blocks.metas();
        import_new(&self.data(), &blocks, CLUSTER, Some(DELETED), block::Format::Prometheus, drop).await.unwrap();
        let new: Vec<_> = blocks.metas().into_iter().filter(|meta| !before.contains(meta)).collect();
        (new.len(), new.iter().filter(|meta| bucket::imported_block(meta).unwrap().imported > DELETED).count())
    }

    /// Has a block in the bucket that an ingester wrote, and a copy of it in `store`.
    fn with_own_block() -> Folders {
        let folders = Folders::new();
        let extensions = Some(serde_json::json!({ "narthex": { "cluster": CLUSTER.to_string() } }));
        let labels = [("tenant_id".to_owned(), "anonymous".to_owned())].into();
        let origin = Origin { source: "narthex".to_owned(), labels, extensions, ..Origin::default() };
        folders.put_block(NAME, (0, 10), "a", 5, origin);
        folders.shell(&format!("mkdir bucket && mv {NAME} bucket && cp -r bucket/{NAME} ../store"));
        folders
    }

    fn shell(&self, script: &str) {
        assert!(
            std::process::Command::new("sh").args(["-c", script]).current_dir(self.data()).status().unwrap().success()
        );
    }

    async fn fates(&self, retention: CompactorRetention) -> Vec<(FolderFate, String)> {
        let retention: RetentionOfTenant = Arc::new(move |_| retention);
        let now = TimestampMs(20 * BLOCK_MS);
        let fates = fates(&self.data(), &*self.blocks().await, &CLUSTER.to_string(), &retention, now).unwrap();
        fates.into_iter().map(|(fate, names)| (fate, names.join(" ").replace('0', ""))).collect()
    }

    async fn import_for(&self, tenant: &str, held: HeldBlocks) -> ImportSummary {
        // The imports of a process share their scratch folder.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = TURN.lock().await;
        let target =
            BucketTarget { bucket: self.bucket(), tenant: TenantId::new(tenant).unwrap(), cluster: None, held };
        crate::into_bucket(&self.data(), target, drop).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_put_back_is_imported_once_and_spared_by_deletions() {
    let emptied = format!("rm -r bucket/0*; d=bucket/closed/{CLUSTER}/emptied; mkdir -p $d; echo {{}} >$d/{NAME}.json");
    for before in ["true", "echo damage >bucket/$(ls bucket)/index", &emptied] {
        let folders = Folders::with_own_block();
        folders.shell(&format!("{before}; cp -r ../store/* ."));
        assert_eq!(folders.start().await, (1, 1), "{before}");
        assert!(folders.blocks().await.superseded().is_empty(), "{before}");
        assert_eq!(folders.start().await, (0, 0), "{before}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_put_back_if_its_content_differs_or_it_was_away() {
    let folders = Folders::new();
    folders.put_block(NAME, (0, 10), "a", 5, Origin::default());
    assert_eq!(folders.start().await, (1, 1));
    for (script, expected) in [
        ("cp -r bucket/0* ../store; rm -r bucket/0*", 0),
        // New files with the same content, as after a move to another disk.
        ("cp -r 0* ../copy && rm -r 0* && mv ../copy $(ls ../store)", 0),
        ("mv 0*/index ..", 0),
        ("mv ../index 0*/", 0),
        ("cp ../store/0*/meta.json 0*/", 1),
        ("mv 0* ..", 0),
        ("mv ../0* .", 1),
    ] {
        folders.shell(script);
        assert_eq!(folders.start().await.0, expected, "{script}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_way_back_to_prometheus_brings_back_nothing_that_was_deleted() {
    let moved = Folders::with_own_block();
    moved.shell("mv bucket/0* .");
    assert_eq!(moved.start().await, (1, 0), "no Prometheus has run");
    let copied = Folders::with_own_block();
    copied.shell("cp -r bucket/0* .; mkdir wal; touch wal/00000000");
    assert_eq!(copied.start().await, (0, 0), "a Prometheus has run, and got no sample");
    copied.put_block(Ulid(2), (0, 10), "a", 5, Origin::default());
    assert_eq!(copied.start().await, (1, 1), "it has not run again");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_folders_whose_samples_stay_in_the_bucket_can_be_removed() {
    let folders = Folders::new();
    folders.put_block(Ulid(1), (0, BLOCK_MS), "a", 1, Origin::default());
    folders.put_block(Ulid(2), (8 * BLOCK_MS, 9 * BLOCK_MS), "a", 8 * BLOCK_MS, Origin::default());
    let wal = [series_record(&[(1, &named("a"))]), float_record(&[(1, 10 * BLOCK_MS, 1.0)])];
    folders.put("wal/00000000", &segment_of(&wal));
    folders.start().await;
    let time =
        |blocks| CompactorRetention { time_min: Some(DurationMs(blocks * BLOCK_MS)), ..CompactorRetention::default() };
    let fate = |fate, names: &str| (fate, names.to_owned());
    assert_eq!(folders.fates(CompactorRetention::default()).await, [fate(FolderFate::Kept, "wal 1 2")]);
    assert_eq!(folders.fates(time(15)).await, [fate(FolderFate::Kept, "wal 2"), fate(FolderFate::Expired, "1")]);
    assert_eq!(folders.fates(time(1)).await, [fate(FolderFate::Expired, "wal 1 2")]);
    assert_eq!(
        folders.fates(CompactorRetention { bytes: Some(1), ..CompactorRetention::default() }).await,
        [fate(FolderFate::Expired, "wal 1 2")]
    );
    folders.shell(&format!("rm -r bucket/{} bucket/{}/index", Ulid(1), Ulid(2)));
    assert_eq!(
        folders.fates(CompactorRetention::default()).await,
        [fate(FolderFate::Kept, "wal"), fate(FolderFate::Unknown, "1 2")]
    );
}

/// One test, because imports of one process share a scratch folder.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_into_a_bucket_finds_its_owner_and_is_new_for_another_tenant() {
    let folders = Folders::new();
    folders.put_block(NAME, (0, 10), "a", 5, Origin::default());
    folders.put("wal/00000000", &segment_of(&[series_record(&[(1, &named("a"))]), float_record(&[(1, 20, 1.0)])]));
    let typo = folders.import_for("typo", HeldBlocks::Skip).await;
    assert_eq!((typo.blocks, typo.cluster), (2, None));
    let of_typo = folders.blocks().await.metas();
    assert_eq!(crate::adopt(folders.bucket(), Some(CLUSTER)).await.unwrap(), 2, "blocks for any cluster");
    assert_eq!(folders.bucket().adopted_by(NAME).await.unwrap(), ImportOwner::Cluster(CLUSTER.to_string()));
    assert_eq!(crate::adopt(folders.bucket(), Some(ClusterId(8))).await.unwrap(), 0);

    folders
        .bucket()
        .set_state(&ClusterState { cluster: CLUSTER.to_string(), ..ClusterState::default() })
        .await
        .unwrap();
    let corrected = folders.import_for("team", HeldBlocks::Skip).await;
    assert_eq!((corrected.blocks, corrected.cluster), (2, Some(CLUSTER.to_string())));
    assert!(corrected.problems[0].starts_with("2 blocks were imported for another tenant"));
    assert_eq!(folders.blocks().await.metas().len(), 4);
    for meta in of_typo {
        let repeated = folders.import_for("team", HeldBlocks::Skip).await;
        assert_eq!((repeated.blocks, repeated.held), (0, 2));
        folders.bucket().delete(bucket::DeletionReason::Unlisted.permit(meta.ulid)).await.unwrap();
    }
    assert_eq!(folders.import_for("team", HeldBlocks::Skip).await.blocks, 0);
    assert_eq!(folders.import_for("team", HeldBlocks::ImportAgain).await.blocks, 2);
    assert_eq!(folders.blocks().await.metas().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_adopted_only_when_it_has_stopped_writing_and_only_once() {
    let folders = Folders::with_own_block();
    let adopt = |lost, by, minutes| {
        crate::adopt_cluster(
            folders.bucket(),
            ClusterId(lost),
            ClusterId(by),
            TimestampMs(0) + DurationMs::mins(minutes),
        )
    };
    for cluster in [CLUSTER, ClusterId(8)] {
        let state = ClusterState { cluster: cluster.to_string(), ..ClusterState::default() };
        folders.bucket().set_state(&state).await.unwrap();
    }
    assert!(matches!(adopt(7, 7, 9).await, Err(AdoptError::Same)));
    assert!(matches!(adopt(6, 8, 9).await, Err(AdoptError::Unknown { .. })));
    assert!(matches!(adopt(7, 8, 2).await, Err(AdoptError::Running { .. })));
    // The first has a mistyped name.
    for by in [99, 8, 8] {
        let adopted = adopt(7, by, 9).await.unwrap();
        assert_eq!((adopted.blocks, adopted.range), (1, Some(TimeRange::new(TimestampMs(0), TimestampMs(10)))));
    }
    assert!(matches!(adopt(7, 9, 9).await, Err(AdoptError::Replaced { .. })));
    assert!(matches!(adopt(8, 7, 9).await, Err(AdoptError::Replaced { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parquet_block_keeps_its_format_only_if_the_cluster_has_such_blocks() {
    use block::Format::{CompactParquet, Parquet, Prometheus};

    for (format, own_format, expected) in [
        (Parquet, Prometheus, Prometheus),
        (Parquet, CompactParquet, Parquet),
        (CompactParquet, Prometheus, Prometheus),
        (CompactParquet, Parquet, Parquet),
        (CompactParquet, CompactParquet, CompactParquet),
    ] {
        let folders = Folders::new();
        folders.put_block(NAME, (0, 10), "a", 5, Origin::default());
        let original =
            [Arc::new(Block::open(Arc::new(LocalBlock::new(folders.data().join(NAME.to_string())))).unwrap())];
        let write = |name, folder: &std::path::Path, format| {
            let merge = compaction::BlockMerge {
                blocks: &original,
                ulid: Ulid(name),
                folder,
                format,
                extensions: bucket::merged_by(&CLUSTER.to_string(), &[], &[]),
                deleted: &|_, _| Vec::new(),
                progress: &|_| std::ops::ControlFlow::Continue(()),
            };
            merge.run().unwrap().unwrap()
        };
        write(2, folders.bucket().folder().unwrap(), own_format);
        let source = write(3, &folders.data(), format);
        assert_eq!(folders.import_for("other", HeldBlocks::Skip).await.blocks, 1);
        let metas = folders.blocks().await.metas();
        let imported = metas.iter().find(|meta| bucket::tenant_of(meta) == "other").unwrap();
        assert_eq!((imported.format(), imported.digest), (expected, source.digest));
        let block = Block::open(folders.bucket().source(imported.ulid)).unwrap();
        compaction::check_digest(&block, &|_| std::ops::ControlFlow::Continue(())).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compact_blocks_are_adopted_only_by_a_cluster_with_their_feature() {
    let folders = Folders::new();
    folders.put_block(NAME, (0, 10), "a", 5, Origin::default());
    let bucket = folders.bucket();
    let merge = compaction::BlockMerge {
        blocks: &[Arc::new(Block::open(Arc::new(LocalBlock::new(folders.data().join(NAME.to_string())))).unwrap())],
        ulid: Ulid(2),
        folder: bucket.folder().unwrap(),
        format: block::Format::CompactParquet,
        extensions: bucket::merged_by(&CLUSTER.to_string(), &[], &[]),
        deleted: &|_, _| Vec::new(),
        progress: &|_| std::ops::ControlFlow::Continue(()),
    };
    merge.run().unwrap();
    let successor = ClusterId(8);
    for compact_formats in [false, true] {
        let state = ClusterState { cluster: successor.to_string(), compact_formats, ..ClusterState::default() };
        bucket.set_state(&state).await.unwrap();
        match crate::adopt_cluster(folders.bucket(), CLUSTER, successor, TimestampMs(0)).await {
            Ok(adopted) => assert!(compact_formats && adopted.blocks == 1),
            Err(error) => assert!(!compact_formats && matches!(error, AdoptError::Format { .. }), "{error}"),
        }
        let clusters = bucket.clusters(&folders.blocks().await.metas()).await.unwrap();
        assert_eq!(clusters.successor(&CLUSTER.to_string()) == successor.to_string(), compact_formats);
    }
}
