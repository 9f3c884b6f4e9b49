//! `rds_sd_configs`: the instances in clusters of Amazon RDS.

use config::discovery::AwsClusters;
use futures::FutureExt;
use serde_json::Value;

use super::aws::{Aws, QueryAction, concurrency};
use super::fields::{Meta, text};
use super::refresh::{RefreshError, Result};
use super::xml::members;

const CLUSTERS: QueryAction = QueryAction {
    service: "rds",
    version: "2014-10-31",
    name: "DescribeDBClusters",
    list: "DBClusters",
    token: "Marker",
};
const INSTANCES: QueryAction = QueryAction { name: "DescribeDBInstances", list: "DBInstances", ..CLUSTERS };
const PAGE_SIZE: (&str, &str) = ("MaxRecords", "100");

/// The elements that become labels of both clusters and instances.
const COMMON_ELEMENTS: &str = "
    ActivityStreamKinesisStreamName ActivityStreamKmsKeyId ActivityStreamMode ActivityStreamStatus AllocatedStorage
    AutoMinorVersionUpgrade AutomaticRestartTime AwsBackupRecoveryPointArn BackupRetentionPeriod CharacterSetName
    CopyTagsToSnapshot DBSystemId DatabaseInsightsMode DeletionProtection Engine EngineLifecycleSupport
    EngineVersion IAMDatabaseAuthenticationEnabled Iops KmsKeyId LatestRestorableTime MasterUsername
    MonitoringInterval MonitoringRoleArn MultiAZ NetworkType PercentProgress PerformanceInsightsEnabled
    PerformanceInsightsKMSKeyId PerformanceInsightsRetentionPeriod PreferredBackupWindow PreferredMaintenanceWindow
    PubliclyAccessible StorageEncrypted StorageEncryptionType StorageThroughput StorageType UpgradeRolloutOrder";

const CLUSTER_ELEMENTS: &str = "
    arn=DBClusterArn identifier=DBClusterIdentifier instance_class=DBClusterInstanceClass
    parameter_group=DBClusterParameterGroup resource_id=DbClusterResourceId subnet_group=DBSubnetGroup
    BacktrackConsumedChangeRecords BacktrackWindow Capacity CloneGroupId ClusterCreateTime ClusterScalabilityType
    CrossAccountClone DatabaseName EarliestBacktrackTime EarliestRestorableTime Endpoint EngineMode
    GlobalClusterIdentifier GlobalWriteForwardingRequested GlobalWriteForwardingStatus HostedZoneId
    HttpEndpointEnabled IOOptimizedNextAllowedModificationTime LocalWriteForwardingStatus Port ReaderEndpoint
    ReplicationSourceIdentifier ServerlessV2PlatformVersion Status";

const INSTANCE_ELEMENTS: &str = "
    arn=DBInstanceArn class=DBInstanceClass identifier=DBInstanceIdentifier port=DbInstancePort
    resource_id=DbiResourceId status=DBInstanceStatus subnet_group=DBSubnetGroup/DBSubnetGroupName
    ActivityStreamEngineNativeAuditFieldsIncluded ActivityStreamPolicyStatus AutomationMode AvailabilityZone
    BackupTarget CACertificateIdentifier CustomIamInstanceProfile CustomerOwnedIpEnabled DBClusterIdentifier DBName
    DedicatedLogVolume Endpoint/Address Endpoint/HostedZoneId Endpoint/Port EnhancedMonitoringResourceArn
    InstanceCreateTime IsStorageConfigUpgradeAvailable LicenseModel ListenerEndpoint/Address
    ListenerEndpoint/HostedZoneId ListenerEndpoint/Port MaxAllocatedStorage MultiTenant NcharCharacterSetName
    PromotionTier ReadReplicaSourceDBClusterIdentifier ReadReplicaSourceDBInstanceIdentifier ReplicaMode
    ResumeFullAutomationModeTime SecondaryAvailabilityZone StorageVolumeStatus TdeCredentialArn Timezone";

pub(super) async fn instances(aws: &Aws<'_>, config: &AwsClusters) -> Result {
    let mut origins = Vec::new();
    for name in &config.clusters {
        let targets = async move {
            match aws.query(&CLUSTERS, &[("DBClusterIdentifier", name), PAGE_SIZE]).await?.pop() {
                Some(cluster) => cluster_targets(aws, config, cluster).await,
                None => Err(RefreshError::Setting(format!("cluster {name:?} does not exist in region {}", aws.region))),
            }
        };
        origins.push((name.clone(), targets.boxed()));
    }
    if config.clusters.is_empty() {
        for cluster in aws.query(&CLUSTERS, &[PAGE_SIZE]).await? {
            origins.push((text(&cluster["DBClusterArn"]).to_owned(), cluster_targets(aws, config, cluster).boxed()));
        }
    }
    aws.refresh.add_origins(origins, concurrency(config)).await
}

async fn cluster_targets(aws: &Aws<'_>, config: &AwsClusters, cluster: Value) -> Result<Vec<Meta>> {
    let filters = filters(text(&cluster["DBClusterArn"]), &config.access.filters);
    let mut parameters = Vec::from_iter(filters.iter().map(|(name, value)| (name.as_str(), *value)));
    parameters.push(PAGE_SIZE);
    let mut targets = Vec::new();
    for instance in &aws.query(&INSTANCES, &parameters).await? {
        let mut meta = Meta::new("rds");
        for (prefix, element, paths) in
            [("cluster", &cluster, CLUSTER_ELEMENTS), ("instance", instance, INSTANCE_ELEMENTS)]
        {
            meta.copy_elements(prefix, element, COMMON_ELEMENTS);
            meta.copy_elements(prefix, element, paths);
            meta.set_tag_elements(prefix, members(&element["TagList"]));
        }
        let is_same = |member: &&Value| member["DBInstanceIdentifier"] == instance["DBInstanceIdentifier"];
        if let Some(member) = members(&cluster["DBClusterMembers"]).find(is_same) {
            meta.copy_elements("instance", member, "IsClusterWriter");
        }
        // An instance that is being created has no address. Relabelling can give it that of an exporter.
        let address = instance["Endpoint"]["Address"].as_str().map(|host| aws.refresh.address(host));
        targets.push(meta.with_address(address.unwrap_or_default()));
    }
    Ok(targets)
}

fn filters<'a>(cluster_arn: &'a str, configured: &'a [(String, Vec<String>)]) -> Vec<(String, &'a str)> {
    let mut parameters = vec![
        ("Filters.Filter.1.Name".to_owned(), "db-cluster-id"),
        ("Filters.Filter.1.Values.Value.1".to_owned(), cluster_arn),
    ];
    for (filter, (name, values)) in (2..).zip(configured) {
        parameters.push((format!("Filters.Filter.{filter}.Name"), name));
        parameters.extend(
            (1..).zip(values).map(|(at, value)| (format!("Filters.Filter.{filter}.Values.Value.{at}"), value.as_str())),
        );
    }
    parameters
}
