//! Sends the samples of an ingester group: all members have them in their WALs, and one member sends each entry.
//!
//! Members exchange a [`SendingStatus`] twice a second, without the control plane. Each keeps its WAL from the first
//! batch that the group has not sent, so any of them can continue. Two members may send at once for a moment, or while
//! they cannot reach each other; that repeats samples and loses none.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster::Replica;
use config::Config;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use remote_write_queue::Position;
use role_api::{RpcFuture, SendingStatus, SentProgress};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tracing::{info, warn};

use crate::RemoteWriteSender;
use crate::positions::EntryId;
use crate::sender::SampleOrigin;
use crate::turn::{Marks, SendingTurn, WalCoverage, awaited_store, merge_sent, turns};

const INTERVAL: Duration = Duration::from_millis(500);
/// A member that has sent no status for this long counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A member that was suspended for this long has missed batches, and another one may have taken over.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const _: () = assert!(PAUSE_MAX.as_millis() + INTERVAL.as_millis() < SILENCE_MAX.as_millis());
/// After a start or an interruption, a member counts as steady from this much later on. Members that were there
/// meanwhile go first, even if clocks differ a little.
const SETTLING_TIME: DurationMs = DurationMs::secs(10);
/// Timeout of a status exchange. A peer that responds later still gets this member's status.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping member tries to send its final status to its peers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member whose position is still in its copy leaves the backlog to absent members. By default, they are
/// replaced after this time.
const ABSENCE_MAX: Duration = Duration::from_secs(300);
/// A destination has a backlog if a sample has waited this much longer than the largest `batch_send_deadline`.
const BACKLOG_AFTER: Duration = Duration::from_secs(15);
/// Maximum number of members whose status is kept. A group has far fewer.
const PEER_STATUSES_MAX: usize = 64;

/// The parts of an ingester group that remote write needs.
pub trait SenderGroup: Send + Sync + 'static {
    fn membership(&self) -> SenderMembership;

    /// Gives this member's status to a peer, and returns the peer's.
    fn exchange(&self, peer: &Replica, own: SendingStatus) -> RpcFuture<SendingStatus>;
}

/// The state of a member.
#[derive(Clone, Debug)]
pub struct SenderMembership {
    /// The other live members.
    pub peers: Vec<Replica>,
    /// Whether this member is a learner, or is not filled yet.
    pub is_filling: bool,
    /// Whether another ingester has replaced this member.
    pub has_left: bool,
    /// Whether this member's WAL gets new samples. A full disk prevents that.
    pub is_receiving: bool,
    /// Whether its pulls from all peers fail. Either it is cut off from them, or they are down.
    pub pulls_fail: bool,
    /// When its group last got partitions of another one. Set shortly before the move, so that the queue pauses in time.
    pub gained_at: Option<TimestampMs>,
    pub coverage: WalCoverage,
    /// Set by a learner that has pulled since its copy: up to `end`, its WAL holds nothing but what the others have up
    /// to `covers`. No member pulls from a learner, so none can report how much of the learner's WAL has been sent.
    pub pulled: Option<WalCoverage>,
}

/// The status of this member, and the last one received from each peer.
#[derive(Default)]
pub struct Statuses {
    own: Mutex<Option<SendingStatus>>,
    received: Mutex<BTreeMap<Replica, (Instant, SendingStatus)>>,
    destination_with_backlog: Mutex<Option<String>>,
}

impl Statuses {
    /// Handles the call of a peer. Returns this member's status, or `None` while it has none.
    pub fn exchange(&self, theirs: SendingStatus) -> Option<SendingStatus> {
        self.record_status(theirs);
        self.own.lock().clone()
    }

    /// For a learner: the URL of a destination that must get its backlog before `leaving` is replaced.
    pub fn awaited_store(&self, leaving: &Replica, members: &[Replica]) -> Option<String> {
        let own = self.own.lock().clone()?;
        awaited_store(&own, &self.recent(members), leaving, members.len())
    }

    /// The URL of a destination that is behind this member's WAL. A member that does not send counts too, because it
    /// would send from its own position after a takeover.
    pub fn destination_with_backlog(&self) -> Option<String> {
        self.destination_with_backlog.lock().clone()
    }

    fn record_status(&self, status: SendingStatus) {
        let mut received = self.received.lock();
        if received.len() < PEER_STATUSES_MAX || received.contains_key(&status.member) {
            received.insert(status.member.clone(), (Instant::now(), status));
        }
    }

    fn recent(&self, peers: &[Replica]) -> Vec<SendingStatus> {
        let mut received = self.received.lock();
        received.retain(|member, (at, _)| peers.contains(member) && at.elapsed() < SILENCE_MAX);
        received.values().map(|(_, status)| status.clone()).collect()
    }
}

