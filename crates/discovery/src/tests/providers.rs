//! Providers against mocks. The targets in their files are those that Prometheus 3.14 finds at the same mocks, as
//! `tools/tests/record-discovery.py` has recorded them. Fixed endpoints are reached through the mock as a proxy.

use config::discovery::KeystoneLogin;
use serde_json::{Value, json};

use super::rest::{Mock, often};
use super::servers::Http;
use super::{check_case, start, targets, wait_for};

const CASES: [&str; 32] = [
    "digitalocean-databases",
    "digitalocean-droplets",
    "ecs",
    "elasticache",
    "elasticache-clusters",
    "hetzner-hcloud",
    "hetzner-robot",
    "ionos",
    "kuma",
    "lightsail",
    "linode",
    "marathon",
    "msk",
    "msk-clusters",
    "oci",
    "oci-instance",
    "openstack-hypervisor",
    "openstack-instance",
    "openstack-loadbalancer",
    "outscale",
    "ovhcloud-dedicated",
    "ovhcloud-vps",
    "puppetdb",
    "rds",
    "rds-clusters",
    "scaleway-baremetal",
    "scaleway-instance",
    "stackit",
    "triton-cn",
    "triton-container",
    "uyuni",
    "vultr",
];

/// The links to further pages name a port at which nothing listens.
#[tokio::test]
async fn providers_have_the_targets_of_prometheus_also_after_a_rate_limit() {
    for name in CASES {
        let mock = Mock::start(name, &[]).await;
        assert!(!mock.case["targets"].as_array().unwrap().is_empty(), "{name}");
        mock.server.prefer(mock.changed("", json!({"status": 429, "once": true})));
        let discovery = mock.discover(json!({}));
        wait_for(&mut discovery.known(), name, |known| known.is_complete).await;
        check_case(&discovery, &mock.case, &format!("{name} {}", mock.problem())).await;
    }
}

/// The first exchange of each case is a later page, if the API has pages.
#[tokio::test]
async fn an_error_on_a_later_page_keeps_the_targets() {
    for name in CASES {
        let mock = Mock::start(name, &[]).await;
        let discovery = mock.discover(often());
        check_case(&discovery, &mock.case, name).await;
        mock.server.prefer(mock.changed("", json!({"body": {"error": "of a proxy"}})));
        mock.until("a problem", || !mock.problem().is_empty()).await;
        mock.server.prefer(mock.changed("", json!({"status": 503})));
        mock.until("another problem", || mock.problem().contains("status 503")).await;
        assert!(!mock.problem().contains("made-up"), "{}", mock.problem());
        check_case(&discovery, &mock.case, name).await;
    }
}

#[tokio::test]
async fn a_redirect_takes_no_credentials_to_another_server() {
    let other = Http::start(Vec::new()).await;
    let redirect = json!({"status": 307, "headers": {"Location": format!("http://{}/", other.address)}});
    for name in ["lightsail", "msk", "openstack-instance", "ovhcloud-vps", "scaleway-instance", "uyuni"] {
        let mock = Mock::start(name, &[]).await;
        mock.server.prefer(mock.changed("", redirect.clone()));
        let _discovery = mock.discover(json!({}));
        mock.until("a problem", || mock.problem().contains("status 307")).await;
    }
    assert!(other.heads().is_empty());
}

#[tokio::test]
async fn openstack_uses_the_login_of_the_environment_and_renews_an_expired_token() {
    let mut mock = Mock::start("openstack-instance", &[]).await;
    mock.dependencies.openstack = KeystoneLogin::read(&|name| match name {
        "OS_AUTH_URL" => Some(format!("http://{}", mock.server.address)),
        _ => mock.case["sd_config"][name[3..].to_lowercase()].as_str().map(str::to_owned),
    });
    mock.server.prefer(mock.changed("", json!({"status": 401, "once": true})));
    check_case(&mock.discover(json!({"identity_endpoint": "", "password": "other"})), &mock.case, "openstack").await;
    assert_eq!(mock.requests("auth/tokens"), 2);
}

