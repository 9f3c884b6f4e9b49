//! `serverset_sd_configs` and `nerve_sd_configs`: members in trees of ZooKeeper become targets.
//!
//! Each znode has a watch, and is read again when that fires. A session is never resumed, because discovery owns no
//! znodes: after any failure, a new session reads the whole trees, and only then replaces the targets.

pub(crate) mod connection;
mod members;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::discovery::{MemberFormat, ZooKeeperDiscovery};
use limits::{Budget, Reservation};
use model::Labels;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use crate::group::OriginTargets;
use crate::listing::TargetListing;
use crate::poll::{Poller, RefreshFailure};
use connection::Connection;
use wire::{Fields, ZooKeeperError};

/// Coalesces changes.
pub(crate) const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The first delay after all servers have failed. It doubles up to the maximum, because each failure is logged.
const RECONNECT_DELAY_MIN: Duration = Duration::from_secs(1);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(15);
/// Estimated memory of a znode, without its path and labels.
const ZNODE_BYTES: usize = 128;

pub(crate) async fn run(config: ZooKeeperDiscovery, budget: Budget, resync: Duration, poller: Poller) {
    let mut watcher = Watcher { config, budget, resync, session: None, reconnect_delay: RECONNECT_DELAY_MIN };
    poller.run(async move || watcher.refresh().await).await;
}

struct Watcher {
    config: ZooKeeperDiscovery,
    budget: Budget,
    resync: Duration,
    session: Option<Session>,
    reconnect_delay: Duration,
}

impl Watcher {
    async fn refresh(&mut self) -> Result<TargetListing, RefreshFailure> {
        if let Some(mut session) = self.session.take() {
            match session.follow(self.resync).await {
                Ok(()) => return Ok(self.session.insert(session).listing()),
                Err(error) => {
                    tracing::warn!(%error, paths = ?self.config.paths, "ZooKeeper session lost, starting a new one")
                }
            }
            self.reconnect_delay = RECONNECT_DELAY_MIN;
        }
        let mut servers = self.config.servers.clone();
        servers.shuffle(&mut rand::rng());
        let mut errors = BTreeSet::new();
        for server in servers {
            match Session::start(&server, &self.config, &self.budget).await {
                Ok(session) => return Ok(self.session.insert(session).listing()),
                Err(error) => errors.insert(format!("{server}: {error}")),
            };
        }
        let retry_after = Some(self.reconnect_delay);
        self.reconnect_delay = RECONNECT_DELAY_MAX.min(2 * self.reconnect_delay);
        Err(RefreshFailure { message: Vec::from_iter(errors).join("; "), retry_after })
    }
}

struct Session {
    connection: Connection,
    format: MemberFormat,
    roots: BTreeSet<String>,
    /// The znodes with a watch, and the targets of those that are members.
    znodes: BTreeMap<String, Option<Labels>>,
    /// The znodes that an ACL hides. They cannot have a watch.
    forbidden: BTreeSet<String>,
    reservation: Reservation,
    all_read_at: Instant,
}

impl Session {
    async fn start(server: &str, config: &ZooKeeperDiscovery, budget: &Budget) -> Result<Session, ZooKeeperError> {
        let roots = BTreeSet::from_iter(config.paths.iter().map(|path| format!("/{}", path.trim_matches('/'))));
        let mut session = Session {
            connection: Connection::open(server, config.timeout.to_std()).await?,
            format: config.format,
            roots: roots.clone(),
            znodes: BTreeMap::new(),
            forbidden: BTreeSet::new(),
            reservation: budget.reservation(),
            all_read_at: Instant::now(),
        };
        session.read_all(roots).await?;
        Ok(session)
    }

    /// Waits for changes, and reads them. Reads all znodes once they are `resync` old.
    async fn follow(&mut self, resync: Duration) -> Result<(), ZooKeeperError> {
        let mut changed = self.connection.changes(resync.saturating_sub(self.all_read_at.elapsed())).await?;
        changed.append(&mut self.forbidden);
        if self.all_read_at.elapsed() < resync {
            return self.read_all(changed).await;
        }
        changed.extend(self.znodes.keys().cloned());
        self.read_all(changed).await?;
        self.all_read_at = Instant::now();
        Ok(())
    }

    /// Reads znodes and their new descendants.
    async fn read_all(&mut self, mut pending: BTreeSet<String>) -> Result<(), ZooKeeperError> {
        while let Some(path) = pending.pop_first() {
            match self.read(&path).await {
                Ok(children) => {
                    let children = children.iter().map(|child| format!("{}/{child}", path.trim_end_matches('/')));
                    pending.extend(children.filter(|child| !self.znodes.contains_key(child)));
                }
                Err(ZooKeeperError::NoAuth) => drop(self.forbidden.insert(path)),
                // The watches of its descendants have fired too.
                Err(ZooKeeperError::NoNode) => {
                    self.remove(&path);
                    if self.roots.contains(&path) && self.connection.watch_existence(&path).await? {
                        pending.insert(path);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the names of the children.
    async fn read(&mut self, path: &str) -> Result<Vec<String>, ZooKeeperError> {
        let znode = self.connection.watch_data(path).await?;
        let target = members::target(self.format, path, &znode.data);
        self.remove(path);
        self.reservation.grow(znode_bytes(path, target.as_ref()))?;
        self.znodes.insert(path.to_owned(), target);
        if znode.is_ephemeral { Ok(Vec::new()) } else { self.connection.watch_children(path).await }
    }

    fn remove(&mut self, path: &str) {
        if let Some(target) = self.znodes.remove(path) {
            self.reservation.shrink(znode_bytes(path, target.as_ref()));
        }
    }

    fn listing(&self) -> TargetListing {
        let mut listing = TargetListing::default();
        for (path, target) in &self.znodes {
            listing
                .found
                .extend(target.clone().map(|target| OriginTargets { origin: path.clone(), targets: vec![target] }));
        }
        for path in &self.forbidden {
            listing.report(format_args!("{path}: {}", ZooKeeperError::NoAuth));
            listing.keep(path.clone());
        }
        for root in self.roots.iter().filter(|root| !self.znodes.contains_key(*root) && !self.forbidden.contains(*root))
        {
            listing.report(format_args!("{root}: {}", ZooKeeperError::NoNode));
        }
        listing
    }
}

fn znode_bytes(path: &str, target: Option<&Labels>) -> usize {
    ZNODE_BYTES + path.len() + target.map_or(0, |labels| labels.as_packed().len())
}

/// Reads bytes as each reply and as each kind of member, for fuzzing.
pub(crate) fn targets_in(bytes: &[u8]) -> Vec<Labels> {
    drop((Fields(bytes).session_timeout(), Fields(bytes).reply(), Fields(bytes).znode(), Fields(bytes).children()));
    [MemberFormat::Nerve, MemberFormat::Serverset]
        .into_iter()
        .filter_map(|format| members::target(format, "/a", bytes))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_delay_between_failed_connections_grows() {
        let config = ZooKeeperDiscovery {
            format: MemberFormat::Nerve,
            servers: vec!["127.0.0.1:1".to_owned()],
            paths: vec!["/a".to_owned()],
            timeout: model::DurationMs::secs(1),
        };
        let budget = crate::Dependencies::default().budget;
        let resync = Duration::MAX;
        let mut watcher = Watcher { config, budget, resync, session: None, reconnect_delay: RECONNECT_DELAY_MIN };
        for seconds in [1, 2, 4, 8, 15, 15] {
            assert_eq!(watcher.refresh().await.err().unwrap().retry_after, Some(Duration::from_secs(seconds)));
        }
    }
}
