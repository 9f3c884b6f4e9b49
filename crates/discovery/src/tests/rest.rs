//! Nomad, Eureka, GCE and Azure against mocks. The files in `rest/` have the configuration, the responses and the
//! expected targets. One server on loopback stands for the API and for the source of tokens.

use std::time::Duration;

use serde_json::{Value, json};

use super::servers::Http;
use super::{check_case, quick, start, targets, wait_for};
use crate::{Dependencies, Discovery};

pub(super) struct Mock {
    mechanism: &'static str,
    pub(super) case: Value,
    pub(super) server: Http,
    pub(super) dependencies: Dependencies,
}

impl Mock {
    /// `name` is a mechanism, or `mechanism-role`.
    pub(super) async fn start(name: &'static str, variables: &[(&str, &str)]) -> Mock {
        let mechanism = name.split('-').next().unwrap();
        let case = super::read_json(&harness::checkout().join(format!("crates/discovery/src/tests/rest/{name}.json")));
        let server = Http::start(case["exchanges"].as_array().unwrap().clone()).await;
        let address = &server.address;
        let logins = cloud_login::LoginEnvironment::read(&|name| match name {
            "AZURE_AUTHORITY_HOST" | "AZURE_RESOURCE_MANAGER_ENDPOINT" => Some(format!("http://{address}/")),
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE" => Some(format!("http://{address}/compute/v1/")),
            "GCE_METADATA_HOST" => Some(address.clone()),
            "OCI_METADATA_BASE_URL" => Some(format!("http://{address}/opc/v2")),
            "IDENTITY_ENDPOINT" => Some(format!("http://{address}/identity")),
            _ => variables.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned()),
        });
        Mock {
            mechanism,
            case,
            server,
            dependencies: Dependencies { logins, aws: Some(cloud_login::aws::AwsEnvironment::default()), ..quick() },
        }
    }

    /// `settings` replace those of the case.
    pub(super) fn discover(&self, settings: Value) -> Discovery {
        let mut sd_config = self.case["sd_config"].clone();
        sd_config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        start(self.mechanism, &sd_config, &self.server.address, &self.dependencies)
    }

    /// The first exchange whose request contains `part`, with other fields.
    pub(super) fn changed(&self, part: &str, fields: Value) -> Value {
        let mut exchanges = self.case["exchanges"].as_array().unwrap().iter();
        let mut exchange = exchanges.find(|one| one["request"].as_str().unwrap().contains(part)).unwrap().clone();
        exchange.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        exchange
    }

    pub(super) fn requests(&self, part: &str) -> usize {
        self.server.heads().iter().filter(|head| head.lines().next().unwrap().contains(part)).count()
    }

    pub(super) fn problem(&self) -> String {
        self.dependencies.shared.problems.current().pop().map(|problem| problem.description).unwrap_or_default()
    }

    pub(super) async fn until(&self, what: &str, is_reached: impl Fn() -> bool) {
        let wait = async {
            while !is_reached() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let is_over = tokio::time::timeout(Duration::from_secs(30), wait).await.is_err();
        assert!(!is_over, "{}: {what}; the problem is {:?}", self.mechanism, self.problem());
    }
}

pub(super) fn often() -> Value {
    json!({"refresh_interval": "5ms"})
}

#[tokio::test]
async fn all_pages_become_targets_with_the_labels_of_prometheus() {
    for mechanism in ["azure", "eureka", "gce", "nomad"] {
        let mock = Mock::start(mechanism, &[]).await;
        check_case(&mock.discover(json!({})), &mock.case, mechanism).await;
        let heads = mock.server.heads();
        let is_for_token = |head: &&String| head.contains("/token");
        let has_token = heads.iter().filter(|head| !is_for_token(head)).all(|head| head.contains("Bearer made-up"));
        assert!(has_token || mechanism == "eureka", "{heads:#?}");
        assert_eq!(heads.len(), mock.case["exchanges"].as_array().unwrap().len(), "{heads:#?}");
    }
}