#[tokio::test]
async fn aws_has_the_roles_of_its_services_and_waits_while_it_is_throttled() {
    for role in ["ecs", "elasticache", "lightsail", "msk", "rds"] {
        let mut mock = Mock::start(role, &[]).await;
        mock.case["sd_config"]["role"] = json!(role);
        let throttled = json!({"status": 400, "body": {"__type": "ThrottlingException"}, "once": true});
        mock.server.prefer(mock.changed("", throttled));
        let discovery = start("aws", &mock.case["sd_config"], &mock.server.address, &mock.dependencies);
        check_case(&discovery, &mock.case, role).await;
    }
}

#[tokio::test]
async fn a_circle_of_pages_fails_at_once() {
    for (name, body) in [
        ("vultr", json!({"instances": [], "meta": {"links": {"next": "bmV4dA=="}}})),
        ("outscale", json!({"Vms": [], "NextPageToken": "Mg=="})),
        ("msk", json!({"clusterInfoList": [], "nextToken": "a/b="})),
        ("lightsail", json!({"instances": [], "nextPageToken": "2"})),
    ] {
        let mock = Mock::start(name, &[]).await;
        mock.server.prefer(mock.changed("", json!({"body": body})));
        let _discovery = mock.discover(json!({}));
        mock.until("a problem", || mock.problem().contains("already read")).await;
    }
}

#[tokio::test]
async fn an_empty_page_of_openstack_is_the_last() {
    let mock = Mock::start("openstack-instance", &[]).await;
    let body = json!({"servers": [], "servers_links": [{"rel": "next", "href": "/?all_tenants=true&marker=m"}]});
    mock.server.prefer(mock.changed("", json!({"body": body})));
    let discovery = mock.discover(json!({}));
    wait_for(&mut discovery.known(), "the first page", |known| targets(known).len() == 2).await;
}

/// The key expires after the first server, which must not become the only target.
#[tokio::test]
async fn a_key_of_ovhcloud_that_expires_fails_the_running_refresh() {
    let mock = Mock::start("ovhcloud-vps", &[]).await;
    for request in ["GET /1.0/vps", "GET /1.0/vps/b"] {
        mock.server.prefer(json!({"request": request, "status": 403, "body": "expired"}));
    }
    mock.server.prefer(json!({"request": "GET /1.0/vps", "status": 200, "body": ["a", "b"], "once": true}));
    let discovery = mock.discover(json!({}));
    wait_for(&mut discovery.known(), "no target", |known| known.is_complete && targets(known).is_empty()).await;
    assert!(mock.problem().contains("status 403"), "{}", mock.problem());
}

