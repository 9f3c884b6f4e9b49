//! Why an expression is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use model::{Labels, METRIC_NAME, MatchOp, Matcher};
use promql::ast::{Binary, BinaryOp, Call, DurationExpr, Expr, ExprKind, VectorSelector};
use promql::{ParseOptions, parse_expr};
use querier::ApiOptions;
use serde_json::{Value, json};

use crate::global_view::store;
use crate::sources::FakeProcess;
use crate::store::MemoryStore;
use crate::{client, start_process, start_with};

/// The time of the queries. Series have a sample every 10 s.
const NOW: u32 = 900;

pub(crate) async fn post(address: SocketAddr, route: &str, form: &str) -> Value {
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = client::send(address, "POST", &format!("/api/v1/{route}"), &headers, form.as_bytes()).await;
    serde_json::from_slice(&response.body).unwrap()
}

/// `None` if the query fails.
async fn has_series(address: SocketAddr, query: &str) -> Option<bool> {
    let response = post(address, "query", &format!("time={NOW}&query={}", harness::percent(query))).await;
    response["data"]["result"].as_array().map(|series| !series.is_empty())
}

/// Also checks that each reason names a part of the query, and that each offered expression can be evaluated.
async fn reasons(address: SocketAddr, query: &str) -> Vec<Value> {
    let response =
        post(address, "explain", &format!("time={NOW}&only=reasons&query={}", harness::percent(query))).await;
    let reasons = response["data"]["reasons"].as_array().unwrap_or_else(|| panic!("{query}: {response}")).clone();
    let units: Vec<u16> = query.encode_utf16().collect();
    for reason in &reasons {
        let [from, to] = ["from", "to"].map(|name| usize::try_from(reason[name].as_u64().unwrap()).unwrap());
        let part = String::from_utf16(&units[from..to]).unwrap();
        assert!(parse_expr(&part, &ParseOptions::ALL).is_ok(), "{query}: {reason}");
        for fix in reason["fixes"].as_array().unwrap() {
            let Some(expression) = fix["expression"].as_str() else { continue };
            let found = has_series(address, expression).await;
            let shows = fix["text"].as_str().unwrap().starts_with("Show");
            assert!(found == Some(true) || found.is_some() && !shows, "{query}: {fix}");
        }
    }
    reasons
}

fn shop() -> MemoryStore {
    store(&[
        r#"requests_total{job="api", code="200"} 0+90x90"#,
        r#"requests_total{job="api", code="500"} 0+10x90"#,
        r#"requests_total{job="web", code="404"} 0+10x90"#,
        r#"wanted{app="a"} 3x90"#,
        r#"wanted{app="b"} 5x90"#,
        r#"ready{app="a"} 3x90"#,
        r#"ready{app="b"} 5x90"#,
        r#"owner{app="a", team="x"} 1x90"#,
        r#"old_name{app="a"} 1x20"#,
        r#"old_names{app="a"} 1x90"#,
        r#"bound{le="1.0"} 1x90"#,
        r#"jobs{result="success"} 1x90"#,
        r#"jobs{result="failed"} 1x90"#,
        r#"classic_sum{app="a"} 0+1x90"#,
        "gone 1x88 stale",
        "young _x90 1",
        &format!("slow{}", " 1 _x5".repeat(16)),
        &format!("rare{}", " 1 _x49".repeat(2)),
        "native {{schema:0 count:1 sum:1 buckets:[1]}}x90",
        r#"classic_bucket{le="+Inf", app="a"} 0+1x90"#,
        r#"ALERTS{alertname="A", app="c"} 1x90"#,
    ])
}

