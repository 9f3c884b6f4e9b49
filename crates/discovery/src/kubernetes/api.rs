//! Requests to an API server.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use config::http_client::{Authentication, Authorization, ValueSource};
use config::{HttpClientConfig, KubernetesAccess, KubernetesSelector};
use httpclient::header::{ACCEPT, CONTENT_TYPE};
use httpclient::{BodyError, EnvironmentProxy, FetchError, Method, UnsupportedOption};
use kube::core::Status;
use kube::core::response::StatusDetails;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::connection::{Connection, KubeconfigError, Response};
use super::list::SplitError;
use crate::DiscoveryDelays;
use crate::problems::Problems;
use crate::query::query;

/// How long the API server may take to begin a response. Large lists take several seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of bytes that are read from an error response.
const ERROR_BYTES_MAX: usize = 1 << 20;

/// The API group of the Prometheus Operator.
const MONITORING: &str = "monitoring.coreos.com";

/// The kinds of objects that discovery reads, and events, which it creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ResourceKind {
    ConfigMaps,
    Endpoints,
    EndpointSlices,
    Events,
    Ingresses,
    Jobs,
    Namespaces,
    Nodes,
    PodMonitors,
    Pods,
    Probes,
    PrometheusRules,
    ReplicaSets,
    ScrapeConfigs,
    Secrets,
    ServiceMonitors,
    Services,
}

impl ResourceKind {
    /// The API group, empty for the core, and the name of the resource.
    fn resource(self) -> (&'static str, &'static str) {
        match self {
            ResourceKind::ConfigMaps => ("", "configmaps"),
            ResourceKind::Endpoints => ("", "endpoints"),
            ResourceKind::EndpointSlices => ("discovery.k8s.io", "endpointslices"),
            ResourceKind::Events => ("", "events"),
            ResourceKind::Ingresses => ("networking.k8s.io", "ingresses"),
            ResourceKind::Jobs => ("batch", "jobs"),
            ResourceKind::Namespaces => ("", "namespaces"),
            ResourceKind::Nodes => ("", "nodes"),
            ResourceKind::PodMonitors => (MONITORING, "podmonitors"),
            ResourceKind::Pods => ("", "pods"),
            ResourceKind::Probes => (MONITORING, "probes"),
            ResourceKind::PrometheusRules => (MONITORING, "prometheusrules"),
            ResourceKind::ReplicaSets => ("apps", "replicasets"),
            ResourceKind::ScrapeConfigs => (MONITORING, "scrapeconfigs"),
            ResourceKind::Secrets => ("", "secrets"),
            ResourceKind::ServiceMonitors => (MONITORING, "servicemonitors"),
            ResourceKind::Services => ("", "services"),
        }
    }

    /// The API version in which this kind is read.
    fn version(self) -> &'static str {
        if self == ResourceKind::ScrapeConfigs { "v1alpha1" } else { "v1" }
    }

    /// Group and version, as in the field `apiVersion`.
    pub(crate) fn api_version(self) -> String {
        match self.resource().0 {
            "" => self.version().to_owned(),
            group => format!("{group}/{}", self.version()),
        }
    }
}

/// Which objects are listed and watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectSelection {
    pub(crate) kind: ResourceKind,
    /// `None` for all namespaces, and for objects without a namespace.
    pub(crate) namespace: Option<String>,
    pub(crate) selector: KubernetesSelector,
}

impl fmt::Display for ObjectSelection {
    /// Formats a selection like `"pods" in all namespaces`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (group, resource) = self.kind.resource();
        write!(f, "{resource:?}")?;
        if !group.is_empty() {
            write!(f, " of API group {group:?}")?;
        }
        match (&self.namespace, self.kind) {
            (Some(namespace), _) => write!(f, " in namespace {namespace:?}"),
            (None, ResourceKind::Namespaces | ResourceKind::Nodes) => Ok(()),
            (None, _) => f.write_str(" in all namespaces"),
        }
    }
}

/// The operation that a request performs on a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Create,
    List,
    Watch,
}

