//! Tracks the *unwritten* scrapes of a scraper, and reports them to rulers, whose evaluations wait for them.
//!
//! A scrape is unwritten if its write has been pending for [`UNWRITTEN_AFTER`], or is buffered. One that is still being
//! fetched is not, so a slow target delays no rule.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use model::{TenantId, TimestampMs};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub const UNWRITTEN_AFTER: Duration = Duration::from_secs(1);
/// Rules wait this long for a scrape. So a ruler needs no report that is older.
pub const UNWRITTEN_WAIT_MAX: Duration = Duration::from_secs(60);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long reports repeat that scrapes were dropped, because some reports may be lost.
const DROP_REPORTED_FOR: Duration = Duration::from_secs(5);

/// The number of unwritten scrapes of each tenant that has any.
pub type UnwrittenCounts = BTreeMap<TenantId, u64>;

/// Takes the report of a scraper.
pub type OnUnwrittenReport = Arc<dyn Fn(&NodeId, UnwrittenReport) + Send + Sync>;

/// The scrapes that rules cannot read. It replaces the scraper's previous report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnwrittenReport {
    /// Random for each start of the process.
    pub process: u64,
    /// Grows with each report of a process.
    pub sequence: u64,
    pub oldest: BTreeMap<TenantId, OldestUnwritten>,
    /// The tenants of which the scraper has just dropped scrapes.
    pub dropping_tenants: BTreeSet<TenantId>,
    /// Whether no scraper covers for a silent peer, and no Raft leader reassigns its targets.
    pub has_uncovered_peer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldestUnwritten {
    pub timestamp: TimestampMs,
    /// For how long the scrape has been unwritten.
    pub age: Duration,
    /// Whether the last write of the tenant's buffered scrapes has succeeded.
    pub is_draining: bool,
}

impl UnwrittenReport {
    fn is_empty(&self) -> bool {
        self.oldest.is_empty() && self.dropping_tenants.is_empty() && !self.has_uncovered_peer
    }
}

/// Clones share the scrapes.
#[derive(Clone, Default)]
pub struct UnwrittenScrapes(Arc<Shared>);

#[derive(Default)]
struct Shared {
    process: u64,
    /// No other lock is taken while it is held.
    state: Mutex<State>,
    /// Wakes the reporters that have nothing to report.
    news: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// Only tenants with unwritten scrapes.
    tenants: BTreeMap<TenantId, TenantScrapes>,
    dropped_at: BTreeMap<TenantId, Instant>,
    has_uncovered_peer: bool,
    sequence: u64,
}

#[derive(Default)]
struct TenantScrapes {
    by_timestamp: BTreeMap<TimestampMs, EqualTimestamps>,
    is_draining: bool,
}

struct EqualTimestamps {
    count: u64,
    unwritten_since: Instant,
}

/// Counts one scrape as unwritten until it is dropped.
pub struct UnwrittenScrape {
    all: UnwrittenScrapes,
    tenant: TenantId,
    timestamp: TimestampMs,
}

impl UnwrittenScrapes {
    pub(crate) fn for_process(process: u64) -> UnwrittenScrapes {
        UnwrittenScrapes(Arc::new(Shared { process, ..Shared::default() }))
    }

    pub fn add(&self, tenant: &TenantId, timestamp: TimestampMs) -> UnwrittenScrape {
        let mut state = self.0.state.lock();
        let by_timestamp = &mut state.tenants.entry(tenant.clone()).or_default().by_timestamp;
        by_timestamp.entry(timestamp).or_insert(EqualTimestamps { count: 0, unwritten_since: Instant::now() }).count +=
            1;
        drop(state);
        self.0.news.send_replace(());
        UnwrittenScrape { all: self.clone(), tenant: tenant.clone(), timestamp }
    }

    /// Records whether the last write of the tenant's buffered scrapes has succeeded.
    pub fn set_draining(&self, tenant: &TenantId, is_draining: bool) {
        if let Some(scrapes) = self.0.state.lock().tenants.get_mut(tenant) {
            scrapes.is_draining = is_draining;
        }
    }

    /// Records that scrapes of the tenant will never be written.
    pub fn record_dropped(&self, tenant: &TenantId) {
        self.0.state.lock().dropped_at.insert(tenant.clone(), Instant::now());
        self.0.news.send_replace(());
    }

    pub fn counts(&self) -> UnwrittenCounts {
        let count = |scrapes: &TenantScrapes| scrapes.by_timestamp.values().map(|equal| equal.count).sum();
        self.0.state.lock().tenants.iter().map(|(tenant, scrapes)| (tenant.clone(), count(scrapes))).collect()
    }