#[tokio::test]
async fn each_reason_has_its_sentence_and_its_corrections() {
    let (address, _) = start_with(shop(), ApiOptions::default()).await;
    let cases: &[(&str, &[&str])] = &[
        ("wanted", &[]),
        ("1", &[]),
        (
            "sum(rate(request_total[1m] offset 1m)) > 9",
            &[
                "! noMetric: There is no metric request_total at 1970-01-01T00:14:00Z. Nearest names: requests_total.",
                "Use requests_total: sum(rate(requests_total[1m] offset 1m)) > 9",
            ],
        ),
        (
            r#"requests_total{job="äpi"} > 1 # ü"#,
            &[
                r#"! noValue: No series of requests_total has job="äpi" now. Nearest values: "api"."#,
                r#"Use job="api": requests_total{job="api"} > 1 # ü"#,
                r#"Leave out job="äpi": requests_total > 1 # ü"#,
            ],
        ),
        (
            r#"{jop="web"}"#,
            &[r#"! noLabel: No series has the label jop. Nearest labels: job, app."#, r#"Use job="web": {job="web"}"#],
        ),
        (
            r#"requests_total{job="web", code="200"}"#,
            &[
                r#"! noCombination: No series meets all conditions of requests_total{code="200",job="web"} together."#,
                r#"Leave out job="web": requests_total{code="200"}"#,
                r#"Leave out code="200": requests_total{job="web"}"#,
            ],
        ),
        (
            "old_name",
            &[
                "! ended: old_name has ended. Its newest sample is from 1970-01-01T00:03:20Z, 11m40s earlier.",
                "Go to that time: 200.0",
                "Use old_names: old_names",
            ],
        ),
        ("old_name offset 10m", &[]),
        (
            "histogram_quantile(0.9, classic)",
            &[
                "! noMetric: There is no metric classic at this time. Nearest names: classic_sum, classic_bucket.",
                "Use classic_bucket: histogram_quantile(0.9, classic_bucket)",
                "Use classic_sum: histogram_quantile(0.9, classic_sum)",
            ],
        ),
        (
            r#"wanted{app="a"} and on (app) topk by (job) (1, ready)"#,
            &[
                "noOverlap: All is well: both sides of and have results, but for different series.",
                r#"Show the left side: wanted{app="a"}"#,
                "Show the right side: topk by (job) (1, ready)",
            ],
        ),
        ("owner offset -1h", &["! tooFewSamples: owner is read 1h ahead, where it has no samples yet."]),
        (
            "count(wanted == 1) < 1",
            &[
                "! notZero: No series meets the condition, and the count or sum of nothing is nothing, not 0.",
                "Add or vector(0): (count(wanted == 1) or vector(0)) < 1",
            ],
        ),
        (
            r#"requests_total{code=~"3xx"}"#,
            &[
                r#"! noValue: No series of requests_total has code=~"3xx" now. Some values: "200", "404", "500"."#,
                r#"Leave out code=~"3xx": requests_total"#,
            ],
        ),
        (
            r#"sum(rate(requests_total{job="api", code=~"4.."}[5m])) / sum(rate(requests_total[5m])) > 0.1"#,
            &[
                r#"noErrors: requests_total{code=~"4..",job="api"} finds nothing now, as before the first error. There are series with code="200"."#,
            ],
        ),
        (
            r#"requests_total{job="apo", code="500"}"#,
            &[
                r#"! noValue: No series of requests_total has job="apo" now. Nearest values: "api"."#,
                r#"Use job="api": requests_total{code="500",job="api"}"#,
                r#"Leave out job="apo": requests_total{code="500"}"#,
            ],
        ),
        (
            r#"jobs{result="failure"}"#,
            &[
                r#"! noValue: No series of jobs has result="failure" now. Some values: "failed", "success"."#,
                r#"Leave out result="failure": jobs"#,
            ],
        ),
        (
            r#"bound{le="1"}"#,
            &[
                r#"! noValue: No series of bound has le="1" now. Nearest values: "1.0"."#,
                r#"Use le="1.0": bound{le="1.0"}"#,
                r#"Leave out le="1": bound"#,
            ],
        ),
        (
            "gone",
            &[
                "! ended: gone has ended. Its newest sample is from 1970-01-01T00:14:40Z, 20s earlier.",
                "Go to that time: 880.0",
            ],
        ),
        (
            "rate(slow[1m])",
            &[
                "! tooFewSamples: The samples of slow are 1m apart, so a window of 1m holds too few.",
                "Use [4m]: rate(slow[4m])",
            ],
        ),
        (
            "max_over_time(slow[15s] offset 30s)",
            &[
                "! tooFewSamples: The samples of slow are 1m apart, so a window of 15s holds too few.",
                "Use [4m]: max_over_time(slow[4m] offset 30s)",
            ],
        ),
        (
            "rare",
            &[
                "! tooFewSamples: The samples of rare are 8m20s apart, and a query looks back only 5m.",
                "Use last_over_time with [33m20s]: last_over_time(rare[33m20s])",
            ],
        ),
        ("rate(young[5m])", &["tooFewSamples: young has only one sample in the last 5m so far, and two are needed."]),
        (
            "rate(wanted[1m:1m])",
            &["! tooFewSamples: The steps of the subquery are 1m apart, so its window of 1m holds too few."],
        ),
        (
            r#"requests_total{code="500"} / requests_total{code="200"} > 1"#,
            &[
                "! noPartner: No series on the left of / has a partner on the right. The nearest two differ in code: \
                 {code=\"500\", job=\"api\"} and {code=\"200\", job=\"api\"}.",
                r#"Match without code: requests_total{code="500"} / ignoring (code) requests_total{code="200"} > 1"#,
                r#"Show the left side: requests_total{code="500"}"#,
                r#"Show the right side: requests_total{code="200"}"#,
            ],
        ),
        (
            "wanted > 9 and on (app, team) owner",
            &[
                "! noPartner: No series on the left of and has a partner on the right. The nearest two differ in team: \
                 {app=\"a\"} and {app=\"a\", team=\"x\"}.",
                "Match on app: wanted > 9 and on (app) owner",
            ],
        ),
        ("native > 1", &["! wrongType: The operator > needs floats, and its operand has only native histograms."]),
        ("abs(native)", &["! wrongType: abs needs floats, and its operand has only native histograms."]),
        ("max(native)", &["! wrongType: max needs floats, and its operand has only native histograms."]),
        ("native_bucket", &["! wrongType: There is no metric native_bucket, because native is a native histogram."]),
        (
            "histogram_count(wanted)",
            &["! wrongType: histogram_count needs native histograms, and its operand has only floats."],
        ),
        (
            "histogram_quantile(0.9, sum by (app) (classic_bucket))",
            &[
                "! wrongType: histogram_quantile needs native histograms or the label le, and its operand has neither.",
                "Keep the label le: histogram_quantile(0.9, sum by (app, le) (classic_bucket))",
            ],
        ),
        (
            "count(7 < wanted)",
            &[
                r#"comparison: All is well: the comparison is false for all 2 series. The nearest is {app="b"}: 7 is not < 5."#,
                "Show the values: wanted",
            ],
        ),
        (
            r#"wanted{app="a"} != ready"#,
            &[
                r#"comparison: All is well: the comparison is false for the only series, {app="a"}: 3 is not != 3."#,
                r#"Show the left side: wanted{app="a"}"#,
                "Show the right side: ready",
            ],
        ),
        ("wanted unless ready", &["unless: All is well: unless removes all 2 series.", "Show the left side: wanted"]),
        (
            "absent_over_time(ready[5m]) or xxxxxx",
            &["present: All is well: absent_over_time returns nothing, because its operand has series."],
        ),
        (
            "wanted > 4 and ready < 4",
            &[
                "noOverlap: All is well: both sides of and have results, but for different series.",
                "Show the left side: wanted > 4",
                "Show the right side: ready < 4",
            ],
        ),
        (
            "wanted and on (app) ALERTS",
            &[
                "noOverlap: All is well: both sides of and have results, but for different series.",
                "Show the left side: wanted",
                "Show the right side: ALERTS",
            ],
        ),
        (r#"ALERTS{alertname="B"}"#, &[r#"noAlerts: All is well: no alert matches ALERTS{alertname="B"}."#]),
        ("wanted > 2 * scalar(xxxxxx)", &["! noMetric: There is no metric xxxxxx at this time."]),
        ("wanted > 9 and max_over_time(xxxxxx[5m:1m])", &["! noMetric: There is no metric xxxxxx at this time."]),
        (
            "clamp(wanted, 2, 1)",
            &["! unknown: The reason is unknown: this part returns nothing, although its operands have series."],
        ),
    ];
    let mut failures = Vec::new();
    for (query, expected) in cases {
        let mut lines = Vec::new();
        let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
        for reason in reasons(address, query).await {
            let mark = if reason["allIsWell"] == true { "" } else { "! " };
            lines.push(format!("{mark}{}: {}", text(&reason["kind"]), text(&reason["text"])));
            for fix in reason["fixes"].as_array().unwrap() {
                lines.push(format!("{}: {}", text(&fix["text"]), text(fix.get("time").unwrap_or(&fix["expression"]))));
            }
        }
        if lines != *expected {
            failures.push(format!("{query}: {lines:#?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let whole = post(address, "explain", &format!("query=xxxxxx&start=0&end={NOW}&step=60")).await;
    assert_eq!(whole["data"]["reasons"][0]["kind"], "noMetric", "{whole}");
}

#[tokio::test]
async fn an_offered_join_keeps_the_series_that_have_more_labels() {
    let stored = store(&[
        r#"busy{job="j", instance="a"} 1x90"#,
        r#"busy{job="j", instance="b", zone="eu"} 1x90"#,
        r#"busy{job="j", instance="c", zone="eu"} 1x90"#,
    ]);
    let (address, _) = start_with(stored, ApiOptions::default()).await;
    for (query, text) in [("busy / sum(busy)", "Match on no label"), ("sum by (job) (busy) / busy", "Match on job")] {
        let found = reasons(address, query).await;
        let fix = &found[0]["fixes"][0];
        assert_eq!(fix["text"], text);
        let form = format!("time={NOW}&query={}", harness::percent(fix["expression"].as_str().unwrap()));
        assert_eq!(post(address, "query", &form).await["data"]["result"].as_array().unwrap().len(), 3, "{fix}");
    }
}

#[tokio::test]
async fn a_mistyped_alertname_is_a_fault_and_a_quiet_alert_is_none() {
    let file = "groups: [{name: g, rules: [{alert: HostDown, expr: m}, {alert: HostsDown, expr: m}]}]";
    let group = rules::load("r.yml", file, &rules::LoadOptions::default()).unwrap().groups.remove(0);
    let process =
        FakeProcess { groups: vec![rules::RuleGroupState::new(group.into()).status().into()], ..Default::default() };
    let of_sender = store(&[r#"ALERTS{alertname="PostDown"} 1x9"#]);
    let (address, _) = start_process(of_sender, ApiOptions::default(), process).await;
    for name in ["HostDown", "PostDown", "Unrelated"] {
        let found = reasons(address, &format!(r#"ALERTS{{alertname="{name}"}}"#)).await;
        assert_eq!(found[0]["kind"], "noAlerts", "{name}");
    }
    let found = reasons(address, r#"ALERTS{alertname="HostDwn"}"#).await;
    assert_eq!(found[0]["allIsWell"], false);
    assert_eq!(found[0]["text"], "No alerting rule here has the name HostDwn. Nearest names: HostDown, HostsDown.");
    assert_eq!(found[0]["fixes"][0]["expression"], r#"ALERTS{alertname="HostDown"}"#);
}

#[tokio::test]
async fn a_limit_makes_the_reason_unknown() {
    let query_limits = promql_engine::Limits { samples_max: 3, ..Default::default() };
    let (limited, _) = start_with(shop(), ApiOptions { query_limits, ..ApiOptions::default() }).await;
    let (address, _) = start_with(shop(), ApiOptions::default()).await;
    let chain = |first: u32| Vec::from_iter((first..first + 20).map(|n| format!("wanted + {n} > 999"))).join(" or ");
    for (address, query, expected) in [
        (limited, "rate(requests_total[5m]) > 99".to_owned(), "too many samples"),
        (address, format!("({}) or ({})", chain(0), chain(20)), "over 100 queries"),
        (address, format!("{}xxxxxx{}", "abs(".repeat(40), ")".repeat(40)), "more than 32 levels"),
        (address, format!("xxxxxx{}", " ".repeat(16 << 10)), "too large"),
    ] {
        let reasons = reasons(address, &query).await;
        let is_expected = |reason: &Value| reason["kind"] == "unknown" && reason["text"].to_string().contains(expected);
        assert!(!reasons.is_empty() && reasons.iter().all(is_expected), "{query}: {reasons:?}");
    }
}

#[tokio::test]
async fn a_preview_explains_the_rules_that_were_never_pending() {
    let (address, _) = start_with(shop(), ApiOptions::default()).await;
    let group = "{name: g, interval: 1m, rules: [{alert: Pending, expr: old_name, for: 1d}, {alert: Typo, expr: ' wantd>1'}, \
                 {alert: Allowed, expr: wantd, annotations: {may_be_empty: 'true'}}, \
                 {alert: Well, expr: wanted > 9, labels: {l: '{{ $value }}', m: '{{ $labels.Value }} $value'}}]}";
    let response = post(address, "preview", &format!("start=0&end={NOW}&group={}", harness::percent(group))).await;
    let rules = response["data"]["rules"].as_array().unwrap_or_else(|| panic!("{response}"));
    let brief = |rule: &Value| json!([rule["query"], rule["reasons"][0]["kind"], rule["reasons"][0]["allIsWell"]]);
    let expected = json!([
        [null, null, null],
        ["wantd > 1", "noMetric", false],
        ["wantd", "mayBeEmpty", true],
        ["wanted > 9", "comparison", true]
    ]);
    assert_eq!(Value::from_iter(rules.iter().map(brief)), expected);
    assert_eq!(rules[1]["reasons"][0]["fixes"][0]["expression"], "wanted > 1");
    let of_value = "the label l of Well has $value, so the alert begins anew whenever that label changes: \
                    move it to an annotation";
    assert_eq!(response["warnings"], json!([of_value, "wantd has no samples in this range"]));
}

/// Changes an expression, each operand before its operator.
fn rewrite(expr: &mut Expr, change: &mut dyn FnMut(&mut Expr)) {
    match &mut expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => rewrite(inner, change),
        ExprKind::Subquery(subquery) => rewrite(&mut subquery.expr, change),
        ExprKind::Aggregate(aggregate) => rewrite(&mut aggregate.expr, change),
        ExprKind::Call(call) => call.args.iter_mut().for_each(|argument| rewrite(argument, change)),
        ExprKind::Binary(binary) => {
            rewrite(&mut binary.lhs, change);
            rewrite(&mut binary.rhs, change);
        }
        ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => {}
    }
    change(expr);
}

fn parse(text: &str) -> Expr {
    parse_expr(text, &ParseOptions::ALL).unwrap()
}

/// Whether the expression could return series for some values: its comparisons get `bool`.
async fn works(address: SocketAddr, expr: &Expr) -> Option<bool> {
    let mut expr = expr.clone();
    rewrite(&mut expr, &mut |part| match &mut part.kind {
        ExprKind::Binary(Binary { op: BinaryOp::Unless, lhs, .. }) => *part = parse(&format!("({lhs})")),
        ExprKind::Binary(binary) => {
            binary.return_bool = "== != < <= > >=".split(' ').any(|op| op == binary.op.as_str())
        }
        ExprKind::Call(Call { function: "absent", args }) => *part = args[0].clone(),
        _ => {}
    });
    has_series(address, &expr.to_string()).await
}

fn selector_of(part: &mut Expr) -> Option<&mut VectorSelector> {
    match &mut part.kind {
        ExprKind::Vector(selector) => Some(selector),
        ExprKind::Matrix(matrix) => Some(&mut matrix.selector),
        _ => None,
    }
}

/// A series for each selector. They have the same labels, as far as their matchers allow.
fn series_for(expr: &Expr) -> MemoryStore {
    let value_for = |matcher: &Matcher| {
        let pieces =
            matcher.value().split(['|', '(', ')']).map(|piece| piece.replace(".+", "0").replace(['\\', '?'], ""));
        let mut values =
            [matcher.value().to_owned()].into_iter().filter(|_| matcher.op() == MatchOp::Equal).chain(pieces);
        values
            .find(|value| !value.is_empty() && matcher.matches(value))
            .or(matcher.matches("v").then(|| "v".to_owned()))
    };
    let mut common: BTreeMap<String, String> = BTreeMap::new();
    for matcher in expr.selectors().into_iter().flat_map(|selector| &selector.matchers) {
        common.entry(matcher.name().to_owned()).or_insert(value_for(matcher).unwrap_or_default());
    }
    rewrite(&mut expr.clone(), &mut |part| {
        let ExprKind::Binary(Binary { matching: Some(matching), .. }) = &part.kind else { return };
        for label in matching.labels.iter().filter(|_| matching.on) {
            common.entry(label.clone()).or_insert("v".to_owned());
        }
    });
    let mut all = BTreeSet::new();
    for selector in expr.selectors() {
        let mut labels = common.clone();
        if selector.name.ends_with("_bucket") {
            labels.entry("le".to_owned()).or_insert("+Inf".to_owned());
        }
        for matcher in selector.matchers.iter().filter(|matcher| !matcher.matches(&common[matcher.name()])) {
            labels.insert(matcher.name().to_owned(), value_for(matcher).unwrap_or_default());
        }
        labels.retain(|_, value| !value.is_empty());
        all.insert(Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))).unwrap());
    }
    let mut store = MemoryStore::default();
    for labels in all {
        store.load_series(&format!("{labels} 1x30"), 0, 30_000);
        let name = labels.metric_name().unwrap();
        let renamed = |suffix| labels.to_string().replace(&format!("\"{name}\""), &format!("\"{name}{suffix}\""));
        store.load_series(&format!("{} 1x9", renamed("_stopped")), 0, 30_000);
    }
    store
}

fn rename(part: &mut Expr, suffix: &str) -> Option<()> {
    let selector = selector_of(part).filter(|selector| !selector.name.starts_with("ALERTS"))?;
    selector.name += suffix;
    *selector.matchers.last_mut()? = Matcher::equal(METRIC_NAME, &selector.name);
    Some(())
}

fn change_matcher(part: &mut Expr, change: fn(&Matcher) -> Matcher) -> Option<()> {
    let selector = selector_of(part).filter(|selector| !selector.name.starts_with("ALERTS"))?;
    let is_plain = |matcher: &&mut Matcher| matcher.name() != METRIC_NAME && !matcher.matches_empty();
    let matcher = selector.matchers.iter_mut().find(is_plain)?;
    *matcher = change(matcher);
    Some(())
}

/// Breaks a part, if it is of the right sort.
type Break = fn(&mut Expr) -> Option<()>;

/// Each with the kind of its reason.
const BREAKS: [(&str, Break); 7] = [
    ("noMetric", |part| rename(part, "x")),
    ("ended", |part| rename(part, "_stopped")),
    ("noLabel", |part| change_matcher(part, |matcher| matcher.renamed(&format!("{}x", matcher.name())))),
    ("noValue", |part| change_matcher(part, |matcher| Matcher::equal(matcher.name(), "typo"))),
    ("tooFewSamples", |part| {
        let ExprKind::Matrix(matrix) = &mut part.kind else { return None };
        matrix.range = DurationExpr::Literal(20_000_000_000);
        Some(())
    }),
    ("noPartner", |part| {
        let ExprKind::Binary(Binary { rhs, matching: Some(matching), .. }) = &mut part.kind else { return None };
        let label = if matching.on { matching.labels.first()? } else { "extra" };
        **rhs = parse(&format!(r#"label_replace({rhs}, "{label}", "other", "", "")"#));
        Some(())
    }),
    ("wrongType", |part| {
        let ExprKind::Vector(_) = part.kind else { return None };
        *part = parse(&format!("histogram_count({part})"));
        Some(())
    }),
];

#[tokio::test]
async fn the_reason_names_how_a_rule_was_broken_and_no_healthy_rule_has_a_fault() {
    let Some(path) = harness::conformance::path("../kube-load/data/rules.json") else { return };
    let Ok(text) = std::fs::read_to_string(path) else { return harness::skip("the rules of kube-load") };
    let groups = rules::load("rules.json", &text, &rules::LoadOptions::default()).unwrap().groups;
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut failures = Vec::new();
    for rule in groups.iter().flat_map(|group| &group.rules) {
        *counts.entry("rules").or_default() += 1;
        let (address, _) = start_with(series_for(&rule.expr), ApiOptions::default()).await;
        if works(address, &rule.expr).await != Some(true) {
            println!("no data for {}", rule.query);
            continue;
        }
        *counts.entry("working").or_default() += 1;
        let found = reasons(address, &rule.query).await;
        *counts.entry("healthy and empty").or_default() += usize::from(!found.is_empty());
        let is_empty = has_series(address, &rule.query).await == Some(false);
        if found.is_empty() == is_empty || found.iter().any(|reason| reason["allIsWell"] != true) {
            failures.push(format!("{} is healthy: {}", rule.query, json!(found)));
        }
        for (kind, apply) in BREAKS {
            let mut places: usize = 0;
            rewrite(&mut rule.expr.clone(), &mut |part| places += usize::from(apply(&mut part.clone()).is_some()));
            for place in BTreeSet::from([0, places.saturating_sub(1)]).into_iter().filter(|_| places > 0) {
                let mut broken = rule.expr.clone();
                let mut seen = 0;
                rewrite(&mut broken, &mut |part| {
                    let mut changed = part.clone();
                    if apply(&mut changed).is_some() {
                        if seen == place {
                            *part = changed;
                        }
                        seen += 1;
                    }
                });
                let query = broken.to_string();
                // Not every part is needed, and not every function needs two samples.
                if works(address, &broken).await != Some(false) || has_series(address, &query).await != Some(false) {
                    continue;
                }
                *counts.entry(kind).or_default() += 1;
                let found = reasons(address, &query).await;
                if found.is_empty() || found.iter().any(|reason| reason["kind"] != kind || reason["allIsWell"] != false)
                {
                    failures.push(format!("{query} has {kind}: {}", json!(found)));
                }
            }
        }
    }
    println!("{counts:?}");
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    assert!(
        counts["rules"] == 234 && counts["working"] >= 220 && counts.values().all(|count| *count >= 50),
        "{counts:?}"
    );
}
