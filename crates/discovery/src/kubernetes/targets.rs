//! From objects to the labels of targets. Source: `discovery/kubernetes/` of Prometheus.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{AttachMetadata, KubernetesRole};
use model::{Labels, LabelsBuilder};
use tracing::warn;

use super::api::ResourceKind;
use super::objects::{
    Container, ContainerStatus, Endpoint, EndpointAddress, EndpointSlice, Endpoints, Ingress, Metadata, Node, Object,
    ObjectBody, Pod, Port, Service, SlicePort,
};
use super::store::{Objects, key};
use crate::label_names::{host_and_port, sanitized};

const ADDRESS: &str = "__address__";
const PREFIX: &str = "__meta_kubernetes_";
/// The label by which an endpoint slice names its service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label that marks an endpoints object from which some addresses are missing.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// The kind whose objects become a role's targets, and the name that its meta labels use.
pub(crate) fn kind_of(role: KubernetesRole) -> (ResourceKind, &'static str) {
    match role {
        KubernetesRole::Node => (ResourceKind::Nodes, "node"),
        KubernetesRole::Pod => (ResourceKind::Pods, "pod"),
        KubernetesRole::Service => (ResourceKind::Services, "service"),
        KubernetesRole::Endpoints => (ResourceKind::Endpoints, "endpoints"),
        KubernetesRole::EndpointSlice => (ResourceKind::EndpointSlices, "endpointslice"),
        KubernetesRole::Ingress => (ResourceKind::Ingresses, "ingress"),
    }
}

/// Objects by kind. It remembers which were looked up, because the targets must be made again when one of these
/// changes.
pub(crate) struct ObjectLookup<'a> {
    stores: &'a BTreeMap<ResourceKind, Arc<Objects>>,
    attach: AttachMetadata,
    pub(crate) looked_up: Vec<LookedUp>,
}

/// An object that was looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LookedUp {
    kind: ResourceKind,
    key: Box<str>,
    /// 0 if the object did not exist.
    revision: u64,
}

impl LookedUp {
    /// Whether the object is still the same.
    pub(crate) fn is_current(&self, stores: &BTreeMap<ResourceKind, Arc<Objects>>) -> bool {
        let entry = stores.get(&self.kind).and_then(|objects| objects.get(&self.key));
        entry.map_or(0, |entry| entry.revision) == self.revision
    }
}

impl<'a> ObjectLookup<'a> {
    pub(crate) fn new(stores: &'a BTreeMap<ResourceKind, Arc<Objects>>, attach: AttachMetadata) -> ObjectLookup<'a> {
        ObjectLookup { stores, attach, looked_up: Vec::new() }
    }

    fn has(&self, kind: ResourceKind) -> bool {
        self.stores.contains_key(&kind)
    }

    fn get(&mut self, kind: ResourceKind, namespace: &str, name: &str) -> Option<&'a Object> {
        let key = key(namespace, name);
        let entry = self.stores.get(&kind)?.get(&key);
        self.looked_up.push(LookedUp { kind, key: key.into(), revision: entry.map_or(0, |entry| entry.revision) });
        entry.map(|entry| &*entry.object)
    }

    fn pod(&mut self, namespace: &str, name: &str) -> Option<(&'a Metadata, &'a Pod)> {
        match self.get(ResourceKind::Pods, namespace, name)? {
            Object { metadata, body: ObjectBody::Pod(pod) } => Some((metadata, pod)),
            _ => None,
        }
    }

    fn service(&mut self, namespace: &str, name: &str) -> Option<(&'a Metadata, &'a Service)> {
        match self.get(ResourceKind::Services, namespace, name)? {
            Object { metadata, body: ObjectBody::Service(service) } => Some((metadata, service)),
            _ => None,
        }
    }

    /// Adds the labels of the namespace, if namespace metadata is attached.
    fn add_namespace(&mut self, labels: &mut LabelsBuilder, namespace: &str) {
        if let Some(object) = self.get(ResourceKind::Namespaces, "", namespace) {
            add_texts(labels, "namespace", &object.metadata);
        }
    }

