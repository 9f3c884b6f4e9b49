//! Kubernetes objects, with only the fields that labels need.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::Secret;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::api::ResourceKind;

/// An object. Two versions of it are equal if they make the same labels.
#[derive(Debug, PartialEq)]
pub(crate) struct Object {
    pub(crate) metadata: Metadata,
    pub(crate) body: ObjectBody,
}

#[derive(Debug, PartialEq)]
pub(crate) enum ObjectBody {
    /// Only the metadata is of interest: namespaces, replica sets, jobs.
    Nothing,
    Endpoints(Endpoints),
    EndpointSlice(EndpointSlice),
    Ingress(Ingress),
    Node(Node),
    Pod(Pod),
    Service(Service),
    /// The unparsed `spec` field.
    Spec(Value),
    Data(SecretEntries),
}

/// The entries of a secret or a configuration map.
#[derive(PartialEq)]
pub(crate) struct SecretEntries(BTreeMap<Box<str>, Secret>);

impl SecretEntries {
    pub(crate) fn get(&self, key: &str) -> Option<&Secret> {
        self.0.get(key)
    }
}

impl fmt::Debug for SecretEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// An object as the API server sent it.
#[derive(Debug)]
pub(crate) struct VersionedObject {
    pub(crate) object: Object,
    /// `resourceVersion`
    pub(crate) version: Box<str>,
}

/// Decodes an object of a known kind.
pub(crate) fn decode(kind: ResourceKind, json: &[u8]) -> Result<VersionedObject, serde_json::Error> {
    fn body<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, serde_json::Error> {
        serde_json::from_slice(json)
    }
    let WithMetadata { mut metadata } = body(json)?;
    let version = std::mem::take(&mut metadata.resource_version);
    let body = match kind {
        ResourceKind::Events | ResourceKind::Jobs | ResourceKind::Namespaces | ResourceKind::ReplicaSets => {
            ObjectBody::Nothing
        }
        ResourceKind::Endpoints => ObjectBody::Endpoints(body(json)?),
        ResourceKind::EndpointSlices => ObjectBody::EndpointSlice(body(json)?),
        ResourceKind::Ingresses => ObjectBody::Ingress(body(json)?),
        ResourceKind::Nodes => ObjectBody::Node(body(json)?),
        ResourceKind::Pods => ObjectBody::Pod(body(json)?),
        ResourceKind::Services => ObjectBody::Service(body(json)?),
        ResourceKind::PodMonitors
        | ResourceKind::Probes
        | ResourceKind::PrometheusRules
        | ResourceKind::ScrapeConfigs
        | ResourceKind::ServiceMonitors => ObjectBody::Spec(body::<WithSpec>(json)?.spec),
        ResourceKind::ConfigMaps => ObjectBody::Data(data(body(json)?, |text| Some(text.to_owned()))),
        ResourceKind::Secrets => ObjectBody::Data(data(body(json)?, |text| {
            // Values that are not UTF-8 are skipped, because a configuration cannot contain them.
            String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok()
        })),
    };
    Ok(VersionedObject { object: Object { metadata, body }, version })
}

fn data(entries: WithData, text: impl Fn(&str) -> Option<String>) -> SecretEntries {
    let entries = entries.data.unwrap_or_default().into_iter();
    SecretEntries(entries.filter_map(|(key, value)| Some((key, Secret::new(text(&value)?)))).collect())
}

/// A list. Go writes an empty one as null.
#[derive(Debug, PartialEq)]
pub(crate) struct List<T>(Box<[T]>);

impl<T> Default for List<T> {
    fn default() -> List<T> {
        List(Box::default())
    }
}

impl<T> Deref for List<T> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<List<T>, D::Error> {
        let items: Option<Vec<T>> = Option::deserialize(deserializer)?;
        Ok(List(items.unwrap_or_default().into()))
    }
}

/// Labels or annotations, sorted by name.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct MetadataPairs(Box<[(Box<str>, Box<str>)]>);

impl MetadataPairs {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let at = self.0.binary_search_by(|(other, _)| (**other).cmp(name)).ok()?;
        Some(&self.0[at].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }
}

impl<'de> Deserialize<'de> for MetadataPairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MetadataPairs, D::Error> {
        let texts: Option<BTreeMap<Box<str>, Option<Box<str>>>> = Option::deserialize(deserializer)?;
        let texts = texts.unwrap_or_default().into_iter();
        Ok(MetadataPairs(texts.map(|(name, value)| (name, value.unwrap_or_default())).collect()))
    }
}

#[derive(Deserialize)]
struct WithMetadata {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct WithSpec {
    #[serde(default)]
    spec: Value,
}

#[derive(Deserialize)]
struct WithData {
    data: Option<BTreeMap<Box<str>, Box<str>>>,
}

/// Declares structs whose JSON fields are named in `camelCase` and may be absent.
macro_rules! json {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Debug, Default, PartialEq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            $($(#[$meta])* pub(crate) $field: $type,)*
        }
    )*};
}