impl Verb {
    fn as_str(self) -> &'static str {
        match self {
            Verb::Create => "create",
            Verb::List => "list",
            Verb::Watch => "watch",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubernetesError {
    #[error("kubeconfig {file}: {source}")]
    Kubeconfig { file: String, source: Box<KubeconfigError> },
    #[error("kubeconfig {0}: its credential program does not end")]
    CredentialPluginTimeout(String),
    #[error("{}", storage::chain(.0))]
    Kube(#[from] kube::Error),
    #[error("make a request: {0}")]
    Request(#[from] hyper::http::Error),
    #[error("{0}")]
    Unsupported(#[from] UnsupportedOption),
    #[error(
        "Narthex does not run in a pod: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set. \
         Set api_server or kubeconfig_file"
    )]
    NotInPod,
    #[error("{0}")]
    Fetch(#[from] FetchError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Split(#[from] SplitError),
    #[error("the API server does not respond")]
    Timeout,
    #[error(
        "the account has no permission to {right}. Add it to its Role or ClusterRole. The API server says: {message}"
    )]
    Forbidden { right: String, message: String },
    #[error("the API server does not know the client, whose token or certificate may have expired: {0}")]
    Unauthorized(String),
    #[error("Kubernetes does not know such objects. Install the definitions (CRDs) of the Prometheus Operator")]
    Undefined,
    /// The API server no longer has the requested resource version.
    #[error("{0}")]
    Expired(String),
    /// The API server does not have the requested resource version yet.
    #[error("{0}")]
    TooNew(String),
    #[error("HTTP status {status}: {message}")]
    Status { status: u16, message: String },
}

impl KubernetesError {
    /// Whether the server sent no response, or an incomplete one.
    pub(super) fn is_silence(&self) -> bool {
        matches!(
            self,
            KubernetesError::Fetch(_) | KubernetesError::Body(_) | KubernetesError::Kube(_) | KubernetesError::Timeout
        )
    }

    /// An error as the API server describes it.
    pub(super) fn from_status(status: Status, verb: Verb, selection: &ObjectSelection) -> KubernetesError {
        let Status { code, message, reason, details, .. } = status;
        let too_new = |details: StatusDetails| details.causes.iter().any(|c| c.reason == "ResourceVersionTooLarge");
        match (code, reason.as_str()) {
            (401, _) => KubernetesError::Unauthorized(message),
            (403, _) => KubernetesError::Forbidden { right: format!("{} {selection}", verb.as_str()), message },
            (404, _) if selection.kind.resource().0 == MONITORING => KubernetesError::Undefined,
            (410, _) | (_, "Expired" | "Gone") => KubernetesError::Expired(message),
            (504, _) if details.is_some_and(too_new) => KubernetesError::TooNew(message),
            (status, _) => KubernetesError::Status { status, message },
        }
    }
}

impl ObjectSelection {
    fn path(&self) -> String {
        let (group, resource) = self.kind.resource();
        let root = if group.is_empty() { "api" } else { "apis" };
        let group = format!("/{root}/{}", self.kind.api_version());
        match &self.namespace {
            Some(namespace) => format!("{group}/namespaces/{namespace}/{resource}"),
            None => format!("{group}/{resource}"),
        }
    }
}

/// The service account of the pod in which Narthex runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceAccount {
    /// `KUBERNETES_SERVICE_HOST`; empty outside of a pod.
    pub host: String,
    /// `KUBERNETES_SERVICE_PORT`
    pub port: String,
    /// The folder with `token`, `ca.crt` and `namespace`.
    pub folder: PathBuf,
}

impl ServiceAccount {
    /// The folder that Kubernetes mounts.
    pub const FOLDER: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

    fn file(&self, name: &str) -> String {
        self.folder.join(name).to_string_lossy().into_owned()
    }

    fn server(&self) -> Result<(String, HttpClientConfig), KubernetesError> {
        if self.host.is_empty() || self.port.is_empty() {
            return Err(KubernetesError::NotInPod);
        }
        let mut http_client = HttpClientConfig::parse("{}", "").expect("an empty mapping is a client with defaults");
        http_client.tls.ca = Some(ValueSource::File(self.file("ca.crt")));
        // Kubernetes renews the token; the client reads it for each request.
        http_client.authentication = Some(Authentication::Header(Authorization {
            scheme: "Bearer".to_owned(),
            credentials: Some(ValueSource::File(self.file("token"))),
        }));
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        Ok((format!("https://{host}:{}", self.port), http_client))
    }