/// The ingester that sends, as a member of its group.
pub struct GroupMember {
    pub replica: Replica,
    pub group: Arc<dyn SenderGroup>,
    pub statuses: Arc<Statuses>,
    pub config: watch::Receiver<Arc<Config>>,
}

/// Sends the entries for which it is this member's turn, until `stopped` is true.
pub async fn send_for_group(sender: Arc<RemoteWriteSender>, member: GroupMember, mut stopped: watch::Receiver<bool>) {
    let mut config = member.config.clone();
    let mut state = State::new(sender, member);
    let first = config.borrow_and_update().clone();
    state.apply(&first);
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // Cancel-safe because all branches only wait.
            _ = ticks.tick() => state.tick(),
            Some((peer, reply)) = state.calls.next() => state.on_reply(&peer, reply),
            Ok(()) = config.changed() => {
                let reloaded = config.borrow_and_update().clone();
                state.apply(&reloaded);
            }
            () = process::stopped(&mut stopped) => return state.stop().await,
        }
    }
}

struct State {
    sender: Arc<RemoteWriteSender>,
    member: GroupMember,
    marks: Marks,
    /// See [`SenderMembership::pulled`].
    pulled: Marks,
    /// See [`SendingTurn::copy_end`]. It follows the end of the WAL until the first tick after the copy.
    copy_end: Position,
    was_copying: bool,
    /// Since when some peer is silent or abstains.
    incomplete_since: Option<Instant>,
    steady_since: TimestampMs,
    /// The last tick at which no peer had responded.
    alone_at: Instant,
    ticked: Instant,
    /// After a start or a pause, the member sends nothing until it has the status of all peers, or until this time.
    listens_until: Instant,
    calls: FuturesUnordered<BoxFuture<'static, (Replica, Option<SendingStatus>)>>,
    /// Peers with a call in progress.
    called: BTreeSet<Replica>,
    /// Where the WAL ended at recent ticks, oldest first.
    ends: VecDeque<(Instant, Position)>,
    /// The entries that this member sends.
    sending: BTreeSet<EntryId>,
}

impl State {
    fn new(sender: Arc<RemoteWriteSender>, member: GroupMember) -> State {
        State {
            steady_since: sender.now() + SETTLING_TIME,
            sender,
            member,
            marks: Marks::default(),
            pulled: Marks::default(),
            copy_end: 0,
            was_copying: true,
            incomplete_since: None,
            alone_at: Instant::now(),
            ticked: Instant::now(),
            listens_until: Instant::now() + SILENCE_MAX,
            calls: FuturesUnordered::new(),
            called: BTreeSet::new(),
            ends: VecDeque::new(),
            sending: BTreeSet::new(),
        }
    }

    fn apply(&self, config: &Config) {
        let origin =
            if self.member.group.membership().is_filling { SampleOrigin::Copied } else { SampleOrigin::Written };
        for error in self.sender.apply_in_group(config, origin) {
            warn!(%error, "this entry of the configuration does nothing");
        }
    }

    fn tick(&mut self) {
        let now = Instant::now();
        let mut membership = self.member.group.membership();
        let was_paused = now - std::mem::replace(&mut self.ticked, now) > PAUSE_MAX;
        if was_paused {
            self.listens_until = now + SILENCE_MAX;
        }
        let received = self.member.statuses.recent(&membership.peers);
        let responding = received.len();
        if responding == membership.peers.len() {
            self.listens_until = now;
        }
        let is_complete = responding == membership.peers.len() && received.iter().all(|peer| !peer.abstains);
        self.incomplete_since = (!is_complete).then(|| self.incomplete_since.unwrap_or(now));
        let is_copying = membership.is_filling && membership.pulled.is_none();
        if std::mem::replace(&mut self.was_copying, is_copying) || is_copying {
            self.copy_end = membership.pulled.as_ref().unwrap_or(&membership.coverage).end;
        }
        if responding == 0 {
            self.alone_at = now;
        }
        // Peers that return respond a moment before pulls work. If they took over, they would send all samples of their
        // absence again.
        membership.is_receiving &= !membership.pulls_fail || now - self.alone_at < SILENCE_MAX;
        if was_paused || membership.is_filling || !membership.is_receiving {
            self.steady_since = self.sender.now() + SETTLING_TIME;
        } else if responding == 0 || membership.pulls_fail {
            // The member may be cut off.
            self.steady_since = self.steady_since.max(self.sender.now());
        }
        let own = self.status(&membership, membership.is_filling || now < self.listens_until);
        self.record_backlog(membership.coverage.end);
        self.decide(&own, &received, &membership);
        if !own.entries.is_empty() {
            for peer in membership.peers {
                if self.called.insert(peer.clone()) {
                    self.calls.push(self.call(peer, own.clone(), CALL_TIMEOUT));
                }
            }
        }
    }

