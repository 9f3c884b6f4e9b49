//! The reads of one request, or of one evaluation of a rule group.
//!
//! They must contain what was acknowledged before the scope began. A replica for which peers have vouched since then
//! holds all of that, so it serves every selector without calling them again. The scope belongs to the task, because
//! the stores between a query and the cluster know nothing of it. A read outside of a scope needs its own quorum.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cluster::{GroupId, Replica as ReplicaId};
use futures::future::{BoxFuture, Shared};
use model::TimeRange;
use parking_lot::Mutex;
use replication::GroupEntry;
use replication::replica::ReadReply;
use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: Arc<ReadScope>;
}

/// The kind of work that reads in a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadScopeKind {
    /// A request, whose selectors are read concurrently.
    OfRequest,
    /// A rule group, whose rules are evaluated one after another.
    OfRuleGroup,
}

/// What the reads of a scope share.
pub struct ReadScope {
    /// The kind of work that reads in this scope.
    pub reads: ReadScopeKind,
    /// Selects the replicas that all reads of the scope try first.
    pub turn: OnceLock<usize>,
    /// No other lock is taken while it is held.
    pub barriers: Mutex<Barriers>,
}

/// The barriers of a scope.
#[derive(Default)]
pub struct Barriers {
    /// At most one for each group.
    pub by_group: BTreeMap<GroupId, Barrier>,
    /// Whether the scope has taken a revision.
    pub has_revision: bool,
    /// Whether a writer has called [`ReadScope::on_written`] since the last [`ReadScope::include_write`].
    has_write_report: bool,
}

/// A request that a replica catch up with a quorum of its group.
#[derive(Clone)]
pub struct Barrier {
    /// The replica that received the request.
    pub replica: ReplicaId,
    /// The group's entry in the request.
    pub entry: GroupEntry,
    /// The time range for which the peers name their dropped ranges.
    pub range: TimeRange,
    /// When the request was sent.
    pub requested_at: Instant,
    /// Resolves to `None` if the replica has not responded.
    pub vouched: Shared<BoxFuture<'static, Option<Vouched>>>,
}

/// The replies of the members that have vouched for a replica.
pub type Vouched = Vec<(ReplicaId, ReadReply)>;

impl ReadScope {
    /// Runs `work` in a new scope.
    pub fn run<F: Future>(reads: ReadScopeKind, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Arc::new(ReadScope { reads, turn: OnceLock::new(), barriers: Mutex::default() }), work)
    }

    /// The scope of the running task.
    pub fn current() -> Option<Arc<ReadScope>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Whether the running task reads from several groups behind barriers.
    pub fn spans_groups() -> bool {
        ReadScope::current().is_some_and(|scope| scope.barriers.lock().by_group.len() > 1)
    }

    /// Keeps only the barriers of replicas that have acknowledged their group's part of a write.
    pub fn on_written(&self, has_acknowledged: impl Fn(GroupId, &ReplicaId) -> bool) {
        let mut barriers = self.barriers.lock();
        barriers.by_group.retain(|group, barrier| has_acknowledged(*group, &barrier.replica));
        barriers.has_write_report = true;
    }

    /// Makes later reads of the running task contain its successful write.
    pub fn include_write() {
        if !ReadScope::current().is_some_and(|scope| std::mem::take(&mut scope.barriers.lock().has_write_report)) {
            ReadScope::renew();
        }
    }

    /// Makes later reads of the running task contain everything that is acknowledged now. To be called
    /// while no read is in progress.
    pub fn renew() {
        if let Some(scope) = ReadScope::current() {
            *scope.barriers.lock() = Barriers::default();
        }
    }
}