    /// The pod's namespace.
    pub(crate) async fn namespace(&self) -> std::io::Result<String> {
        Ok(tokio::fs::read_to_string(self.file("namespace")).await?.trim().to_owned())
    }
}

/// The settings that Kubernetes API clients need from the process.
#[derive(Clone, Default)]
pub(crate) struct ClientIdentity {
    pub(crate) environment: EnvironmentProxy,
    pub(crate) user_agent: String,
    pub(crate) service_account: ServiceAccount,
    pub(crate) delays: DiscoveryDelays,
    pub(crate) problems: Problems,
}

/// An API server with a client for it.
pub(crate) struct KubernetesApi {
    access: KubernetesAccess,
    identity: ClientIdentity,
    /// Locked while the connection is made.
    connection: Mutex<ConnectionState>,
    /// Whether it has been logged that the server is unreachable.
    pub(super) is_away: AtomicBool,
}

enum ConnectionState {
    Missing,
    /// A credential plugin cannot be cancelled. Requests wait for the same run of it, so that no threads pile up.
    Pending(JoinHandle<Result<Connection, KubeconfigError>>),
    Ready(Arc<Connection>),
}

impl KubernetesApi {
    /// Rejects unsupported client settings. Opens no connection and reads no file yet.
    pub(crate) fn new(access: KubernetesAccess, identity: ClientIdentity) -> Result<KubernetesApi, UnsupportedOption> {
        let connection = match &access {
            KubernetesAccess::Server { url, http_client } => Some(Connection::new(url, http_client, &identity)?),
            KubernetesAccess::Kubeconfig(_) | KubernetesAccess::ServiceAccount => None,
        };
        let connection = Mutex::new(connection.map(Arc::new).map_or(ConnectionState::Missing, ConnectionState::Ready));
        Ok(KubernetesApi { access, identity, connection, is_away: AtomicBool::new(false) })
    }

    pub(crate) fn access(&self) -> &KubernetesAccess {
        &self.access
    }

    pub(super) fn identity(&self) -> &ClientIdentity {
        &self.identity
    }

    /// Requests the objects of a selection.
    pub(crate) async fn get(
        &self,
        verb: Verb,
        selection: &ObjectSelection,
        parameters: &[(&str, &str)],
    ) -> Result<Response, KubernetesError> {
        let KubernetesSelector { label, field } = &selection.selector;
        let selectors = [("labelSelector", label.as_str()), ("fieldSelector", field.as_str())];
        let selectors = selectors.into_iter().filter(|(_, selector)| !selector.is_empty());
        let query = query(selectors.chain(parameters.iter().copied()));
        self.send(Method::GET, verb, selection, &query, Bytes::new()).await
    }

    /// Creates an object of this kind and namespace.
    pub(crate) async fn create(&self, selection: &ObjectSelection, object: &Value) -> Result<(), KubernetesError> {
        self.send(Method::POST, Verb::Create, selection, "", object.to_string().into()).await.map(drop)
    }

    /// Sends a request. Returns the response only if its status is a success.
    async fn send(
        &self,
        method: Method,
        verb: Verb,
        selection: &ObjectSelection,
        query: &str,
        body: Bytes,
    ) -> Result<Response, KubernetesError> {
        let connection = self.connection().await?;
        let request = hyper::Request::builder().method(method).uri(format!("{}{query}", selection.path()));
        let request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json").body(body)?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, connection.send(request));
        let response = response.await.map_err(|_| KubernetesError::Timeout)??;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let body = tokio::time::timeout(RESPONSE_TIMEOUT, response.read(ERROR_BYTES_MAX));
        let body = body.await.map_err(|_| KubernetesError::Timeout)??;
        // The error response of a proxy has a different format.
        let mut status = Status { code: code.as_u16(), ..serde_json::from_slice(&body).unwrap_or_default() };
        if status.message.is_empty() {
            status.message = code.canonical_reason().unwrap_or_default().to_owned();
        }
        let error = KubernetesError::from_status(status, verb, selection);
        if let (KubernetesError::Unauthorized(_), KubernetesAccess::Kubeconfig(_)) = (&error, &self.access) {
            // The kubeconfig file or its credential plugin may have a new token.
            let mut state = self.connection.lock().await;
            if matches!(&*state, ConnectionState::Ready(current) if Arc::ptr_eq(current, &connection)) {
                *state = ConnectionState::Missing;
            }
        }
        Err(error)
    }

