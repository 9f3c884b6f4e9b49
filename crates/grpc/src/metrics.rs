//! Metrics of the services and their clients.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::registry::Registry;

use crate::RejectedBatches;

/// The calls of this process, and the batches that it exchanges with ingesters. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    pub(crate) pushed_bytes: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) id_misses: Counter,
    pub(crate) calls: proto::CallCounts,
}

impl Traffic {
    pub fn register(&self, registry: &mut Registry) {
        let help = "Bytes of batches that were sent to ingesters, as they were encoded for the network";
        registry.register("narthex_replication_pushed_bytes", help, self.pushed_bytes.clone());
        let help = "Bytes of batches that were fetched from other ingesters, as they were encoded for the network";
        registry.register("narthex_replication_fetched_bytes", help, self.fetched_bytes.clone());
        let help = "Pushes and fetches that were repeated with full ids, because short ones did not find their series";
        registry.register("narthex_replication_short_id_misses", help, self.id_misses.clone());
        registry.register_collector(Box::new(self.clone()));
    }
}

impl Collector for Traffic {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Calls to other nodes, by method";
        let mut family = encoder.encode_descriptor("narthex_grpc_calls", help, None, MetricType::Counter)?;
        for (method, count) in self.calls.get() {
            ConstCounter::new(count).encode(family.encode_family(&[("method", method)])?)?;
        }
        Ok(())
    }
}

impl Collector for RejectedBatches {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let rejected = ConstCounter::new(self.get());
        let help = "Batches rejected unread: malformed, or with a definition whose labels are not those of its id";
        let name = "narthex_ingester_refused_batches";
        rejected.encode(encoder.encode_descriptor(name, help, None, rejected.metric_type())?)
    }
}
