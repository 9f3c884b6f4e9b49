//! Commits to the control plane what a ruler has evaluated.
//!
//! One task collects the evaluations of all groups and sends them in commands. Changes of alerts are sent at once,
//! because their notifications wait for them. Evaluations without changes are sent every second. Without a leader of the
//! control plane, changes stay pending, and groups continue without them: alerts are late at worst, not lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{COMMAND_BYTES_MAX, ClusterCommand, Replica, RuleGroupCommit, RuleGroupId};
use futures::future::BoxFuture;
use model::TenantId;
use process::task;
use rules::AlertChange;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};

use crate::problems::named;

/// Time until evaluations without changes are committed. The next owner repeats what is not committed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long alerts wait for a leader. An election takes a few seconds.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A timeout that fires this late shows that the process was suspended.
const SUSPENDED_MIN: Duration = Duration::from_secs(2);
/// Capacity of the channel to the task. When it is full, groups wait.
const QUEUE_MAX: usize = 4096;
/// Limit of the changes in a command, which leaves space for names and numbers.
const CHANGES_BYTES_MAX: usize = COMMAND_BYTES_MAX - (4 << 10);
/// Length of a change without key and state, and of a group without changes.
const OVERHEAD_BYTES: usize = 28;

/// Why a command of a ruler was not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// No leader responded. The command may have been committed.
    NoLeader(String),
    /// The command was rejected, and a retry would be rejected, too.
    Refused(String),
}

/// Sends a command to the leader of the control plane. Returns the rule groups that this ruler does not evaluate any
/// more.
pub type Propose =
    Arc<dyn Fn(ClusterCommand) -> BoxFuture<'static, Result<Vec<RuleGroupId>, ProposeError>> + Send + Sync>;

/// The result of committing an evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitOutcome {
    Yes,
    /// There is no leader, or no space for the alerts. The ruler continues with what it has in memory.
    NotYet,
    /// Another ruler evaluates the group.
    Superseded,
}

/// An evaluation of a group.
#[derive(Debug)]
pub(crate) struct EvaluationCommit {
    pub(crate) tenant: TenantId,
    pub(crate) group: RuleGroupId,
    pub(crate) term: u64,
    /// Times of this evaluation and of the one before, in nanoseconds.
    pub(crate) at: i64,
    pub(crate) before: i64,
    pub(crate) changes: Vec<AlertChange>,
}

enum Message {
    Evaluated(EvaluationCommit, Option<oneshot::Sender<CommitOutcome>>),
    /// The task responds after one attempt to send everything.
    Flush(oneshot::Sender<()>),
}

/// A handle to the task that commits. The task ends with the last handle.
#[derive(Clone)]
pub(crate) struct Commits {
    inbox: mpsc::Sender<Message>,
    has_leader: Arc<AtomicBool>,
}

impl Commits {
    /// Starts the task. `ruler` names this ruler in commands.
    pub(crate) fn start(ruler: Replica, propose: Propose) -> Commits {
        Commits::start_after(0, ruler, propose)
    }

    /// Like [`Commits::start`], with sequence numbers above `sequence`.
    pub(crate) fn start_after(sequence: u64, ruler: Replica, propose: Propose) -> Commits {
        let (sender, inbox) = mpsc::channel(QUEUE_MAX);
        let has_leader = Arc::new(AtomicBool::new(true));
        let committer =
            Committer { ruler, propose, has_leader: Arc::clone(&has_leader), sequence, pending: BTreeMap::new() };
        drop(task::spawn("commits of alerts", committer.run(inbox)));
        Commits { inbox: sender, has_leader }
    }