    /// Sends reports to one ruler: regularly while there is something to report, and then an empty one until `send`
    /// succeeds. The first report ends that of an earlier process. It never ends.
    pub(crate) async fn report_to<F: Future<Output = Result<(), ReportError>>>(
        &self,
        send: impl Fn(UnwrittenReport) -> F,
    ) {
        let mut news = self.0.news.subscribe();
        let mut reported_at = Instant::now();
        loop {
            news.mark_unchanged();
            let report = self.next_report();
            let is_empty = report.is_empty();
            if !is_empty {
                reported_at = Instant::now();
            }
            let is_acknowledged = send(report).await.is_ok();
            if is_empty && (is_acknowledged || reported_at.elapsed() > UNWRITTEN_WAIT_MAX) {
                news.changed().await.expect("the sender lives as long as `self`");
            } else {
                sleep(REPORT_INTERVAL).await;
            }
        }
    }

    /// Sends reports to the rules of a single process. It never ends.
    pub async fn report_within_process(self, on_report: OnUnwrittenReport) {
        let scraper = NodeId::new("local").expect("a valid name");
        let send = |report| {
            on_report(&scraper, report);
            std::future::ready(Ok(()))
        };
        self.report_to(send).await;
    }

    pub(crate) fn set_has_uncovered_peer(&self, has_uncovered_peer: bool) {
        self.0.state.lock().has_uncovered_peer = has_uncovered_peer;
        if has_uncovered_peer {
            self.0.news.send_replace(());
        }
    }

    /// The report of a scraper that exits. A write that has timed out may be stored, so nothing counts as dropped.
    pub(crate) fn last_report(&self) -> UnwrittenReport {
        UnwrittenReport { oldest: BTreeMap::new(), has_uncovered_peer: false, ..self.next_report() }
    }

    fn next_report(&self) -> UnwrittenReport {
        let mut state = self.0.state.lock();
        state.sequence += 1;
        state.dropped_at.retain(|_, at| at.elapsed() < DROP_REPORTED_FOR);
        let oldest_of = |(tenant, scrapes): (&TenantId, &TenantScrapes)| {
            let (timestamp, equal) = scrapes.by_timestamp.first_key_value()?;
            let age = equal.unwritten_since.elapsed();
            Some((tenant.clone(), OldestUnwritten { timestamp: *timestamp, age, is_draining: scrapes.is_draining }))
        };
        UnwrittenReport {
            process: self.0.process,
            sequence: state.sequence,
            oldest: state.tenants.iter().filter_map(oldest_of).collect(),
            dropping_tenants: state.dropped_at.keys().cloned().collect(),
            has_uncovered_peer: state.has_uncovered_peer,
        }
    }
}

/// A ruler has not acknowledged a report.
#[derive(Clone, Copy, Debug)]
pub struct ReportError;

impl Drop for UnwrittenScrape {
    fn drop(&mut self) {
        let tenants = &mut self.all.0.state.lock().tenants;
        let by_timestamp = &mut tenants.get_mut(&self.tenant).expect("the scrape was added").by_timestamp;
        if let Entry::Occupied(mut equal) = by_timestamp.entry(self.timestamp) {
            equal.get_mut().count -= 1;
            if equal.get().count == 0 {
                equal.remove();
            }
        }
        if by_timestamp.is_empty() {
            tenants.remove(&self.tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_scraper_reports_only_while_it_has_unwritten_scrapes_and_until_the_end_is_acknowledged() {
        let unwritten = UnwrittenScrapes::default();
        let sent = Arc::new(Mutex::new(Vec::new()));
        let is_reachable = Arc::new(AtomicBool::new(true));
        let reporter = unwritten.clone();
        let received = sent.clone();
        let responds = is_reachable.clone();
        tokio::spawn(async move {
            let send = |report: UnwrittenReport| {
                received.lock().push(report.oldest.values().next().map(|oldest| oldest.timestamp.0));
                std::future::ready(if responds.load(Ordering::Relaxed) { Ok(()) } else { Err(ReportError) })
            };
            reporter.report_to(send).await;
        });
        let sent_within = async |millis| {
            sleep(Duration::from_millis(millis)).await;
            std::mem::take(&mut *sent.lock())
        };
        assert_eq!(sent_within(600_000).await, [None]);
        let [newer, older] = [9, 7].map(|at| unwritten.add(&TenantId::anonymous(), TimestampMs(at)));
        assert_eq!(sent_within(900).await, [Some(7); 2]);
        drop(older);
        assert_eq!(sent_within(500).await, [Some(9)]);
        is_reachable.store(false, Ordering::Relaxed);
        drop(newer);
        assert_eq!(sent_within(1000).await, [None; 2]);
        is_reachable.store(true, Ordering::Relaxed);
        assert_eq!(sent_within(600_000).await, [None]);

        is_reachable.store(false, Ordering::Relaxed);
        unwritten.record_dropped(&TenantId::anonymous());
        assert!(sent_within(70_000).await.len() > 100);
        assert_eq!(sent_within(600_000).await, [], "a dead ruler has forgotten the last report");
    }
}
