//! A scraper covers for a peer that the test plays.

use std::collections::BTreeSet;
use std::sync::Arc;

use covering::testing::Network;
use covering::{Cover, Covering, ScraperConfirmation};
use futures::StreamExt;
use limits::{Memory, MemoryPlan};
use model::{DurationMs, TenantId};
use process::{Process, clock};
use replication::replica::PushReply;
use target_status::ActiveTarget;
use tokio::sync::watch;

use super::control_plane::{TestControlPlane, node};
use super::support::{Reply, ScraperFixture, TestServer, until};
use crate::{Limits, Scraper, ShareInputs};

const TARGETS: usize = 200;
/// So long that a test sees only the first ticks, and no stall of the machine makes one too old.
const INTERVAL: DurationMs = DurationMs::mins(10);

/// The scraper `me`, whose peer `peer` never confirms.
struct Pair {
    fixture: ScraperFixture,
    covering: Covering,
    control_plane: TestControlPlane,
    map: watch::Sender<Arc<cluster::ClusterMap>>,
    _server: TestServer,
    /// As a peer with the same configuration would send it.
    confirmation: ScraperConfirmation,
}

impl Pair {
    async fn start(memory_in_use: fn() -> usize) -> Pair {
        let control_plane = TestControlPlane::with_scrapers(&["me", "peer"]);
        let map = watch::Sender::new(Arc::new(control_plane.map().clone()));
        let covering = Network::default().add(&node("me"), 1, map.subscribe(), Arc::new(clock::now));
        let sharing = ShareInputs { me: node("me"), map: map.subscribe(), covering: covering.clone() };
        let fixture = ScraperFixture::with(|writer, settings, process| {
            let memory = Memory::measured_by(MemoryPlan::new(Some(100 << 20), limits::MemoryRole::All), memory_in_use);
            let process = Process { memory, ..process.clone() };
            Scraper::in_cluster(writer, settings, Limits::default(), &process, sharing).unwrap()
        });
        let server = TestServer::start(|_| Reply::text("a 1\n")).await;
        let target = |n| format!("{{targets: ['{}'], labels: {{instance: t{n}}}}}, ", server.address);
        let targets = String::from_iter((0..TARGETS).map(target));
        fixture
            .apply(&format!(
                "scrape_configs: [{{job_name: j, scrape_interval: {INTERVAL}, static_configs: [{targets}]}}]"
            ))
            .await;
        until("it has its share", || !fixture.pool().active.is_empty()).await;
        tokio::spawn(covering.clone().run());
        let confirmation = covering.confirmations().next().await.unwrap();
        Pair { fixture, covering, control_plane, map, _server: server, confirmation }
    }

    /// Reports the peer as silent for so long.
    fn report(&self, silence: DurationMs) {
        self.covering
            .on_report(&node("peer"), ScraperConfirmation { at: clock::now() - silence, ..self.confirmation.clone() });
    }

    fn covered_targets(&self) -> Vec<ActiveTarget> {
        let mut targets = self.fixture.pool().active;
        targets.retain(|target| target.details.covering_for.as_deref() == Some("peer"));
        targets
    }

    /// Waits until the scraper has started its loops for the reported silence.
    async fn until_applied(&self) {
        let cover = self.covering.cover();
        until("the cover is applied", || *cover.borrow() != Cover::default() && cover.borrow().is_applied()).await;
    }
}

#[tokio::test]
async fn the_ticks_since_the_last_confirmation_are_scraped_at_once() {
    let mut pair = Pair::start(|| 0).await;
    let own_count = pair.fixture.pool().active.len();
    let silence = DurationMs::mins(4);
    let reported_at = clock::now();
    pair.report(silence);
    pair.until_applied().await;
    assert_eq!(pair.covered_targets().len(), TARGETS - own_count);
    assert_eq!(pair.fixture.metric("narthex_scraper_covered_targets"), TARGETS - own_count);

    let share = crate::share::TargetShare::from_map(&node("me"), pair.control_plane.map());
    let loops = pair
        .fixture
        .scraper
        .pools()
        .read(&[TenantId::anonymous()], |pool| Vec::from_iter(pool.scrape_loops().cloned()));
    let remote = loops[0].iter().filter(|one| share.duty(&one.target) == crate::share::Duty::Remote);
    let last_ticks = Vec::from_iter(remote.map(|one| one.schedule.at_or_before(reported_at).0));
    let written =
        || BTreeSet::from_iter(pair.fixture.replica.series(&[("__name__", "a")]).into_iter().map(|(at, _)| at));
    let due = BTreeSet::from_iter(last_ticks.iter().copied().filter(|tick| *tick > (reported_at - silence).0 + 10_000));
    assert!(due.len() > 10, "{due:?}");
    until("the due ticks are written", || written().is_superset(&due)).await;
    assert!(written().first() >= Some(&((reported_at - silence).0 - 500)), "the peer has written older ticks");
    until("they are counted", || pair.fixture.metric("narthex_scraper_covered_scrapes_total") >= due.len()).await;
    until("the failure counts as covered", || pair.covering.covered_peers().contains_key(&node("peer"))).await;

    pair.control_plane.set("peer", cluster::NodeState::Down);
    pair.map.send_replace(Arc::new(pair.control_plane.map().clone()));
    until("the targets are its own", || pair.fixture.metric("narthex_scraper_covered_targets") == 0).await;
    assert_eq!((pair.fixture.pool().active.len(), pair.covered_targets().len()), (TARGETS, 0));
    assert!(pair.covering.covered_peers().contains_key(&node("peer")));
    pair.fixture.scraper.stop().await;
}