    /// Computes this member's status, which peers get from now on.
    fn status(&mut self, membership: &SenderMembership, abstains: bool) -> SendingStatus {
        let positions = self.sender.positions();
        self.marks.add(membership.coverage.clone());
        if let Some(pulled) = &membership.pulled {
            self.pulled.add(pulled.clone());
        }
        let needed_from = positions.iter().map(|saved| saved.next).min().unwrap_or(Position::MAX);
        self.marks.forget_before(needed_from);
        self.pulled.forget_before(needed_from);
        let entries = positions.into_iter().map(|saved| {
            let shards = if self.sending.contains(&saved.id) { saved.shards } else { 0 };
            let EntryId { name, url, index } = saved.id;
            let mut sent = self.marks.sent(saved.next);
            merge_sent(&mut sent, &saved.sent);
            sent.insert(self.member.replica.clone(), saved.next.saturating_sub(1));
            let since = TimestampMs(saved.since);
            SentProgress { name, url, index, since, is_in_copy: saved.is_in_copy, sent, shards }
        });
        let own = SendingStatus {
            member: self.member.replica.clone(),
            steady_since: membership.is_receiving.then_some(self.steady_since),
            abstains,
            entries: entries.collect(),
        };
        *self.member.statuses.own.lock() = Some(own.clone());
        own
    }

    fn decide(&mut self, own: &SendingStatus, received: &[SendingStatus], membership: &SenderMembership) {
        let positions = self.sender.positions();
        let mut sending = BTreeSet::new();
        for (id, mut turn) in turns(own, received, &self.pulled) {
            turn.has_peers = !membership.peers.is_empty();
            turn.gained_at = membership.gained_at;
            turn.copy_end = self.copy_end;
            let is_in_copy = positions.iter().any(|saved| saved.id == id && saved.is_in_copy);
            let may_come_back = self.incomplete_since.is_some_and(|since| since.elapsed() < ABSENCE_MAX);
            turn.sends &= !(is_in_copy && may_come_back) || self.sending.contains(&id);
            match (self.sending.contains(&id), turn.sends) {
                (false, true) => info!(url = id.url, "this ingester sends the samples of its group by remote write"),
                (true, false) => info!(url = id.url, "this ingester leaves remote write to another member"),
                (true, true) | (false, false) => {}
            }
            if turn.sends {
                sending.insert(id.clone());
            }
            self.sender.set_turn(&id, turn);
        }
        self.sending = sending;
    }

    /// Records where the WAL ends, and whether a destination has a backlog.
    fn record_backlog(&mut self, end: Position) {
        let config = self.member.config.borrow().clone();
        let deadlines = config.remote_write.iter().map(|entry| entry.queue.batch_send_deadline.to_std());
        let delay = BACKLOG_AFTER + deadlines.max().unwrap_or_default();
        self.ends.push_back((Instant::now(), end));
        while self.ends.get(1).is_some_and(|(at, _)| at.elapsed() >= delay) {
            self.ends.pop_front();
        }
        // Until `delay` has passed since the start, unsent batches from before the start count as a backlog.
        let due = self.ends[0].1 + 1;
        let late = self.sender.positions().into_iter().find(|saved| saved.next < due);
        *self.member.statuses.destination_with_backlog.lock() = late.map(|saved| saved.id.url);
    }

    fn call(
        &self,
        peer: Replica,
        own: SendingStatus,
        limit: Duration,
    ) -> BoxFuture<'static, (Replica, Option<SendingStatus>)> {
        let response = timeout(limit, self.member.group.exchange(&peer, own));
        async move {
            let status = response.await.ok().and_then(Result::ok).filter(|status| status.member == peer);
            (peer, status)
        }
        .boxed()
    }

    fn on_reply(&mut self, peer: &Replica, status: Option<SendingStatus>) {
        self.called.remove(peer);
        if let Some(status) = status {
            self.member.statuses.record_status(status);
        }
    }

    /// Flushes the queues, and sends the final positions to the other members.
    async fn stop(mut self) {
        if self.member.group.membership().has_left {
            // The other members have taken over and ignore this member's status. They would repeat all that it flushes.
            self.sending.iter().for_each(|id| self.sender.set_turn(id, SendingTurn::default()));
        }
        self.sender.stop().await;
        let membership = self.member.group.membership();
        let own = self.status(&membership, true);
        if !own.entries.is_empty() {
            let calls = membership.peers.into_iter().map(|peer| self.call(peer, own.clone(), SHUTDOWN_TIMEOUT));
            calls.collect::<FuturesUnordered<_>>().count().await;
        }
    }
}
