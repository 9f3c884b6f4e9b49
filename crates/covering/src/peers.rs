//! Tracks which peers of a scraper are silent. It reads no clock and sends nothing.
//!
//! A scraper follows the peers that it watches, and those that other watchers have reported. A peer becomes silent when
//! its confirmations stop, or come from a new process. The silence ends when the peer confirms again, or leaves the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, NodeState, live_scrapers};
use health::{Problem, ProblemName};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cover::{Cover, Silence};
use crate::transport::{CoveredPeers, ScraperConfirmation};
use crate::watchers::watched_by;

/// A peer is silent if it has not confirmed for this long.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(2);
/// If a silent peer is still up in a current map after this time, only the link to it is broken. A failed peer would be
/// down long before.
const BROKEN_AFTER: Duration = Duration::from_secs(30);
/// A watcher continues this long after a new map has relieved it, until its successor has a confirmation.
const WATCH_OVERLAP: Duration = Duration::from_secs(5);
/// A Raft leader reassigns the targets of a silent peer within this time, even if it must be elected first.
const REASSIGNED_WITHIN: Duration = Duration::from_secs(15);
/// How long a silence is listed after the peer is back. The peer then checks which of its scrapes were covered.
pub(crate) const LISTED_AFTER_RETURN: Duration = Duration::from_secs(15);

pub(crate) struct Peers {
    me: NodeId,
    map: Arc<ClusterMap>,
    /// The scrapers that are up. Empty unless this scraper is one of them.
    live: BTreeSet<NodeId>,
    watched: BTreeSet<NodeId>,
    followed: BTreeMap<NodeId, Peer>,
    ended: BTreeMap<NodeId, EndedSilence>,
}

struct EndedSilence {
    silence: Arc<Silence>,
    /// When the peer returned. `None` while the map shows it as failed.
    returned_at: Option<Instant>,
}

struct Peer {
    state: PeerState,
    /// Unless it is silent, the peer is followed until this time.
    followed_until: Instant,
}

enum PeerState {
    /// The peer has not confirmed yet, or runs a version without covering.
    Unknown,
    Confirming {
        last: ScraperConfirmation,
        deadline: Instant,
    },
    Silent(SilentPeer),
}

struct SilentPeer {
    silence: Arc<Silence>,
    is_covering: bool,
    since: Instant,
    /// Since when a current map has shown the peer as up.
    up_since: Instant,
}

