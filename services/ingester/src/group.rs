//! The replication core of an ingester, records on their way to the WAL, and callers that wait for replies.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use batch::Batch;
use head::Refs;
use replication::alone::Voucher;
use replication::fill::Filler;
use replication::puller::Puller;
use replication::replica::{
    ListReply, NotNow, PushReply, ReadReply, Replica, ReplicaEffects, ReplicaReply, RequestToken, SealReply,
    SnapshotHead,
};
use replication::{GroupEntry, Position, ProtocolRules, Record};
use tokio::sync::{Notify, oneshot};

use crate::series_limits::PendingSeries;

pub(crate) type Core = Replica<Arc<Batch>>;

/// A record on its way to the WAL and the head.
pub(crate) struct WalEntry {
    pub(crate) position: Position,
    pub(crate) record: Record<Arc<Batch>>,
    /// Positions of the batch's series in the head. Empty unless a writer pushed the batch.
    pub(crate) refs: Refs,
}

impl WalEntry {
    /// Approximate size in a commit.
    pub(crate) fn bytes(&self) -> usize {
        match &self.record {
            Record::Batch(batch) | Record::Part(batch) => batch.bytes().len(),
            Record::Merged(_)
            | Record::Adopted(_)
            | Record::Filled(_)
            | Record::Covered { .. }
            | Record::Sealed { .. }
            | Record::Dropped { .. }
            | Record::Freed { .. }
            | Record::Reopened { .. }
            | Record::Watermark { .. } => 0,
        }
    }
}

/// Reserved memory for a batch between its arrival and the reply; dropping this releases it.
pub(crate) struct InFlight {
    pub(crate) _batch: limits::Reservation,
    pub(crate) new_series: Option<PendingSeries>,
}

/// A caller that waits for a reply. If it no longer waits, the reply is dropped.
pub(crate) enum ReplyWaiter {
    Push { reply: oneshot::Sender<PushReply>, in_flight: InFlight },
    Seal(oneshot::Sender<SealReply>),
    Read(oneshot::Sender<ReadReply>),
    Vouch(oneshot::Sender<Voucher>),
    List(oneshot::Sender<ListReply>),
    Snapshot(oneshot::Sender<Result<SnapshotHead, GroupEntry>>),
}

impl ReplyWaiter {
    pub(crate) fn reply(self, reply: ReplicaReply) {
        match (self, reply) {
            (ReplyWaiter::Push { reply: sender, in_flight }, ReplicaReply::Push(reply)) => {
                // Released first, so that the writer's next batch finds the memory free.
                drop(in_flight);
                drop(sender.send(reply));
            }
            (ReplyWaiter::Seal(sender), ReplicaReply::Seal(reply)) => drop(sender.send(reply)),
            (ReplyWaiter::Read(sender), ReplicaReply::Read(reply)) => drop(sender.send(reply)),
            (ReplyWaiter::Vouch(sender), ReplicaReply::Vouch(reply)) => drop(sender.send(reply)),
            (ReplyWaiter::List(sender), ReplicaReply::List(reply)) => drop(sender.send(reply)),
            (ReplyWaiter::Snapshot(sender), ReplicaReply::Snapshot(reply)) => drop(sender.send(reply)),
            (_, other) => debug_assert!(false, "{other:?} answers another kind of request"),
        }
    }

    /// Fails the caller because the WAL or the head does not work. Writers get the reply `Unavailable`; for all other
    /// callers the channel closes.
    pub(crate) fn fail(self) {
        if let ReplyWaiter::Push { .. } = self {
            self.reply(ReplicaReply::Push(PushReply::NotNow(NotNow::Unavailable)));
        }
    }
}

/// What to send once a commit is durable and applied.
#[derive(Default)]
pub(crate) struct Completions {
    pub(crate) replies: Vec<(ReplyWaiter, ReplicaReply)>,
    /// Callers of [`ReplicaCore::settled`].
    pub(crate) settled: Vec<oneshot::Sender<Position>>,
    pub(crate) synced: Position,
}

impl Completions {
    pub(crate) fn complete(&mut self) {
        self.replies.drain(..).for_each(|(waiter, reply)| waiter.reply(reply));
        // A caller may have stopped waiting.
        self.settled.drain(..).for_each(|settled| {
            settled.send(self.synced).ok();
        });
    }

    pub(crate) fn fail(&mut self) {
        self.replies.drain(..).for_each(|(waiter, _)| waiter.fail());
        self.settled.clear();
    }
}