    /// Commits an evaluation. Waits only if alerts have changed, and not for long. If `at` is `before`, nothing was
    /// evaluated, and the caller wants to know whether it still may: then it waits, too.
    pub(crate) async fn commit(&self, evaluation: EvaluationCommit) -> CommitOutcome {
        if evaluation.changes.is_empty() && evaluation.at != evaluation.before {
            drop(self.inbox.send(Message::Evaluated(evaluation, None)).await);
            return CommitOutcome::Yes;
        }
        let (done, mut committed) = oneshot::channel();
        drop(self.inbox.send(Message::Evaluated(evaluation, Some(done))).await);
        loop {
            let started = Instant::now();
            let wait = if self.has_leader.load(Ordering::Relaxed) { WAIT_MAX } else { Duration::ZERO };
            // Cancel-safe because the task keeps the changes.
            match timeout(wait, &mut committed).await {
                Ok(committed) => return committed.unwrap_or(CommitOutcome::NotYet),
                // The process was suspended. Another ruler may have taken over the group, so its alerts must not be
                // sent.
                Err(_) if started.elapsed() > wait + SUSPENDED_MIN => {}
                Err(_) => return CommitOutcome::NotYet,
            }
        }
    }

    /// Sends what is pending. Returns after one attempt.
    pub(crate) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        drop(self.inbox.send(Message::Flush(done)).await);
        drop(timeout(WAIT_MAX, flushed).await);
    }
}

/// The evaluations of a group that are not committed.
struct Pending {
    tenant: TenantId,
    term: u64,
    /// Time of the newest evaluation.
    at: i64,
    /// Time of the last committed evaluation.
    before: i64,
    /// The newest state of each changed alert.
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    waiting: Vec<oneshot::Sender<CommitOutcome>>,
}

impl Pending {
    fn finish(self, committed: CommitOutcome) {
        // A group that has stopped waiting has continued without the commit.
        self.waiting.into_iter().for_each(|waiting| _ = waiting.send(committed));
    }
}

/// The task that commits.
struct Committer {
    ruler: Replica,
    propose: Propose,
    has_leader: Arc<AtomicBool>,
    /// Number of the last command.
    sequence: u64,
    pending: BTreeMap<RuleGroupId, Pending>,
}

impl Committer {
    async fn run(mut self, mut inbox: mpsc::Receiver<Message>) {
        let mut flush_at = Instant::now();
        let mut failing_since = None;
        loop {
            let message = tokio::select! {
                // All messages that have arrived go into the next command.
                biased;
                // Cancel-safe because a message is only taken from the channel when its branch is chosen.
                message = inbox.recv() => message,
                () = sleep_until(flush_at), if !self.pending.is_empty() => {
                    flush_at = Instant::now() + PROGRESS_INTERVAL;
                    if self.flush().await {
                        failing_since = None;
                    } else {
                        flush_at = Instant::now() + membership::RETRY_INTERVAL;
                        failing_since = failing_since.or(Some(Instant::now()));
                    }
                    self.note_leader(failing_since);
                    continue;
                }
            };
            match message {
                Some(Message::Evaluated(evaluation, waiting)) => {
                    if waiting.is_some() && failing_since.is_none() {
                        flush_at = Instant::now();
                    }
                    self.add(evaluation, waiting);
                }
                Some(Message::Flush(done)) => {
                    self.flush().await;
                    done.send(()).ok();
                }
                None => return,
            }
        }
    }

    fn note_leader(&self, failing_since: Option<Instant>) {
        let has_leader = failing_since.is_none_or(|since| since.elapsed() < WAIT_MAX);
        if self.has_leader.swap(has_leader, Ordering::Relaxed) != has_leader {
            match has_leader {
                true => info!("the control plane has a leader again; the state of alerts is committed"),
                false => warn!("this ruler reaches no leader; alerts are sent without committing their state"),
            }
        }
    }

    fn add(&mut self, evaluation: EvaluationCommit, waiting: Option<oneshot::Sender<CommitOutcome>>) {
        let EvaluationCommit { tenant, group, term, at, before, changes } = evaluation;
        // The task of an earlier term completes its evaluation while that of the next term runs already. If it displaced
        // the newer commit, the newer task would end, and no ruler would evaluate the group.
        if self.pending.get(&group).is_some_and(|pending| pending.term > term) {
            waiting.into_iter().for_each(|waiting| _ = waiting.send(CommitOutcome::Superseded));
            return;
        }
        if self.pending.get(&group).is_some_and(|pending| pending.term != term)
            && let Some(old) = self.pending.remove(&group)
        {
            old.finish(CommitOutcome::Superseded);
        }
        let new = || Pending { tenant, term, at, before, changes: BTreeMap::new(), waiting: Vec::new() };
        let pending = self.pending.entry(group).or_insert_with(new);
        pending.at = at;
        for change in changes {
            let (key, state) = change.to_entry();
            if OVERHEAD_BYTES + bytes_of(&key, state.as_ref()) > CHANGES_BYTES_MAX {
                warn!(bytes = key.len(), "an alert is too long to be kept when another ruler takes over");
                continue;
            }
            pending.changes.insert(key, state);
        }
        pending.waiting.extend(waiting);
    }