    /// Adds the labels of the node, if node metadata is attached. Returns whether the node is known.
    fn add_node(&mut self, labels: &mut LabelsBuilder, name: &str) -> bool {
        let node = self.get(ResourceKind::Nodes, "", name);
        if let Some(node) = node {
            add_metadata(labels, "node", &node.metadata);
        }
        node.is_some()
    }

    /// The name of the controller of a pod's controller, if that owner's kind is `owner_kind`.
    fn owner_of(&mut self, kind: ResourceKind, namespace: &str, name: &str, owner_kind: &str) -> Option<&'a str> {
        let owner = self.get(kind, namespace, name)?.metadata.controller()?;
        (&*owner.kind == owner_kind).then_some(&*owner.name)
    }
}

/// The targets of an object: all their labels, `__address__` among them.
pub(crate) fn targets(object: &Object, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    let Object { metadata, body } = object;
    match body {
        ObjectBody::Nothing | ObjectBody::Spec(_) | ObjectBody::Data(_) => Vec::new(),
        ObjectBody::Endpoints(endpoints) => endpoints_targets(metadata, endpoints, lookup),
        ObjectBody::EndpointSlice(slice) => slice_targets(metadata, slice, lookup),
        ObjectBody::Ingress(ingress) => ingress_targets(metadata, ingress, lookup),
        ObjectBody::Node(node) => node_targets(metadata, node),
        ObjectBody::Pod(pod) => pod_targets(metadata, pod, lookup),
        ObjectBody::Service(service) => service_targets(metadata, service, lookup),
    }
}

fn set(labels: &mut LabelsBuilder, name: &str, value: &str) {
    labels.set(&format!("{PREFIX}{name}"), value);
}

fn set_bool(labels: &mut LabelsBuilder, name: &str, value: Option<bool>) {
    set(labels, name, value.map_or("", |value| if value { "true" } else { "false" }));
}

/// Labels for the name, the labels and the annotations of an object.
fn add_metadata(labels: &mut LabelsBuilder, of: &str, metadata: &Metadata) {
    set(labels, &format!("{of}_name"), &metadata.name);
    add_texts(labels, of, metadata);
}

fn add_texts(labels: &mut LabelsBuilder, of: &str, metadata: &Metadata) {
    for (texts, what) in [(&metadata.labels, "label"), (&metadata.annotations, "annotation")] {
        for (name, value) in texts.iter() {
            let name = sanitized(name);
            set(labels, &format!("{of}_{what}_{name}"), value);
            set(labels, &format!("{of}_{what}present_{name}"), "true");
        }
    }
}

fn pod_targets(metadata: &Metadata, pod: &Pod, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    // A pod has no IP address while it starts, and after it was evicted.
    if pod.status.pod_ip.is_empty() {
        return Vec::new();
    }
    let mut common = LabelsBuilder::default();
    add_pod(&mut common, metadata, pod, lookup);
    set(&mut common, "namespace", &metadata.namespace);
    // A selector of nodes filters pods.
    if lookup.has(ResourceKind::Nodes) && !lookup.add_node(&mut common, &pod.spec.node_name) {
        return Vec::new();
    }
    lookup.add_namespace(&mut common, &metadata.namespace);
    let mut targets = Vec::new();
    for (container, is_init) in containers(pod) {
        let statuses = if is_init { &pod.status.init_container_statuses } else { &pod.status.container_statuses };
        let id = |status: &&ContainerStatus| status.name == container.name;
        let id = statuses.iter().find(id).map_or("", |status| &*status.container_id);
        let mut of_container = common.clone();
        set(&mut of_container, "pod_container_name", &container.name);
        set(&mut of_container, "pod_container_id", id);
        set(&mut of_container, "pod_container_image", &container.image);
        set_bool(&mut of_container, "pod_container_init", Some(is_init));
        if container.ports.is_empty() {
            of_container.set(ADDRESS, &pod.status.pod_ip);
            targets.push(of_container.build());
            continue;
        }
        for port in container.ports.iter() {
            let mut labels = of_container.clone();
            labels.set(ADDRESS, &host_and_port(&pod.status.pod_ip, port.container_port));
            set(&mut labels, "pod_container_port_name", &port.name);
            set(&mut labels, "pod_container_port_number", &port.container_port.to_string());
            set(&mut labels, "pod_container_port_protocol", &port.protocol);
            targets.push(labels.build());
        }
    }
    targets
}

