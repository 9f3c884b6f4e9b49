//! Imported blocks: who merges and expires them, and which deletions apply to them.

use bucket::{ImportOwner, imported_for};
use deletions::WithoutDeleted;

use super::*;

/// A cluster map with deletions of all series, requested at these hours.
pub(super) fn map_with_requests(hours: &[i64]) -> Arc<ClusterMap> {
    let mut state = ReplicatedState::default();
    let partition_count = 1;
    let replication_factor = 1;
    let bootstrap_ingesters = 1;
    let mut index = 1..;
    let mut apply = |state: &mut ReplicatedState, command| drop(state.apply(index.next().unwrap(), &command));
    apply(
        &mut state,
        ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count,
            replication_factor,
            bootstrap_ingesters,
        },
    );
    for feature in [Feature::Compaction, Feature::DatedDeletions] {
        let seen = state.map().version();
        apply(&mut state, ClusterCommand::EnableFeature { feature, seen });
    }
    for hour in hours {
        let range = TimeRange::new(TimestampMs(0), TimestampMs(8 * HOUR));
        let requested = Some(TimestampMs(hour * HOUR));
        let id = hour.unsigned_abs();
        let tenant = TenantId::anonymous();
        let selector = "m".to_owned();
        apply(&mut state, ClusterCommand::DeleteSeries(Deletion { id, tenant, selector, range, requested }));
    }
    Arc::new(state.map().clone())
}

impl Place {
    /// Writes the manifest of the range that begins at `hour`.
    pub(super) async fn close(&self, cluster: &str, hour: i64) {
        let manifest = bucket::Manifest {
            cluster: cluster.to_owned(),
            group: 0,
            generation: 1,
            start: hour * HOUR,
            end: (hour + 2) * HOUR,
            sealed: Vec::new(),
            blocks: Vec::new(),
            holes: Vec::new(),
        };
        self.bucket().create_manifest(&manifest).await.unwrap();
    }

    async fn import(&mut self, hour: i64, group: u32, owner: ImportOwner, at_hour: i64) -> Ulid {
        self.put_with(&self.bucket(), hour, group, imported_for(&owner, TimestampMs(at_hour * HOUR))).await
    }

