//! Metrics of every node. Their values are read at each request to `/metrics`.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use cluster::shortcomings;
use membership::{JoinState, MapSource};
use process::Metrics;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

use crate::status::register_process;

struct NodeMetrics {
    held: Arc<dyn MapSource>,
    join_state: watch::Receiver<JoinState>,
}

impl fmt::Debug for NodeMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeMetrics")
    }
}

/// Registers the metrics of the node, of its process and of its host. `storage` is the data directory, if it has one.
pub(super) fn register(
    metrics: &Metrics,
    held: Arc<dyn MapSource>,
    join_state: watch::Receiver<JoinState>,
    storage: Option<&Path>,
) {
    metrics.register_process();
    register_process(metrics, storage);
    metrics.register(|r| r.register_collector(Box::new(NodeMetrics { held, join_state })));
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let map = self.held.map().borrow().clone();
        let joined = *self.join_state.borrow() == JoinState::Joined;
        let endangered = shortcomings(&map).iter().filter(|s| s.endangers()).count() as u64;
        let mut gauge = |name: &str, help: &str, value: u64| {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        gauge("narthex_cluster_joined", "1 while the control plane has heard this node lately", u64::from(joined))?;
        gauge("narthex_cluster_map_version", "Version of the cluster map", map.version().0)?;
        gauge("narthex_cluster_shortcomings", "Things that endanger a promise; /-/ready names them", endangered)?;
        let help = "Ingesters that hold each sample; /-/ready says what that promises";
        gauge("narthex_cluster_replication_factor", help, u64::from(map.replication_factor()))?;
        let age = ConstGauge::new(self.held.age().map_or(f64::NAN, |age| age.as_secs_f64()));
        let name = "narthex_cluster_map_age_seconds";
        let help = "Time since the control plane is known to have held the map";
        age.encode(encoder.encode_descriptor(name, help, None, age.metric_type())?)
    }
}
