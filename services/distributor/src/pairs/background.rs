//! What a distributor does for pairs between requests: it follows the map, reports, and writes held requests.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cluster::{ClusterMap, Feature};
use futures::StreamExt;
use futures::future::BoxFuture;
use ha_pairs::{DiscardedSites, Due, FilteredRequest, LabelCollision, OwnerProgress, PairFailover, PairReport};
use health::{Problem, ProblemName};
use model::{DurationMs, TenantId};
use process::{clock, task};
use remote_write::{WriteRequest, v2};
use storage::AppendError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use writer::Urgency;

use super::{HeldRequest, status};
use crate::Distributor;
use crate::content::WriteMessage;
use crate::tenancy::TenantState;
use crate::worker::Worker;
use crate::write::{USUAL_EXPANSION, WriteRejection};

/// How often the leader gets reports, and held requests are reviewed.
const INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two reports, however many pairs are new.
const REPORT_PAUSE: Duration = Duration::from_millis(50);
/// How long a node that stops waits for a leader to take its last report.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of held requests that are written at once. They take threads from new requests.
const WRITES_MAX: usize = 8;
/// How long a problem of a pair stays listed. Covers the time that a new leader needs to find it again.
const PROBLEM_LISTED_FOR: DurationMs = DurationMs::mins(2);

/// Sends reports to the leader of the control plane. The reply is empty if there is none.
pub type PairsLeader = Box<dyn Fn(Vec<PairReport>) -> BoxFuture<'static, Vec<OwnerProgress>> + Send + Sync>;

impl Distributor {
    /// Takes samples of HA pairs from now on. Returns the route of their status, and a future that ends the work.
    ///
    /// Await that future only when no more requests arrive. It sends a last report, because a failover must begin after
    /// every sample that the owner has stored. Otherwise both replicas would be stored for that time.
    pub fn serve_pairs(
        self: &Arc<Distributor>,
        mut map: watch::Receiver<Arc<ClusterMap>>,
        leader: PairsLeader,
        site_labels: Vec<String>,
    ) -> (Router, BoxFuture<'static, ()>) {
        self.pairs.site_labels.get_or_init(|| site_labels);
        let router = status::router(map.clone(), self.tenancy.tenants.clone());
        self.follow(&mut map);
        let leader = Arc::new(leader);
        let work = task::spawn_owned("HA pairs", self.clone().work(map, leader.clone()));
        let this = self.clone();
        let finish = async move {
            // Cancel-safe because the process ends, and a write that has begun is finished on its thread.
            drop(work);
            let reports = this.pairs.tracker.lock().last_reports(clock::now());
            if !reports.is_empty() {
                drop(timeout(LAST_REPORT_TIMEOUT, leader(reports)).await);
            }
        };
        (router, Box::pin(finish))
    }

    async fn work(self: Arc<Distributor>, mut map: watch::Receiver<Arc<ClusterMap>>, leader: Arc<PairsLeader>) {
        if map.wait_for(|map| map.features().contains(Feature::HaPairs)).await.is_ok() {
            tokio::join!(self.follow_changes(map), self.report(&leader), self.review_held(), self.write_held());
        }
    }

    async fn follow_changes(&self, mut map: watch::Receiver<Arc<ClusterMap>>) {
        self.follow(&mut map);
        while map.changed().await.is_ok() {
            self.follow(&mut map);
        }
    }

    fn follow(&self, map: &mut watch::Receiver<Arc<ClusterMap>>) {
        let map = map.borrow_and_update().clone();
        let pairs = &self.pairs;
        let failovers = pairs.tracker.lock().follow(&map);
        if !failovers.is_empty() {
            pairs.tracker.lock().review(clock::now());
        }
        pairs.followed.send_replace(());
        pairs.metrics.pairs.set(map.pairs().iter().len() as i64);
        for PairFailover { key, from, to, since } in failovers {
            let file = self.tenancy.tenants.current();
            let since = model::date::format(since);
            let tenant = file.name(&key.tenant);
            let cluster = key.cluster.as_str();
            tracing::info!(
                tenant,
                cluster,
                from = from.as_str(),
                to = to.as_str(),
                since,
                "an HA pair has failed over"
            );
            pairs.metrics.failovers.inc();
        }
    }

    async fn report(&self, leader: &PairsLeader) {
        let pairs = &self.pairs;
        let mut followed = self.pairs.followed.subscribe();
        loop {
            let reports = pairs.tracker.lock().reports(clock::now());
            let reply = leader(reports).await;
            let discarded = pairs.tracker.lock().on_reply(reply);
            for sites in discarded {
                pairs.health.report(self.discarded_problem(sites), clock::now(), PROBLEM_LISTED_FOR);
            }
            let collisions = pairs.tracker.lock().label_collisions(clock::now());
            for collision in collisions {
                pairs.health.report(self.collision_problem(collision), clock::now(), PROBLEM_LISTED_FOR);
            }
            sleep(REPORT_PAUSE).await;
            tokio::select! {
                // Cancel-safe because all three branches only wait.
                () = sleep(INTERVAL - REPORT_PAUSE) => {}
                () = pairs.has_new_pair.notified() => {}
                _ = followed.changed() => {}
            }
        }
    }