#[tokio::test]
async fn a_failed_page_keeps_the_targets_and_is_a_problem_until_it_succeeds() {
    let rejection = json!({"status": 403, "body": {"error": {"message": "no right"}}});
    for (mechanism, part, fields, expected) in [
        ("gce", "pageToken=3", rejection.clone(), r#"pageToken=***": HTTP status 403 Forbidden: "no right""#),
        ("gce", "pageToken=3", json!({"body": "{\"items\": ["}), "invalid JSON"),
        ("gce", "pageToken=3", json!({"body": {"error": "of a proxy"}}), "missing field `kind`"),
        ("azure", "networkInterfaces/off", json!({"body": {}}), "missing field `properties`"),
        ("azure", "skiptoken", rejection, "no right"),
        ("azure", "skiptoken", json!({"body": {}}), "missing field `value`"),
        ("azure", "set/virtualMachines?", json!({"status": 503}), "503"),
        ("nomad", "service/web", json!({"status": 500, "body": "No cluster leader\n"}), r#""No cluster leader""#),
        ("eureka", "apps", json!({"body": "<html><p>Log in</p></html>"}), "no valid element <applications>"),
        ("eureka", "apps", json!({"body": "<applications><application>"}), "invalid XML"),
    ] {
        let mock = Mock::start(mechanism, &[]).await;
        let discovery = mock.discover(often());
        check_case(&discovery, &mock.case, mechanism).await;
        let mut known = discovery.known();
        known.mark_unchanged();
        mock.server.prefer(mock.changed(part, fields));
        mock.until(expected, || mock.problem().contains(expected)).await;
        let failures = mock.dependencies.metrics.refresh_failures(mechanism, "");
        // Longer than the pause in which updates are collected.
        mock.until("more failures", || failures.get() >= 8).await;
        mock.server.prefer(mock.changed(part, json!({})));
        mock.until("recovery", || mock.problem().is_empty()).await;
        assert!(!known.has_changed().unwrap(), "{mechanism}: {expected}");
    }
}

#[tokio::test]
async fn a_long_retry_after_is_a_problem_and_no_request_is_sent_meanwhile() {
    let mock = Mock::start("azure", &[]).await;
    mock.server.prefer(mock.changed("skiptoken", json!({"status": 429, "headers": {"Retry-After": "600"}})));
    let _discovery = mock.discover(often());
    let failures = mock.dependencies.metrics.refresh_failures("azure", "");
    mock.until("more failures", || failures.get() >= 8).await;
    assert!(mock.problem().contains("429"), "{}", mock.problem());
    assert_eq!(mock.requests("skiptoken"), 1);
}

#[tokio::test]
async fn jobs_with_an_equal_discovery_share_its_requests_and_repeat_a_failed_refresh_soon() {
    let mock = Mock::start("nomad", &[]).await;
    mock.server.prefer(mock.changed("services", json!({"status": 403, "once": true})));
    let jobs = Vec::from_iter((0..10).map(|_| mock.discover(json!({"refresh_interval": "1h"}))));
    for job in &jobs {
        wait_for(&mut job.known(), "targets", |known| !known.groups.is_empty()).await;
    }
    assert_eq!(mock.requests("services"), 2);
    assert!(mock.server.heads().iter().all(|head| head.contains("Accept-Encoding: gzip")));
    check_case(&mock.discover(json!({"refresh_interval": "2h"})), &mock.case, "another configuration").await;
    assert_eq!(mock.requests("services"), 3);
}

#[tokio::test]
async fn an_empty_list_removes_the_targets() {
    for (mechanism, bodies) in [
        ("gce", vec![("instances", json!({"kind": "compute#instanceList"}))]),
        ("azure", vec![("virtualMachines?", json!({"value": []})), ("ScaleSets?", json!({"value": []}))]),
        ("nomad", vec![("services", json!([]))]),
        ("nomad", vec![("service/web", Value::Null)]),
        ("eureka", vec![("apps", json!("<applications/>"))]),
    ] {
        let mock = Mock::start(mechanism, &[]).await;
        let discovery = mock.discover(often());
        check_case(&discovery, &mock.case, mechanism).await;
        for (part, body) in bodies {
            mock.server.prefer(mock.changed(part, json!({"body": body})));
        }
        wait_for(&mut discovery.known(), mechanism, |known| known.groups.is_empty()).await;
    }
}

#[tokio::test]
async fn a_page_is_repeated_after_the_delay_that_the_server_asks_for() {
    let mock = Mock::start("azure", &[]).await;
    for fields in [json!({"status": 429, "headers": {"Retry-After": "1"}}), json!({"status": 503})] {
        let mut exchange = mock.changed("skiptoken", fields);
        exchange["once"] = json!(true);
        mock.server.prefer(exchange);
    }
    let start = tokio::time::Instant::now();
    check_case(&mock.discover(json!({})), &mock.case, "after retries").await;
    assert!(start.elapsed() >= Duration::from_secs(1));
    assert_eq!(mock.requests("skiptoken"), 3);
}

#[tokio::test]
async fn a_token_that_expires_between_pages_is_renewed() {
    for mechanism in ["gce", "azure"] {
        let mock = Mock::start(mechanism, &[]).await;
        mock.server
            .prefer(mock.changed("/token", json!({"once": true, "body": {"access_token": "old", "expires_in": 0}})));
        check_case(&mock.discover(json!({})), &mock.case, mechanism).await;
        assert_eq!(mock.requests("/token"), 2);
        assert_eq!(mock.server.heads().iter().filter(|head| head.contains("Bearer old")).count(), 1);
    }
}

#[tokio::test]
async fn pages_that_form_a_circle_fail_at_once() {
    let link = "http://127.0.0.1:1/subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/virtualMachines\
                ?api-version=2024-03-01&$skiptoken=2";
    for (mechanism, part, body) in [
        ("gce", "pageToken=3", json!({"kind": "compute#instanceList", "nextPageToken": "3"})),
        ("azure", "skiptoken", json!({"value": [], "nextLink": link})),
    ] {
        let mock = Mock::start(mechanism, &[]).await;
        mock.server.prefer(mock.changed(part, json!({"body": body})));
        let _discovery = mock.discover(json!({}));
        mock.until("a problem", || mock.problem().contains("already read")).await;
    }
}

#[tokio::test]
async fn nomad_is_asked_for_each_service_in_its_own_namespace() {
    let mock = Mock::start("nomad", &[]).await;
    mock.server.prefer(mock.changed("services", json!({"request": "GET /v1/services?namespace=*&region=eu&stale="})));
    check_case(&mock.discover(json!({"namespace": "*"})), &mock.case, "all namespaces").await;
}

#[tokio::test]
async fn interfaces_of_azure_are_cached_for_a_while_unless_their_machine_is_off() {
    let mock = Mock::start("azure", &[]).await;
    let discovery = mock.discover(often());
    check_case(&discovery, &mock.case, "azure").await;
    mock.until("the cache expires", || mock.requests("networkInterfaces/a?") >= 2).await;
    assert!(mock.requests("networkInterfaces/off?") >= 10);
    let addresses = json!([{"properties": {"privateIPAddress": "10.0.0.3"}}]);
    let running = json!({"properties": {"primary": true, "ipConfigurations": addresses}});
    mock.server.prefer(mock.changed("networkInterfaces/off", json!({"body": running})));
    wait_for(&mut discovery.known(), "the started machine", |known| targets(known).len() == 3).await;
}

#[tokio::test]
async fn each_authentication_method_of_azure_uses_its_identity() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "of-pod").unwrap();
    let variables = [
        ("AZURE_CLIENT_ID", "c"),
        ("AZURE_TENANT_ID", "t"),
        ("AZURE_CLIENT_SECRET", "of-variable"),
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
    ];
    let of_machine = "GET /identity?api-version=2019-08-01&client_id=c&resource=https://management.azure.com/";
    let token = json!({"access_token": "right", "expires_in": 3600, "expires_on": "9000000000"});
    for (method, fields) in [
        ("OAuth", json!({"contains": ["client_secret=made-up"], "body": token})),
        ("SDK", json!({"contains": ["client_secret=of-variable"], "body": token})),
        ("WorkloadIdentity", json!({"contains": ["client_assertion=of-pod"], "body": token})),
        ("ManagedIdentity", json!({"request": of_machine, "contains": [], "body": token})),
    ] {
        let mock = Mock::start("azure", &variables).await;
        mock.server.prefer(mock.changed("/token", fields));
        check_case(&mock.discover(json!({"authentication_method": method})), &mock.case, method).await;
        assert!(mock.server.heads()[1].contains("Bearer right"), "{method}");
    }
}