/// All containers, and whether they are init containers.
fn containers(pod: &Pod) -> impl Iterator<Item = (&Container, bool)> {
    let usual = pod.spec.containers.iter().map(|container| (container, false));
    usual.chain(pod.spec.init_containers.iter().map(|container| (container, true)))
}

/// The labels of a pod without its containers.
fn add_pod(labels: &mut LabelsBuilder, metadata: &Metadata, pod: &Pod, lookup: &mut ObjectLookup<'_>) {
    let ready = pod.status.conditions.iter().find(|condition| &*condition.kind == "Ready");
    set(labels, "pod_ip", &pod.status.pod_ip);
    set(labels, "pod_ready", &ready.map_or("unknown".to_owned(), |ready| ready.status.to_lowercase()));
    set(labels, "pod_phase", &pod.status.phase);
    set(labels, "pod_node_name", &pod.spec.node_name);
    set(labels, "pod_host_ip", &pod.status.host_ip);
    set(labels, "pod_uid", &metadata.uid);
    add_metadata(labels, "pod", metadata);
    let Some(controller) = metadata.controller() else { return };
    set(labels, "pod_controller_kind", &controller.kind);
    set(labels, "pod_controller_name", &controller.name);
    match &*controller.kind {
        "ReplicaSet" if lookup.attach.deployment => {
            let owner = lookup.owner_of(ResourceKind::ReplicaSets, &metadata.namespace, &controller.name, "Deployment");
            set(labels, "pod_deployment_name", owner.unwrap_or_default());
        }
        "Job" => {
            if lookup.attach.job {
                set(labels, "pod_job_name", &controller.name);
            }
            if lookup.attach.cronjob {
                let owner = lookup.owner_of(ResourceKind::Jobs, &metadata.namespace, &controller.name, "CronJob");
                set(labels, "pod_cronjob_name", owner.unwrap_or_default());
            }
        }
        _ => {}
    }
}

fn node_targets(metadata: &Metadata, node: &Node) -> Vec<Labels> {
    /// The types of node addresses, in order of preference.
    const ADDRESS_KINDS: [&str; 6] =
        ["InternalIP", "InternalDNS", "ExternalIP", "ExternalDNS", "LegacyHostIP", "Hostname"];
    let addresses = &node.status.addresses;
    let address = ADDRESS_KINDS.iter().find_map(|kind| addresses.iter().find(|address| &*address.kind == *kind));
    let Some(address) = address else {
        warn!(node = %metadata.name, "a node without an address is no target");
        return Vec::new();
    };
    let mut labels = LabelsBuilder::default();
    set(&mut labels, "node_provider_id", &node.spec.provider_id);
    for condition in node.status.conditions.iter() {
        let name = format!("node_condition_{}", sanitized(&condition.kind.to_lowercase()));
        set(&mut labels, &name, &condition.status.to_lowercase());
    }
    add_metadata(&mut labels, "node", metadata);
    labels.set(ADDRESS, &host_and_port(&address.address, node.status.daemon_endpoints.kubelet_endpoint.port));
    labels.set("instance", &metadata.name);
    // If a node has several addresses of one type, the first wins.
    for address in addresses.iter().rev() {
        set(&mut labels, &format!("node_address_{}", sanitized(&address.kind)), &address.address);
    }
    vec![labels.build()]
}

/// The labels of a service without its ports.
fn add_service(labels: &mut LabelsBuilder, metadata: &Metadata) {
    set(labels, "namespace", &metadata.namespace);
    add_metadata(labels, "service", metadata);
}

