//! Sends the samples of a group of ingesters: all members have them in their logs, and one sends.
//!
//! The first member that is up and filled sends. The others remember where their logs ended two minutes ago. When the
//! sender is lost, the next member continues from there, so that samples are sent again but none is left out.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeState, Replica};
use config::Config;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::{Clock, SampleLog, Sender, Start};

/// How long a member remembers the end of its log. Longer than the control plane takes to notice a lost ingester, with
/// the time that samples usually wait.
const OVERLAP: Duration = Duration::from_secs(120);
const INTERVAL: Duration = Duration::from_secs(10);
/// An ingester that was the sender before a restart keeps its positions for this time, until others see that it is up.
const KEEPS_POSITIONS_FOR: Duration = Duration::from_secs(600);
/// Names this task as a holder of the log.
const HOLDER: &str = "remote_write of another member";

/// The ends of the log of the last minutes.
#[derive(Debug, Default)]
struct RecentEnds(VecDeque<(Instant, Start)>);

impl RecentEnds {
    /// Adds the current end, and forgets those that are older than [`OVERLAP`], but for the last of them.
    fn add(&mut self, now: Instant, end: Start) {
        self.0.push_back((now, end));
        while self.0.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= OVERLAP) {
            self.0.pop_front();
        }
    }

    fn oldest(&self) -> Option<Start> {
        self.0.front().map(|(_, end)| *end)
    }
}

/// Whether a replica sends the samples of its group.
fn is_sender(map: &ClusterMap, own: &Replica) -> bool {
    let is_up = |replica: &Replica| {
        map.node(&replica.node).is_some_and(|n| n.state == NodeState::Up && n.incarnation == replica.incarnation)
    };
    let groups = map.groups().iter().map(|group| &group.newest().members);
    let own_group = groups.into_iter().find(|members| members.iter().any(|member| member.replica == *own));
    let mut senders = own_group.into_iter().flatten().filter(|member| member.filled && is_up(&member.replica));
    senders.next().is_some_and(|first| first.replica == *own)
}

/// The ingester that sends, as a member of its group.
pub struct GroupMember {
    pub replica: Replica,
    pub log: Arc<dyn SampleLog>,
    /// The clock by which the ingester accepts samples.
    pub clock: Clock,
    pub config: watch::Receiver<Arc<Config>>,
    pub map: watch::Receiver<Arc<ClusterMap>>,
}

/// Sends while it is this member's turn, until `stopped` is true.
pub async fn send_for_group(sender: Arc<Sender>, member: GroupMember, mut stopped: watch::Receiver<bool>) {
    let GroupMember { replica, log, clock, config: mut reloaded, mut map } = member;
    let (end, started) = (log.end(), Instant::now());
    let (mut ends, mut sends, mut is_reloaded, mut has_positions) = (RecentEnds::default(), false, false, true);
    loop {
        let config = reloaded.borrow().clone();
        ends.add(Instant::now(), Start { next: *end.borrow() + 1, since: clock() });
        let held = ends.oldest().filter(|_| !config.remote_write.is_empty());
        log.hold(HOLDER, held.map(|start| start.next));
        let is_turn = is_sender(&map.borrow_and_update(), &replica);
        match (sends, is_turn) {
            (false, true) => apply(&sender, &config, held),
            // Entries that are added now begin now.
            (true, true) if is_reloaded => apply(&sender, &config, None),
            (true, false) => sender.remove_all(),
            (false, false) if has_positions && started.elapsed() >= KEEPS_POSITIONS_FOR => {
                sender.remove_all();
                has_positions = false;
            }
            (true, true) | (false, false) => {}
        }
        sends = is_turn;
        is_reloaded = tokio::select! {
            // Cancel-safe because all of them only wait.
            changed = map.changed() => match changed {
                Ok(()) => false,
                Err(_) => return sender.stop().await,
            },
            changed = reloaded.changed() => changed.is_ok(),
            () = tokio::time::sleep(INTERVAL) => false,
            () = server::stopped(&mut stopped) => return sender.stop().await,
        };
    }
}

fn apply(sender: &Sender, config: &Config, first: Option<Start>) {
    let entries = config.remote_write.len();
    if entries > 0 {
        info!(entries, "this ingester sends the samples of its group by remote write");
    }
    for error in sender.apply_from(config, first) {
        warn!(%error, "this entry of the configuration does nothing");
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_end_of_two_minutes_ago_is_remembered() {
        let (mut ends, start) = (RecentEnds::default(), Instant::now());
        let mut oldest = Vec::new();
        for minute in 0..6u32 {
            let end = Start { next: minute.into(), since: TimestampMs(0) };
            ends.add(start + Duration::from_secs(60) * minute, end);
            oldest.extend(ends.oldest().map(|start| start.next));
        }
        assert_eq!(oldest, [0, 0, 0, 1, 2, 3]);
    }
}
