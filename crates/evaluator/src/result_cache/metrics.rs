//! Metrics of the result cache.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::result_cache::Reuse;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    hits: Counter,
    misses: Counter,
    unvalidated: Counter,
    reused_steps: Counter,
    pub(crate) evictions: Counter,
    pub(crate) bytes: Gauge,
}

impl Metrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            ("narthex_querier_cache_hits", "Range queries that reused steps", &self.hits),
            ("narthex_querier_cache_misses", "Range queries for which the cache had no valid steps", &self.misses),
            (
                "narthex_querier_cache_unvalidated",
                "Range queries that were not cached because a source could not say what has changed",
                &self.unvalidated,
            ),
            ("narthex_querier_cache_reused_steps", "Steps that came from the cache", &self.reused_steps),
            ("narthex_querier_cache_evictions", "Results that were dropped to free memory", &self.evictions),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register("narthex_querier_cache_bytes", "Memory of the cached results", self.bytes.clone());
    }

    pub(crate) fn count(&self, reuse: Reuse) {
        let counter = match reuse {
            Reuse::Steps(steps) => {
                self.reused_steps.inc_by(steps);
                &self.hits
            }
            Reuse::NotStored | Reuse::Changed | Reuse::Annotated | Reuse::NearLimits => &self.misses,
            Reuse::Unvalidated => &self.unvalidated,
            Reuse::Bypassed | Reuse::Off | Reuse::NotStepLocal | Reuse::Small | Reuse::TooLarge => return,
        };
        counter.inc();
    }
}
