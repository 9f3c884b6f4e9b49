//! When alerts have fired.

use serde_json::Value;

use crate::global_view::store;
use crate::sources::FakeProcess;
use crate::{client, start_process, start_with};

#[tokio::test]
async fn every_firing_is_an_episode_however_short() {
    let stored = store(&[
        r#"ALERTS{alertname="A", alertstate="firing", q="flaps"} 1 stale 1 1 stale"#,
        r#"ALERTS{alertname="A", alertstate="firing", q="ruler killed"} _ 1 1 1 _x40 1x15"#,
        r#"ALERTS{alertname="A", alertstate="pending", q="never"} 1x59"#,
        r#"ALERTS{alertname="B", alertstate="firing", q="other"} _x3 1"#,
    ]);
    let (address, _) = start_with(stored, querier::ApiOptions::default()).await;
    let check = async |parameters: &str, expected: &[&str]| {
        let target = format!("/api/v1/episodes?{parameters}");
        let response: Value =
            serde_json::from_slice(&client::send(address, "GET", &target, &[], b"").await.body).unwrap();
        let clock = |time: &Value| time.as_str().map_or("now", |time| &time[14..19]).to_owned();
        let brief = |one: &Value| {
            format!("{} {} {}", one["labels"]["q"].as_str().unwrap(), clock(&one["startsAt"]), clock(&one["endsAt"]))
        };
        let mut found: Vec<String> = response["data"].as_array().unwrap().iter().map(brief).collect();
        found.extend(response["warnings"][0].as_str().map(str::to_owned));
        assert_eq!(found, expected, "{parameters}");
    };
    let all = ["ruler killed 07:20 now", "flaps 00:20 00:40", "ruler killed 00:10 00:30", "flaps 00:00 00:10"];
    check("name=A&end=600", &all).await;
    check("name=A&end=600&limit=1", &[all[0], "results truncated due to limit"]).await;
    check("name=A&end=600&lookback_delta=10m&start=25", &["flaps 00:30 00:40", "ruler killed 00:30 now"]).await;
    check("name=B&end=600", &["other 00:30 00:30"]).await;
    check("name=C&end=600", &[]).await;
}

#[tokio::test]
async fn episodes_belong_to_one_of_the_rules_of_a_name() {
    let stored = store(&[
        r#"ALERTS{alertname="A", alertstate="firing", q="plain"} 1"#,
        r#"ALERTS{alertname="A", alertstate="firing", q="warning", severity="warning", team="x"} 1"#,
    ]);
    let rules = "groups: [{name: g, rules: [{alert: A, expr: m}, {alert: A, expr: m, labels: {severity: critical}}, \
                 {alert: A, expr: m, labels: {severity: warning, team: '{{ $labels.t }}'}}]}]";
    let group = rules::load("r.yml", rules, &rules::LoadOptions::default()).unwrap().groups.remove(0);
    let process =
        FakeProcess { groups: vec![rules::RuleGroupState::new(group.into()).status().into()], ..Default::default() };
    let (address, _) = start_process(stored, querier::ApiOptions::default(), process).await;
    for (labels, expected) in [
        ("", "plain warning"),
        ("{}", "plain"),
        (r#"{"severity":"critical"}"#, ""),
        (r#"{"severity":"warning","team":"{{ $labels.t }}"}"#, "warning"),
    ] {
        let target = format!("/api/v1/episodes?name=A&end=600&labels={}", harness::percent(labels));
        let response: Value =
            serde_json::from_slice(&client::send(address, "GET", &target, &[], b"").await.body).unwrap();
        let found = response["data"].as_array().unwrap().iter().map(|episode| episode["labels"]["q"].as_str().unwrap());
        assert_eq!(Vec::from_iter(found).join(" "), expected, "{labels}");
    }
    assert_eq!(client::send(address, "GET", "/api/v1/episodes?labels=[]", &[], b"").await.status, 400);
}