    fn discarded_problem(&self, DiscardedSites { key, owner, sites }: DiscardedSites) -> Problem {
        let pair = format!("{:?}{}", key.cluster.as_str(), self.tenant_suffix(&key.tenant));
        let description = format!(
            "The HA pair {pair} discards all samples of {}: a standby sends them, but the elected replica {:?} does \
             not.",
            sites.join(" and "),
            owner.as_str()
        );
        let advice = "If several clusters share this pair, add the label that tells them apart to cluster_label, such as \
                      [cluster, prometheus]. Otherwise give both replicas the same targets and site labels.";
        Problem::warning(ProblemName::PairDiscardsSite, pair, description, advice)
    }

    fn collision_problem(&self, collision: LabelCollision) -> Problem {
        let LabelCollision { tenant, label, pair, companion, pair_count } = collision;
        let of_tenant = self.tenant_suffix(&tenant);
        let others = if pair_count > 1 { format!(" Pairs like this: {pair_count}.") } else { String::new() };
        let description = format!(
            "The HA pair {:?}{of_tenant} sends no `up`, and arrives in the requests of the pair {:?}. Its metrics \
             probably have their own label {label:?}. They are stored from both replicas, which doubles sums over \
             time.{others}",
            pair.as_str(),
            companion.as_str()
        );
        let advice = format!(
            "Rename the exporter's label {label:?} in the sender's metric_relabel_configs. If the pair is a site \
             behind a relay, let it send `up`."
        );
        Problem::warning(ProblemName::PairLabelCollision, format!("{label}{of_tenant}"), description, advice)
    }

    /// The words that name a tenant in a message. Empty without multi-tenancy.
    fn tenant_suffix(&self, tenant: &TenantId) -> String {
        let file = self.tenancy.tenants.current();
        if file.enabled { format!(" of tenant {:?}", file.name(tenant)) } else { String::new() }
    }

    /// Reviews the held requests periodically. This runs apart from writing, so that slow writes do not keep the memory
    /// of other requests.
    async fn review_held(&self) {
        loop {
            sleep(INTERVAL).await;
            let mut tracker = self.pairs.tracker.lock();
            tracker.review(clock::now());
            self.pairs.metrics.held_bytes.set(tracker.held_bytes() as i64);
        }
    }

    async fn write_held(self: &Arc<Distributor>) {
        let write = |due: Due<HeldRequest>| async move {
            match self.write_due(&due).await {
                Ok(()) => self.pairs.tracker.lock().on_written(&due),
                Err(error) => tracing::debug!(%error, "a held request of an HA pair is written later"),
            }
        };
        let mut followed = self.pairs.followed.subscribe();
        loop {
            let due = self.pairs.tracker.lock().due();
            futures::stream::iter(due).for_each_concurrent(WRITES_MAX, write).await;
            drop(timeout(INTERVAL, followed.changed()).await);
        }
    }

    async fn write_due(self: &Arc<Distributor>, due: &Due<HeldRequest>) -> Result<(), WriteRejection> {
        let HeldRequest { message, body, route_by } = due.request.clone();
        let plan = due.plan.clone();
        let malformed = |error: remote_write::SnappyError| AppendError::Malformed(error.to_string());
        let mut share = self.budget.reservation(&due.tenant);
        let len = remote_write::decompressed_len(&body).map_err(malformed)?;
        self.reserve(&mut share, USUAL_EXPANSION * len).await?;
        let work = move |this: &Distributor, tenant: &TenantState, worker: &Worker| {
            let bytes = remote_write::decompress(&body).map_err(malformed)?;
            let now = clock::now();
            let plan = Some(&plan);
            let client = server::RequestClient::default();
            let mut reserve =
                |more: usize| {
                    worker.block_on(worker.release_cpu_if_pending(
                        this.reserve(&mut share, bytes.len() + tenant.with_routing_memory(more)),
                    ))
                };
            let outcome = match message {
                WriteMessage::V1 => {
                    let source = &WriteRequest::new(&bytes);
                    reserve(source.memory_bytes())?;
                    worker
                        .block_on(this.store(tenant, &client, Urgency::Urgent, &FilteredRequest { source, plan }, now))?
                        .outcome
                }
                WriteMessage::V2 => {
                    let zeros = this.start_zeros(&tenant.id, now);
                    let mut request = v2::Request::new(&bytes).map_err(AppendError::Malformed)?;
                    if this.options.type_and_unit_labels {
                        request.add_type_and_unit_labels();
                    }
                    reserve(request.memory_bytes())?;
                    zeros.iter().for_each(|zeros| request.add_zeros(zeros));
                    let filtered = FilteredRequest { source: &request, plan };
                    let mut outcome =
                        worker.block_on(this.store(tenant, &client, Urgency::Urgent, &filtered, now))?.outcome;
                    zeros.iter().for_each(|zeros| zeros.finish(&mut outcome));
                    outcome
                }
            };
            this.count(tenant, &outcome);
            Ok(())
        };
        self.clone().on_thread(self.states.for_request(&due.tenant, route_by.as_ref()), len, work).await
    }
}
