//! Commits against a control plane that accepts, rejects or is unreachable.

use std::sync::Mutex;

use cluster::{Incarnation, NodeId};
use futures::FutureExt;
use model::Labels;
use rules::{Alert, AlertState, RuleKey, TimeNs};

use super::*;

/// The commits of each command that arrived, and the response to the next.
struct ControlPlane {
    commands: Mutex<Vec<Vec<RuleGroupCommit>>>,
    response: Mutex<Result<Vec<RuleGroupId>, ProposeError>>,
}

impl ControlPlane {
    fn start() -> (Arc<ControlPlane>, Commits) {
        let control_plane = Arc::new(ControlPlane { commands: Mutex::default(), response: Mutex::new(Ok(Vec::new())) });
        let own = Arc::clone(&control_plane);
        let propose: Propose = Arc::new(move |command| {
            assert!(command.encode().len() <= COMMAND_BYTES_MAX);
            let ClusterCommand::CommitRuleGroups { commits, .. } = command else { panic!("{command}") };
            let response = own.response.lock().unwrap().clone();
            if response.is_ok() {
                own.commands.lock().unwrap().push(commits);
            }
            async { response }.boxed()
        });
        let ruler = Replica { node: NodeId::new("a").unwrap(), incarnation: Incarnation(1) };
        (control_plane, Commits::start(ruler, propose))
    }

    fn set_response(&self, response: Result<Vec<RuleGroupId>, ProposeError>) {
        *self.response.lock().unwrap() = response;
    }

    /// Groups, times and numbers of changes, by command.
    fn take(&self) -> Vec<Vec<(u64, i64, usize)>> {
        let commands = std::mem::take(&mut *self.commands.lock().unwrap());
        let brief = |commit: &RuleGroupCommit| (commit.group.0, commit.evaluated_at, commit.changes.len());
        commands.iter().map(|commits| commits.iter().map(brief).collect()).collect()
    }
}

fn changes(count: usize) -> Vec<AlertChange> {
    let change = |i: usize| {
        let labels = Labels::from_pairs([("alertname", "A"), ("i", &format!("{i:0200}"))]).unwrap();
        let alert = Alert {
            labels: labels.clone(),
            annotations: Arc::default(),
            value: 1.0,
            state: AlertState::Pending,
            active_at: TimeNs(7),
            fired_at: None,
            keep_firing_since: None,
            resolved_at: None,
            last_sent_at: None,
            delivery: Default::default(),
            held_because: None,
        };
        AlertChange { rule: RuleKey(1), labels, alert: Some(alert) }
    };
    (0..count).map(change).collect()
}

fn evaluation(group: u64, at: i64, alerts: usize) -> EvaluationCommit {
    EvaluationCommit {
        tenant: TenantId::anonymous(),
        group: RuleGroupId(group),
        term: 1,
        at,
        before: at - 10,
        changes: changes(alerts),
    }
}

#[tokio::test(start_paused = true)]
async fn changes_are_committed_at_once_and_evaluations_without_changes_together() {
    let (control_plane, commits) = ControlPlane::start();
    let start = Instant::now();
    assert_eq!(commits.commit(evaluation(1, 20, 2)).await, CommitOutcome::Yes);
    assert_eq!((control_plane.take(), start.elapsed()), (vec![vec![(1, 20, 2)]], Duration::ZERO));
    for at in [30, 40] {
        for group in 1..4 {
            assert_eq!(commits.commit(evaluation(group, at, 0)).await, CommitOutcome::Yes);
        }
    }
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(control_plane.take(), [[(1, 40, 0), (2, 40, 0), (3, 40, 0)]]);
}

#[tokio::test(start_paused = true)]
async fn an_evaluation_with_many_changes_is_complete_with_its_last_command() {
    let (control_plane, commits) = ControlPlane::start();
    assert_eq!(commits.commit(evaluation(1, 20, 500)).await, CommitOutcome::Yes);
    let commands = control_plane.take().concat();
    let (last, first) = commands.split_last().unwrap();
    assert!(first.len() > 1 && first.iter().all(|(_, at, _)| *at == 10), "{commands:?}");
    assert_eq!((last.1, commands.iter().map(|(.., changes)| changes).sum::<usize>()), (20, 500));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_another_ruler_evaluates_is_told_so() {
    let (control_plane, commits) = ControlPlane::start();
    control_plane.set_response(Ok(vec![RuleGroupId(2)]));
    let first = commits.clone();
    let second = commits.clone();
    let first = tokio::spawn(async move { first.commit(evaluation(1, 20, 1)).await });
    assert_eq!(second.commit(evaluation(2, 20, 1)).await, CommitOutcome::Superseded);
    assert_eq!(first.await.unwrap(), CommitOutcome::Yes);
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_alerts_wait_ten_seconds_once_and_their_state_is_committed_later() {
    let (control_plane, commits) = ControlPlane::start();
    control_plane.set_response(Err(ProposeError::NoLeader(String::new())));
    let start = Instant::now();
    assert_eq!(commits.commit(evaluation(1, 20, 1)).await, CommitOutcome::NotYet);
    assert_eq!(start.elapsed(), WAIT_MAX);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let start = Instant::now();
    assert_eq!(commits.commit(evaluation(1, 30, 2)).await, CommitOutcome::NotYet);
    assert!(start.elapsed() < Duration::from_millis(10), "{:?}", start.elapsed());
    control_plane.set_response(Ok(Vec::new()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(control_plane.take().concat().last(), Some(&(1, 30, 2)));
    assert_eq!(commits.commit(evaluation(1, 40, 1)).await, CommitOutcome::Yes);
}

#[tokio::test(start_paused = true)]
async fn a_late_evaluation_of_an_earlier_term_does_not_supersede_the_current_term() {
    let (control_plane, commits) = ControlPlane::start();
    let current = commits.commit(EvaluationCommit { term: 2, ..evaluation(1, 30, 1) });
    let late = commits.commit(evaluation(1, 20, 1));
    assert_eq!(tokio::join!(current, late), (CommitOutcome::Yes, CommitOutcome::Superseded));
    assert_eq!(control_plane.take(), [[(1, 30, 1)]]);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_over_its_share_costs_no_commit_of_another() {
    let propose: Propose = Arc::new(|command| {
        let ClusterCommand::CommitRuleGroups { tenant, .. } = command else { panic!("{command}") };
        let is_rejected = tenant.as_str() == "large";
        async move { if is_rejected { Err(ProposeError::Refused("share".to_owned())) } else { Ok(Vec::new()) } }.boxed()
    });
    let commits = Commits::start(Replica { node: NodeId::new("a").unwrap(), incarnation: Incarnation(1) }, propose);
    let commit = |tenant, group, alerts| {
        let tenant = TenantId::new(tenant).unwrap();
        let group = RuleGroupId(group);
        commits.commit(EvaluationCommit { tenant, group, term: 1, at: 1, before: 1, changes: changes(alerts) })
    };
    let committed = tokio::join!(commit("large", 1, 3), commit("small", 2, 1), commit("quiet", 3, 0));
    assert_eq!(committed, (CommitOutcome::NotYet, CommitOutcome::Yes, CommitOutcome::Yes));
}
