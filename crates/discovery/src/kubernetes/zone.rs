//! Looks up the zone of a Kubernetes node.

use config::{KubernetesAccess, KubernetesSelector};
use serde::Deserialize;
use tokio::time::Instant;
use tracing::warn;

use super::api::{KubernetesApi, KubernetesError, ObjectSelection, ResourceKind, Verb};
use super::objects::Metadata;
use crate::Dependencies;

/// The label that cloud providers and administrators set.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Maximum size of a node object, which lists container images.
const NODE_BYTES_MAX: usize = 16 << 20;

/// Why the zone of a node is not known.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ZoneError(Problem);

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Api(#[from] KubernetesError),
    #[error("the response of the API server is no list of nodes: {0}")]
    InvalidResponse(#[from] serde_json::Error),
    #[error("Kubernetes has no node {0:?}")]
    NoNode(String),
    #[error("the Kubernetes node {0:?} has no label {ZONE_LABEL}: set it, or give --cluster.zone")]
    NoLabel(String),
}

#[derive(Deserialize)]
struct Nodes {
    items: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    metadata: Metadata,
}

/// The zone of a node of the Kubernetes cluster in which the process runs. To be called within a Tokio runtime.
pub async fn zone_of_node(node: &str, dependencies: &Dependencies) -> Result<String, ZoneError> {
    zone_of(KubernetesAccess::ServiceAccount, node, dependencies).await.map_err(ZoneError)
}

async fn zone_of(access: KubernetesAccess, node: &str, dependencies: &Dependencies) -> Result<String, Problem> {
    let api = KubernetesApi::new(access, dependencies.identity()).map_err(KubernetesError::from)?;
    let until = Instant::now() + dependencies.delays.zone_timeout;
    let mut is_logged = false;
    loop {
        match fetch_zone(&api, node).await {
            Err(Problem::Api(error)) if Instant::now() < until => {
                if !std::mem::replace(&mut is_logged, true) {
                    warn!(%error, "read the zone of this node failed, trying again");
                }
                tokio::time::sleep(dependencies.delays.kubernetes_retry_min).await;
            }
            responded => return responded,
        }
    }
}

async fn fetch_zone(api: &KubernetesApi, node: &str) -> Result<String, Problem> {
    let selector = KubernetesSelector { label: String::new(), field: format!("metadata.name={node}") };
    let selection = ObjectSelection { kind: ResourceKind::Nodes, namespace: None, selector };
    let response = api.get(Verb::List, &selection, &[("resourceVersion", "0")]).await?;
    let body = response.read(NODE_BYTES_MAX).await?;
    let nodes: Nodes = serde_json::from_slice(&body)?;
    let Some(Node { metadata }) = nodes.items.first() else { return Err(Problem::NoNode(node.to_owned())) };
    metadata.labels.get(ZONE_LABEL).map(str::to_owned).ok_or_else(|| Problem::NoLabel(node.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use config::HttpClientConfig;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::tests::mock::{MockApi, Served};

    #[tokio::test]
    async fn a_node_is_in_the_zone_of_its_label() {
        let node = |name: &str, labels| json!({"kind": "Node", "metadata": {"name": name, "labels": labels}});
        let nodes =
            vec![node("a", json!({ZONE_LABEL: "z1"})), node("b", json!({ZONE_LABEL: "z2"})), node("c", json!({}))];
        let api =
            MockApi::start(Served { objects: BTreeMap::from([("nodes".to_owned(), nodes)]), ..Served::default() });
        let api = api.await;
        let zone = async |node: &str| {
            let http_client = Box::new(HttpClientConfig::parse("{}", "").unwrap());
            let access = KubernetesAccess::Server { url: api.url(), http_client };
            zone_of(access, node, &crate::tests::quick()).await.map_err(|error| error.to_string())
        };
        assert_eq!(zone("b").await, Ok("z2".to_owned()));
        assert!(zone("c").await.unwrap_err().contains("\"c\" has no label topology.kubernetes.io/zone"));
        assert!(zone("d").await.unwrap_err().contains("no node \"d\""));
        api.change(|served| served.forbidden.push("nodes".to_owned()));
        assert!(zone("a").await.unwrap_err().contains("no permission to list \"nodes\""));
    }
}