fn service_targets(metadata: &Metadata, service: &Service, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    let mut common = LabelsBuilder::default();
    add_service(&mut common, metadata);
    lookup.add_namespace(&mut common, &metadata.namespace);
    let spec = &service.spec;
    set(&mut common, "service_type", &spec.kind);
    match &*spec.kind {
        "ExternalName" => set(&mut common, "service_external_name", &spec.external_name),
        _ => set(&mut common, "service_cluster_ip", &spec.cluster_ip),
    }
    if &*spec.kind == "LoadBalancer" {
        let addresses = service.status.load_balancer.ingress.iter().map(|ingress| &*ingress.ip);
        let addresses: Vec<&str> = addresses.filter(|ip| !ip.is_empty()).collect();
        let joined = if addresses.is_empty() { spec.load_balancer_ip.to_string() } else { addresses.join(",") };
        set(&mut common, "service_loadbalancer_ip", &joined);
    }
    let targets = spec.ports.iter().map(|port| {
        let mut labels = common.clone();
        labels.set(ADDRESS, &format!("{}.{}.svc:{}", metadata.name, metadata.namespace, port.port));
        set(&mut labels, "service_port_name", &port.name);
        set(&mut labels, "service_port_number", &port.port.to_string());
        set(&mut labels, "service_port_protocol", &port.protocol);
        labels.build()
    });
    targets.collect()
}

fn ingress_targets(metadata: &Metadata, ingress: &Ingress, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    let mut common = LabelsBuilder::default();
    set(&mut common, "namespace", &metadata.namespace);
    set(&mut common, "ingress_class_name", ingress.spec.ingress_class_name.as_deref().unwrap_or_default());
    add_metadata(&mut common, "ingress", metadata);
    lookup.add_namespace(&mut common, &metadata.namespace);
    let mut targets = Vec::new();
    for rule in ingress.spec.rules.iter() {
        let mut tls_hosts = ingress.spec.tls.iter().flat_map(|tls| tls.hosts.iter());
        let scheme = if tls_hosts.any(|pattern| matches_host(pattern, &rule.host)) { "https" } else { "http" };
        let paths: Vec<&str> = match &rule.http {
            Some(http) => http.paths.iter().map(|path| &*path.path).collect(),
            None => vec![""],
        };
        for path in paths {
            let mut labels = common.clone();
            labels.set(ADDRESS, &rule.host);
            set(&mut labels, "ingress_scheme", scheme);
            set(&mut labels, "ingress_host", &rule.host);
            set(&mut labels, "ingress_path", if path.is_empty() { "/" } else { path });
            targets.push(labels.build());
        }
    }
    targets
}

/// Whether a host matches a certificate's host pattern. A leading `*` stands for one DNS label.
fn matches_host(pattern: &str, host: &str) -> bool {
    let behind_first_part = host.split_once('.').map(|(_, rest)| rest);
    pattern == host || pattern.strip_prefix('*').is_some_and(|rest| rest.strip_prefix('.') == behind_first_part)
}

/// The pods behind a service, with the ports by which they were found.
#[derive(Default)]
struct Pods<'a>(Vec<(&'a Metadata, &'a Pod, Vec<u16>)>);

impl<'a> Pods<'a> {
    fn add(&mut self, metadata: &'a Metadata, pod: &'a Pod, port: Option<u16>) {
        match self.0.iter_mut().find(|(other, _, _)| std::ptr::eq(*other, metadata)) {
            Some((_, _, ports)) => ports.extend(port),
            None => self.0.push((metadata, pod, port.into_iter().collect())),
        }
    }

    /// Targets for the ports of containers that no endpoint has.
    fn other_ports(self, common: &LabelsBuilder, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
        let mut targets = Vec::new();
        for (metadata, pod, found) in self.0 {
            if pod.status.pod_ip.is_empty() {
                continue;
            }
            for (container, is_init) in containers(pod) {
                for port in container.ports.iter().filter(|port| !found.contains(&port.container_port)) {
                    let mut labels = common.clone();
                    add_pod(&mut labels, metadata, pod, lookup);
                    labels.set(ADDRESS, &host_and_port(&pod.status.pod_ip, port.container_port));
                    add_container(&mut labels, container, is_init, (&port.name, port.container_port, &port.protocol));
                    targets.push(labels.build());
                }
            }
        }
        targets
    }
}