#[tokio::test]
async fn wrong_settings_of_azure_are_named_and_nothing_is_sent() {
    for (settings, expected) in [
        (json!({"environment": "Mars"}), "environment \"Mars\" is none of"),
        (json!({"authentication_method": "WorkloadIdentity"}), "needs AZURE_CLIENT_ID and AZURE_TENANT_ID"),
    ] {
        let mock = Mock::start("azure", &[]).await;
        let _discovery = mock.discover(settings);
        mock.until(expected, || mock.problem().contains(expected)).await;
        assert!(mock.server.heads().is_empty());
    }
}

#[tokio::test]
async fn one_failing_resource_is_reported_and_hides_no_other() {
    let without_address = json!({"body": {"properties": {"primary": true, "ipConfigurations": [{}]}}});
    for (name, part, fields, expected, count) in [
        ("ovhcloud-vps", "vps/a", json!({"status": 500}), "server a: ", 1),
        ("ovhcloud-dedicated", "server/a/ips", json!({"status": 400}), "server a: ", 1),
        ("azure", "networkInterfaces/a?", json!({"status": 403}), "networkInterfaces/a?", 1),
        ("azure", "networkInterfaces/a?", without_address, "no private IP address", 1),
        ("azure", "set/virtualMachines?", json!({"status": 500}), "scale set set: ", 1),
        ("nomad", "service/gone", json!({"status": 500}), "service shop/gone: ", 2),
    ] {
        let mock = Mock::start(name, &[]).await;
        mock.server.prefer(mock.changed(part, fields.clone()));
        let discovery = mock.discover(often());
        wait_for(&mut discovery.known(), name, |known| known.is_complete).await;
        assert_eq!(targets(&discovery.known().borrow()).len(), count, "{name} {part}");
        assert!(mock.problem().contains(expected), "{}", mock.problem());

        mock.server.prefer(mock.changed(part, json!({})));
        mock.until("recovery", || mock.problem().is_empty()).await;
        let failures = mock.dependencies.metrics.refresh_failures(mock.mechanism, "");
        let before = failures.get();
        mock.server.prefer(mock.changed(part, fields));
        mock.until("more failures", || failures.get() >= before + 8).await;
        check_case(&discovery, &mock.case, "the last targets stay").await;
    }
}