json! {
    Metadata {
        name: Box<str>,
        namespace: Box<str>,
        uid: Box<str>,
        resource_version: Box<str>,
        labels: MetadataPairs,
        annotations: MetadataPairs,
        owner_references: List<Owner>,
    }
    Owner { kind: Box<str>, name: Box<str>, controller: Option<bool>, }

    Endpoints { subsets: List<Subset>, }
    Subset {
        addresses: List<EndpointAddress>,
        not_ready_addresses: List<EndpointAddress>,
        ports: List<Port>,
    }
    EndpointAddress { ip: Box<str>, hostname: Box<str>, node_name: Option<Box<str>>, target_ref: Option<Reference>, }
    Reference { kind: Box<str>, namespace: Box<str>, name: Box<str>, }
    Port { name: Box<str>, port: u16, protocol: Box<str>, }

    EndpointSlice { address_type: Box<str>, endpoints: List<Endpoint>, ports: List<SlicePort>, }
    Endpoint {
        addresses: List<Box<str>>,
        conditions: EndpointConditions,
        hostname: Box<str>,
        node_name: Option<Box<str>>,
        target_ref: Option<Reference>,
        zone: Box<str>,
        deprecated_topology: MetadataPairs,
    }
    EndpointConditions { ready: Option<bool>, serving: Option<bool>, terminating: Option<bool>, }
    SlicePort { name: Option<Box<str>>, port: Option<u16>, protocol: Option<Box<str>>, app_protocol: Option<Box<str>>, }

    Ingress { spec: IngressSpec, }
    IngressSpec { ingress_class_name: Option<Box<str>>, tls: List<IngressTls>, rules: List<IngressRule>, }
    IngressTls { hosts: List<Box<str>>, }
    IngressRule { host: Box<str>, http: Option<IngressPaths>, }
    IngressPaths { paths: List<IngressPath>, }
    IngressPath { path: Box<str>, }

    Node { spec: NodeSpec, status: NodeStatus, }
    NodeSpec { #[serde(rename = "providerID")] provider_id: Box<str>, }
    NodeStatus { conditions: List<Condition>, addresses: List<NodeAddress>, daemon_endpoints: DaemonEndpoints, }
    Condition { #[serde(rename = "type")] kind: Box<str>, status: Box<str>, }
    NodeAddress { #[serde(rename = "type")] kind: Box<str>, address: Box<str>, }
    DaemonEndpoints { kubelet_endpoint: DaemonEndpoint, }
    DaemonEndpoint { #[serde(rename = "Port")] port: u16, }

    Pod { spec: PodSpec, status: PodStatus, }
    PodSpec { node_name: Box<str>, containers: List<Container>, init_containers: List<Container>, }
    Container { name: Box<str>, image: Box<str>, ports: List<ContainerPort>, }
    ContainerPort { name: Box<str>, container_port: u16, protocol: Box<str>, }
    PodStatus {
        #[serde(rename = "podIP")] pod_ip: Box<str>,
        #[serde(rename = "hostIP")] host_ip: Box<str>,
        phase: Box<str>,
        conditions: List<Condition>,
        container_statuses: List<ContainerStatus>,
        init_container_statuses: List<ContainerStatus>,
    }
    ContainerStatus { name: Box<str>, #[serde(rename = "containerID")] container_id: Box<str>, }

    Service { spec: ServiceSpec, status: ServiceStatus, }
    ServiceSpec {
        #[serde(rename = "type")] kind: Box<str>,
        #[serde(rename = "clusterIP")] cluster_ip: Box<str>,
        external_name: Box<str>,
        #[serde(rename = "loadBalancerIP")] load_balancer_ip: Box<str>,
        ip_family_policy: Option<Box<str>>,
        ip_families: List<Box<str>>,
        ports: List<Port>,
    }
    ServiceStatus { load_balancer: LoadBalancer, }
    LoadBalancer { ingress: List<LoadBalancerAddress>, }
    LoadBalancerAddress { ip: Box<str>, }
}

impl Metadata {
    /// The object that controls this one.
    pub(crate) fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_that_differ_in_other_fields_are_equal() {
        let pod = |version: u32, ready: bool, time: &str| {
            let json = format!(
                r#"{{"kind": "Pod", "metadata": {{"name": "a", "resourceVersion": "{version}", "labels": null}},
                "spec": {{"containers": [{{"name": "c", "ports": null, "env": []}}]}},
                "status": {{"podIP": "10.0.0.1", "conditions":
                    [{{"type": "Ready", "status": "{ready}", "lastProbeTime": "{time}"}}]}}}}"#
            );
            decode(ResourceKind::Pods, json.as_bytes()).unwrap()
        };
        let first = pod(1, true, "x");
        assert_eq!(&*first.version, "1");
        assert_eq!(first.object, pod(2, true, "y").object);
        assert_ne!(first.object, pod(2, false, "x").object);
        let ObjectBody::Pod(pod) = first.object.body else { panic!("a pod") };
        assert_eq!(&*pod.status.pod_ip, "10.0.0.1");
    }

    #[test]
    fn what_is_no_object_is_an_error() {
        for json in ["", "[]", "{}", r#"{"metadata": 1}"#, r#"{"metadata": {}, "spec": {"containers": 1}}"#] {
            assert!(decode(ResourceKind::Pods, json.as_bytes()).is_err(), "{json}");
        }
    }
}
