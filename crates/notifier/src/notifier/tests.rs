//! Where the alerts of tenants go. `tests/conformance.rs` compares the rest with Prometheus.

use bytes::Bytes;
use config::tenants::TenantConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use rule_status::TimeNs;

use super::*;

/// Records host, `X-Scope-OrgID` and the labels of the alerts of each request.
#[derive(Clone, Default)]
struct Requests(Arc<Mutex<Vec<String>>>);

impl AlertmanagerTransport for Requests {
    fn open(&self, _: &AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption> {
        Ok(Arc::new(self.clone()))
    }
}

impl AlertmanagerClient for Requests {
    fn post(&self, url: String, tenant: Option<TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
        let alerts: Vec<serde_json::Value> = serde_json::from_slice(&body).unwrap();
        let owners = Vec::from_iter(alerts.iter().map(|alert| alert["labels"][TENANT_LABEL].as_str().unwrap_or("-")));
        let host = url.split('/').nth(2).unwrap();
        let tenant = tenant.as_ref().map_or("-", TenantId::as_str);
        self.0.lock().push(format!("{host} {tenant} {}", owners.join(",")));
        match host {
            "hangs" => std::future::pending().boxed(),
            "fails" => async { Err("bad response status 500 Oops: a secret".to_owned()) }.boxed(),
            "validates" if owners.contains(&"invalid") => {
                async { Err("bad response status 400 Bad Request: \"invalid label set\"".to_owned()) }.boxed()
            }
            _ => async { Ok(()) }.boxed(),
        }
    }
}

fn alerting(host: &str, more: &str) -> AlertingConfig {
    let text = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: [{host}]}}], {more}}}]}}");
    config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap().alerting
}

/// Each tenant sends two alerts that claim to be from the tenant `x`, and the operator sends one.
async fn requests(enabled: bool, shared_settings: &str) -> Vec<String> {
    let requests = Requests::default();
    let id = |name| TenantId::new(name).unwrap();
    let transport = Arc::new(requests.clone());
    let metrics = NotifierMetrics::default();
    let notifier = Notifier::new(Options::default(), transport, discovery::Dependencies::default(), metrics);
    notifier.apply(&alerting("shared", shared_settings), Labels::empty()).unwrap();
    let own = TenantConfig { alertmanagers: alerting("own", "").alertmanagers, ..TenantConfig::default() };
    let tenants =
        [(id("anonymous"), TenantConfig::default()), (id("a"), TenantConfig::default()), (id("b"), own)].into();
    let file = TenantsFile { enabled, default_tenant: Some(id("main")), tenants, ..TenantsFile::default() };
    assert_eq!(notifier.set_tenants(Arc::new(file)), []);
    let expected = Vec::from_iter(enabled.then_some("http://own/api/v2/alerts"));
    assert_eq!(notifier.alertmanagers(&id("b")).active, expected);
    let alert = Notification {
        labels: Labels::from_pairs([("alertname", "A"), (TENANT_LABEL, "x")]).unwrap(),
        annotations: Arc::default(),
        starts_at: TimeNs(0),
        ends_at: TimeNs(1),
        generator_url: "".into(),
        delivery: Default::default(),
    };
    for tenant in ["anonymous", "a", "b", "removed"].repeat(2) {
        notifier.send_as(&id(tenant), vec![alert.clone()]);
    }
    notifier.send(vec![alert]);
    notifier.stop().await;
    let mut requests = requests.0.lock().clone();
    requests.sort();
    requests
}

#[tokio::test]
async fn each_request_has_the_alerts_of_one_tenant_and_names_it() {
    assert_eq!(requests(true, "").await, ["own b x,x", "shared a a,a", "shared main -,-,-"]);
    let with_header = "http_headers: {X-Scope-OrgID: {values: [ops]}}";
    assert_eq!(requests(true, with_header).await, ["own b x,x", "shared - -,-,-", "shared a a,a"]);
    assert_eq!(requests(false, "").await, ["shared - x,x,x"]);
}

#[tokio::test(start_paused = true)]
async fn old_alerts_for_an_alertmanager_that_hangs_stay_within_their_budget() {
    let requests = Requests::default();
    let budget = Budget::new(limits::MemoryPurpose::QueuedAlerts, 5_000_000);
    let options = Options { batch_size: 1, ..Options::default() };
    let transport = Arc::new(requests.clone());
    let notifier = Notifier::new(options, transport, discovery::Dependencies::default(), NotifierMetrics::default());
    let notifier = notifier.within(budget.clone());
    notifier.apply(&alerting("hangs, works", ""), Labels::empty()).unwrap();
    let alert = Notification {
        labels: Labels::from_pairs([("alertname", "A")]).unwrap(),
        annotations: Arc::new([("a".to_owned(), "x".repeat(100_000))].into()),
        starts_at: TimeNs(0),
        ends_at: TimeNs(1),
        generator_url: "".into(),
        delivery: Default::default(),
    };
    for _ in 0..10 {
        notifier.send(vec![alert.clone(); 20]);
        assert!((2_000_000..7_000_000).contains(&budget.used_bytes()), "{}", budget.used_bytes());
        tokio::time::sleep(std::time::Duration::from_secs(61)).await;
    }
    assert_eq!(requests.0.lock().iter().filter(|request| request.starts_with("works")).count(), 200);
}

