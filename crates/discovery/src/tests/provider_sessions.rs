//! What providers do from one refresh to the next: logins, long polls, failover, and lists that change.

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cloud_login::keys::KeyFile;
use serde_json::{Value, json};

use super::rest::{Mock, often};
use super::{check_case, keys, targets, wait_for};

/// An exchange that takes precedence for each request with the same path as the first that contains `part`.
fn answer(mock: &Mock, part: &str, contains: &str, body: Value) {
    mock.server.prefer(mock.changed(part, json!({"contains": [contains], "body": body, "headers": {}})));
}

fn empty_result(action: &str) -> Value {
    json!(format!("<{action}Response><{action}Result/></{action}Response>"))
}

#[tokio::test]
async fn an_empty_list_removes_the_targets_without_a_problem() {
    let no_values =
        "<methodResponse><params><param><value><array><data/></array></value></param></params></methodResponse>";
    let kuma = json!({"typeUrl": "type.googleapis.com/kuma.observability.v1.MonitoringAssignment"});
    let caches = ["DescribeCacheClusters", "DescribeServerlessCaches"].map(|action| (action, empty_result(action)));
    for (name, bodies) in [
        ("elasticache", caches.to_vec()),
        ("ionos", vec![("", json!({"items": []}))]),
        ("kuma", vec![("", kuma)]),
        ("marathon", vec![("", json!({"apps": []}))]),
        ("oci-instance", vec![("", json!([]))]),
        ("outscale", vec![("", json!({"Vms": []}))]),
        ("outscale", vec![("", json!({"ResponseContext": {"RequestId": "r"}}))]),
        ("rds-clusters", vec![("DescribeDBInstances", empty_result("DescribeDBInstances"))]),
        ("stackit", vec![("", json!({"items": []}))]),
        ("triton-cn", vec![("", json!({"cns": []}))]),
        ("uyuni", vec![("listEndpoints", json!(no_values))]),
    ] {
        let mock = Mock::start(name, &[]).await;
        let discovery = mock.discover(often());
        check_case(&discovery, &mock.case, name).await;
        for (contains, body) in bodies {
            answer(&mock, "", contains, body);
        }
        wait_for(&mut discovery.known(), name, |known| known.groups.is_empty()).await;
        assert_eq!(mock.problem(), "", "{name}");
    }
}

#[tokio::test]
async fn a_login_is_reused_until_a_request_fails() {
    for (name, login) in [("stackit", "/token"), ("oci-instance", "/x509")] {
        let mock = Mock::start(name, &[]).await;
        let path = mock.case["exchanges"][0]["request"].as_str().unwrap().split('?').next().unwrap();
        let _discovery = mock.discover(often());
        mock.until("three refreshes", || mock.requests(path) >= 3).await;
        assert_eq!(mock.requests(login), 1, "{name}");
        mock.server.prefer(mock.changed("", json!({"status": 401, "once": true})));
        mock.until("another login", || mock.requests(login) == 2).await;
    }
}

