//! Tests Consul, Docker, DNS and EC2 against servers that replay recorded responses.

mod provider_sessions;
mod providers;
mod rest;
mod servers;
mod zookeeper;

use std::path::{Path, PathBuf};
use std::time::Duration;

use config::Defaults;
use model::Labels;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::{ConsulEnvironment, Dependencies, Discovery, DiscoveryDelays, DnsServers, TargetGroups};
use servers::{Http, play_dns};

/// Dependencies with short delays.
pub(crate) fn quick() -> Dependencies {
    let delays = DiscoveryDelays {
        change_interval_min: Duration::from_millis(50),
        kubernetes_retry_min: Duration::from_millis(20),
        kubernetes_retry_max: Duration::from_secs(1),
        zone_timeout: Duration::from_secs(1),
        consul_retry: Duration::from_secs(1),
        rest_retry_min: Duration::from_millis(1),
        refresh_retry_min: Duration::from_secs(1),
        ..DiscoveryDelays::default()
    };
    Dependencies { delays, ..Dependencies::default() }
}

/// A folder with made-up keys and certificates.
fn keys() -> PathBuf {
    harness::checkout().join("fuzz/corpus/cloud_login_keys")
}

/// Starts an entry of `<mechanism>_sd_configs`. `{address}` in it is the server.
pub(crate) fn start(mechanism: &str, sd_config: &Value, address: &str, dependencies: &Dependencies) -> Discovery {
    let sd_config = sd_config.to_string().replace("{address}", address).replace("{keys}", keys().to_str().unwrap());
    let yaml = format!("scrape_configs: [{{job_name: j, {mechanism}_sd_configs: [{sd_config}]}}]");
    let parsed = config::parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap();
    Discovery::start(&parsed.scrape_configs[0].service_discoveries, dependencies).unwrap()
}

pub(crate) fn targets(known: &TargetGroups) -> Vec<Labels> {
    let mut targets: Vec<Labels> = known.groups.iter().flat_map(|group| group.targets.clone()).collect();
    targets.sort();
    targets
}

pub(crate) async fn wait_for(
    known: &mut watch::Receiver<TargetGroups>,
    what: &str,
    is_right: impl Fn(&TargetGroups) -> bool,
) {
    let is_over = tokio::time::timeout(Duration::from_secs(30), known.wait_for(|known| is_right(known))).await.is_err();
    assert!(!is_over, "{what}: found {:#?}", targets(&known.borrow()));
}

/// The recorded responses of a real server, if they exist.
pub(crate) fn recorded(mechanism: &str) -> Option<PathBuf> {
    Some(harness::conformance::path("discovery")?.join(mechanism))
}

pub(crate) fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Targets as they are recorded.
pub(crate) fn expected(targets: &Value) -> Vec<Labels> {
    let labels = |target: &Value| {
        let pairs = target.as_object().unwrap().iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap()));
        Labels::from_pairs(pairs).unwrap()
    };
    let mut all: Vec<Labels> = targets.as_array().unwrap().iter().map(labels).collect();
    all.sort();
    all
}

pub(crate) async fn check_case(discovery: &Discovery, case: &Value, what: &str) {
    let mut known = discovery.known();
    wait_for(&mut known, what, |known| known.is_complete).await;
    let found = targets(&known.borrow());
    let expected = expected(&case["targets"]);
    let missing: Vec<&Labels> = expected.iter().filter(|target| !found.contains(target)).collect();
    let other: Vec<&Labels> = found.iter().filter(|target| !expected.contains(target)).collect();
    assert_eq!(found.len(), expected.len(), "{what}\nmissing: {missing:#?}\nother: {other:#?}");
    assert!(found == expected, "{what}\nmissing: {missing:#?}\nother: {other:#?}");
}

/// The recorded cases of a mechanism.
pub(crate) fn cases(mechanism: &str) -> Vec<(String, Value)> {
    let Some(folder) = recorded(mechanism) else { return Vec::new() };
    let files = std::fs::read_dir(folder.join("cases")).unwrap().map(|entry| entry.unwrap().path());
    let cases: Vec<(String, Value)> = files.map(|path| (format!("{path:?}"), read_json(&path))).collect();
    println!("{} cases", cases.len());
    assert!(!cases.is_empty());
    cases
}

#[tokio::test]
async fn consul_has_the_targets_of_prometheus() {
    for (name, case) in cases("consul") {
        let server = Http::start(case["exchanges"].as_array().unwrap().clone()).await;
        let discovery = start("consul", &case["sd_config"], &server.address, &Dependencies::default());
        check_case(&discovery, &case, &name).await;
        for (header, value) in case["request_headers"].as_object().into_iter().flatten() {
            let line = format!("{header}: {}", value.as_str().unwrap()).to_lowercase();
            assert!(server.heads().iter().all(|head| head.to_lowercase().contains(&line)), "{name}: {line}");
        }
    }
}

