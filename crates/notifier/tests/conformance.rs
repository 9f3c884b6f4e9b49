//! Compares with the requests that Prometheus 3.14 sent to Alertmanagers, recorded in `rules/notify.jsonl` of the
//! folder that `NARTHEX_CONFORMANCE` names. Time is simulated.
#![expect(clippy::unwrap_used, reason = "cases that cannot be read are to fail the test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use config::AlertmanagerConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use harness::conformance::{self, sorted};
use httpclient::UnsupportedOption;
use model::{DurationMs, Labels};
use notifier::{AlertmanagerClient, AlertmanagerTransport, Alertmanagers, Notifier, NotifierMetrics, Options};
use promql::numbers::parse_time;
use rule_status::{Notification, TimeNs};
use serde_json::{Value, json};
use tokio::time::Instant;

/// 2024-01-01T00:00:00Z, when all cases start.
const START_SECONDS: i64 = 1_704_067_200;

/// Alertmanagers that respond as the case specifies, by host.
struct Fake {
    responses: Value,
    began: Instant,
    /// Seconds since the start, URL and body of each request.
    posts: Mutex<Vec<(u64, String, Value)>>,
}

struct FakeTransport(Arc<Fake>);

impl AlertmanagerTransport for FakeTransport {
    fn open(&self, _: &AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption> {
        Ok(Arc::clone(&self.0) as Arc<dyn AlertmanagerClient>)
    }
}

impl AlertmanagerClient for Fake {
    fn post(&self, url: String, _: Option<model::TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let host = url.split('/').nth(2).unwrap().to_owned();
            let body = serde_json::from_slice(&body).unwrap();
            self.posts.lock().unwrap().push((self.began.elapsed().as_secs(), url, body));
            let response = &self.responses[&host];
            if let Some(delay) = response["delay"].as_str() {
                tokio::time::sleep(DurationMs::parse(delay).unwrap().to_std()).await;
            }
            match response["status"].as_u64().unwrap_or(200) {
                200..300 => Ok(()),
                status => Err(format!("bad response status {status}")),
            }
        }
        .boxed()
    }
}

fn time(text: &str) -> TimeNs {
    let time = parse_time(text).unwrap();
    TimeNs(time.seconds * 1_000_000_000 + i64::from(time.nanos))
}

fn seconds(text: &str) -> u64 {
    u64::try_from(time(text).to_secs() - START_SECONDS).unwrap()
}

fn alerts(send: &Value) -> Vec<Notification> {
    let texts = |value: &Value| -> BTreeMap<String, String> {
        let entries = value.as_object().into_iter().flatten();
        entries.map(|(name, text)| (name.clone(), text.as_str().unwrap().to_owned())).collect()
    };
    let at = time(send["at"].as_str().unwrap());
    if let Some(count) = send["count"].as_u64() {
        let from = send["from"].as_u64().unwrap_or(0);
        return (from..from + count)
            .map(|n| Notification {
                labels: Labels::from_pairs([("alertname", "Many"), ("n", &n.to_string())]).unwrap(),
                annotations: Arc::default(),
                starts_at: at,
                ends_at: at + DurationMs::mins(4),
                generator_url: "".into(),
                delivery: Default::default(),
            })
            .collect();
    }
    let alert = |alert: &Value| {
        let labels = texts(&alert["labels"]);
        Notification {
            labels: Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))).unwrap(),
            annotations: Arc::new(texts(&alert["annotations"])),
            starts_at: time(alert["startsAt"].as_str().unwrap()),
            ends_at: time(alert["endsAt"].as_str().unwrap()),
            generator_url: alert["generatorURL"].as_str().unwrap_or("").into(),
            delivery: Default::default(),
        }
    };
    send["alerts"].as_array().into_iter().flatten().map(alert).collect()
}

fn apply(notifier: &Notifier, text: &str) {
    let config = config::parse(text, "", &config::Defaults::default(), &|_| None).unwrap();
    notifier.apply(&config.alerting, config.global.external_labels).unwrap();
}

