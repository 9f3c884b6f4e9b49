//! Monitoring objects as recorded with the Prometheus Operator, and at an API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::{Defaults, HttpClientConfig, KubernetesAccess, ScrapeConfig};
use model::TimestampMs;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::settings::{Asset, Assets};
use super::{Contribution, KINDS, MonitorRejection, MonitorSelection, MonitoringObject, Monitors, Policy, wanted};
use crate::kubernetes::tests::mock::{MockApi, Served};
use crate::kubernetes::{Metadata, ObjectBody, Objects, ResourceKind, decode};
use crate::tests::{quick, recorded};

fn parsed(yaml: &str) -> Vec<ScrapeConfig> {
    config::parse(yaml, "", &Defaults::default(), &|_| None).unwrap_or_else(|e| panic!("{e}: {yaml}")).scrape_configs
}

/// Turns `stringData` into the `data` that an API server has.
fn stored(mut secret: Value) -> Value {
    let texts = secret["stringData"].take();
    let entries = texts.as_object().unwrap().iter();
    secret["data"] = entries.map(|(key, text)| (key.clone(), BASE64_STANDARD.encode(text.as_str().unwrap()))).collect();
    secret
}

/// What the operator's configuration has that Narthex has in another form: files with certificates, and rules that
/// divide targets over several servers.
fn expected(yaml: &str, secret: &Value) -> Vec<ScrapeConfig> {
    let mut yaml = yaml.to_owned();
    for (setting, entry) in [("ca", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")] {
        let file = format!("{setting}_file: /etc/prometheus/certs/0_shop_access_{entry}");
        yaml = yaml.replace(&file, &format!("{setting}: {}", secret["stringData"][entry].as_str().unwrap_or_default()));
    }
    let mut jobs = parsed(&yaml);
    for job in &mut jobs {
        if job.relabel_configs.last().is_some_and(|rule| rule.regex.starts_with("$(SHARD)")) {
            job.relabel_configs.truncate(job.relabel_configs.len() - 3);
        }
    }
    jobs
}

#[test]
fn jobs_are_those_of_the_operator() {
    let Some(folder) = recorded("operator") else { return };
    let mut compared = 0;
    for entry in std::fs::read_dir(folder.join("objects")).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let documents = text.split("\n---\n").map(|document| serde_saphyr::from_str::<Value>(document).unwrap());
        let mut documents: BTreeMap<String, Value> =
            documents.map(|document| (document["kind"].as_str().unwrap().to_owned(), document)).collect();
        let secret = documents.remove("Secret");
        let prometheus = documents.remove("Prometheus").unwrap_or_default();
        let (kind_name, mut object) = documents.pop_first().unwrap();
        // Settings of the operator's own servers.
        if let Some(role) = prometheus["spec"].get("serviceDiscoveryRole") {
            object["spec"]["serviceDiscoveryRole"] = role.clone();
        }
        let mut assets = Assets::default();
        if let Some(secret) = &secret {
            let mut objects = Objects::default();
            objects
                .insert(decode(ResourceKind::Secrets, stored(secret.clone()).to_string().as_bytes()).unwrap().object);
            let asset = Asset { kind: ResourceKind::Secrets, namespace: "shop".to_owned(), name: "access".to_owned() };
            assets.known.insert(asset, Arc::new(objects));
        }
        let kind = KINDS.iter().find(|(_, name)| *name == kind_name).unwrap().0;
        let object = decode(kind, object.to_string().as_bytes()).unwrap().object;
        let ObjectBody::Spec(spec) = &object.body else { panic!("{path:?}") };
        let made = wanted(kind, &object.metadata, spec, &trusting(), &mut assets);
        if prometheus["spec"].get("scrapeClasses").is_some() {
            assert!(made.unwrap_err().to_string().contains("scrapeClass"));
            continue;
        }
        let Ok(Contribution::Jobs(yaml)) = made else { panic!("{path:?}: {made:?}") };
        let name = path.file_name().unwrap();
        let operator = std::fs::read_to_string(folder.join("scrape_configs").join(name)).unwrap();
        let made = parsed(yaml.reveal());
        let operator = expected(&operator, &secret.unwrap_or_default());
        assert_eq!(made.len(), operator.len(), "{path:?}");
        for (made, operator) in made.iter().zip(&operator) {
            assert_eq!(made, operator, "{path:?}");
        }
        compared += 1;
    }
    assert!(compared > 20, "{compared}");
}

