//! Usage and limit of each memory budget.

use std::fmt;

use limits::Memory;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

#[derive(Debug)]
pub(crate) struct BudgetMetrics(pub(crate) Memory);

impl Collector for BudgetMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Use and limit of each budget of --memory.limit";
        let mut family = encoder.encode_descriptor("narthex_memory_budget_bytes", help, None, MetricType::Gauge)?;
        for usage in self.0.usage() {
            for (kind, bytes) in [("used", Some(usage.used_bytes)), ("limit", usage.limit_bytes)] {
                if let Some(bytes) = bytes {
                    let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
                    gauge.encode(family.encode_family(&[("budget", usage.name), ("kind", kind)])?)?;
                }
            }
        }
        Ok(())
    }
}
