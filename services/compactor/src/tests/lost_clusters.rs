//! The state in the bucket, and a new cluster on the bucket of a lost one.

use bucket::{Adoption, ClusterState, StateVersions, StoredDeletion, StoredRuleGroup};
use cluster::NewRuleGroup;
use futures::future::BoxFuture;

use super::imports::map_with_requests;
use super::*;
use crate::ControlPlaneError;
use crate::{CompactorControlPlane, StateKeeper};

const LOST: &str = "lost";

/// Records commands. Has no rule groups while it is away.
#[derive(Clone, Default)]
pub(super) struct Rulers {
    pub(super) groups: Arc<Mutex<Option<Vec<NewRuleGroup>>>>,
    are_new: Arc<std::sync::atomic::AtomicBool>,
    versions: Arc<Mutex<StateVersions>>,
    commands: Arc<Mutex<Vec<ClusterCommand>>>,
}

impl CompactorControlPlane for Rulers {
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>> {
        Box::pin(async {
            let groups = self.groups.lock().clone().ok_or("no ruler answers")?;
            Ok((!self.are_new.load(Ordering::SeqCst)).then_some(groups))
        })
    }

    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>> {
        Box::pin(async { Ok(*self.versions.lock()) })
    }

    fn propose(&self, command: ClusterCommand) -> BoxFuture<'_, Result<(), ControlPlaneError>> {
        if let (ClusterCommand::SetRuleGroup(group), Some(groups)) = (&command, &mut *self.groups.lock()) {
            groups.push(group.clone());
            self.are_new.store(false, Ordering::SeqCst);
        }
        self.commands.lock().push(command);
        Box::pin(async { Ok(()) })
    }
}

pub(super) fn group(name: &str) -> NewRuleGroup {
    let tenant = TenantId::anonymous();
    NewRuleGroup { tenant, namespace: "n".into(), name: name.into(), definition: "rules: []".into(), groups_max: None }
}