fn add_container(labels: &mut LabelsBuilder, container: &Container, is_init: bool, port: (&str, u16, &str)) {
    let (name, number, protocol) = port;
    set(labels, "pod_container_name", &container.name);
    set(labels, "pod_container_image", &container.image);
    set(labels, "pod_container_port_name", name);
    set(labels, "pod_container_port_number", &number.to_string());
    set(labels, "pod_container_port_protocol", protocol);
    set_bool(labels, "pod_container_init", Some(is_init));
}

fn endpoints_targets(metadata: &Metadata, endpoints: &Endpoints, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    if metadata.labels.get(OVER_CAPACITY) == Some("truncated") {
        warn!(
            namespace = %metadata.namespace, endpoints = %metadata.name,
            "Kubernetes leaves out endpoints beyond 1,000; role endpointslice finds all"
        );
    }
    let mut common = LabelsBuilder::default();
    set(&mut common, "namespace", &metadata.namespace);
    if let Some((service, _)) = lookup.service(&metadata.namespace, &metadata.name) {
        add_service(&mut common, service);
    }
    add_metadata(&mut common, "endpoints", metadata);
    lookup.add_namespace(&mut common, &metadata.namespace);
    let mut targets = Vec::new();
    let mut pods = Pods::default();
    for subset in endpoints.subsets.iter() {
        for port in subset.ports.iter() {
            let ready = subset.addresses.iter().map(|address| (address, true));
            for (address, is_ready) in ready.chain(subset.not_ready_addresses.iter().map(|address| (address, false))) {
                targets.push(endpoint(&common, address, is_ready, port, lookup, &mut pods));
            }
        }
    }
    targets.extend(pods.other_ports(&common, lookup));
    targets
}

fn endpoint<'a>(
    common: &LabelsBuilder,
    address: &EndpointAddress,
    is_ready: bool,
    port: &Port,
    lookup: &mut ObjectLookup<'a>,
    pods: &mut Pods<'a>,
) -> Labels {
    let mut labels = common.clone();
    labels.set(ADDRESS, &host_and_port(&address.ip, port.port));
    set(&mut labels, "endpoint_port_name", &port.name);
    set(&mut labels, "endpoint_port_protocol", &port.protocol);
    set_bool(&mut labels, "endpoint_ready", Some(is_ready));
    let reference = address.target_ref.as_ref();
    if let Some(reference) = reference {
        set(&mut labels, "endpoint_address_target_kind", &reference.kind);
        set(&mut labels, "endpoint_address_target_name", &reference.name);
    }
    set(&mut labels, "endpoint_node_name", address.node_name.as_deref().unwrap_or_default());
    set(&mut labels, "endpoint_hostname", &address.hostname);
    let is_node = reference.filter(|reference| &*reference.kind == "Node").map(|reference| &*reference.name);
    if let Some(node) = address.node_name.as_deref().or(is_node) {
        lookup.add_node(&mut labels, node);
    }
    let pod = reference.filter(|reference| &*reference.kind == "Pod");
    let Some((metadata, pod)) = pod.and_then(|pod| lookup.pod(&pod.namespace, &pod.name)) else {
        return labels.build();
    };
    pods.add(metadata, pod, Some(port.port));
    add_pod(&mut labels, metadata, pod, lookup);
    for (container, is_init) in containers(pod) {
        // If several containers name the port, the last one counts.
        if let Some(of_container) = container.ports.iter().find(|other| other.container_port == port.port) {
            add_container(&mut labels, container, is_init, (&of_container.name, port.port, &port.protocol));
        }
    }
    labels.build()
}

fn slice_targets(metadata: &Metadata, slice: &EndpointSlice, lookup: &mut ObjectLookup<'_>) -> Vec<Labels> {
    let mut common = LabelsBuilder::default();
    set(&mut common, "namespace", &metadata.namespace);
    set(&mut common, "endpointslice_address_type", &slice.address_type);
    add_metadata(&mut common, "endpointslice", metadata);
    let service = metadata.labels.get(SERVICE_NAME).and_then(|name| lookup.service(&metadata.namespace, name));
    if let Some((metadata, service)) = service {
        add_service(&mut common, metadata);
        if is_secondary(service, slice) {
            return Vec::new();
        }
    }
    lookup.add_namespace(&mut common, &metadata.namespace);
    let mut targets = Vec::new();
    let mut pods = Pods::default();
    for endpoint in slice.endpoints.iter() {
        for port in slice.ports.iter() {
            for address in endpoint.addresses.iter() {
                targets.push(slice_endpoint(&common, address, endpoint, port, lookup, &mut pods));
            }
        }
    }
    targets.extend(pods.other_ports(&common, lookup));
    targets
}