#[tokio::test]
async fn an_outage_or_a_rate_limit_ends_the_requests_for_single_resources() {
    for (status, requests) in [(500, 40), (429, 4), (400, 30)] {
        let mut mock = Mock::start("ovhcloud-vps", &[]).await;
        mock.dependencies.delays.refresh_retry_min = Duration::from_secs(60);
        mock.server.prefer(json!({"request": "GET /1.0/vps", "status": 200, "body": vec!["a"; 30]}));
        mock.server.prefer(mock.changed("vps/a", json!({"status": status})));
        let _discovery = mock.discover(json!({}));
        mock.until("a problem", || !mock.problem().is_empty()).await;
        assert_eq!(mock.requests("vps/a"), requests, "{status}");
    }
}

#[tokio::test]
async fn a_scraper_that_starts_during_an_outage_reports_that_targets_are_not_scraped() {
    let mock = Mock::start("nomad", &[]).await;
    let running = mock.discover(often());
    check_case(&running, &mock.case, "nomad").await;
    mock.server.prefer(mock.changed("services", json!({"status": 503})));
    mock.until("a problem", || !mock.problem().is_empty()).await;
    assert!(!mock.problem().contains("not scraped"), "{}", mock.problem());
    let restarted = mock.discover(json!({}));
    wait_for(&mut restarted.known(), "the first refresh", |known| known.is_complete).await;
    assert!(mock.problem().contains("not scraped"), "{}", mock.problem());
    assert_eq!(mock.dependencies.shared.problems.current().len(), 2);
}
