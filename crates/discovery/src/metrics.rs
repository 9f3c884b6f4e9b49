//! Metrics of discovery, with Prometheus' names.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::kubernetes::{ObjectChange, ResourceKind};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct EventLabels {
    role: &'static str,
    event: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RefreshLabels {
    mechanism: &'static str,
    config: String,
}

/// The metrics of all discoveries. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct DiscoveryMetrics {
    refresh_failures: Family<RefreshLabels, Counter>,
    kubernetes_events: Family<EventLabels, Counter>,
    pub(crate) kubernetes_failures: Counter,
    pub(crate) consul_failures: Counter,
    pub(crate) dns_lookups: Counter,
    pub(crate) dns_failures: Counter,
}

impl DiscoveryMetrics {
    /// Adds the metrics to the process's registry.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Refreshes of a mechanism that failed.";
        registry.register("prometheus_sd_refresh_failures", help, self.refresh_failures.clone());
        let help = "Changes of Kubernetes objects that discovery has read.";
        registry.register("prometheus_sd_kubernetes_events", help, self.kubernetes_events.clone());
        let help = "Lists and watches of Kubernetes objects that failed.";
        registry.register("prometheus_sd_kubernetes_failures", help, self.kubernetes_failures.clone());
        let help = "Requests to Consul that failed.";
        registry.register("prometheus_sd_consul_rpc_failures", help, self.consul_failures.clone());
        registry.register("prometheus_sd_dns_lookups", "Names looked up by discovery.", self.dns_lookups.clone());
        let help = "Names that discovery could not look up.";
        registry.register("prometheus_sd_dns_lookup_failures", help, self.dns_failures.clone());
    }

    /// Failed refreshes of a mechanism such as `dns`. `config` names the job.
    pub(crate) fn refresh_failures(&self, mechanism: &'static str, config: &str) -> Counter {
        self.refresh_failures.get_or_create(&RefreshLabels { mechanism, config: config.to_owned() }).clone()
    }

    pub(crate) fn count_kubernetes_event(&self, kind: ResourceKind, change: ObjectChange) {
        let role = match kind {
            ResourceKind::Endpoints => "endpoints",
            ResourceKind::EndpointSlices => "endpointslice",
            ResourceKind::Ingresses => "ingress",
            ResourceKind::Nodes => "node",
            ResourceKind::Pods => "pod",
            ResourceKind::Services => "service",
            _ => return,
        };
        let event = match change {
            ObjectChange::Added => "add",
            ObjectChange::Updated => "update",
            ObjectChange::Deleted => "delete",
        };
        self.kubernetes_events.get_or_create(&EventLabels { role, event }).inc();
    }
}
