//! `ecs_sd_configs`: tasks of Amazon ECS, with their services and their machines of EC2.

use std::collections::{BTreeSet, HashMap};

use config::discovery::AwsClusters;
use futures::{FutureExt, StreamExt, TryStreamExt};
use serde_json::{Value, json};

use super::aws::{Aws, AwsService, concurrency};
use super::fields::{Index, Meta, find, text};
use super::refresh::Result;
use crate::ec2::response::{Instance, Instances, Interfaces};

const ECS: AwsService = AwsService {
    name: "ecs",
    target: "AmazonEC2ContainerServiceV20141113",
    request_token: "nextToken",
    response_token: "nextToken",
};

pub(super) async fn tasks(aws: &Aws<'_>, config: &AwsClusters) -> Result {
    let api = Api { aws, concurrency: concurrency(config) };
    let mut names = config.clusters.clone();
    if names.is_empty() {
        names = distinct(&aws.list(&ECS, "ListClusters", json!({"maxResults": 100}), "clusterArns").await?, text);
    }
    let mut clusters = api.describe("DescribeClusters", &json!({"include": ["TAGS"]}), "clusters", &names).await?;
    // The response has status 200 even if a cluster is unknown, or was deleted.
    clusters.retain(|cluster| cluster["status"] != "INACTIVE");
    for name in &config.clusters {
        if !clusters.iter().any(|cluster| cluster["clusterName"] == *name || cluster["clusterArn"] == *name) {
            aws.refresh.listing.lock().report(format!("cluster {name:?} does not exist in region {}", aws.region));
        }
    }
    for cluster in &clusters {
        let result = add_tasks(&api, cluster).await;
        aws.refresh.finish_origin(text(&cluster["clusterArn"]).to_owned(), result)?;
    }
    Ok(())
}

async fn add_tasks(api: &Api<'_>, cluster: &Value) -> Result {
    let aws = api.aws;
    let input = json!({"cluster": cluster["clusterArn"], "maxResults": 100});
    let arns = distinct(&aws.list(&ECS, "ListTasks", input, "taskArns").await?, text);
    let scope = json!({"cluster": cluster["clusterArn"], "include": ["TAGS"]});
    let tasks = api.describe("DescribeTasks", &scope, "tasks", &arns).await?;
    let related = api.related(&scope, &tasks).await?;
    for task in &tasks {
        let mut meta = Meta::new("ecs");
        meta.set("region", &aws.region);
        meta.copy(cluster, &[("cluster", "/clusterName"), ("cluster_arn", "/clusterArn")]);
        meta.set_tags("tag_cluster", &cluster["tags"]);
        related.add_task(&mut meta, task);
        let host = related.add_network(&mut meta, task);
        if !host.is_empty() {
            meta.set("ip_address", host);
            aws.refresh.add(meta, aws.refresh.address(host))?;
        }
    }
    Ok(())
}

struct Api<'a> {
    aws: &'a Aws<'a>,
    concurrency: usize,
}

/// What the tasks of a cluster refer to.
struct Related {
    services: Index,
    container_instances: Index,
    ec2_instances: HashMap<String, Instance>,
    /// Public IP addresses by the ID of their network interface.
    public_ips: HashMap<String, String>,
}