#[tokio::test]
async fn consul_is_asked_with_the_token_and_namespace_of_the_environment() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("consul.sock");
    let instances = json!([{"Node": {"Address": "10.0.0.1"}, "Service": {"Port": 80}}]);
    let request = "GET /v1/health/service/web?dc=a&ns=shop&stale=";
    let server =
        Http::at_socket(&socket, vec![json!({"request": request, "status": 200, "headers": {}, "body": instances})]);
    let consul = ConsulEnvironment::read(&|name| match name {
        "CONSUL_HTTP_TOKEN" => Some("made-up".to_owned()),
        "CONSUL_NAMESPACE" => Some("shop".to_owned()),
        _ => None,
    });
    let sd_config = json!({"server": "unix://{address}", "datacenter": "a", "services": ["web"]});
    let discovery = start("consul", &sd_config, socket.to_str().unwrap(), &Dependencies { consul, ..quick() });
    wait_for(&mut discovery.known(), "the instance", |known| targets(known).len() == 1).await;
    assert!(server.heads()[0].contains("X-Consul-Token: made-up"));
}

#[tokio::test]
async fn docker_has_the_targets_of_prometheus() {
    for (name, case) in cases("docker") {
        let server = Http::start(case["exchanges"].as_array().unwrap().clone()).await;
        let address = format!("tcp://{}", server.address);
        let mechanism = case["mechanism"].as_str().unwrap();
        let discovery = start(mechanism, &case["sd_config"], &address, &Dependencies::default());
        check_case(&discovery, &case, &name).await;
    }
}

#[tokio::test]
async fn docker_is_reached_by_its_socket() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("docker.sock");
    let containers = json!([{
        "Id": "1", "Names": ["/a"], "Ports": [{"PrivatePort": 80, "Type": "tcp"}],
        "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.2"}}},
    }]);
    let exchange = |request: &str, body: Value| json!({"request": request, "status": 200, "headers": {}, "body": body});
    let exchanges = vec![
        exchange("GET /_ping", json!("OK")),
        exchange("GET /containers/json", containers),
        exchange("GET /networks", json!([])),
    ];
    let _server = Http::at_socket(&socket, exchanges);
    let host = json!({"host": format!("unix://{}", socket.display())});
    let discovery = start("docker", &host, "", &Dependencies::default());
    wait_for(&mut discovery.known(), "by socket", |known| {
        known.is_complete && targets(known)[0].get("__address__") == Some("172.17.0.2:80")
    })
    .await;
}

#[tokio::test]
async fn dns_has_the_targets_of_prometheus() {
    for (name, case) in cases("dns") {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("resolv.conf");
        std::fs::write(&file, case["resolv_conf"].as_str().unwrap()).unwrap();
        let server = play_dns(case["questions"].as_array().unwrap()).await;
        let dependencies = Dependencies { dns: DnsServers { file, port: server.port }, ..Dependencies::default() };
        let discovery = start("dns", &case["sd_config"], "", &dependencies);
        check_case(&discovery, &case, &name).await;
    }
}

const ZONES: &str = "<DescribeAvailabilityZonesResponse><availabilityZoneInfo><item><zoneName>eu-test-1a</zoneName>\
    <zoneId>eut1-az2</zoneId></item></availabilityZoneInfo></DescribeAvailabilityZonesResponse>";

const INSTANCES: [&str; 2] = [
    "<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><reservationSet><item>\
    <ownerId>42</ownerId><instancesSet><item><instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceState>\
    <code>16</code><name>running</name></instanceState><dnsName/><instanceType>t2.micro</instanceType><placement>\
    <availabilityZone>eu-test-1a</availabilityZone></placement><privateIpAddress>10.0.0.1</privateIpAddress>\
    <vpcId>vpc-1</vpcId><subnetId>subnet-1</subnetId><networkInterfaceSet><item><subnetId>subnet-1</subnetId>\
    <attachment><deviceIndex>1</deviceIndex></attachment><ipv6AddressesSet><item><ipv6Address>2001:db8::1</ipv6Address>\
    <isPrimaryIpv6>true</isPrimaryIpv6></item></ipv6AddressesSet></item></networkInterfaceSet><tagSet><item>\
    <key>my tag</key><value>a &amp; b</value></item></tagSet></item><item><instanceId>i-no-address</instanceId></item>\
    </instancesSet></item></reservationSet><nextToken>page 2</nextToken></DescribeInstancesResponse>",
    "<DescribeInstancesResponse><reservationSet><item><instancesSet><item><instanceId>i-2</instanceId>\
    <privateIpAddress>10.0.0.2</privateIpAddress></item></instancesSet></item></reservationSet>\
    </DescribeInstancesResponse>",
];

