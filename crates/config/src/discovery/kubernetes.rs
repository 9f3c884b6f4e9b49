//! `kubernetes_sd_configs`

use std::collections::BTreeMap;

use crate::http_client::HttpClientConfig;
use crate::raw::discovery::kubernetes::KubernetesSd;

/// One entry of `kubernetes_sd_configs`.
#[derive(Clone, Debug, PartialEq)]
pub struct KubernetesDiscovery {
    /// The kind of objects that become targets.
    pub role: KubernetesRole,
    /// How the API server is reached.
    pub access: KubernetesAccess,
    /// Whether the namespace of Narthex' own pod is searched, besides `namespaces`.
    pub own_namespace: bool,
    /// Namespaces that are searched; all if there are none, unless `own_namespace` is set.
    pub namespaces: Vec<String>,
    /// The selectors that the API server applies, by role.
    pub selectors: BTreeMap<KubernetesRole, KubernetesSelector>,
    /// Labels of related objects.
    pub attach: AttachMetadata,
}

/// A kind of object that becomes targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KubernetesRole {
    /// `node`
    Node,
    /// `pod`
    Pod,
    /// `service`
    Service,
    /// `endpoints`
    Endpoints,
    /// `endpointslice`
    EndpointSlice,
    /// `ingress`
    Ingress,
}

/// How an API server is reached.
#[derive(Clone, Debug, PartialEq)]
pub enum KubernetesAccess {
    /// Uses the service account of Narthex's own pod.
    ServiceAccount,
    /// Uses the settings in this kubeconfig file.
    Kubeconfig(String),
    /// Connects to a URL, with the client's own settings.
    Server { url: String, http_client: Box<HttpClientConfig> },
}

/// Selectors in the syntax of Kubernetes. An empty one selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubernetesSelector {
    /// The label selector.
    pub label: String,
    /// The field selector.
    pub field: String,
}

/// `attach_metadata`: which related objects add labels to targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttachMetadata {
    pub node: bool,
    pub namespace: bool,
    /// The deployment of a pod.
    pub deployment: bool,
    /// The job of a pod.
    pub job: bool,
    /// The cron job of a pod.
    pub cronjob: bool,
}

impl KubernetesRole {
    /// The role of that name.
    fn parse(text: &str) -> Option<KubernetesRole> {
        match text {
            "node" => Some(KubernetesRole::Node),
            "pod" => Some(KubernetesRole::Pod),
            "service" => Some(KubernetesRole::Service),
            "endpoints" => Some(KubernetesRole::Endpoints),
            "endpointslice" => Some(KubernetesRole::EndpointSlice),
            "ingress" => Some(KubernetesRole::Ingress),
            _ => None,
        }
    }
}

impl KubernetesDiscovery {
    /// `None` if the role is the text `"null"`, which Prometheus accepts and finds nothing for.
    pub(super) fn from_raw(raw: &KubernetesSd) -> Option<KubernetesDiscovery> {
        let access = match &raw.api_server {
            Some(url) => KubernetesAccess::Server {
                url: url.reveal(),
                http_client: Box::new(HttpClientConfig::from_raw(&raw.http_client)),
            },
            None if raw.kubeconfig_file.is_empty() => KubernetesAccess::ServiceAccount,
            None => KubernetesAccess::Kubeconfig(raw.kubeconfig_file.clone()),
        };
        let selectors = raw.selectors.iter().filter_map(|selector| {
            let by = KubernetesSelector { label: selector.label.clone(), field: selector.field.clone() };
            Some((KubernetesRole::parse(&selector.role.0)?, by))
        });
        let attach = &raw.attach_metadata;
        Some(KubernetesDiscovery {
            role: KubernetesRole::parse(&raw.role.0)?,
            access,
            own_namespace: raw.namespaces.own_namespace,
            namespaces: raw.namespaces.names.clone(),
            selectors: selectors.collect(),
            attach: AttachMetadata {
                node: attach.node,
                namespace: attach.namespace,
                deployment: attach.deployment,
                job: attach.job,
                cronjob: attach.cronjob,
            },
        })
    }
}
