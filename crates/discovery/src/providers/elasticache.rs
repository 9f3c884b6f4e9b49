//! `elasticache_sd_configs`: serverless caches of Amazon ElastiCache, and the nodes of its clusters.

use std::collections::BTreeMap;

use config::discovery::AwsClusters;
use futures::FutureExt;
use serde_json::Value;

use super::aws::{Aws, QueryAction, concurrency};
use super::fields::{Meta, text};
use super::refresh::Result;
use super::xml::members;
use crate::label_names::host_and_port;

const CLUSTERS: QueryAction = QueryAction {
    service: "elasticache",
    version: "2015-02-02",
    name: "DescribeCacheClusters",
    list: "CacheClusters",
    token: "Marker",
};
const SERVERLESS: QueryAction =
    QueryAction { name: "DescribeServerlessCaches", list: "ServerlessCaches", token: "NextToken", ..CLUSTERS };
const TAGS: QueryAction = QueryAction { name: "ListTagsForResource", list: "TagList", ..CLUSTERS };

const SERVERLESS_ELEMENTS: &str = "
    name=ServerlessCacheName endpoint_reader_address=ReaderEndpoint/Address endpoint_reader_port=ReaderEndpoint/Port
    ARN CreateTime DailySnapshotTime Description Endpoint/Address Endpoint/Port Engine FullEngineVersion KmsKeyId
    MajorEngineVersion SnapshotRetentionLimit Status UserGroupId";

/// Prometheus has no underscore before the last word of these names.
const LIMIT_ELEMENTS: &str = "
    data_storagemaximum=DataStorage/Maximum data_storageminimum=DataStorage/Minimum data_storageunit=DataStorage/Unit
    ecpu_per_secondmaximum=ECPUPerSecond/Maximum ecpu_per_secondminimum=ECPUPerSecond/Minimum";

const CLUSTER_ELEMENTS: &str = "
    auth_token_last_modified=AuthTokenLastModifiedDate
    cache_parameter_group=CacheParameterGroup/CacheParameterGroupName
    notification_topic_arn=NotificationConfiguration/TopicArn
    notification_topic_status=NotificationConfiguration/TopicStatus ARN AtRestEncryptionEnabled AuthTokenEnabled
    AutoMinorVersionUpgrade CacheClusterCreateTime CacheClusterId CacheClusterStatus CacheNodeType
    CacheSubnetGroupName ClientDownloadLandingPage ConfigurationEndpoint/Address ConfigurationEndpoint/Port Engine
    EngineVersion IpDiscovery NetworkType NumCacheNodes PendingModifiedValues/AuthTokenStatus
    PendingModifiedValues/CacheNodeType PendingModifiedValues/EngineVersion PendingModifiedValues/NumCacheNodes
    PendingModifiedValues/TransitEncryptionEnabled PendingModifiedValues/TransitEncryptionMode
    PreferredAvailabilityZone PreferredMaintenanceWindow PreferredOutpostArn ReplicationGroupId
    ReplicationGroupLogDeliveryEnabled SnapshotRetentionLimit SnapshotWindow TransitEncryptionEnabled
    TransitEncryptionMode";

const LOG_DELIVERY_ELEMENTS: &str = "
    delivery_stream=DestinationDetails/KinesisFirehoseDetails/DeliveryStream
    log_group=DestinationDetails/CloudWatchLogsDetails/LogGroup DestinationType LogFormat LogType Message Status";

const NODE_ELEMENTS: &str = "
    availability_zone=CustomerAvailabilityZone create_time=CacheNodeCreateTime id=CacheNodeId status=CacheNodeStatus
    CustomerOutpostArn Endpoint/Address Endpoint/Port ParameterGroupStatus SourceCacheNodeId";

