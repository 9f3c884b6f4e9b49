//! HA pairs in the path of a remote write request. The crate `ha-pairs` decides.

mod background;
mod metrics;
mod status;

use std::sync::{Arc, OnceLock};

use ha_pairs::{DedupPlan, FilteredRequest, PairSettings, RequestSurvey, SurveyCounts, Tracker, Wait};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use process::Process;
use storage::{AppendError, AppendOutcome, SampleSource};
use tenants::{PairLabels, TenantsFile};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::Distributor;
use crate::content::WriteMessage;
use crate::tenancy::TenantState;
use crate::write::{StoreOutcome, WriteRejection};
pub use background::PairsLeader;
use metrics::PairMetrics;

/// The first requests of a pair wait this long for its owner. Later ones get 503 at once, so that they hold no threads
/// while there is no leader.
const NEW_PAIR_WAIT: DurationMs = DurationMs::secs(2);

pub(crate) struct PairDeduplicator {
    /// Held for look-ups only, never while a request is decoded.
    tracker: Mutex<Tracker<HeldRequest>>,
    /// Changes when the tracker has another map.
    followed: watch::Sender<()>,
    /// Triggers a report before it is due.
    has_new_pair: Notify,
    metrics: PairMetrics,
    health: health::ProblemRegistry,
    /// Set by [`Distributor::serve_pairs`].
    site_labels: OnceLock<Vec<String>>,
}

#[derive(Clone)]
struct HeldRequest {
    message: WriteMessage,
    /// The compressed body.
    body: Arc<[u8]>,
    route_by: Option<Arc<str>>,
}

/// The parts of a request that HA deduplication needs.
pub(crate) struct PairRequest<'a> {
    tenant: &'a TenantState,
    message: WriteMessage,
    /// The tenant's settings and the compressed body. `None` if the tenant has no pairs.
    settings: Option<(&'a PairLabels, Vec<u8>)>,
    plan: Option<DedupPlan>,
}

/// The result of a request.
pub(crate) struct ReceiveOutcome {
    pub(crate) outcome: AppendOutcome,
    /// All items of the request, if some were dropped or held. The sender must take them as written.
    accepted: Option<SurveyCounts>,
    /// Whether items were dropped or held because their sender does not own its pair.
    pub(crate) is_standby: bool,
    /// See [`StoreOutcome::dropped_samples`].
    pub(crate) dropped_samples: Option<u64>,
}

impl ReceiveOutcome {
    /// A sender takes what is missing in the counts as lost, and a request without any as failed. `sent` are the items
    /// of the whole request.
    pub(crate) fn count_dropped_as_written(&mut self, sent: remote_write::DecodedCounts) {
        if let (None, Some(dropped)) = (self.accepted, self.dropped_samples) {
            let samples = self.outcome.stored_samples + dropped;
            let histograms = sent.histograms.min(self.outcome.stored_histograms + dropped);
            self.accepted = Some(SurveyCounts { samples, histograms, exemplars: sent.exemplars });
        }
    }

    /// The floats, histograms and exemplars that count as written.
    pub(crate) fn written(&self) -> [u64; 3] {
        let AppendOutcome { stored_samples, stored_histograms, stored_exemplars, .. } = self.outcome;
        let stored =
            SurveyCounts { samples: stored_samples, histograms: stored_histograms, exemplars: stored_exemplars };
        let SurveyCounts { samples, histograms, exemplars } = self.accepted.unwrap_or(stored);
        [samples.saturating_sub(histograms), histograms, exemplars]
    }
}

impl PairDeduplicator {
    pub(crate) fn new(process: &Process) -> PairDeduplicator {
        PairDeduplicator {
            tracker: Mutex::new(Tracker::new(process.memory.budget(limits::MemoryPurpose::HeldWrites))),
            followed: watch::Sender::new(()),
            has_new_pair: Notify::new(),
            metrics: PairMetrics::new(&process.metrics),
            health: process.health.clone(),
            site_labels: OnceLock::new(),
        }
    }
}

impl<'a> PairRequest<'a> {
    pub(crate) fn new(
        file: &'a TenantsFile,
        tenant: &'a TenantState,
        message: WriteMessage,
        body: Vec<u8>,
    ) -> PairRequest<'a> {
        let labels = file.tenants.get(&tenant.id).and_then(|tenant| tenant.ha_pairs.as_ref());
        let settings = labels.map(|labels| (labels, body));
        PairRequest { tenant, message, settings, plan: None }
    }

    /// Decides what is written of the decoded request. Zeros at start times must be added afterwards.
    pub(crate) async fn admit(
        &mut self,
        distributor: &Distributor,
        source: &impl SampleSource,
        now: TimestampMs,
    ) -> Result<(), WriteRejection> {
        let Some((labels, body)) = self.settings.take() else { return Ok(()) };
        let pairs = &distributor.pairs;
        let settings = PairSettings {
            cluster_labels: &labels.cluster_labels,
            replica_label: &labels.replica_label,
            site_labels: pairs.site_labels.get().map(Vec::as_slice).unwrap_or_default(),
            timeout: labels.failover_timeout,
        };
        let accepted = distributor.accepted(now);
        let survey = RequestSurvey::collect(source, settings, accepted, now).map_err(AppendError::Malformed)?;
        if survey.is_without_pairs() {
            return Ok(());
        }
        let held = HeldRequest { message: self.message, body: body.into(), route_by: self.tenant.route_by.clone() };
        let mut followed = pairs.followed.subscribe();
        loop {
            let admitted = pairs.tracker.lock().admit(&self.tenant.id, &survey, held.body.len(), || held.clone());
            match admitted {
                Ok(plan) => {
                    self.plan = Some(plan);
                    return Ok(());
                }
                Err(wait) => {
                    if let Wait::NewPair { since, .. } = wait
                        && let left = (since + NEW_PAIR_WAIT - process::clock::now()).min(NEW_PAIR_WAIT)
                        && left > DurationMs::ZERO
                    {
                        pairs.has_new_pair.notify_one();
                        if timeout(left.to_std(), followed.changed()).await.is_ok() {
                            continue;
                        }
                    }
                    pairs.metrics.count_wait(&wait);
                    return Err(wait.into());
                }
            }
        }
    }

    pub(crate) fn filter<'s, S>(&'s self, source: &'s S) -> FilteredRequest<'s, S> {
        FilteredRequest { source, plan: self.plan.as_ref() }
    }

    pub(crate) fn finish(self, distributor: &Distributor, stored: StoreOutcome) -> ReceiveOutcome {
        let StoreOutcome { outcome, dropped_samples } = stored;
        let counts = self.plan.and_then(|plan| plan.counts_if_dropping());
        let accepted = counts.map(|counts| {
            let rejected = outcome.rejections.iter().map(|rejection| rejection.sample_count).sum();
            let samples = counts.samples.saturating_sub(rejected);
            let passed = outcome.stored_samples + dropped_samples.unwrap_or(0);
            distributor.pairs.metrics.dropped.inc_by(samples.saturating_sub(passed));
            SurveyCounts { samples, histograms: counts.histograms.min(samples), ..counts }
        });
        ReceiveOutcome { outcome, accepted, is_standby: accepted.is_some(), dropped_samples }
    }
}

#[cfg(test)]
mod tests;