fn contribution(kind: ResourceKind, spec: &Value) -> Contribution {
    let metadata = Metadata { name: "a".into(), namespace: "shop".into(), ..Metadata::default() };
    wanted(kind, &metadata, spec, &trusting(), &mut Assets::default()).unwrap()
}

fn trusting() -> Policy {
    Policy { file_namespaces: vec!["*".to_owned()], ..Policy::default() }
}

#[test]
fn a_scrape_config_has_the_mechanisms_of_providers() {
    let uuid = "11111111-1111-4111-8111-111111111111";
    let ovh =
        |service| json!({"applicationKey": "a", "applicationSecret": "s", "consumerKey": "c", "service": service});
    let spec = json!({
        "digitalOceanSDConfigs": [{"port": 1}],
        "hetznerSDConfigs": [{"role": "Hcloud", "labelSelector": "a"}],
        "lightSailSDConfigs": [{"region": "r", "accessKey": "a", "secretKey": "s", "roleARN": "r"}],
        "linodeSDConfigs": [{"tagSeparator": ";"}],
        "openstackSDConfigs": [{"role": "LoadBalancer", "region": "r", "availability": "Internal", "projectID": "p"}],
        "ovhcloudSDConfigs": [ovh("VPS"), ovh("DedicatedServer")],
        "puppetDBSDConfigs": [{"url": "http://p", "query": "q", "includeParameters": true}],
        "scalewaySDConfigs": [{
            "role": "Baremetal", "accessKey": "SCW00000000000000000", "secretKey": uuid, "projectID": uuid, "apiURL": "http://s",
        }],
    });
    let Contribution::Jobs(yaml) = contribution(ResourceKind::ScrapeConfigs, &spec) else { panic!("jobs") };
    let names = Vec::from_iter(parsed(yaml.reveal())[0].service_discoveries.iter().map(|mechanism| mechanism.name()));
    assert_eq!(names.join(" "), "digitalocean hetzner lightsail linode openstack ovhcloud ovhcloud puppetdb scaleway");
}

#[test]
fn empty_fields_of_rules_are_left_out() {
    let rule =
        json!({"alert": "A", "record": "", "expr": "up", "for": "", "keep_firing_for": null, "labels": {"a": ""}});
    let spec = json!({"groups": [{"name": "g", "interval": "", "query_offset": "", "rules": [rule]}]});
    let Contribution::Rules(text) = contribution(ResourceKind::PrometheusRules, &spec) else { panic!("rules") };
    let expected = json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": "up", "labels": {"a": ""}}]}]});
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
}

#[test]
fn empty_lists_and_control_characters_make_a_job() {
    let text = "a\u{7f}\u{85}\u{2028} \u{ffff}\u{1f600}";
    let rule = json!({"action": "labeldrop", "regex": "a", "sourceLabels": [], "modulus": 0});
    let spec = json!({"endpoints": [{"params": {"p": [text]}, "metricRelabelings": [rule]}]});
    let Contribution::Jobs(yaml) = contribution(ResourceKind::ServiceMonitors, &spec) else { panic!("jobs") };
    let job = parsed(yaml.reveal()).remove(0);
    assert_eq!(job.metric_relabel_configs.len(), 1);
    assert_eq!(job.params["p"], [text]);
}

fn start(api: &MockApi, selection: MonitorSelection) -> Monitors {
    let http_client = Box::new(HttpClientConfig::parse("{}", "").unwrap());
    Monitors::start(KubernetesAccess::Server { url: api.url(), http_client }, selection, &quick()).unwrap()
}