fn deletion() -> Deletion {
    map_with(r#"{n="of group 1"}"#, 0, 7).deletions().next().unwrap().clone()
}

impl Place {
    fn keeper(&self, groups: Vec<NewRuleGroup>) -> (StateKeeper, Rulers) {
        let rulers = Rulers::default();
        *rulers.groups.lock() = Some(groups);
        let now = self.now.clone();
        let clock = Arc::new(move || TimestampMs(now.load(Ordering::SeqCst)));
        let blocks = Arc::new(Blocks::new(self.bucket()));
        (StateKeeper::new(blocks, CLUSTER.to_owned(), self.map.subscribe(), Box::new(rulers.clone()), clock), rulers)
    }

    fn problems(&self, keeper: &StateKeeper) -> Vec<health::Problem> {
        keeper.status.lock().problems(TimestampMs(self.now.load(Ordering::SeqCst)))
    }

    /// The state of a cluster that has written it just now, with a deletion and two rule groups.
    async fn put_lost_state(&self) -> ClusterState {
        let state = ClusterState {
            cluster: LOST.to_owned(),
            written: self.now.load(Ordering::SeqCst),
            groups: vec![0],
            deletions: vec![StoredDeletion::new(&deletion())],
            rule_groups: ["a", "b"].map(|name| StoredRuleGroup::new(group(name))).into(),
            ..ClusterState::default()
        };
        self.bucket().set_state(&state).await.unwrap();
        state
    }

    async fn adopt(&self, state: &ClusterState) {
        let cluster = CLUSTER.to_owned();
        let state_written = Some(state.written);
        let adoption = Adoption { cluster, time: 0, state_written, has_deletions: false, has_rule_groups: false };
        self.bucket().set_adoption(LOST, &adoption).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_follows_the_control_plane_and_loses_nothing_without_it() {
    let place = Place::new();
    let (mut keeper, rulers) = place.keeper(vec![group("a")]);
    let forgotten = map_with_requests(&[60]).deletions().map(StoredDeletion::new).collect();
    place.bucket().add_past_deletions(CLUSTER, &TenantId::anonymous(), forgotten).await.unwrap();
    for (hours, groups, expected) in
        [(&[60], Some(vec![group("a")]), (1, 1, 0)), (&[61], None, (2, 1, 1)), (&[61], Some(Vec::new()), (1, 0, 0))]
    {
        let now = place.now.fetch_add(HOUR, Ordering::SeqCst) + HOUR;
        place.map.send_replace(map_with_requests(hours));
        *rulers.groups.lock() = groups;
        keeper.run_round().await;
        let state = place.bucket().state(CLUSTER).await.unwrap().unwrap();
        assert_eq!((state.since, state.written), (101 * HOUR, now));
        assert_eq!((state.deletions.len(), state.rule_groups.len(), place.problems(&keeper).len()), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_groups_are_fetched_only_when_their_version_changes() {
    let place = Place::new();
    let (mut keeper, rulers) = place.keeper(Vec::new());
    for (rules, offered, stored) in [(1, "a", "a"), (1, "b", "a"), (2, "b", "b")] {
        rulers.versions.lock().rules = rules;
        *rulers.groups.lock() = Some(vec![group(offered)]);
        keeper.run_round().await;
        assert_eq!(place.bucket().state(CLUSTER).await.unwrap().unwrap().rule_groups[0].name, stored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_rule_groups_may_exceed_the_share_of_their_tenant() {
    let place = Place::new();
    let (keeper, rulers) = place.keeper(Vec::new());
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(7);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 },
    );
    for feature in [Feature::Rules, Feature::Tenants, Feature::MoreRules] {
        state.apply(state.applied() + 1, &ClusterCommand::EnableFeature { feature, seen: state.map().version() });
    }
    place.map.send_replace(Arc::new(state.map().clone()));
    let large = |n: u32| StoredRuleGroup::new(NewRuleGroup { definition: "d".repeat(60_000), ..group(&n.to_string()) });
    keeper.add_rule_groups(&Vec::from_iter((0..340).map(large))).await.unwrap();
    for command in rulers.commands.lock().iter() {
        state.apply(state.applied() + 1, command);
    }
    assert_eq!(state.stored_rules().all().count(), 340);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_state_stays_fresh_and_is_written_again_only_for_other_clusters() {
    let place = Place::new();
    let (mut keeper, _) = place.keeper(vec![group("a")]);
    let mut last_write = 0;
    for round in 0..4 {
        if round == 3 {
            place.put_lost_state().await;
        }
        let now = place.now.fetch_add(HOUR, Ordering::SeqCst) + HOUR;
        if matches!(round, 0 | 3) {
            last_write = now;
        }
        keeper.run_round().await;
        assert_eq!(place.bucket().state(CLUSTER).await.unwrap().unwrap().written, now);
        assert_eq!(place.bucket().stored_state(CLUSTER).await.unwrap().unwrap().written, last_write);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_says_that_the_cluster_reads_compact_formats() {
    let place = Place::new();
    let (mut keeper, _) = place.keeper(Vec::new());
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(7);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 },
    );
    place.map.send_replace(Arc::new(state.map().clone()));
    keeper.run_round().await;
    assert!(place.bucket().state(CLUSTER).await.unwrap().unwrap().compact_formats);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletions_of_another_cluster_hide_samples_of_its_blocks_only() {
    let mut place = Place::new();
    place.put(Cut { cluster: LOST, ..cut(0, 1) }).await;
    place.put(cut(2, 1)).await;
    let blocks = Blocks::new(place.bucket().read_by(CLUSTER));
    blocks.refresh().await.unwrap();
    assert_eq!(read(&blocks).await.0, place.written);
    place.put_lost_state().await;
    blocks.refresh().await.unwrap();
    place.written.get_mut("of group 1").unwrap().retain(|at, _| *at >= 2 * HOUR);
    assert_eq!(read(&blocks).await.0, place.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletions_of_a_lost_cluster_without_own_blocks_hide_samples_that_were_imported_for_any_cluster() {
    let mut place = Place::new();
    let for_any = bucket::imported_for(&bucket::ImportOwner::AnyCluster, TimestampMs(0));
    place.put_with(&place.bucket(), 0, 1, for_any).await;
    place.put_lost_state().await;
    let blocks = Blocks::new(place.bucket().read_by(CLUSTER));
    blocks.refresh().await.unwrap();
    place.written.remove("of group 1").unwrap();
    assert_eq!(read(&blocks).await.0, place.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_cluster_is_named_and_nothing_of_it_changes_until_it_is_adopted() {
    let mut place = Place::new();
    let old = place.put(Cut { cluster: LOST, ..cut(0, 1) }).await;
    place.close(LOST, 0).await;
    place.put(cut(90, 0)).await;
    let state = place.put_lost_state().await;
    let (mut keeper, rulers) = place.keeper(vec![group("a")]);
    keeper.run_round().await;
    assert_eq!(place.problems(&keeper), [], "it may still run");

    let expiring = CompactorPolicy { retention: Some(DurationMs::hours(48)), ..policy() };
    place.compact(expiring).await;
    keeper.run_round().await;
    let command = format!("narthex tool adopt --from-cluster={LOST} --cluster={CLUSTER} ");
    assert!(place.problems(&keeper)[0].advice.contains(&command));
    assert_eq!(*rulers.commands.lock(), []);

    place.adopt(&state).await;
    place.compact(expiring).await;
    assert!(place.names().await.contains(&old), "its deletions are not in force yet");
    assert_eq!([keeper.run_round().await, keeper.run_round().await], [true, false]);
    assert_eq!(
        *rulers.commands.lock(),
        [ClusterCommand::DeleteSeries(deletion()), ClusterCommand::SetRuleGroup(group("b"))]
    );
    assert_eq!(place.problems(&keeper), []);

    place.put_lost_state().await;
    place.compact(expiring).await;
    assert!(place.names().await.contains(&old), "it was not lost after all");
    place.bucket().set_state(&state).await.unwrap();
    place.compact(expiring).await;
    assert!(!place.names().await.contains(&old));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_default_bucket_an_earlier_cluster_is_no_problem_and_can_be_adopted() {
    let place = Place::new();
    let state = place.put_lost_state().await;
    place.now.fetch_add(HOUR, Ordering::SeqCst);
    let (keeper, rulers) = place.keeper(vec![group("a"), group("b")]);
    let mut keeper = keeper.in_default_bucket();
    assert_eq!((keeper.run_round().await, place.problems(&keeper)), (false, vec![]));
    place.adopt(&state).await;
    assert!(keeper.run_round().await);
    assert_eq!(*rulers.commands.lock(), [ClusterCommand::DeleteSeries(deletion())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewrite_in_the_default_bucket_brings_back_nothing_that_an_earlier_cluster_has_deleted() {
    let mut place = Place::new();
    place.put(Cut { cluster: LOST, ..cut(0, 1) }).await;
    place.put_lost_state().await;
    place.now.fetch_add(HOUR, Ordering::SeqCst);
    place.map.send_replace(map_with(r#"{n="both"}"#, 0, 7));
    let of_all = CompactorPolicy { expiring: ExpiryScope::All, ..policy() };
    let (mut compactor, _) = place.compactor(place.bucket().read_by(CLUSTER), "a", of_all);
    place.finish(&mut compactor).await;
    let left = read(&place.blocks().await).await.0;
    assert!(!left.contains_key("both") && !left.contains_key("of group 1"), "{:?}", left.keys());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hours_that_a_lost_cluster_had_not_closed_become_a_hole() {
    let place = Place::new();
    let mut state = ReplicatedState::default();
    let node = cluster::SingleNode {
        cluster: ClusterId(7),
        partition_count: 1,
        node: cluster::NodeId::new("a").unwrap(),
        zone: cluster::Zone::new("z").unwrap(),
        address: cluster::Address::new("in-process").unwrap(),
        incarnation: cluster::Incarnation(1),
        features: cluster::Features::default(),
    };
    while let Some(command) = cluster::next_step(state.map(), &node) {
        let _outcome = state.apply(state.applied() + 1, &command);
    }
    place.map.send_replace(Arc::new(state.map().clone()));
    place.close(LOST, 8).await;
    place.close(LOST, 94).await;
    place.put_lost_state().await;
    place.now.fetch_add(HOUR, Ordering::SeqCst);
    let (mut keeper, rulers) = place.keeper(Vec::new());
    keeper.run_round().await;
    keeper.run_round().await;
    let range = TimeRange::new(TimestampMs(96 * HOUR), TimestampMs(101 * HOUR));
    assert_eq!(
        *rulers.commands.lock(),
        [ClusterCommand::RecordHole(cluster::Hole { group: cluster::GroupId(0), range })]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rulers_that_have_lost_their_disks_get_the_rule_groups_of_the_bucket() {
    let place = Place::new();
    place.keeper(vec![group("a")]).0.run_round().await;
    let (mut keeper, rulers) = place.keeper(Vec::new());
    rulers.are_new.store(true, Ordering::SeqCst);
    keeper.run_round().await;
    assert_eq!(*rulers.commands.lock(), [ClusterCommand::SetRuleGroup(group("a"))]);
    assert_eq!(place.bucket().state(CLUSTER).await.unwrap().unwrap().rule_groups.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gap_of_a_directory_that_was_put_back_ends_with_the_last_confirmation_of_the_state() {
    let place = Place::new();
    let versions = StateVersions { map: 5, rules: 7 };
    let state = ClusterState { cluster: CLUSTER.to_owned(), versions, ..place.put_lost_state().await };
    place.bucket().set_state(&state).await.unwrap();
    let confirmed = TimestampMs(place.now.fetch_add(9 * HOUR, Ordering::SeqCst) + 8 * HOUR);
    place.bucket().confirm_state(&state, confirmed).await.unwrap();
    let (mut keeper, _) = place.keeper(Vec::new());
    keeper.run_round().await;
    let problem = place.problems(&keeper).into_iter().find(|problem| problem.name == "NarthexDirectoryPutBack");
    assert!(problem.unwrap().description.contains(&model::date::format(confirmed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adoption_that_names_the_last_change_holds_until_a_later_confirmation() {
    let place = Place::new();
    let state = place.put_lost_state().await;
    let (time, state_written) = (state.written + 2 * HOUR, Some(state.written));
    let adoption = Adoption { cluster: "new".into(), time, state_written, has_deletions: true, has_rule_groups: true };
    place.bucket().set_adoption(&state.cluster, &adoption).await.unwrap();
    for (confirmed, holds) in [(time - HOUR, true), (time + 1, false)] {
        place.bucket().confirm_state(&state, TimestampMs(confirmed)).await.unwrap();
        let clusters = place.bucket().clusters(&[]).await.unwrap();
        assert_eq!(clusters.get(&state.cluster).unwrap().adoption.is_some(), holds);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_without_changes_is_written_twice_a_day() {
    let place = Place::new();
    let (mut keeper, _) = place.keeper(Vec::new());
    keeper.run_round().await;
    for (hours, is_written) in [(1, false), (12, true)] {
        let now = place.now.fetch_add(hours * HOUR, Ordering::SeqCst) + hours * HOUR;
        keeper.run_round().await;
        assert_eq!(place.bucket().stored_state(CLUSTER).await.unwrap().unwrap().written == now, is_written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_control_plane_that_was_put_back_takes_the_newer_deletions_and_rule_groups() {
    // The bucket has the versions 5 and 7. The last rulers have restored the map, and count rule groups anew.
    for (map, rules, takes_group) in
        [(4, 3, true), (5, 6, true), (4, 7, false), (9, 8, false), (5 + (1 << 32), 2, false)]
    {
        let place = Place::new();
        let versions = StateVersions { map: 5, rules: 7 };
        let state = ClusterState { cluster: CLUSTER.to_owned(), versions, ..place.put_lost_state().await };
        place.bucket().set_state(&state).await.unwrap();
        let (mut keeper, rulers) = place.keeper(vec![group("a")]);
        *rulers.versions.lock() = StateVersions { map, rules };
        keeper.run_round().await;
        let commands = rulers.commands.lock().clone();
        assert!(commands.contains(&ClusterCommand::DeleteSeries(deletion())), "{map} {rules}");
        assert_eq!(commands.contains(&ClusterCommand::SetRuleGroup(group("b"))), takes_group, "{map} {rules}");
        assert_eq!(place.problems(&keeper).len(), 1, "{map} {rules}");
        assert_eq!(place.bucket().state(CLUSTER).await.unwrap().unwrap().deletions, state.deletions);
    }
}
