//! From Docker's objects to the labels of targets. Source: `discovery/moby/` of Prometheus.

use std::collections::{BTreeMap, HashMap};

use model::{Labels, LabelsBuilder};

use super::api::{Container, ContainerPort, DockerLabels, Endpoint, Network, Node, PublishedPort, Service, Task};
use crate::label_names::{host_and_port, sanitized};

const ADDRESS: &str = "__address__";
const DOCKER: &str = "__meta_docker";
const SWARM: &str = "__meta_dockerswarm";

type Pairs = Vec<(String, String)>;

/// Labels by id.
type ById = HashMap<String, Pairs>;

fn texts(prefix: &str, texts: &DockerLabels) -> Pairs {
    let texts = texts.iter().flatten();
    texts.map(|(name, value)| (format!("{prefix}_{}", sanitized(name)), value.clone())).collect()
}

fn pairs(prefix: &str, labels: &[(&str, &str)]) -> Pairs {
    labels.iter().map(|(name, value)| (format!("{prefix}_{name}"), (*value).to_owned())).collect()
}

fn set_all(labels: &mut LabelsBuilder, pairs: Option<&Pairs>) {
    for (name, value) in pairs.into_iter().flatten() {
        labels.set(name, value);
    }
}

fn as_text(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}

fn networks(prefix: &str, networks: &[Network]) -> ById {
    let labels = networks.iter().map(|network| {
        let of_network = [
            ("network_id", network.id.as_str()),
            ("network_name", &network.name),
            ("network_scope", &network.scope),
            ("network_internal", as_text(network.internal)),
            ("network_ingress", as_text(network.ingress)),
        ];
        let mut all = pairs(prefix, &of_network);
        all.extend(texts(&format!("{prefix}_network_label"), &network.labels));
        (network.id.clone(), all)
    });
    labels.collect()
}

/// How containers become targets.
pub(super) struct ContainerRules<'a> {
    pub(super) host_networking_host: &'a str,
    pub(super) match_first_network: bool,
    pub(super) port: i64,
}

pub(super) fn container_targets(
    containers: &[Container],
    known: &[Network],
    rules: &ContainerRules<'_>,
) -> Vec<Labels> {
    let known = networks(DOCKER, known);
    let by_id: HashMap<&str, &Container> = containers.iter().map(|c| (c.id.as_str(), c)).collect();
    let mut targets = Vec::new();
    for container in containers {
        let Some(name) = container.names.iter().flatten().next() else { continue };
        let mut common = LabelsBuilder::default();
        let of_container = [
            ("container_id", container.id.as_str()),
            ("container_name", name),
            ("container_network_mode", &container.host_config.network_mode),
        ];
        set_all(&mut common, Some(&pairs(DOCKER, &of_container)));
        set_all(&mut common, Some(&texts(&format!("{DOCKER}_container_label"), &container.labels)));
        let mut endpoints: Vec<&Endpoint> = endpoints(container, &by_id).into_values().collect();
        if rules.match_first_network {
            endpoints.truncate(1);
        }
        for endpoint in endpoints {
            let ip = if endpoint.ip.is_empty() { &endpoint.ipv6 } else { &endpoint.ip };
            let mut of_network = common.clone();
            of_network.set(&format!("{DOCKER}_network_ip"), ip);
            set_all(&mut of_network, known.get(&endpoint.network));
            let ports = container.ports.iter().flatten().filter(|port| port.protocol == "tcp");
            let before = targets.len();
            targets.extend(ports.map(|port| container_port(of_network.clone(), ip, port)));
            if targets.len() == before {
                let is_host = container.host_config.network_mode == "host";
                let address =
                    if is_host { rules.host_networking_host.to_owned() } else { host_and_port(ip, rules.port) };
                targets.push(of_network.set(ADDRESS, &address).build());
            }
        }
    }
    targets
}

/// The networks of a container by name; those of the container whose network it shares, if it has none.
fn endpoints<'a>(container: &'a Container, by_id: &HashMap<&str, &'a Container>) -> BTreeMap<&'a str, &'a Endpoint> {
    let mut container = container;
    // Containers can share a network through a chain of other containers. The loop's bound guards against a cycle.
    for _ in 0..by_id.len() {
        let networks = container.network_settings.iter().flat_map(|settings| settings.networks.iter().flatten());
        let own: BTreeMap<&str, &Endpoint> =
            networks.filter_map(|(name, endpoint)| Some((name.as_str(), endpoint.as_ref()?))).collect();
        let other = container.host_config.network_mode.strip_prefix("container:").and_then(|id| by_id.get(id));
        match other {
            Some(other) if own.is_empty() => container = other,
            _ => return own,
        }
    }
    BTreeMap::new()
}

fn container_port(mut labels: LabelsBuilder, ip: &str, port: &ContainerPort) -> Labels {
    labels.set(&format!("{DOCKER}_port_private"), &port.private_port.to_string());
    if port.public_port > 0 {
        labels.set(&format!("{DOCKER}_port_public"), &port.public_port.to_string());
        labels.set(&format!("{DOCKER}_port_public_ip"), &port.ip);
    }
    labels.set(ADDRESS, &host_and_port(ip, port.private_port)).build()
}

/// The labels of a node that its tasks have, too.
fn node_pairs(node: &Node) -> Pairs {
    let of_node = [
        ("node_id", node.id.as_str()),
        ("node_role", &node.spec.role),
        ("node_availability", &node.spec.availability),
        ("node_hostname", &node.description.hostname),
        ("node_platform_architecture", &node.description.platform.architecture),
        ("node_platform_os", &node.description.platform.os),
        ("node_status", &node.status.state),
        ("node_address", &node.status.addr),
    ];
    let mut all = pairs(SWARM, &of_node);
    all.extend(texts(&format!("{SWARM}_node_label"), &node.spec.labels));
    all
}

