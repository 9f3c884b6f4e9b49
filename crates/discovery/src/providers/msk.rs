//! `msk_sd_configs`: brokers and controllers of Amazon's Managed Streaming for Apache Kafka.

use config::discovery::AwsClusters;
use futures::FutureExt;
use model::percent::escape;
use serde_json::Value;

use super::aws::{Aws, concurrency};
use super::fields::{Meta, items, text};
use super::refresh::Result;

const SERVICE: &str = "kafka";
const PAGE_SIZE: (&str, &str) = ("maxResults", "100");

pub(super) async fn nodes(aws: &Aws<'_>, config: &AwsClusters) -> Result {
    let mut origins = Vec::new();
    for arn in &config.clusters {
        let targets = async move {
            cluster_targets(aws, aws.get(SERVICE, &format!("api/v2/clusters/{}", escape(arn)), "clusterInfo").await?)
                .await
        };
        origins.push((arn.clone(), targets.boxed()));
    }
    if config.clusters.is_empty() {
        let parameters = [("clusterTypeFilter", "PROVISIONED"), PAGE_SIZE];
        for cluster in aws.get_list(SERVICE, "api/v2/clusters", &parameters, "clusterInfoList").await? {
            origins.push((text(&cluster["clusterArn"]).to_owned(), cluster_targets(aws, cluster).boxed()));
        }
    }
    aws.refresh.add_origins(origins, concurrency(config)).await
}

async fn cluster_targets(aws: &Aws<'_>, cluster: Value) -> Result<Vec<Meta>> {
    let path = format!("v1/clusters/{}/nodes", escape(text(&cluster["clusterArn"])));
    let mut targets = Vec::new();
    for node in &aws.get_list(SERVICE, &path, &[PAGE_SIZE], "nodeInfoList").await? {
        let mut meta = cluster_labels(&cluster);
        meta.copy(
            node,
            &[
                ("node_arn", "/nodeARN"),
                ("node_added_time", "/addedToClusterTime"),
                ("node_instance_type", "/instanceType"),
            ],
        );
        let role = if node["brokerNodeInfo"].is_object() { "broker" } else { "controller" };
        let details = &node[format!("{role}NodeInfo")];
        meta.set("node_type", role.to_uppercase());
        if role == "broker" {
            meta.copy(
                details,
                &[
                    ("node_attached_eni", "/attachedENIId"),
                    ("broker_client_subnet", "/clientSubnet"),
                    ("broker_client_vpc_ip", "/clientVpcIpAddress"),
                ],
            );
            meta.copy_integers(details, &[("broker_id", "/brokerId")]);
            meta.set("broker_node_exporter_enabled", has_exporter(&cluster, "nodeExporter"));
        }
        for (index, host) in items(&details["endpoints"]).iter().enumerate() {
            meta.set(&format!("{role}_endpoint_index"), index);
            targets.push(meta.clone().with_address(aws.refresh.address(text(host))));
        }
    }
    Ok(targets)
}

fn cluster_labels(cluster: &Value) -> Meta {
    let mut meta = Meta::new("msk");
    meta.copy(
        cluster,
        &[
            ("cluster_name", "/clusterName"),
            ("cluster_arn", "/clusterArn"),
            ("cluster_state", "/state"),
            ("cluster_type", "/clusterType"),
            ("cluster_version", "/currentVersion"),
        ],
    );
    meta.copy(
        &cluster["provisioned"]["currentBrokerSoftwareInfo"],
        &[
            ("cluster_configuration_arn", "/configurationArn"),
            ("cluster_configuration_revision", "/configurationRevision"),
            ("cluster_kafka_version", "/kafkaVersion"),
        ],
    );
    meta.set("cluster_jmx_exporter_enabled", has_exporter(cluster, "jmxExporter"));
    meta.set_entries("cluster_tag", &cluster["tags"]);
    meta
}

fn has_exporter(cluster: &Value, exporter: &str) -> bool {
    cluster["provisioned"]["openMonitoring"]["prometheus"][exporter]["enabledInBroker"] == true
}