/// Prometheus reads only the first.
#[tokio::test]
async fn all_pages_of_lightsail_are_read() {
    let mock = Mock::start("lightsail", &[]).await;
    let first = json!({"instances": [{"privateIpAddress": "10.9.9.9"}], "nextPageToken": "2"});
    mock.server.prefer(mock.changed("", json!({"body": first})));
    mock.server.prefer(mock.changed("", json!({"contains": [r#""pageToken":"2""#]})));
    let discovery = mock.discover(json!({}));
    wait_for(&mut discovery.known(), "both pages", |known| targets(known).len() == 3).await;
}

#[tokio::test]
async fn scaleway_reads_its_key_from_a_file() {
    let mock = Mock::start("scaleway-baremetal", &[]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, mock.case["sd_config"]["secret_key"].as_str().unwrap()).unwrap();
    check_case(&mock.discover(json!({"secret_key": Value::Null, "secret_key_file": file.path()})), &mock.case, "file")
        .await;
}

#[tokio::test]
async fn settings_that_cannot_work_load_and_are_named() {
    for (name, settings, expected) in [
        ("puppetdb", json!({"authorization": {"credentials_ref": "r"}}), "secrets by reference"),
        ("ovhcloud-vps", json!({"endpoint": "mars"}), "endpoint \"mars\" is no URL"),
        ("openstack-instance", json!({"identity_endpoint": ""}), "OS_AUTH_URL"),
        ("openstack-instance", json!({"identity_endpoint": "http://{address}/v2.0"}), "only the Identity API v3"),
        ("openstack-instance", json!({"domain_name": ""}), "need domain_id or domain_name"),
        ("openstack-instance", json!({"region": "mars"}), "no public endpoint for network in region \"mars\""),
    ] {
        let mock = Mock::start(name, &[]).await;
        let _discovery = mock.discover(settings);
        mock.until(expected, || mock.problem().contains(expected)).await;
    }
}

#[tokio::test]
async fn a_refresh_interval_of_zero_is_the_default() {
    let mock = Mock::start("puppetdb", &[]).await;
    check_case(&mock.discover(json!({"refresh_interval": "0s"})), &mock.case, "puppetdb").await;
    assert_eq!(mock.requests("pdb/query"), 1);
}

#[tokio::test]
async fn responses_count_in_the_budget() {
    let mut mock = Mock::start("puppetdb", &[]).await;
    mock.dependencies.budget = limits::Budget::new(limits::MemoryPurpose::Discovery, 100_000);
    mock.server.prefer(mock.changed("", json!({"body": [{"unused": vec![json!({"a": 0}); 200]}]})));
    let _discovery = mock.discover(json!({}));
    mock.until("a problem", || mock.problem().contains("--memory.limit")).await;
}

/// Only one of the two large responses fits into the budget.
#[tokio::test]
async fn unused_fields_of_ecs_do_not_fill_the_budget() {
    let mut mock = Mock::start("ecs", &[]).await;
    mock.dependencies.budget = limits::Budget::new(limits::MemoryPurpose::Discovery, 1_000_000);
    for (key, field) in [("tasks", "containers"), ("services", "events")] {
        let mut exchanges = mock.case["exchanges"].as_array().unwrap().iter();
        let mut exchange = exchanges.find(|one| one["body"][key].is_array()).unwrap().clone();
        exchange["body"][key][0][field] = json!(vec![json!({"a": 0}); 1000]);
        mock.server.prefer(exchange);
    }
    check_case(&mock.discover(json!({})), &mock.case, "ecs").await;
}

#[tokio::test]
async fn the_secrets_of_providers_are_not_printed() {
    let without_secret = ["oci-instance", "triton-cn", "triton-container"];
    for name in CASES.into_iter().filter(|name| !without_secret.contains(name)) {
        let mock = Mock::start(name, &[]).await;
        let key = format!("{}_sd_configs", name.split('-').next().unwrap());
        let text = json!({"scrape_configs": [{"job_name": "j", key: [mock.case["sd_config"]]}]}).to_string();
        let parsed =
            config::parse(&text.replace("{address}", "a"), "", &config::Defaults::default(), &|_| None).unwrap();
        let has_secret = |text: &str| text.contains("made-up") || text.contains("5ec2e700");
        assert!(
            has_secret(&text) && !has_secret(&format!("{} {:?}", parsed.to_yaml(), parsed.scrape_configs)),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_missing_or_failing_cluster_of_ecs_is_reported_and_hides_no_other() {
    let other = |status| json!({"clusterName": "other", "clusterArn": "arn:cluster/other", "status": status});
    let missing = r#"cluster "other" does not exist in region eu-west-1"#;
    for (described, expected) in
        [(None, missing), (Some(other("INACTIVE")), missing), (Some(other("ACTIVE")), "arn:cluster/other: ")]
    {
        let mock = Mock::start("ecs", &[]).await;
        let mut exchanges = mock.case["exchanges"].as_array().unwrap().iter();
        let mut exchange = exchanges.find(|one| one["body"]["clusters"].is_array()).unwrap().clone();
        exchange["contains"] = json!([r#""clusters":["#]);
        exchange["body"]["clusters"].as_array_mut().unwrap().extend(described);
        mock.server.prefer(exchange);
        mock.server.prefer(mock.changed("", json!({"contains": ["arn:cluster/other"], "status": 400})));
        check_case(&mock.discover(json!({"clusters": ["shop", "other"]})), &mock.case, expected).await;
        let _discovery = mock.discover(json!({"clusters": ["arn:cluster/shop", "other"]}));
        mock.until(expected, || mock.problem().contains(expected) && !mock.problem().contains("more)")).await;
    }
}

#[tokio::test]
async fn a_list_that_ignores_the_page_ends_although_its_items_change() {
    let mock = Mock::start("digitalocean-databases", &[]).await;
    for (page, status) in [("page=2", "creating"), ("page=3", "online")] {
        let databases = ["d1", "new"].map(|id| json!({"id": id, "status": status}));
        mock.server.prefer(mock.changed(page, json!({"body": {"databases": databases}})));
    }
    let discovery = mock.discover(json!({}));
    wait_for(&mut discovery.known(), "the refresh", |known| known.is_complete).await;
    assert_eq!((mock.requests("databases"), targets(&discovery.known().borrow()).len()), (3, 2));
}