pub(super) fn node_targets(nodes: &[Node], port: i64) -> Vec<Labels> {
    let target = |node: &Node| {
        let mut labels = LabelsBuilder::default();
        set_all(&mut labels, Some(&node_pairs(node)));
        labels.set(&format!("{SWARM}_node_engine_version"), &node.description.engine.engine_version);
        if let Some(manager) = &node.manager_status {
            labels.set(&format!("{SWARM}_node_manager_leader"), as_text(manager.leader));
            labels.set(&format!("{SWARM}_node_manager_reachability"), &manager.reachability);
            labels.set(&format!("{SWARM}_node_manager_address"), &manager.addr);
        }
        labels.set(ADDRESS, &host_and_port(&node.status.addr, port)).build()
    };
    nodes.iter().map(target).collect()
}

/// The labels of a service that its tasks have, too.
fn service_pairs(service: &Service) -> Pairs {
    let mode = match &service.spec.mode {
        mode if mode.global.is_some() => "global",
        mode if mode.replicated.is_some() => "replicated",
        _ => "",
    };
    let of_service =
        [("service_id", service.id.as_str()), ("service_name", &service.spec.name), ("service_mode", mode)];
    let mut all = pairs(SWARM, &of_service);
    all.extend(texts(&format!("{SWARM}_service_label"), &service.spec.labels));
    all
}

/// The address of a CIDR string, without the prefix length.
fn address(network: &str) -> &str {
    network.split('/').next().unwrap_or_default()
}

fn tcp_ports(ports: &Option<Vec<PublishedPort>>) -> impl Iterator<Item = &PublishedPort> {
    ports.iter().flatten().filter(|port| port.protocol == "tcp")
}

pub(super) fn service_targets(services: &[Service], known: &[Network], port: i64) -> Vec<Labels> {
    let known = networks(SWARM, known);
    let mut targets = Vec::new();
    for service in services {
        let mut common = LabelsBuilder::default();
        set_all(&mut common, Some(&service_pairs(service)));
        if let Some(container) = &service.spec.task_template.container_spec {
            common.set(&format!("{SWARM}_service_task_container_hostname"), &container.hostname);
            common.set(&format!("{SWARM}_service_task_container_image"), &container.image);
        }
        if let Some(update) = &service.update_status {
            common.set(&format!("{SWARM}_service_updating_status"), &update.state);
        }
        for virtual_address in service.endpoint.addresses.iter().flatten() {
            let mut of_network = common.clone();
            set_all(&mut of_network, known.get(&virtual_address.network));
            let ip = address(&virtual_address.addr);
            let before = targets.len();
            targets.extend(tcp_ports(&service.endpoint.ports).map(|published| {
                let mut labels = of_network.clone();
                labels.set(&format!("{SWARM}_service_endpoint_port_name"), &published.name);
                labels.set(&format!("{SWARM}_service_endpoint_port_publish_mode"), &published.publish_mode);
                labels.set(ADDRESS, &host_and_port(ip, published.published_port)).build()
            }));
            if targets.len() == before {
                targets.push(of_network.set(ADDRESS, &host_and_port(ip, port)).build());
            }
        }
    }
    targets
}

pub(super) fn task_targets(
    tasks: &[Task],
    services: &[Service],
    nodes: &[Node],
    known: &[Network],
    port: i64,
) -> Vec<Labels> {
    let known = networks(SWARM, known);
    let services: HashMap<&str, &Service> = services.iter().map(|service| (service.id.as_str(), service)).collect();
    let nodes: HashMap<&str, &Node> = nodes.iter().map(|node| (node.id.as_str(), node)).collect();
    let mut targets = Vec::new();
    for task in tasks {
        let service = services.get(task.service.as_str());
        let node = nodes.get(task.node.as_str());
        let mut common = LabelsBuilder::default();
        let of_task = [
            ("task_id", task.id.as_str()),
            ("task_desired_state", &task.desired_state),
            ("task_state", &task.status.state),
            ("task_slot", &task.slot.to_string()),
            ("task_container_id", task.status.container_status.as_ref().map_or("", |container| &container.id)),
        ];
        set_all(&mut common, Some(&pairs(SWARM, &of_task)));
        if let Some(container) = &task.spec.container_spec {
            set_all(&mut common, Some(&texts(&format!("{SWARM}_container_label"), &container.labels)));
        }
        set_all(&mut common, service.map(|service| service_pairs(service)).as_ref());
        set_all(&mut common, node.map(|node| node_pairs(node)).as_ref());
        let published = |mut labels: LabelsBuilder, ip: &str, published: &PublishedPort| {
            labels.set(&format!("{SWARM}_task_port_publish_mode"), &published.publish_mode);
            labels.set(ADDRESS, &host_and_port(ip, published.published_port)).build()
        };
        let node_address = node.map_or("", |node| &node.status.addr);
        let own = tcp_ports(&task.status.port_status.ports);
        targets.extend(own.map(|port| published(common.clone(), node_address, port)));
        for attachment in task.networks_attachments.iter().flatten() {
            let mut of_network = common.clone();
            set_all(&mut of_network, known.get(&attachment.network.id));
            for ip in attachment.addresses.iter().flatten().map(|network| address(network)) {
                let before = targets.len();
                let ports = service.into_iter().flat_map(|service| tcp_ports(&service.endpoint.ports));
                targets.extend(ports.map(|port| published(of_network.clone(), ip, port)));
                if targets.len() == before {
                    targets.push(of_network.clone().set(ADDRESS, &host_and_port(ip, port)).build());
                }
            }
        }
    }
    targets
}