    async fn connection(&self) -> Result<Arc<Connection>, KubernetesError> {
        let mut state = self.connection.lock().await;
        if let ConnectionState::Ready(connection) = &*state
            && !connection.is_expired()
        {
            return Ok(connection.clone());
        }
        let connection = Arc::new(match &self.access {
            KubernetesAccess::Server { url, http_client } => Connection::new(url, http_client, &self.identity)?,
            KubernetesAccess::ServiceAccount => {
                let (url, http_client) = self.identity.service_account.server()?;
                Connection::new(&url, &http_client, &self.identity)?
            }
            KubernetesAccess::Kubeconfig(file) => self.read_kubeconfig(file, &mut state).await?,
        });
        *state = ConnectionState::Ready(connection.clone());
        Ok(connection)
    }

    async fn read_kubeconfig(&self, file: &str, state: &mut ConnectionState) -> Result<Connection, KubernetesError> {
        loop {
            let ConnectionState::Pending(task) = state else {
                let file = file.to_owned();
                let identity = self.identity.clone();
                let task = tokio::task::spawn_blocking(move || Connection::from_kubeconfig(&file, &identity));
                *state = ConnectionState::Pending(task);
                continue;
            };
            let ended = tokio::time::timeout(RESPONSE_TIMEOUT, task).await;
            let ended = ended.map_err(|_| KubernetesError::CredentialPluginTimeout(file.to_owned()))?;
            *state = ConnectionState::Missing;
            let made = ended.unwrap_or(Err(KubeconfigError::Invalid("the credential")));
            return made
                .map_err(|source| KubernetesError::Kubeconfig { file: file.to_owned(), source: Box::new(source) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(kind: ResourceKind, namespace: Option<&str>) -> ObjectSelection {
        ObjectSelection { kind, namespace: namespace.map(str::to_owned), selector: KubernetesSelector::default() }
    }

    #[test]
    fn missing_rights_name_verb_and_resource() {
        for (kind, namespace, verb, expected) in [
            (ResourceKind::Pods, None, Verb::List, r#"list "pods" in all namespaces"#),
            (ResourceKind::Nodes, None, Verb::Watch, r#"watch "nodes""#),
            (ResourceKind::Events, Some("a"), Verb::Create, r#"create "events" in namespace "a""#),
            (
                ResourceKind::ReplicaSets,
                Some("a"),
                Verb::List,
                r#"list "replicasets" of API group "apps" in namespace "a""#,
            ),
        ] {
            let status = Status { code: 403, message: "no".to_owned(), ..Status::default() };
            let error = KubernetesError::from_status(status, verb, &selection(kind, namespace)).to_string();
            assert!(error.contains(&format!("no permission to {expected}.")), "{error}");
        }
    }

    #[test]
    fn a_missing_definition_is_named() {
        for (kind, expected) in
            [(ResourceKind::Probes, "Install the definitions"), (ResourceKind::Pods, "HTTP status 404: no")]
        {
            let status = Status { code: 404, message: "no".to_owned(), ..Status::default() };
            let error = KubernetesError::from_status(status, Verb::List, &selection(kind, None)).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn paths_are_those_of_the_api() {
        assert_eq!(selection(ResourceKind::Pods, Some("a")).path(), "/api/v1/namespaces/a/pods");
        assert_eq!(selection(ResourceKind::EndpointSlices, None).path(), "/apis/discovery.k8s.io/v1/endpointslices");
        assert_eq!(
            selection(ResourceKind::ScrapeConfigs, None).path(),
            "/apis/monitoring.coreos.com/v1alpha1/scrapeconfigs"
        );
    }
}