/// Whether a service has the same endpoints in a slice of its first address family.
fn is_secondary(service: &Service, slice: &EndpointSlice) -> bool {
    let is_dual = matches!(service.spec.ip_family_policy.as_deref(), Some("PreferDualStack" | "RequireDualStack"));
    is_dual && service.spec.ip_families.first().is_some_and(|first| *first != slice.address_type)
}

fn slice_endpoint<'a>(
    common: &LabelsBuilder,
    address: &str,
    endpoint: &Endpoint,
    port: &SlicePort,
    lookup: &mut ObjectLookup<'a>,
    pods: &mut Pods<'a>,
) -> Labels {
    let mut labels = common.clone();
    let number = port.port.map(|port| port.to_string()).unwrap_or_default();
    labels.set(ADDRESS, &port.port.map_or_else(|| address.to_owned(), |port| host_and_port(address, port)));
    set(&mut labels, "endpointslice_port_name", port.name.as_deref().unwrap_or_default());
    set(&mut labels, "endpointslice_port_protocol", port.protocol.as_deref().unwrap_or_default());
    set(&mut labels, "endpointslice_port", &number);
    set(&mut labels, "endpointslice_port_app_protocol", port.app_protocol.as_deref().unwrap_or_default());
    set_bool(&mut labels, "endpointslice_endpoint_conditions_ready", endpoint.conditions.ready);
    set_bool(&mut labels, "endpointslice_endpoint_conditions_serving", endpoint.conditions.serving);
    set_bool(&mut labels, "endpointslice_endpoint_conditions_terminating", endpoint.conditions.terminating);
    set(&mut labels, "endpointslice_endpoint_hostname", &endpoint.hostname);
    set(&mut labels, "endpointslice_endpoint_node_name", endpoint.node_name.as_deref().unwrap_or_default());
    set(&mut labels, "endpointslice_endpoint_zone", &endpoint.zone);
    let reference = endpoint.target_ref.as_ref();
    if let Some(reference) = reference {
        set(&mut labels, "endpointslice_address_target_kind", &reference.kind);
        set(&mut labels, "endpointslice_address_target_name", &reference.name);
    }
    for (name, value) in endpoint.deprecated_topology.iter() {
        let name = sanitized(name);
        set(&mut labels, &format!("endpointslice_endpoint_topology_{name}"), value);
        set(&mut labels, &format!("endpointslice_endpoint_topology_present_{name}"), "true");
    }
    let is_node = reference.filter(|reference| &*reference.kind == "Node").map(|reference| &*reference.name);
    if let Some(node) = is_node.or(endpoint.node_name.as_deref()) {
        lookup.add_node(&mut labels, node);
    }
    let pod = reference.filter(|reference| &*reference.kind == "Pod");
    let Some((metadata, pod)) = pod.and_then(|pod| lookup.pod(&pod.namespace, &pod.name)) else {
        return labels.build();
    };
    pods.add(metadata, pod, port.port);
    add_pod(&mut labels, metadata, pod, lookup);
    for (container, is_init) in containers(pod) {
        let of_container = container.ports.iter().find(|other| Some(other.container_port) == port.port);
        if let Some(found) = of_container {
            add_container(&mut labels, container, is_init, (&found.name, found.container_port, &found.protocol));
        }
    }
    labels.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_one_part_of_a_host() {
        for (pattern, host, expected) in [
            ("a.b", "a.b", true),
            ("*.b", "a.b", true),
            ("*.b", "x.a.b", false),
            ("*.b", "b", false),
            ("a.*", "a.b", false),
            ("*", "a", true),
            ("*", "a.b", false),
            ("", "", true),
        ] {
            assert_eq!(matches_host(pattern, host), expected, "{pattern} {host}");
        }
    }
}