#[tokio::test]
async fn a_failure_with_a_lost_tick_does_not_count_as_covered() {
    let pair = Pair::start(|| 0).await;
    pair.report(DurationMs::mins(9));
    pair.until_applied().await;
    assert!(pair.covering.covered_peers().is_empty());
    pair.fixture.scraper.stop().await;
}

#[tokio::test]
async fn a_covered_scrape_that_finds_no_memory_writes_nothing() {
    let pair = Pair::start(|| 85 << 20).await;
    pair.report(DurationMs::mins(4));
    pair.until_applied().await;
    until("the failure counts as an outage", || pair.covering.covered_peers().is_empty()).await;
    pair.fixture.scraper.stop().await;
    assert_eq!(pair.fixture.metric("narthex_scraper_covered_scrapes_total"), 0);
    assert!(!pair.fixture.replica.values(&[("__name__", "up")]).contains(&Some(0.0)));
}

#[tokio::test]
async fn a_job_with_another_configuration_is_not_covered() {
    let mut pair = Pair::start(|| 0).await;
    pair.confirmation.jobs = Arc::new([1].into());
    pair.report(DurationMs::mins(4));
    pair.until_applied().await;
    assert_eq!((pair.covered_targets().len(), pair.covering.covered_peers().len()), (0, 0));
    pair.fixture.scraper.stop().await;
}

#[tokio::test]
async fn a_failure_does_not_count_as_covered_if_writes_fail_or_the_job_changes() {
    for is_reloaded in [false, true] {
        let pair = Pair::start(|| 0).await;
        if !is_reloaded {
            pair.fixture.replica.0.lock().fixed_reply = Some(PushReply::Full { limit_bytes: 5 });
        }
        pair.report(DurationMs::mins(4));
        pair.until_applied().await;
        if is_reloaded {
            pair.fixture.apply("scrape_configs: [{job_name: j}]").await;
        }
        until("the failure counts as an outage", || pair.covering.covered_peers().is_empty()).await;
        pair.fixture.scraper.stop().await;
    }
}

/// Nothing runs its [`Covering`], so the scraper considers itself paused.
#[tokio::test]
async fn a_request_that_times_out_in_a_pause_is_not_written_if_a_peer_has_covered_it() {
    let scrape = async |is_covered: bool| {
        let network = Network::default();
        let add = |name: &str, control_plane: &TestControlPlane| {
            let map = watch::Sender::new(Arc::new(control_plane.map().clone())).subscribe();
            (network.add(&node(name), 1, map.clone(), Arc::new(clock::now)), map)
        };
        let control_plane = TestControlPlane::with_scrapers(&["me", "peer"]);
        let (peer, _) = add("peer", &control_plane);
        tokio::spawn(peer.clone().run());
        let confirmation = peer.confirmations().next().await.unwrap();
        if is_covered {
            let mut cover = peer.cover();
            peer.on_report(&node("me"), confirmation);
            cover.wait_for(|cover| *cover != Cover::default()).await.unwrap().record_applied(&Arc::default());
        }
        let (covering, map) = add("me", &control_plane);
        let sharing = ShareInputs { me: node("me"), map, covering };
        let fixture = ScraperFixture::with(|writer, settings, process| {
            Scraper::in_cluster(writer, settings, Limits::default(), process, sharing).unwrap()
        });
        let server = TestServer::start(|_| Reply::hang()).await;
        let target = |n| format!("{{targets: ['{}'], labels: {{instance: t{n}}}}}, ", server.address);
        let times = "scrape_interval: 4s, scrape_timeout: 3500ms";
        let targets = String::from_iter((0..20).map(target));
        fixture.apply(&format!("scrape_configs: [{{job_name: j, {times}, static_configs: [{targets}]}}]")).await;
        until("each target is scraped again", || {
            let count = fixture.pool().active.len() as u64;
            count > 0 && server.hits() >= 2 * count
        })
        .await;
        fixture.scraper.stop().await;
        fixture.replica.last("up")
    };
    assert_eq!(tokio::join!(scrape(true), scrape(false)), (None, Some(0.0)));
}