impl Api<'_> {
    /// `key` is the field of the names in a request, and of the items in its response.
    async fn describe(&self, action: &str, scope: &Value, key: &str, names: &[String]) -> Result<Vec<Value>> {
        let names_max = if key == "services" { 10 } else { 100 };
        let mut requests = Vec::new();
        for names in names.chunks(names_max) {
            let mut input = scope.clone();
            input[key] = json!(names);
            requests.push(self.aws.list(&ECS, action, input, key));
        }
        futures::stream::iter(requests).buffered(self.concurrency).try_concat().boxed().await
    }

    async fn related(&self, scope: &Value, tasks: &[Value]) -> Result<Related> {
        let mut services = self.describe("DescribeServices", scope, "services", &distinct(tasks, service_name)).await?;
        services.retain(|service| service["status"] != "INACTIVE");
        let arns = distinct(tasks, |task| text(&task["containerInstanceArn"]));
        let hosts = self.describe("DescribeContainerInstances", scope, "containerInstances", &arns).await?;
        let ids = distinct(&hosts, |host| text(&host["ec2InstanceId"]));
        let machines: Vec<Instances> = self.aws.describe_ec2("DescribeInstances", "instance-id", &ids).await?;
        let ids = distinct(tasks, |task| interface_detail(task, "networkInterfaceId"));
        let interfaces: Vec<Interfaces> =
            self.aws.describe_ec2("DescribeNetworkInterfaces", "network-interface-id", &ids).await?;
        let machines =
            machines.into_iter().flat_map(|all| all.reservation_set.item).flat_map(|of| of.instances_set.item);
        let interfaces = interfaces.into_iter().flat_map(|all| all.network_interface_set.item);
        Ok(Related {
            services: Index::new(services, "/serviceName"),
            container_instances: Index::new(hosts, "/containerInstanceArn"),
            ec2_instances: machines.map(|machine| (machine.instance_id.clone(), machine)).collect(),
            public_ips: interfaces.map(|one| (one.network_interface_id, one.association.public_ip)).collect(),
        })
    }
}

impl Related {
    fn add_task(&self, meta: &mut Meta, task: &Value) {
        meta.copy(
            task,
            &[
                ("task_group", "/group"),
                ("task_arn", "/taskArn"),
                ("task_definition", "/taskDefinitionArn"),
                ("launch_type", "/launchType"),
                ("availability_zone", "/availabilityZone"),
                ("desired_status", "/desiredStatus"),
                ("last_status", "/lastStatus"),
                ("health_status", "/healthStatus"),
                ("container_instance_arn", "/containerInstanceArn"),
                ("platform_family", "/platformFamily"),
                ("platform_version", "/platformVersion"),
            ],
        );
        meta.set_tags("tag_task", &task["tags"]);
        let service = self.services.get(service_name(task));
        meta.copy(
            service,
            &[("service", "/serviceName"), ("service_arn", "/serviceArn"), ("service_status", "/status")],
        );
        meta.set_tags("tag_service", &service["tags"]);
    }

    /// Returns the address of the task's own interface, or else of its machine.
    fn add_network<'a>(&'a self, meta: &mut Meta, task: &'a Value) -> &'a str {
        let id = text(&self.container_instances.get(text(&task["containerInstanceArn"]))["ec2InstanceId"]);
        meta.set("ec2_instance_id", id);
        if let Some(machine) = self.ec2_instances.get(id) {
            meta.set("ec2_instance_type", &machine.instance_type);
            meta.set("ec2_instance_private_ip", &machine.private_ip_address);
            meta.set("ec2_instance_public_ip", &machine.public_ip_address);
            for tag in &machine.tag_set.item {
                meta.set(&format!("tag_ec2_{}", tag.key), &tag.value);
            }
            if interface(task).is_null() {
                meta.set("network_mode", "bridge");
                meta.set("subnet_id", &machine.subnet_id);
                meta.set("public_ip", &machine.public_ip_address);
                return &machine.private_ip_address;
            }
        }
        meta.set("network_mode", "awsvpc");
        meta.set("subnet_id", interface_detail(task, "subnetId"));
        if let Some(public_ip) = self.public_ips.get(interface_detail(task, "networkInterfaceId")) {
            meta.set("public_ip", public_ip);
        }
        interface_detail(task, "privateIPv4Address")
    }
}

/// The values of a field that are not empty, each once.
fn distinct(items: &[Value], field: fn(&Value) -> &str) -> Vec<String> {
    let values = BTreeSet::from_iter(items.iter().map(field).filter(|value| !value.is_empty()));
    values.into_iter().map(str::to_owned).collect()
}

fn service_name(task: &Value) -> &str {
    text(&task["group"]).strip_prefix("service:").unwrap_or_default()
}

fn interface(task: &Value) -> &Value {
    find(&task["attachments"], "type", "ElasticNetworkInterface")
}

fn interface_detail<'a>(task: &'a Value, name: &str) -> &'a str {
    text(&find(&interface(task)["details"], "name", name)["value"])
}