    /// The series of a query result, each with the hours in which it has samples.
    async fn query_result(&self) -> String {
        let blocks = Arc::new(self.blocks().await);
        let filtered = WithoutDeleted::new(blocks.clone(), vec![blocks], Deletions::new(self.map.subscribe()));
        let hours =
            |samples: &BTreeMap<i64, f64>| samples.keys().map(|t| t / HOUR).collect::<std::collections::BTreeSet<_>>();
        read(&filtered).await.0.iter().map(|(n, samples)| format!("{n} {:?}; ", hours(samples))).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_spares_later_imports_in_answers_and_through_merges() {
    let mut place = Place::new();
    place.put(cut(0, 0)).await;
    place.close(CLUSTER, 0).await;
    place.import(2, 1, ImportOwner::AnyCluster, 50).await;
    place.import(4, 2, ImportOwner::AnyCluster, 70).await;
    place.map.send_replace(map_with_requests(&[60]));
    assert_eq!(place.query_result().await, "both {4}; of group 2 {4}; ");
    place.compact(policy()).await;
    assert_eq!((place.query_result().await.as_str(), place.names().await.len()), ("both {4}; of group 2 {4}; ", 1));
    place.import(6, 3, ImportOwner::AnyCluster, 90).await;
    place.compact(policy()).await;
    assert_eq!(place.query_result().await, "both {4, 6}; of group 2 {4}; of group 3 {6}; ");
    place.map.send_replace(map_with_requests(&[60, 95]));
    assert_eq!(place.query_result().await, "", "a later deletion applies");
    place.map.send_replace(map_with_requests(&[]));
    assert_eq!(place.query_result().await, "both {4, 6}; of group 2 {4}; of group 3 {6}; ", "the blocks have no more");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_expire_if_they_are_for_this_cluster_or_were_adopted() {
    let mut place = Place::new();
    place.import(0, 0, ImportOwner::Cluster(CLUSTER.to_owned()), 50).await;
    let of_another = place.import(0, 0, ImportOwner::Cluster("another".to_owned()), 50).await;
    let of_release = serde_json::json!({ "narthex": { "cluster": null, "imported": true } });
    let older = place.put_with(&place.bucket(), 0, 0, of_release).await;
    let newest = place.put(cut(90, 0)).await;
    let expiring = CompactorPolicy { merges: false, retention: Some(DurationMs::hours(48)), ..policy() };
    let (mut compactor, _) = place.compactor(place.bucket(), "a", expiring);
    place.finish(&mut compactor).await;
    assert_eq!(place.names().await, [of_another, older, newest]);
    place.bucket().mark_adopted(older, &ImportOwner::Cluster(CLUSTER.to_owned())).await.unwrap();
    place.finish(&mut compactor).await;
    assert_eq!(place.names().await, [of_another, newest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_stays_in_force_while_a_block_cannot_be_looked_into() {
    let mut place = Place::new();
    let ulid = place.put(cut(0, 0)).await;
    place.objects.put(&Key::from(format!("{ulid}/meta.json")), PutPayload::from("{")).await.unwrap();
    place.map.send_replace(map_with_requests(&[60]));
    place.compact(policy()).await;
    assert_eq!(*place.forgotten.lock(), [0_u64; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_is_being_deleted_is_no_part_of_a_snapshot() {
    let mut place = Place::new();
    let root = tempfile::tempdir().unwrap();
    let [bucket, _, _] = ["bucket", "a", "b"].map(|name| Bucket::local(&root.path().join(name)).unwrap());
    let ulid = place.put_into(&bucket, cut(0, 0)).await;
    assert!(bucket.link_out(ulid, &root.path().join("a")).await.unwrap());
    std::fs::remove_file(root.path().join(format!("bucket/{ulid}/meta.json"))).unwrap();
    assert!(!bucket.link_out(ulid, &root.path().join("b")).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_blocks_lose_their_deleted_samples_and_the_originals_do_not_change() {
    let mut place = Place::new();
    let root = tempfile::tempdir().unwrap();
    let [bucket, copy] = ["bucket", "copy"].map(|name| Bucket::local(&root.path().join(name)).unwrap());
    for cut in [cut(0, 0), cut(0, 1)] {
        bucket.link_out(place.put_into(&bucket, cut).await, &root.path().join("copy")).await.unwrap();
    }
    place.map.send_replace(map_with(r#"{n="of group 1"}"#, 0, 7));
    crate::remove_deleted(&root.path().join("copy"), CLUSTER, &Deletions::new(place.map.subscribe()).current())
        .unwrap();
    assert_eq!(read(&*Blocks::load(bucket).await.unwrap()).await.0, place.written);
    place.written.remove("of group 1");
    assert_eq!(read(&*Blocks::load(copy).await.unwrap()).await.0, place.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_for_any_cluster_expire_only_if_the_bucket_has_own_manifests_and_nothing_of_another() {
    for (case, is_kept) in [("alone", false), ("young", true), ("manifest", true), ("block", true), ("state", true)] {
        let mut place = Place::new();
        let imported = place.import(0, 0, ImportOwner::AnyCluster, 50).await;
        place.put(cut(90, 0)).await;
        if case != "young" {
            place.close(CLUSTER, 90).await;
        }
        let state = bucket::ClusterState { cluster: "other".to_owned(), ..Default::default() };
        match case {
            "manifest" => place.close("other", 90).await,
            "block" => drop(place.put(Cut { cluster: "other", ..cut(90, 0) }).await),
            "state" => place.bucket().set_state(&state).await.unwrap(),
            _ => {}
        }
        let expiring = CompactorPolicy { merges: false, retention: Some(DurationMs::hours(48)), ..policy() };
        let (mut compactor, _) = place.compactor(place.bucket(), "a", expiring);
        place.finish(&mut compactor).await;
        assert_eq!(place.names().await.contains(&imported), is_kept, "{case}");
        let problem = compactor.config.progress.owner_problem();
        assert_eq!(problem.is_some_and(|problem| problem.advice.contains("tool adopt")), is_kept, "{case}");
        place.bucket().mark_adopted(imported, &ImportOwner::Cluster(CLUSTER.to_owned())).await.unwrap();
        place.finish(&mut compactor).await;
        assert!(!place.names().await.contains(&imported), "{case}");
    }
}