    /// Sends everything that is pending. Returns false if there is no leader.
    async fn flush(&mut self) -> bool {
        while !self.pending.is_empty() {
            let (owner, commits) = self.next_commits();
            self.sequence += 1;
            let ruler = self.ruler.clone();
            let sequence = self.sequence;
            let command =
                ClusterCommand::CommitRuleGroups { ruler, sequence, tenant: owner.clone(), commits: commits.clone() };
            match (self.propose)(command).await {
                Ok(rejected) => self.on_committed(&commits, &rejected),
                Err(ProposeError::NoLeader(_)) => return false,
                Err(ProposeError::Refused(reason)) => {
                    warn!(
                        tenant = named(&owner),
                        reason, "the state of alerts was not committed; it is lost if this ruler fails"
                    );
                    // Groups of other tenants did not cause the rejection, and go into the next command.
                    let has_changes = commits.iter().any(|commit| !commit.changes.is_empty());
                    let is_at_fault = |pending: &Pending| !has_changes || pending.tenant == owner;
                    for commit in commits {
                        if !self.pending.get(&commit.group).is_some_and(is_at_fault) {
                            continue;
                        }
                        self.pending.remove(&commit.group).into_iter().for_each(|p| p.finish(CommitOutcome::NotYet));
                    }
                }
            }
        }
        true
    }

    /// The commits for the next command, in the order of groups. If the changes of a group do not fit, the evaluation is
    /// complete with a later command. All changes are those of the returned tenant, because it may be over its share.
    fn next_commits(&self) -> (TenantId, Vec<RuleGroupCommit>) {
        let mut commits = Vec::new();
        let mut bytes = 0;
        let changed = self.pending.values().find(|pending| !pending.changes.is_empty());
        let tenant = changed.map_or_else(TenantId::anonymous, |pending| pending.tenant.clone());
        for (group, pending) in self.pending.iter().filter(|(_, of)| of.changes.is_empty() || of.tenant == tenant) {
            bytes += OVERHEAD_BYTES;
            let mut changes = Vec::new();
            for (key, state) in &pending.changes {
                bytes += bytes_of(key, state.as_ref());
                if bytes > CHANGES_BYTES_MAX {
                    break;
                }
                changes.push((key.clone(), state.clone()));
            }
            let is_complete = changes.len() == pending.changes.len();
            if is_complete || !changes.is_empty() {
                let evaluated_at = if is_complete { pending.at } else { pending.before };
                commits.push(RuleGroupCommit { group: *group, term: pending.term, evaluated_at, changes });
            }
            if bytes > CHANGES_BYTES_MAX {
                break;
            }
        }
        (tenant, commits)
    }

    fn on_committed(&mut self, commits: &[RuleGroupCommit], rejected: &[RuleGroupId]) {
        for RuleGroupCommit { group, changes, .. } in commits {
            let Some(pending) = self.pending.get_mut(group) else { continue };
            let is_rejected = rejected.contains(group);
            if !is_rejected {
                changes.iter().for_each(|(key, _)| drop(pending.changes.remove(key)));
            }
            if is_rejected || pending.changes.is_empty() {
                let committed = if is_rejected { CommitOutcome::Superseded } else { CommitOutcome::Yes };
                self.pending.remove(group).into_iter().for_each(|pending| pending.finish(committed));
            }
        }
    }
}

fn bytes_of(key: &[u8], state: Option<&Vec<u8>>) -> usize {
    9 + key.len() + state.map_or(0, Vec::len)
}

#[cfg(test)]
mod tests;