impl Peers {
    pub(crate) fn new(me: NodeId) -> Peers {
        Peers {
            me,
            map: Arc::default(),
            live: BTreeSet::new(),
            watched: BTreeSet::new(),
            followed: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    pub(crate) fn on_map(&mut self, map: Arc<ClusterMap>, now: Instant) {
        self.live = live_scrapers(&map).cloned().collect();
        if !self.is_live() {
            self.live.clear();
            for silent in self.silent_mut() {
                silent.silence.record_missed_scrape("this scraper is not up in the cluster map");
            }
        }
        self.watched = watched_by(&map, &self.me);
        self.map = map;
        for (id, peer) in self.followed.extract_if(.., |id, _| !self.live.contains(id)) {
            if let PeerState::Silent(SilentPeer { silence, .. }) = peer.state {
                let is_complete = silence.is_covered_completely();
                info!(peer = %id, is_complete, "covering ends, because the cluster map has reassigned the targets");
                self.ended.insert(id, EndedSilence { silence, returned_at: None });
            }
        }
        for (id, ended) in &mut self.ended {
            if !self.map.node(id).is_some_and(|node| matches!(node.state, NodeState::Down | NodeState::Lost)) {
                ended.returned_at.get_or_insert(now);
            }
        }
        self.follow_watched(now);
    }

    /// Returns a silence that the caller must report to all other scrapers.
    pub(crate) fn on_response(
        &mut self,
        id: &NodeId,
        response: ScraperConfirmation,
        now: Instant,
    ) -> Option<Arc<Silence>> {
        let peer = self.followed.get_mut(id)?;
        match (&peer.state, &response) {
            (PeerState::Confirming { last, .. }, new) if last.process != new.process => {
                let last = last.clone();
                return Some(self.begin_silence(id, last, now));
            }
            // A stream that was opened again repeats the last confirmation.
            (PeerState::Silent(silent), new) if *new == silent.silence.last => return None,
            // The ticks since the last confirmation must be scraped, however soon the peer is back.
            (PeerState::Silent(silent), _) if silent.is_covering && !silent.silence.is_applied() => return None,
            (PeerState::Silent(SilentPeer { silence, .. }), _) => {
                info!(peer = %id, is_complete = silence.is_covered_completely(), "covering ends, because the scraper is back");
                self.ended.insert(id.clone(), EndedSilence { silence: silence.clone(), returned_at: Some(now) });
            }
            (PeerState::Unknown | PeerState::Confirming { .. }, _) => {}
        }
        peer.state = PeerState::Confirming { last: response, deadline: now + SILENT_AFTER };
        None
    }

    /// Takes the report of another watcher.
    pub(crate) fn on_report(&mut self, id: &NodeId, last: ScraperConfirmation, now: Instant) {
        let is_older = |silence: &Silence| silence.last.at < last.at;
        let is_news = match self.followed.get(id).map(|peer| &peer.state) {
            None | Some(PeerState::Unknown) => self.ended.get(id).is_none_or(|ended| is_older(&ended.silence)),
            // This scraper watches the peer, so it notices a failure by itself.
            Some(PeerState::Confirming { .. }) => false,
            Some(PeerState::Silent(silent)) => !silent.is_covering && is_older(&silent.silence),
        };
        if is_news && *id != self.me && self.live.contains(id) {
            self.begin_silence(id, last, now);
        }
    }

    /// Extends the peers' deadlines by a pause of this scraper, because their confirmations may be waiting unread.
    pub(crate) fn on_pause(&mut self, pause: Duration, now: Instant) {
        for peer in self.followed.values_mut() {
            match &mut peer.state {
                PeerState::Confirming { deadline, .. } => *deadline = (*deadline + pause).min(now + SILENT_AFTER),
                PeerState::Silent(silent) => silent.up_since = (silent.up_since + pause).min(now),
                PeerState::Unknown => {}
            }
        }
    }

    /// Restarts the timers for broken links. An outdated map shows failed peers as up, so it proves no broken link.
    pub(crate) fn on_outdated_map(&mut self, now: Instant) {
        for silent in self.silent_mut() {
            silent.up_since = now;
        }
    }

    /// Checks all timers. Returns the silences that the caller must report to all other scrapers.
    pub(crate) fn on_timer(&mut self, now: Instant) -> Vec<Arc<Silence>> {
        self.follow_watched(now);
        self.followed.retain(|_, peer| matches!(peer.state, PeerState::Silent(_)) || now < peer.followed_until);
        self.ended.retain(|_, ended| ended.returned_at.is_none_or(|at| now < at + LISTED_AFTER_RETURN));
        for silent in self.silent_mut().filter(|silent| silent.is_link_broken(now)) {
            silent.stop_covering("it is up, so only the link to it is broken");
        }
        let overdue = self.followed.iter().filter_map(|(id, peer)| match &peer.state {
            PeerState::Confirming { last, deadline } if *deadline <= now => Some((id.clone(), last.clone())),
            PeerState::Unknown | PeerState::Confirming { .. } | PeerState::Silent(_) => None,
        });
        Vec::from_iter(overdue).into_iter().map(|(id, last)| self.begin_silence(&id, last, now)).collect()
    }

    /// When the next peer becomes silent, unless it confirms.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = self.followed.values().filter_map(|peer| match peer.state {
            PeerState::Confirming { deadline, .. } => Some(deadline),
            PeerState::Unknown | PeerState::Silent(_) => None,
        });
        deadlines.min()
    }

    /// Whether the map gives this scraper a share of the targets.
    pub(crate) fn is_live(&self) -> bool {
        self.live.contains(&self.me)
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = &NodeId> {
        self.live.iter().filter(|id| **id != self.me)
    }

    /// The peers whose confirmations this scraper needs.
    pub(crate) fn followed(&self) -> impl Iterator<Item = &NodeId> {
        self.followed.keys()
    }

    pub(crate) fn cover(&self) -> Cover {
        Cover::new(self.silent().filter(|silent| silent.is_covering).map(|silent| silent.silence.clone()))
    }

    pub(crate) fn covered(&self) -> CoveredPeers {
        let all = self.ended.values().map(|ended| &ended.silence).chain(self.silent().map(|silent| &silent.silence));
        let complete = all.filter(|silence| silence.is_covered_completely());
        complete.map(|silence| (silence.peer.clone(), silence.last.at)).collect()
    }

    /// Whether a peer is still not covered, although a Raft leader would have reassigned its targets by now.
    pub(crate) fn has_uncovered_peer(&self, now: Instant) -> bool {
        let mut with_jobs = self.silent().filter(|silent| !silent.silence.last.jobs.is_empty());
        with_jobs.any(|silent| {
            now >= silent.since + REASSIGNED_WITHIN && !(silent.is_covering && silent.silence.is_applied())
        })
    }

    pub(crate) fn problems(&self, now: Instant) -> Vec<Problem> {
        let problem = |silent: &SilentPeer| {
            let peer = &silent.silence.peer;
            let description = format!(
                "The scraper {} gets no confirmations from the scraper {peer}, which is up. A failure of {peer} can lose scrapes.",
                self.me
            );
            let advice = "Check the network, firewalls and certificates between these nodes, on the gRPC port.";
            Problem::warning(ProblemName::ScraperUnreachable, peer.as_str(), description, advice)
        };
        self.silent().filter(|silent| silent.is_link_broken(now)).map(problem).collect()
    }

    fn follow_watched(&mut self, now: Instant) {
        for id in &self.watched {
            let new = Peer { state: PeerState::Unknown, followed_until: now };
            self.followed.entry(id.clone()).or_insert(new).followed_until = now + WATCH_OVERLAP;
        }
    }

    fn begin_silence(&mut self, id: &NodeId, last: ScraperConfirmation, now: Instant) -> Arc<Silence> {
        warn!(peer = %id, "a scraper is silent or has restarted; covering its targets");
        let silence = Silence::new(id.clone(), last);
        let new = Peer { state: PeerState::Unknown, followed_until: now };
        self.followed.entry(id.clone()).or_insert(new).state =
            PeerState::Silent(SilentPeer { silence: silence.clone(), is_covering: true, since: now, up_since: now });
        // Peers that are back must cover their part of this silence, so they no longer count as skipped.
        self.ended.retain(|other, ended| other != id && ended.returned_at.is_none());
        // The remaining scrapers could not bear the load. With three scrapers, it is more likely that this one is cut
        // off.
        if 2 * self.silent().count() > self.live.len() {
            for silent in self.silent_mut() {
                silent.stop_covering("more than half of all scrapers are silent");
            }
        }
        silence
    }

    fn silent(&self) -> impl Iterator<Item = &SilentPeer> {
        self.followed.values().filter_map(|peer| match &peer.state {
            PeerState::Silent(silent) => Some(silent),
            PeerState::Unknown | PeerState::Confirming { .. } => None,
        })
    }

    fn silent_mut(&mut self) -> impl Iterator<Item = &mut SilentPeer> {
        self.followed.values_mut().filter_map(|peer| match &mut peer.state {
            PeerState::Silent(silent) => Some(silent),
            PeerState::Unknown | PeerState::Confirming { .. } => None,
        })
    }
}

impl SilentPeer {
    fn is_link_broken(&self, now: Instant) -> bool {
        now >= self.up_since + BROKEN_AFTER
    }

    /// Stops covering for the rest of this silence. Resuming would replace the owner's samples with late ones.
    fn stop_covering(&mut self, reason: &str) {
        if std::mem::take(&mut self.is_covering) {
            self.silence.record_missed_scrape(reason);
            warn!(peer = %self.silence.peer, reason, "no longer covering for a silent scraper");
        }
    }
}

#[cfg(test)]
mod tests;