#[tokio::test]
async fn instances_of_ec2_become_targets() {
    let response = |action: &str, page: &str, body: &str| json!({"request": "POST /", "contains": [action, page], "status": 200, "headers": {}, "body": body});
    let server = Http::start(vec![
        response("DescribeAvailabilityZones", "", ZONES),
        response("DescribeInstances", "NextToken=page%202", INSTANCES[1]),
        response("DescribeInstances", "Filter.1.Name=tag%3Aa&Filter.1.Value.1=b", INSTANCES[0]),
    ])
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[p]\naws_access_key_id = of-p\naws_secret_access_key = s\naws_session_token = t").unwrap();
    let aws = cloud_login::aws::AwsEnvironment::read(&|name| match name {
        "AWS_EC2_METADATA_DISABLED" => Some("true".to_owned()),
        "AWS_REGION" => Some("eu-test-1".to_owned()),
        "AWS_SHARED_CREDENTIALS_FILE" => file.path().to_str().map(str::to_owned),
        _ => None,
    });
    let dependencies = Dependencies { aws: Some(aws), ..Dependencies::default() };
    let sd_config = json!({
        "endpoint": "http://{address}", "profile": "p", "port": 9100, "filters": [{"name": "tag:a", "values": ["b"]}],
    });
    let discovery = start("ec2", &sd_config, &server.address, &dependencies);
    let mut known = discovery.known();
    wait_for(&mut known, "ec2", |known| known.is_complete).await;
    let first = json!({
        "__address__": "10.0.0.1:9100", "__meta_ec2_ami": "ami-1", "__meta_ec2_availability_zone": "eu-test-1a",
        "__meta_ec2_availability_zone_id": "eut1-az2", "__meta_ec2_default_ipv6_address": "2001:db8::1",
        "__meta_ec2_instance_id": "i-1", "__meta_ec2_instance_state": "running", "__meta_ec2_instance_type": "t2.micro",
        "__meta_ec2_ipv6_addresses": ",2001:db8::1,", "__meta_ec2_owner_id": "42",
        "__meta_ec2_primary_ipv6_addresses": ",,2001:db8::1,", "__meta_ec2_primary_subnet_id": "subnet-1",
        "__meta_ec2_private_ip": "10.0.0.1", "__meta_ec2_region": "eu-test-1", "__meta_ec2_subnet_id": ",subnet-1,",
        "__meta_ec2_tag_my_tag": "a & b", "__meta_ec2_vpc_id": "vpc-1",
    });
    let second = json!({
        "__address__": "10.0.0.2:9100", "__meta_ec2_instance_id": "i-2", "__meta_ec2_private_ip": "10.0.0.2",
        "__meta_ec2_region": "eu-test-1",
    });
    assert_eq!(targets(&known.borrow()), expected(&json!([first, second])));
    let mut of_aws = sd_config;
    of_aws["role"] = json!("ec2");
    check_case(&start("aws", &of_aws, &server.address, &dependencies), &json!({"targets": [first, second]}), "aws")
        .await;
    for head in server.heads() {
        assert!(head.contains("Credential=of-p/") && head.contains("/eu-test-1/ec2/aws4_request"), "{head}");
        assert!(head.to_lowercase().contains("x-amz-security-token: t"), "{head}");
    }
}

#[tokio::test]
async fn a_failed_refresh_is_counted_and_a_problem_while_its_job_exists() {
    let dependencies = Dependencies { config: "j".to_owned(), ..Dependencies::default() };
    // Nothing listens there.
    let discovery = start("http", &json!({ "url": "http://{address}/" }), "127.0.0.1:1", &dependencies);
    wait_for(&mut discovery.known(), "an attempt", |known| known.is_complete).await;
    assert_eq!(dependencies.metrics.refresh_failures("http", "j").get(), 1);
    let problems = dependencies.shared.problems.current();
    assert!(problems[0].description.starts_with("Discovery of http_sd_configs of \"j\" fails: Get "), "{problems:?}");
    assert_eq!(discovery.errors(), [problems[0].description.clone()]);
    assert!(Discovery::start(&[], &dependencies).unwrap().errors().is_empty(), "of another job");
    let of_other = Dependencies { config: "k".to_owned(), ..dependencies.clone() };
    let other = start("http", &json!({ "url": "http://{address}/" }), "127.0.0.1:1", &of_other);
    assert_eq!(other.errors(), [problems[0].description.replace("\"j\"", "\"k\"")], "names only its own job");
    assert_eq!(dependencies.shared.problems.current().len(), 2);
    drop((discovery, other));
    while !dependencies.shared.problems.current().is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn http_discovery_waits_as_long_as_the_server_asks() {
    let rejection = json!({"request": "GET /", "status": 429, "headers": {"Retry-After": "2"}, "once": true});
    let headers = json!({"Content-Type": "application/json"});
    let response = json!({"request": "GET /", "status": 200, "headers": headers, "body": [{"targets": ["a:1"]}]});
    let server = Http::start(vec![rejection, response]).await;
    let began = tokio::time::Instant::now();
    let discovery = start("http", &json!({"url": "http://{address}/"}), &server.address, &quick());
    wait_for(&mut discovery.known(), "targets", |known| !known.groups.is_empty()).await;
    assert!(began.elapsed() >= Duration::from_secs(2));
    assert_eq!(server.heads().len(), 2);
}
