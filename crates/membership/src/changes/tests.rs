//! Log output of a cluster that is created, loses a member and gets it back.

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Incarnation, NodeId, NodeState, ReplicatedState, Role,
    Roles, Zone, next_growth,
};

use super::*;

#[derive(Default)]
struct Cluster {
    state: ReplicatedState,
    last_logged: LastLogged,
}

impl Cluster {
    fn create(&mut self) {
        let cluster = ClusterId(1);
        self.apply(&ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 2,
            bootstrap_ingesters: 2,
        });
    }

    fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.state.apply(self.state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    fn join(&mut self, name: &str) {
        self.apply(&ClusterCommand::Join {
            node: NodeId::new(name).unwrap(),
            roles: Roles::one(Role::Ingester),
            zone: Zone::new(&format!("z{name}")).unwrap(),
            address: Address::new(&format!("{name}:1")).unwrap(),
            incarnation: Incarnation(1),
        });
        while let Some(command) = next_growth(self.state.map()) {
            self.apply(&command);
        }
    }

    fn set(&mut self, name: &str, state: NodeState) {
        self.apply(&ClusterCommand::SetNodeState {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(1),
            state,
        });
    }

    fn check(&mut self, expected: &[&str]) {
        let logged: Vec<String> = self
            .last_logged
            .changes(self.state.map())
            .iter()
            .map(|change| match change {
                Change::Promise(promise) => format!("promise: {promise:?}"),
                Change::Appeared(why) if is_startup(why) => format!("not yet: {why}"),
                Change::Appeared(why) => format!("short: {why}"),
                Change::Resolved(why) => format!("resolved: {why}"),
            })
            .collect();
        assert_eq!(logged, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortcoming_has_an_age_if_it_was_noticed_and_none_if_it_was_there_before() {
    let mut cluster = Cluster::default();
    cluster.create();
    cluster.join("1");
    let (sender, map) = watch::channel(Arc::new(cluster.state.map().clone()));
    let noticed = ShortcomingTimes::default();
    let logging = tokio::spawn(log_changes(map, noticed.clone()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = shortcomings(&sender.borrow());
    assert_eq!(before.iter().map(|s| noticed.age(s)).collect::<Vec<_>>(), [None, None]);
    cluster.join("2");
    cluster.set("2", NodeState::Down);
    sender.send_replace(Arc::new(cluster.state.map().clone()));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let [short] = &shortcomings(&sender.borrow())[..] else { panic!("one member is down") };
    assert_eq!(noticed.age(short), Some(Duration::from_secs(5)));
    cluster.set("2", NodeState::Up);
    sender.send_replace(Arc::new(cluster.state.map().clone()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(noticed.age(short), None);
    drop(sender);
    logging.await.unwrap();
}

#[test]
fn each_change_is_logged_once() {
    let mut cluster = Cluster::default();
    cluster.check(&[]);
    cluster.create();
    let waits = "the first groups wait for 2 ingesters, and 0 are up";
    let unplaced = "4 partitions have no owner, so writes to them are rejected";
    cluster.check(&["promise: BothOrNothing", &format!("not yet: {waits}"), &format!("not yet: {unplaced}")]);
    cluster.check(&[]);
    cluster.join("1");
    let waits = "the first groups wait for 2 ingesters, and 1 are up";
    cluster.check(&[&format!("not yet: {waits}")]);
    cluster.join("2");
    cluster.check(&[&format!("resolved: {waits}"), &format!("resolved: {unplaced}")]);
    cluster.set("2", NodeState::Down);
    let short = "group 0 is degraded: 2/0000000000000001 is down";
    cluster.check(&[&format!("short: {short}")]);
    cluster.check(&[]);
    cluster.set("2", NodeState::Up);
    cluster.check(&[&format!("resolved: {short}")]);
}