#[tokio::test(start_paused = true)]
async fn an_alert_knows_what_has_become_of_its_notification() {
    let url = |host: &str| Arc::from(format!("http://{host}/api/v2/alerts"));
    let taken = Delivery::Taken { alertmanager: url("works") };
    let failed = |host, error: &str| Delivery::Failed { alertmanager: url(host), error: error.into() };
    let drop_all = "alert_relabel_configs: [{action: drop, source_labels: [alertname]}]";
    let dropping = alerting("works", drop_all);
    let alert_relabel_configs = dropping.alertmanagers[0].alert_relabel_configs.clone();
    let both = |a: AlertingConfig, b: AlertingConfig| AlertingConfig {
        alertmanagers: [a.alertmanagers, b.alertmanagers].concat(),
        ..a
    };
    for (config, queue_capacity, expected) in [
        (alerting("works", ""), 1, taken.clone()),
        (alerting("fails, hangs, works", ""), 1, taken.clone()),
        (both(dropping.clone(), alerting("works", "")), 1, taken),
        (alerting("fails", ""), 1, failed("fails", "bad response status 500 Oops")),
        (both(alerting("hangs", ""), alerting("", "")), 1, failed("hangs", "no response within 10s")),
        (alerting("works", ""), 0, failed("works", "the alert was dropped from the queue before it could be sent")),
        (dropping, 1, Delivery::Dropped),
        (AlertingConfig { alert_relabel_configs, ..alerting("works", "") }, 1, Delivery::Dropped),
        (alerting("", ""), 1, Delivery::NoAlertmanager),
        (AlertingConfig::default(), 1, Delivery::NoAlertmanager),
    ] {
        let options = Options { queue_capacity, burst_max: 0, ..Options::default() };
        let transport = Arc::new(Requests::default());
        let notifier =
            Notifier::new(options, transport, discovery::Dependencies::default(), NotifierMetrics::default());
        notifier.apply(&config, Labels::empty()).unwrap();
        let delivery = DeliverySlot::default();
        notifier.send(vec![Notification {
            labels: Labels::from_pairs([("alertname", "A")]).unwrap(),
            annotations: Arc::default(),
            starts_at: TimeNs(0),
            ends_at: TimeNs(1),
            generator_url: "".into(),
            delivery: delivery.clone(),
        }]);
        tokio::time::sleep(std::time::Duration::from_secs(11)).await;
        for failure in notifier.failures() {
            assert_eq!(failure.has_fallback, matches!(expected, Delivery::Taken { .. }), "{config:?}");
        }
        assert_eq!(delivery.get(), Some(expected), "{config:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn alerts_that_find_no_alertmanager_are_counted_and_become_a_failure_after_a_minute() {
    let finds_none = alerting("any", "relabel_configs: [{action: drop, source_labels: [__address__]}]");
    let mut with_another = finds_none.clone();
    with_another.alertmanagers.extend(alerting("works", "").alertmanagers);
    for (config, is_configured, dropped, fails) in [
        (finds_none, true, 2, true),
        (with_another, true, 0, false),
        (alerting("", ""), false, 2, false),
        (AlertingConfig::default(), false, 2, false),
    ] {
        let metrics = NotifierMetrics::default();
        let transport = Arc::new(Requests::default());
        let notifier =
            Notifier::new(Options::default(), transport, discovery::Dependencies::default(), metrics.clone());
        notifier.apply(&config, Labels::empty()).unwrap();
        let alert = Notification {
            labels: Labels::from_pairs([("alertname", "A")]).unwrap(),
            annotations: Arc::default(),
            starts_at: TimeNs(0),
            ends_at: TimeNs(1),
            generator_url: "".into(),
            delivery: Default::default(),
        };
        for _ in 0..2 {
            notifier.send(vec![alert.clone()]);
            assert_eq!(notifier.empty_entries(), []);
            tokio::time::sleep(Duration::from_secs(31)).await;
        }
        assert_eq!(notifier.empty_entries(), Vec::from_iter(fails.then_some(EmptyEntry { tenant: None, entry: 1 })));
        assert_eq!((notifier.is_configured(), metrics.without_alertmanager.get()), (is_configured, dropped));
        tokio::time::sleep(DROPS_LISTED_FOR).await;
        assert_eq!(notifier.empty_entries(), []);
    }
}

#[tokio::test]
async fn only_the_invalid_alerts_of_a_batch_fail() {
    for (invalid, requests_max) in [(70..71, 17), (0..256, 65)] {
        let requests = Requests::default();
        let transport = Arc::new(requests.clone());
        let notifier = Notifier::new(
            Options::default(),
            transport,
            discovery::Dependencies::default(),
            NotifierMetrics::default(),
        );
        notifier.apply(&alerting("validates", ""), Labels::empty()).unwrap();
        let alert = |n| Notification {
            labels: Labels::from_pairs([(TENANT_LABEL, if invalid.contains(&n) { "invalid" } else { "a" })]).unwrap(),
            annotations: Arc::default(),
            starts_at: TimeNs(0),
            ends_at: TimeNs(1),
            generator_url: "".into(),
            delivery: Default::default(),
        };
        let alerts = Vec::from_iter((0..256).map(alert));
        notifier.send(alerts.clone());
        notifier.stop().await;
        for (n, alert) in alerts.iter().enumerate() {
            assert_eq!(matches!(alert.delivery.get(), Some(Delivery::Taken { .. })), !invalid.contains(&n), "{n}");
        }
        assert!(requests.0.lock().len() <= requests_max);
    }
}
