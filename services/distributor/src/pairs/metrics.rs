use ha_pairs::Wait;
use process::Metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Default)]
pub(super) struct PairMetrics {
    pub(super) pairs: Gauge,
    pub(super) failovers: Counter,
    pub(super) dropped: Counter,
    pub(super) held_bytes: Gauge,
    waits: Family<Reason, Counter>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

impl PairMetrics {
    pub(super) fn new(metrics: &Metrics) -> PairMetrics {
        let own = PairMetrics::default();
        metrics.register(|r| {
            r.register("narthex_distributor_pairs", "HA pairs in the cluster map", own.pairs.clone());
            let name = "narthex_distributor_pair_failovers";
            r.register(name, "Changes of the owner of an HA pair", own.failovers.clone());
            let name = "narthex_distributor_pair_dropped_samples";
            r.register(name, "Samples of HA pairs that were accepted and not stored at once", own.dropped.clone());
            let name = "narthex_distributor_pair_held_bytes";
            r.register(name, "Memory of requests that are held for a failover", own.held_bytes.clone());
            let name = "narthex_distributor_pair_refused_requests";
            r.register(name, "Requests of HA pairs that their senders have to repeat, by reason", own.waits.clone());
        });
        own
    }

    pub(super) fn count_wait(&self, wait: &Wait) {
        let reason = match wait {
            Wait::Feature => "feature",
            Wait::NewPair { .. } => "new_pair",
            Wait::Failover { .. } => "failover",
            Wait::OwnerBehind { .. } => "owner_behind",
            Wait::Gap { .. } => "gap",
            Wait::MemoryLimit => "memory",
        };
        self.waits.get_or_create(&Reason { reason }).inc();
    }
}
