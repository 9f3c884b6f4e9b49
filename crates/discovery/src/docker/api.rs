//! The responses of Docker's API, with only the fields that labels need.

use std::collections::BTreeMap;

use serde::Deserialize;

pub(crate) type DockerLabels = Option<BTreeMap<String, String>>;

/// Declares structs whose JSON fields are named in `PascalCase` and may be absent.
macro_rules! json {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, Debug, Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(crate) struct $name {
            $($(#[$meta])* pub(crate) $field: $type,)*
        }
    )*};
}

json! {
    Container {
        id: String,
        names: Option<Vec<String>>,
        ports: Option<Vec<ContainerPort>>,
        labels: DockerLabels,
        host_config: HostConfig,
        network_settings: Option<NetworkSettings>,
    }
    ContainerPort {
        #[serde(rename = "IP")] ip: String,
        private_port: u16,
        public_port: u16,
        #[serde(rename = "Type")] protocol: String,
    }
    HostConfig { network_mode: String, }
    NetworkSettings { networks: Option<BTreeMap<String, Option<Endpoint>>>, }
    Endpoint {
        #[serde(rename = "NetworkID")] network: String,
        #[serde(rename = "IPAddress")] ip: String,
        #[serde(rename = "GlobalIPv6Address")] ipv6: String,
    }

    Network { id: String, name: String, scope: String, internal: bool, ingress: bool, labels: DockerLabels, }

    Node {
        #[serde(rename = "ID")] id: String,
        spec: NodeSpec,
        description: NodeDescription,
        status: NodeStatus,
        manager_status: Option<ManagerStatus>,
    }
    NodeSpec { role: String, availability: String, labels: DockerLabels, }
    NodeDescription { hostname: String, platform: Platform, engine: Engine, }
    Platform { architecture: String, #[serde(rename = "OS")] os: String, }
    Engine { engine_version: String, }
    NodeStatus { state: String, addr: String, }
    ManagerStatus { leader: bool, reachability: String, addr: String, }

    Service {
        #[serde(rename = "ID")] id: String,
        spec: ServiceSpec,
        endpoint: ServiceEndpoint,
        update_status: Option<UpdateStatus>,
    }
    ServiceSpec { name: String, labels: DockerLabels, mode: ServiceMode, task_template: TaskSpec, }
    ServiceMode { global: Option<serde::de::IgnoredAny>, replicated: Option<serde::de::IgnoredAny>, }
    ServiceEndpoint {
        ports: Option<Vec<PublishedPort>>,
        #[serde(rename = "VirtualIPs")] addresses: Option<Vec<VirtualAddress>>,
    }
    PublishedPort { name: String, protocol: String, published_port: u16, publish_mode: String, }
    VirtualAddress { #[serde(rename = "NetworkID")] network: String, addr: String, }
    UpdateStatus { state: String, }

    Task {
        #[serde(rename = "ID")] id: String,
        #[serde(rename = "ServiceID")] service: String,
        #[serde(rename = "NodeID")] node: String,
        slot: i64,
        desired_state: String,
        spec: TaskSpec,
        status: TaskStatus,
        networks_attachments: Option<Vec<Attachment>>,
    }
    TaskSpec { container_spec: Option<ContainerSpec>, }
    ContainerSpec { image: String, hostname: String, labels: DockerLabels, }
    TaskStatus { state: String, container_status: Option<TaskContainer>, port_status: PortStatus, }
    TaskContainer { #[serde(rename = "ContainerID")] id: String, }
    PortStatus { ports: Option<Vec<PublishedPort>>, }
    Attachment { network: AttachedNetwork, addresses: Option<Vec<String>>, }
    AttachedNetwork { #[serde(rename = "ID")] id: String, }
}