/// The replica's core with its queues. Its lock is held for a few hash look-ups at a time, never over I/O or a lock of
/// the head. It is not a task, because a push must know at once whether it is accepted.
pub(crate) struct ReplicaCore {
    pub(crate) core: Core,
    /// Records that the core has appended and the WAL thread has not taken yet.
    pub(crate) to_wal: VecDeque<WalEntry>,
    /// The puller shares the lock, because its decisions depend on the core's state.
    pub(crate) puller: Puller,
    /// The filler shares the lock, because its decisions depend on the core's state too.
    pub(crate) filler: Filler,
    waiters: HashMap<RequestToken, ReplyWaiter>,
    /// Callers of [`ReplicaCore::settled`], with the position that each waits for.
    settle_waiters: VecDeque<(Position, oneshot::Sender<Position>)>,
    next_token: u64,
    waiting_max: usize,
    pub(crate) stopping: bool,
    /// The WAL thread has work other than `to_wal`: a retry, or a truncation.
    pub(crate) wake_requested: bool,
    /// The last write to the WAL failed. The next request makes the WAL thread retry at once.
    pub(crate) is_failing: bool,
    /// Notified after every append.
    pub(crate) appended: Arc<Notify>,
}

impl ReplicaCore {
    pub(crate) fn new(core: Core, effects: ReplicaEffects<Arc<Batch>>, waiting_max: usize) -> ReplicaCore {
        let mut group = ReplicaCore {
            core,
            to_wal: VecDeque::new(),
            puller: Puller::default(),
            filler: Filler::new(ProtocolRules::ALL),
            waiters: HashMap::new(),
            settle_waiters: VecDeque::new(),
            next_token: 0,
            waiting_max,
            stopping: false,
            wake_requested: false,
            is_failing: false,
            appended: Arc::default(),
        };
        group.queue(effects.append, Refs::default());
        group
    }

    /// Submits a request to the core. Returns the waiter with the reply if the reply needs no sync. Otherwise returns
    /// `None` and keeps the waiter until the sync. If too many callers wait, the waiter fails.
    pub(crate) fn submit(
        &mut self,
        waiter: ReplyWaiter,
        refs: Refs,
        request: impl FnOnce(&mut Core, RequestToken) -> ReplicaEffects<Arc<Batch>>,
    ) -> Option<(ReplyWaiter, ReplicaReply)> {
        if self.stopping || self.waiters.len() >= self.waiting_max || self.core.sizes().1 >= self.waiting_max {
            waiter.fail();
            return None;
        }
        self.next_token += 1;
        let token = RequestToken(self.next_token);
        let waiting = self.core.sizes().1;
        let effects = request(&mut self.core, token);
        self.queue(effects.append, refs);
        self.wake_requested |= self.is_failing;
        debug_assert!(effects.replies.len() <= 1, "the replies to earlier requests come from `synced`");
        match effects.replies.into_iter().next() {
            Some((_, reply)) => Some((waiter, reply)),
            // The request is for another group, and gets no reply. Dropping the waiter closes the caller's channel.
            None if self.core.sizes().1 == waiting => None,
            None => {
                self.waiters.insert(token, waiter);
                None
            }
        }
    }

    /// Queues records for the WAL.
    pub(crate) fn queue_for_wal(&mut self, effects: ReplicaEffects<Arc<Batch>>) {
        debug_assert!(effects.replies.is_empty() && effects.applied.is_empty());
        self.queue(effects.append, Refs::default());
    }

    /// Resolves when everything appended so far is synced and applied. Fails if the WAL fails.
    pub(crate) fn settled(&mut self) -> oneshot::Receiver<Position> {
        let (sender, receiver) = oneshot::channel();
        let last = self.core.appended_position();
        if self.stopping {
            return receiver;
        }
        self.wake_requested = true;
        self.settle_waiters.push_back((last, sender));
        receiver
    }

    fn queue(&mut self, append: Vec<(Position, Record<Arc<Batch>>)>, refs: Refs) {
        if !append.is_empty() {
            self.appended.notify_waiters();
        }
        let mut refs = Some(refs);
        for (position, record) in append {
            let refs = if matches!(record, Record::Batch(_)) { refs.take() } else { None };
            self.to_wal.push_back(WalEntry { position, record, refs: refs.unwrap_or_default() });
        }
    }

    /// Records that the WAL thread has synced everything up to `position`. Returns the replies that waited for the
    /// sync.
    pub(crate) fn synced(&mut self, position: Position) -> Completions {
        self.is_failing = false;
        let effects = self.core.synced(position);
        let mut completions = Completions { synced: position, ..Completions::default() };
        for (token, reply) in effects.replies {
            completions.replies.extend(self.waiters.remove(&token).map(|waiter| (waiter, reply)));
        }
        while self.settle_waiters.front().is_some_and(|(until, _)| *until <= position) {
            completions.settled.extend(self.settle_waiters.pop_front().map(|(_, settled)| settled));
        }
        completions
    }

    /// Fails the callers of [`ReplicaCore::settled`], and returns all other waiters, which the caller must fail.
    /// Appended records stay queued, so a request that is sent again finds its batch.
    pub(crate) fn take_waiters(&mut self) -> Vec<ReplyWaiter> {
        self.settle_waiters.clear();
        std::mem::take(&mut self.waiters).into_values().collect()
    }
}