/// Formats a request like the recorded cases.
fn shown((second, url, body): &(u64, String, Value)) -> String {
    let alerts = body.as_array().unwrap();
    if alerts.len() > 6 {
        let n = |alert: Option<&Value>| alert.unwrap()["labels"]["n"].clone();
        return json!([second, url, alerts.len(), n(alerts.first()), n(alerts.last())]).to_string();
    }
    json!([second, url, sorted(alerts.clone())]).to_string()
}

fn expected_post(post: &Value) -> String {
    let second = seconds(post["at"].as_str().unwrap());
    match post["body"].as_array() {
        Some(alerts) => json!([second, post["url"], sorted(alerts.clone())]).to_string(),
        None => json!([second, post["url"], post["count"], post["first"], post["last"]]).to_string(),
    }
}

async fn run(case: &Value) -> Result<(), String> {
    let began = Instant::now();
    let fake = Arc::new(Fake { responses: case["answers"].clone(), began, posts: Mutex::default() });
    let number = |key: &str, default: usize| case[key].as_u64().map_or(default, |n| usize::try_from(n).unwrap());
    let options = Options {
        queue_capacity: number("queue_capacity", 10_000),
        // Prometheus holds no bursts.
        burst_max: 0,
        batch_size: number("batch_size", 256),
        drains_on_stop: case["no_drain"] != json!(true),
    };
    let metrics = NotifierMetrics::default();
    let transport = Arc::new(FakeTransport(Arc::clone(&fake)));
    let notifier = Notifier::new(options, transport, discovery::Dependencies::default(), metrics.clone());
    apply(&notifier, case["config"].as_str().unwrap());
    let mut found = notifier.alertmanagers(&model::TenantId::anonymous());
    for send in case["send"].as_array().unwrap() {
        tokio::time::sleep_until(began + Duration::from_secs(seconds(send["at"].as_str().unwrap()))).await;
        if let Some(config) = send["config"].as_str() {
            apply(&notifier, config);
        }
        if send["stop"].is_null() {
            notifier.send(alerts(send));
        } else {
            notifier.stop().await;
        }
    }
    tokio::time::sleep(Duration::from_secs(300)).await;
    let mut posts: Vec<String> = fake.posts.lock().unwrap().iter().map(shown).collect();
    let mut expected: Vec<String> = case["posts"].as_array().unwrap().iter().map(expected_post).collect();
    posts.sort();
    expected.sort();
    same("posts", &posts, &expected)?;
    let urls = |key: &str| -> Vec<String> {
        case[key].as_array().unwrap().iter().map(|url| url.as_str().unwrap().to_owned()).collect()
    };
    found.active.sort();
    same("Alertmanagers", &found, &Alertmanagers { active: urls("active"), dropped: urls("dropped") })?;
    // After a reload, Narthex continues the counters of an unchanged Alertmanager, and Prometheus restarts them.
    if case["send"].as_array().unwrap().iter().any(|send| send["config"].is_string()) {
        return Ok(());
    }
    let mut registry = prometheus_client::registry::Registry::default();
    metrics.register(&mut registry);
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    for (url, counters) in case["counters"].as_object().unwrap() {
        for (name, count) in counters.as_object().unwrap() {
            let line = format!("prometheus_notifications_{name}_total{{alertmanager=\"{url}\"}} {count}");
            if !page.lines().any(|l| l == line) {
                return Err(format!("no line {line} in\n{page}"));
            }
        }
    }
    Ok(())
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{what}:\n    found    {found:?}\n    expected {expected:?}")) }
}

/// Cases with alerts without times, or with times in other zones. Narthex' rules always set all times, in UTC.
const OTHER_TIMES: [&str; 1] = ["notify-016"];

#[tokio::test(start_paused = true)]
async fn alerts_are_sent_as_by_prometheus() {
    let Some(cases) = conformance::cases("rules/notify.jsonl") else { return };
    let mut failed = Vec::new();
    let mut count = 0;
    for case in &cases {
        let id = case["id"].as_str().unwrap();
        if OTHER_TIMES.contains(&id) {
            continue;
        }
        count += 1;
        if let Err(error) = run(case).await {
            failed.push(format!("{id} ({}): {error}", case["about"]));
        }
    }
    assert_eq!(count, 37);
    assert!(failed.is_empty(), "{} cases differ:\n{}", failed.len(), failed.join("\n"));
}