type CurrentObjects = Option<Arc<Vec<MonitoringObject>>>;

async fn wait_for(
    known: &mut watch::Receiver<CurrentObjects>,
    what: &str,
    is_right: impl Fn(&[MonitoringObject]) -> bool,
) {
    let right = known.wait_for(|known| known.as_ref().is_some_and(|known| is_right(known)));
    let is_over = tokio::time::timeout(Duration::from_secs(30), right).await.is_err();
    assert!(!is_over, "{what}: {:?}", known.borrow());
}

#[tokio::test]
async fn objects_and_their_secrets_are_followed() {
    let monitor = json!({
        "kind": "ServiceMonitor",
        "metadata": {"name": "web", "namespace": "shop", "uid": "1"},
        "spec": {"endpoints": [{"port": "metrics", "bearerTokenSecret": {"name": "access", "key": "token"}}]},
    });
    let rules = json!({
        "kind": "PrometheusRule",
        "metadata": {"name": "web", "namespace": "shop", "uid": "2"},
        "spec": {"groups": [{"name": "a", "partial_response_strategy": "warn", "rules": [{"record": "b", "expr": 1}]}]},
    });
    let objects = [("servicemonitors", vec![monitor]), ("prometheusrules", vec![rules])];
    let objects = objects.into_iter().map(|(resource, objects)| (resource.to_owned(), objects)).collect();
    let forbidden = vec!["namespaces/shop/secrets".to_owned()];
    let api = MockApi::start(Served { objects, forbidden, ..Served::default() }).await;
    let monitors = start(&api, MonitorSelection::default());
    let mut known = monitors.objects();
    let lacks = |reason: &'static str| {
        let is_reason = move |object: &MonitoringObject| matches!(&object.wants, Contribution::Nothing(why) if why.contains(reason));
        move |known: &[MonitoringObject]| known.len() == 2 && is_reason(&known[1])
    };
    wait_for(&mut known, "without the right", lacks("permission to list and watch \"secrets\"")).await;
    api.change(|served| served.forbidden.clear());
    wait_for(&mut known, "without the secret", lacks("Secret \"access\" in namespace \"shop\" does not exist")).await;
    let now = known.borrow_and_update().clone().unwrap();
    let names: BTreeSet<&str> = now.iter().map(|object| object.name.as_str()).collect();
    assert_eq!(names, BTreeSet::from(["PrometheusRule shop/web", "ServiceMonitor shop/web"]));
    let Contribution::Rules(groups) = &now[0].wants else { panic!("{now:?}") };
    let expected = json!({"groups": [{"name": "a", "rules": [{"record": "b", "expr": 1}]}]});
    assert_eq!(serde_json::from_str::<Value>(groups).unwrap(), expected);

    let secret = |token: &str| {
        let metadata = json!({"name": "access", "namespace": "shop", "uid": "3"});
        stored(json!({"kind": "Secret", "metadata": metadata, "stringData": {"token": token}}))
    };
    for token in ["first", "second"] {
        api.send([json!({"type": "ADDED", "object": secret(token)})]);
        wait_for(&mut known, token, |known| {
            matches!(&known[1].wants, Contribution::Jobs(jobs) if jobs.reveal().contains(&format!("\"bearer_token\":\"{token}\"")))
        })
        .await;
    }
}

