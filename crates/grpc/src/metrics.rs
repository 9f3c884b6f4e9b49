//! Metrics of the services.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;

use crate::RefusedBatches;

impl Collector for RefusedBatches {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let refused = ConstCounter::new(self.get());
        let help = "Batches refused unread: malformed, or with a definition whose labels are not those of its id";
        let name = "narthex_ingester_refused_batches";
        refused.encode(encoder.encode_descriptor(name, help, None, refused.metric_type())?)
    }
}
