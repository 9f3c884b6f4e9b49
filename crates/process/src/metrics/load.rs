//! The share that the process uses of each limit.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::LimitedResource;

#[derive(Debug)]
pub(crate) struct LoadMetrics {
    pub(crate) role: &'static str,
    pub(crate) shares: Arc<Mutex<BTreeMap<LimitedResource, f64>>>,
}

impl Collector for LoadMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Smoothed share that the process uses of each limit";
        let mut family = encoder.encode_descriptor("narthex_load", help, None, MetricType::Gauge)?;
        for (limit, share) in self.shares.lock().iter() {
            ConstGauge::new(*share).encode(family.encode_family(&[("limit", limit.as_str()), ("role", self.role)])?)?;
        }
        Ok(())
    }
}