#[tokio::test]
async fn a_rejected_object_gets_one_event_with_the_reason() {
    let metadata = json!({"name": "web", "namespace": "shop", "uid": "1"});
    let monitor = json!({"kind": "ServiceMonitor", "metadata": metadata, "spec": {}});
    let objects = BTreeMap::from([("servicemonitors".to_owned(), vec![monitor])]);
    let api = MockApi::start(Served { objects, ..Served::default() }).await;
    let monitors = start(&api, MonitorSelection::default());
    wait_for(&mut monitors.objects(), "the object", |known| known.len() == 1).await;
    let rejected = |reason: &str| {
        let rejection =
            |name: &str| MonitorRejection { object: format!("ServiceMonitor shop/{name}"), reason: reason.to_owned() };
        [rejection("deleted"), rejection("web")]
    };
    // Several processes reject the object.
    for _ in 0..2 {
        monitors.create_events(&rejected("makes no job: a"), TimestampMs(0)).await.unwrap();
    }
    monitors.create_events(&rejected("makes no job: b"), TimestampMs(0)).await.unwrap();
    api.change(|served| {
        let messages: Vec<&Value> = served.created.iter().map(|event| &event["message"]).collect();
        assert_eq!(messages, ["makes no job: a", "makes no job: b"]);
        let involved = json!({
            "apiVersion": "monitoring.coreos.com/v1",
            "kind": "ServiceMonitor",
            "namespace": "shop",
            "name": "web",
            "uid": "1",
        });
        assert_eq!(served.created[0]["involvedObject"], involved);
        served.forbidden.push("namespaces/shop/events".to_owned());
    });
    let error = monitors.create_events(&rejected("makes no job: c"), TimestampMs(0)).await.unwrap_err().to_string();
    assert!(error.contains("no permission to create \"events\" in namespace \"shop\""), "{error}");
}

fn namespace(name: &str, labels: Value) -> Value {
    json!({"kind": "Namespace", "metadata": {"name": name, "uid": name, "labels": labels}})
}

/// Monitors that name a file: `own/a` and `shop/a` of team a, `shop/b` of team b.
async fn two_namespaces() -> MockApi {
    let monitor = |(namespace, team): (&str, &str)| {
        let metadata = json!({"name": team, "namespace": namespace, "uid": format!("{namespace}{team}"), "labels": {"team": team}});
        json!({"kind": "ServiceMonitor", "metadata": metadata, "spec": {"endpoints": [{"bearerTokenFile": "/token"}]}})
    };
    let monitors = [("own", "a"), ("shop", "a"), ("shop", "b")].map(monitor).to_vec();
    let namespaces = vec![namespace("own", json!({"monitored": "yes"})), namespace("shop", json!({}))];
    let objects = BTreeMap::from([("servicemonitors".to_owned(), monitors), ("namespaces".to_owned(), namespaces)]);
    MockApi::start(Served { objects, ..Served::default() }).await
}

#[tokio::test]
async fn only_objects_of_the_named_namespaces_may_use_files() {
    let api = two_namespaces().await;
    for (names, expected) in [(None, [false; 3]), (Some("*"), [true; 3]), (Some("own"), [true, false, false])] {
        let file_namespaces = Vec::from_iter(names.map(str::to_owned));
        let monitors = start(&api, MonitorSelection { file_namespaces, ..MonitorSelection::default() });
        let mut known = monitors.objects();
        wait_for(&mut known, "all", |known| known.len() == 3).await;
        for (object, is_allowed) in known.borrow().as_ref().unwrap().iter().zip(expected) {
            let reason = r#"it uses the local file "/token" (bearer_token_file), and namespace "#;
            match &object.wants {
                Contribution::Nothing(why) => assert!(!is_allowed && why.starts_with(reason), "{names:?}: {why}"),
                _ => assert!(is_allowed, "{names:?}: {}", object.name),
            }
        }
    }
}

#[tokio::test]
async fn selectors_follow_the_labels_of_objects_and_namespaces() {
    let api = two_namespaces().await;
    let labels = "team in (a)".to_owned();
    let namespace_labels = "monitored=yes".to_owned();
    let monitors = start(&api, MonitorSelection { labels, namespace_labels, file_namespaces: Vec::new() });
    let mut known = monitors.objects();
    let names = |known: &[MonitoringObject]| known.iter().map(|object| object.name.clone()).collect::<Vec<_>>();
    wait_for(&mut known, "one namespace", |known| names(known) == ["ServiceMonitor own/a"]).await;
    api.send([json!({"type": "MODIFIED", "object": namespace("shop", json!({"monitored": "yes"}))})]);
    wait_for(&mut known, "both", |known| names(known) == ["ServiceMonitor own/a", "ServiceMonitor shop/a"]).await;
}