#[tokio::test]
async fn a_fault_of_uyuni_is_named_and_keeps_the_targets() {
    let mock = Mock::start("uyuni", &[]).await;
    let discovery = mock.discover(often());
    check_case(&discovery, &mock.case, "uyuni").await;
    let member = "<member><name>faultString</name><value>no right</value></member>";
    answer(
        &mock,
        "",
        "",
        json!(format!("<methodResponse><fault><value><struct>{member}</struct></value></fault></methodResponse>")),
    );
    mock.until("a new login", || mock.problem().contains(r#"auth.login has failed: "no right""#)).await;
    check_case(&discovery, &mock.case, "after the fault").await;
}

#[tokio::test]
async fn kuma_is_asked_for_a_newer_version_and_keeps_the_targets_without_one() {
    let mock = Mock::start("kuma", &[]).await;
    let contains = [r#""version_info":"v1""#, r#""response_nonce":"n1""#];
    mock.server.prefer(mock.changed("", json!({"status": 403})));
    mock.server.prefer(mock.changed("", json!({"contains": contains, "status": 304, "body": ""})));
    mock.server.prefer(mock.changed("", json!({"once": true})));
    let discovery = mock.discover(often());
    mock.until("more polls", || mock.requests("discovery") >= 10).await;
    check_case(&discovery, &mock.case, "unchanged").await;
    assert_eq!(mock.dependencies.metrics.refresh_failures("kuma", "").get(), 0);
}

#[tokio::test]
async fn marathon_tries_the_other_servers() {
    let mock = Mock::start("marathon", &[]).await;
    mock.server.prefer(json!({"request": "GET /down/v2/apps/?embed=apps.tasks", "status": 404}));
    let discovery =
        mock.discover(json!({"servers": ["http://{address}/down", "http://{address}"], "refresh_interval": "5ms"}));
    mock.until("requests to the failing server", || mock.requests("/down") >= 3).await;
    check_case(&discovery, &mock.case, "marathon").await;
    assert_eq!(mock.dependencies.metrics.refresh_failures("marathon", "").get(), 0);
}

#[tokio::test]
async fn all_pages_of_ionos_are_read() {
    let mock = Mock::start("ionos", &[]).await;
    let request = format!("{}&offset=1", mock.case["exchanges"][0]["request"].as_str().unwrap());
    mock.server.prefer(mock.changed("", json!({"request": request})));
    answer(&mock, "", "", json!({"items": [{"id": "without-address"}], "_links": {"next": "more"}}));
    check_case(&mock.discover(json!({})), &mock.case, "ionos").await;
}

#[tokio::test]
async fn a_failing_cluster_or_compartment_keeps_its_targets_and_hides_no_other() {
    for (name, part, count) in [("msk", "%2Fb%2Fu-1/nodes", 3), ("oci", "compartments", 1), ("oci", "vnics/va", 1)] {
        let mock = Mock::start(name, &[]).await;
        let failure = mock.changed(part, json!({"status": 404}));
        mock.server.prefer(failure.clone());
        let discovery = mock.discover(often());
        wait_for(&mut discovery.known(), name, |known| known.is_complete).await;
        assert_eq!(targets(&discovery.known().borrow()).len(), count, "{part}");
        mock.server.prefer(mock.changed(part, json!({})));
        wait_for(&mut discovery.known(), "recovery", |known| targets(known).len() > count).await;
        let failures = mock.dependencies.metrics.refresh_failures(name, "");
        let before = failures.get();
        mock.server.prefer(failure);
        mock.until("more failures", || failures.get() >= before + 8).await;
        check_case(&discovery, &mock.case, part).await;
    }
}

#[tokio::test]
async fn requests_to_oracle_have_a_valid_signature() {
    let mock = Mock::start("oci", &[]).await;
    check_case(&mock.discover(json!({})), &mock.case, "oci").await;
    let key = KeyFile::parse(&std::fs::read(keys().join("plain.pem")).unwrap(), "").unwrap().rsa_key().unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key().unwrap());
    for head in mock.server.heads() {
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let target = head.split(' ').nth(1).unwrap();
        let signed = format!("date: {}\n(request-target): get {target}\nhost: {}", header("Date: "), header("Host: "));
        let signature = header("Authorization: ").rsplit('"').nth(1).unwrap();
        public.verify(signed.as_bytes(), &BASE64_STANDARD.decode(signature).unwrap()).unwrap();
    }
}

#[tokio::test]
async fn an_unusable_secret_is_named_and_nothing_is_sent() {
    for (name, settings, expected) in [
        ("oci", json!({"key_passphrase": "other"}), "traditional-aes.pem: cannot decrypt"),
        ("stackit", json!({"private_key_path": ""}), "the private key of the service account: "),
        ("stackit", json!({"service_account_key": "-"}), "the service account key is not JSON"),
        ("outscale", json!({"secret_key": "", "secret_key_file": "{keys}/none"}), "none: No such file"),
        ("marathon", json!({"auth_token": "", "auth_token_file": "{keys}/none"}), "none: No such file"),
    ] {
        let mock = Mock::start(name, &[]).await;
        let _discovery = mock.discover(settings);
        mock.until(expected, || mock.problem().contains(expected)).await;
        assert!(mock.server.heads().is_empty(), "{name}");
    }
}