pub(super) async fn caches(aws: &Aws<'_>, config: &AwsClusters) -> Result {
    // By ARN, because the two lists of clusters overlap.
    let mut caches = BTreeMap::new();
    let with_arn = |cache: Value| (text(&cache["ARN"]).to_owned(), cache);
    for selector in selectors(config, "serverlesscache", "ServerlessCacheName") {
        let parameters = Vec::from_iter(selector.into_iter().chain([("MaxResults", "50")]));
        caches.extend(aws.query(&SERVERLESS, &parameters).await?.into_iter().map(with_arn));
    }
    for selector in selectors(config, "replicationgroup", "CacheClusterId") {
        for is_standalone in ["false", "true"] {
            let mut parameters = vec![
                ("MaxRecords", "100"),
                ("ShowCacheNodeInfo", "true"),
                ("ShowCacheClustersNotInReplicationGroups", is_standalone),
            ];
            parameters.extend(selector);
            caches.extend(aws.query(&CLUSTERS, &parameters).await?.into_iter().map(with_arn));
        }
    }
    let origins = Vec::from_iter(caches.into_iter().map(|(arn, cache)| (arn, cache_targets(aws, cache).boxed())));
    aws.refresh.add_origins(origins, concurrency(config)).await
}

/// A parameter for each ARN of this type in `clusters`. Without such an ARN, one request lists all caches of the type.
fn selectors<'a>(config: &'a AwsClusters, resource_type: &str, parameter: &'a str) -> Vec<Option<(&'a str, &'a str)>> {
    let mut selectors = Vec::new();
    for arn in &config.clusters {
        let mut resource = arn.split(':').skip(5);
        if resource.next() == Some(resource_type) {
            selectors.extend(resource.next().map(|name| Some((parameter, name))));
        }
    }
    if selectors.is_empty() { vec![None] } else { selectors }
}

async fn cache_targets(aws: &Aws<'_>, cache: Value) -> Result<Vec<Meta>> {
    let tags = aws.query(&TAGS, &[("ResourceName", text(&cache["ARN"]))]).await?;
    let is_serverless = cache["ServerlessCacheName"].is_string();
    Ok(if is_serverless { vec![serverless_target(&cache, &tags)] } else { node_targets(&cache, &tags) })
}

fn serverless_target(cache: &Value, tags: &[Value]) -> Meta {
    let mut meta = Meta::new("elasticache");
    meta.set("deployment_option", "serverless");
    meta.copy_elements("serverless_cache", cache, SERVERLESS_ELEMENTS);
    meta.copy_elements("serverless_cache_cache_usage_limit", &cache["CacheUsageLimits"], LIMIT_ELEMENTS);
    for (name, list) in [("security_group_id", "SecurityGroupIds"), ("subnet_id", "SubnetIds")] {
        for (index, id) in members(&cache[list]).enumerate() {
            meta.set(&format!("serverless_cache_{name}_{index}"), text(id));
        }
    }
    meta.set_tag_elements("serverless_cache", tags);
    meta.with_address(address(&cache["Endpoint"]))
}

fn node_targets(cluster: &Value, tags: &[Value]) -> Vec<Meta> {
    let mut meta = Meta::new("elasticache");
    meta.set("deployment_option", "node");
    meta.copy_elements("cache_cluster", cluster, CLUSTER_ELEMENTS);
    meta.copy_members(
        "cache_cluster_log_delivery_configuration",
        &cluster["LogDeliveryConfigurations"],
        LOG_DELIVERY_ELEMENTS,
    );
    meta.copy_members(
        "cache_cluster_security_group_membership",
        &cluster["SecurityGroups"],
        "id=SecurityGroupId Status",
    );
    let removed = Vec::from_iter(members(&cluster["PendingModifiedValues"]["CacheNodeIdsToRemove"]).map(text));
    meta.set("cache_cluster_pending_modified_values_cache_node_ids_to_remove", removed.join(","));
    meta.set_tag_elements("cache_cluster", tags);
    let target = |node: &Value| {
        let mut meta = meta.clone();
        meta.copy_elements("cache_cluster_node", node, NODE_ELEMENTS);
        meta.with_address(address(&node["Endpoint"]))
    };
    members(&cluster["CacheNodes"]).map(target).collect()
}

/// Empty while a cache is being created.
fn address(endpoint: &Value) -> String {
    let parts = endpoint["Address"].as_str().zip(endpoint["Port"].as_str());
    parts.map(|(host, port)| host_and_port(host, port)).unwrap_or_default()
}
