//! The commands that talk to a server, and those that edit expressions.
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::cell::RefCell;
use std::io;

use model::{DurationMs, Labels, MatchOp, Matcher, SampleValue, TimestampMs};
use promql::ParseOptions;
use remote_write::{SentItem, SentValue, decompress, encode_v1};
use rules::LoadOptions;
use serde_json::json;
use tool::changes::ChangesOptions;
use tool::check_server::{self, Probe};
use tool::edit_promql::{self, Edit};
use tool::preview_rules::PreviewRules;
use tool::push::{self, PushOptions, WriteVersion};
use tool::query::analyze::{self, HistogramAnalysis};
use tool::query::{HttpCall, HttpReply};
use tool::tsdb::backfill::{self, OfflineBackfill};
use tool::tsdb::dump::{self, Dump, DumpForm};
use tool::{CommandOutcome, Console};
use ulid::Ulid;

/// Returns the outcome, standard output and standard error.
fn run(command: impl FnOnce(&mut Console<'_>) -> io::Result<CommandOutcome>) -> (CommandOutcome, String, String) {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let outcome = command(&mut Console { out: &mut out, err: &mut err }).unwrap();
    (outcome, String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap())
}

fn matrix(series: &str) -> HttpReply {
    let body = format!(r#"{{"status":"success","data":{{"resultType":"matrix","result":[{series}]}}}}"#);
    HttpReply { status: 200, body: body.into() }
}

#[test]
fn a_probe_succeeds_only_with_status_200() {
    let server = |call: &HttpCall| match call.url.as_str() {
        "http://a:1/-/healthy" => Ok(HttpReply { status: 200, body: b"healthy".into() }),
        "http://a:1/-/ready" => Ok(HttpReply { status: 503, body: b"starting".into() }),
        _ => Err("connection refused".to_owned()),
    };
    for (url, probe, outcome, expected) in [
        ("http://a:1/", Probe::Healthy, CommandOutcome::Good, "  SUCCESS:  healthy\n"),
        ("a:1", Probe::Ready, CommandOutcome::Failed, "check failed: URL=a:1, status=503\nstarting\n"),
        ("b:1", Probe::Healthy, CommandOutcome::Failed, "connection refused\n"),
    ] {
        assert_eq!(run(|c| check_server::run(url, probe, &server, c)), (outcome, String::new(), expected.to_owned()));
    }
}

#[test]
fn matchers_are_set_and_deleted_in_all_selectors() {
    let query = r#"sum(rate(a{x="1",x!="2",y="3"}[5m]))/b"#;
    for (edit, expected) in [
        (Edit::Nothing, r#"sum(rate(a{x!="2",x="1",y="3"}[5m])) / b"#),
        (Edit::Delete("x".to_owned()), r#"sum(rate(a{y="3"}[5m])) / b"#),
        (Edit::Set(Matcher::new("x", MatchOp::Regex, "4").unwrap()), r#"sum(rate(a{x=~"4",y="3"}[5m])) / b{x=~"4"}"#),
    ] {
        assert_eq!(run(|c| edit_promql::run(query, &edit, &ParseOptions::STABLE, c)).1.trim_end(), expected);
    }
}

#[test]
fn pushed_samples_get_the_labels_and_the_current_time() {
    let item = |labels: &[(&str, &str)], timestamp, value| SentItem {
        labels: Labels::from_pairs(labels.iter().copied()).unwrap(),
        timestamp,
        value: SentValue::Sample(SampleValue::Float(value)),
    };
    let expected = [
        item(&[("__name__", "a"), ("exported_job", "own"), ("job", "promtool")], 7, 1.0),
        item(&[("__name__", "b"), ("job", "promtool")], 5, 2.0),
    ];
    for (url, route, status, outcome) in [
        ("http://a:1", "write", 204, CommandOutcome::Good),
        ("a:1/api/v1/write", "write", 400, CommandOutcome::Failed),
        ("http://a:1/api/v1/push", "push", 204, CommandOutcome::Good),
    ] {
        let labels = vec![("job".to_owned(), "promtool".to_owned())];
        let push = PushOptions {
            url: url.into(),
            path: "/api/v1/write".into(),
            message: WriteVersion::V1,
            labels,
            now: TimestampMs(7),
        };
        let server = |post: push::PushPost| {
            assert_eq!(post.url, format!("http://a:1/api/v1/{route}"));
            assert_eq!(decompress(&post.body).unwrap(), encode_v1(&expected));
            Ok(HttpReply { status, body: Vec::new() })
        };
        assert_eq!(run(|c| push::run(&push, &[], &mut "a{job=\"own\"} 1\nb 2 5".as_bytes(), &server, c)).0, outcome);
    }
}

#[test]
fn populated_buckets_are_counted() {
    let series = r#"
        {"metric":{"__name__":"c_bucket","le":"+Inf"},"values":[[1,"1"],[2,"5"]]},
        {"metric":{"__name__":"c_bucket","le":"10"},"values":[[1,"1"],[2,"3"]]},
        {"metric":{"__name__":"c_bucket","le":"2"},"values":[[1,"0"],[2,"0"]]},
        {"metric":{"__name__":"n"},"histograms":[[1,{"count":"0","sum":"0"}],
            [2,{"count":"1","sum":"1","buckets":[[0,"1","2","1"]]}]]}"#;
    let analysis = HistogramAnalysis {
        url: "a:1".into(),
        matches: vec!["m".into()],
        duration: DurationMs::hours(1),
        time: "2".into(),
    };
    let (_, out, _) = run(|c| analyze::run(&analysis, TimestampMs(0), &|_| Ok(matrix(series)), c));
    assert!(out.contains("- n (native): 0/0.500/1\n- c_bucket{} (classic): 1/1.500/2/3\n"), "{out}");
    assert!(out.ends_with("- max populated: 2/2.000/2\n- total: 3/3.000/3\n"), "{out}");
}

#[test]
fn the_past_of_recording_rules_becomes_blocks_although_one_rule_fails() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("r.yml");
    let output = folder.path().join("data");
    let rules = "[{record: r, expr: good, labels: {a: b}}, {record: s, expr: bad}, {alert: A, expr: good}]";
    std::fs::write(&file, format!("groups: [{{name: g, interval: 1h, rules: {rules}}}]")).unwrap();
    let starts = RefCell::new(Vec::new());
    let server = |call: &HttpCall| {
        let form = call.form.as_deref().unwrap();
        let start = form.strip_prefix("query=good&start=").ok_or("refused")?.split('&').next().unwrap();
        starts.borrow_mut().push((start.parse::<f64>().unwrap() * 1000.0).round());
        Ok(matrix(&format!(r#"{{"metric":{{"__name__":"good","a":"x"}},"values":[[{start},"42"]]}}"#)))
    };
    let backfill = OfflineBackfill {
        url: "a:1".into(),
        files: vec![file.to_str().unwrap().into()],
        load: LoadOptions::default(),
        start: "7200".into(),
        end: "21599".into(),
        now: TimestampMs(0),
        output: output.clone(),
        block_duration_max: DurationMs::hours(2),
        human_readable: false,
        quiet: true,
    };
    let mut names = (1..).map(Ulid);
    let (outcome, _, err) = run(|c| backfill::run(&backfill, &server, &mut || names.next().unwrap(), c));
    assert_eq!((outcome, err.lines().count()), (CommandOutcome::Failed, 2), "{err}");
    let [first, second] = starts.borrow()[..] else { panic!("{starts:?}") };
    assert!((7_200_000.0..10_800_000.0).contains(&first) && second == first + 7_200_000.0, "{first} {second}");
    let dump = Dump { path: output, min_time: 0, max_time: i64::MAX, matches: vec!["r".into()], form: DumpForm::Prom };
    let expected = format!("{{__name__=\"r\", a=\"b\"}} 42 {first}\n{{__name__=\"r\", a=\"b\"}} 42 {second}\n");
    assert_eq!(run(|c| dump::run(&dump, c)).1, expected);
}

#[test]
fn a_preview_compares_each_alert_with_the_loaded_rule_of_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("r.yml");
    let rules = "[{alert: A, expr: often, labels: {s: page}}, {record: r, expr: x}, {alert: B, expr: ' rarely'}, \
                 {alert: C, expr: never}]";
    std::fs::write(&file, format!("groups: [{{name: g, rules: {rules}}}]")).unwrap();
    let loaded = |name, query, labels| json!({"name": name, "query": query, "duration": 0, "keepFiringFor": 0, "labels": labels});
    let rules = [
        loaded("A", "never", json!({})),
        loaded("A", "rarely", json!({"s": "page"})),
        loaded("B", "rarely", json!({})),
        json!({"name": "r", "query": "x"}),
    ];
    let previews = RefCell::new(0);
    let server = |call: &HttpCall| {
        let data = match &call.form {
            None => json!({"groups": [{"name": "g", "interval": 60, "limit": 0, "rules": rules}]}),
            Some(form) => {
                *previews.borrow_mut() += 1;
                let firings = if form.contains("often") { 14 } else { 3 * u64::from(form.contains("rarely")) };
                json!({"interval": 60, "rules": [{"firings": firings, "firingSeconds": 600 * firings}]})
            }
        };
        let warnings = Vec::from_iter(call.form.as_ref().map(|_| "a block is missing"));
        Ok(HttpReply { status: 200, body: json!({"data": data, "warnings": warnings}).to_string().into() })
    };
    let preview = |prints_json, firings_max| PreviewRules {
        url: "a:1".into(),
        files: vec![file.to_str().unwrap().into()],
        load: LoadOptions::default(),
        start: TimestampMs(0),
        end: TimestampMs(1000),
        prints_json,
        firings_max,
    };
    let text = "A: 14 times, now 3; for 2h20m in all, now 30m\nB: 3 times, now 3; for 30m in all, now 30m\n\
                C: never, not loaded\n";
    let expected = (CommandOutcome::Good, text.to_owned(), "warning: a block is missing\n".to_owned());
    assert_eq!(run(|c| preview(false, Some(14)).run(&server, c)), expected);
    assert_eq!(*previews.borrow(), 4, "an unchanged rule is evaluated once");

    let (outcome, out, err) = run(|c| preview(true, Some(13)).run(&server, c));
    assert!(
        outcome == CommandOutcome::Lint && err.ends_with("A would have fired more often than --max-firings=13\n"),
        "{err}"
    );
    let listed: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!([&listed[0]["preview"]["firings"], &listed[0]["loaded"]["firings"]], [14, 3]);

    let older = |call: &HttpCall| {
        if call.form.is_some() { Ok(HttpReply { status: 404, body: Vec::new() }) } else { server(call) }
    };
    let (outcome, _, err) = run(|c| preview(false, None).run(&older, c));
    assert!(outcome == CommandOutcome::Failed && err.contains("the server has no previews"), "{err}");
}

#[test]
fn a_preview_shows_a_rule_whose_loaded_version_fails_and_tells_rules_of_one_name_apart() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("r.yml");
    let rules = "[{alert: A, expr: mended, labels: {s: page}}, {alert: A, expr: mended, labels: {s: mail}}, \
                 {alert: B, expr: mended}]";
    std::fs::write(&file, format!("groups: [{{name: g, rules: {rules}}}]")).unwrap();
    let loaded = |query, s| json!({"name": "A", "query": query, "duration": 0, "keepFiringFor": 0, "labels": {"s": s}});
    let group =
        json!({"name": "g", "interval": 60, "limit": 0, "rules": [loaded("broken", "page"), loaded("gone", "mail")]});
    let server = |call: &HttpCall| {
        let never = json!({"interval": 60, "rules": [{"firings": 0, "firingSeconds": 0}]});
        let (status, body) = match &call.form {
            None => (200, json!({"data": {"groups": [group]}, "warnings": ["a ruler is down"]})),
            Some(form) if form.contains("broken") => {
                (422, json!({"status": "error", "errorType": "execution", "error": "duplicates"}))
            }
            Some(form) if form.contains("gone") => (200, json!({"data": never, "warnings": ["no samples"]})),
            Some(_) => (200, json!({"data": never})),
        };
        Ok(HttpReply { status, body: body.to_string().into() })
    };
    let preview = PreviewRules {
        url: "a:1".into(),
        files: vec![file.to_str().unwrap().into()],
        load: LoadOptions::default(),
        start: TimestampMs(0),
        end: TimestampMs(1000),
        prints_json: false,
        firings_max: None,
    };
    let out = "A{s=\"page\"}: never, now unknown\nA{s=\"mail\"}: never, now 0\nB: never, now unknown\n";
    let err = "warning: a ruler is down\n\
               warning: the loaded rule A{s=\"page\"}: execution: duplicates\n\
               warning: the loaded rule A{s=\"mail\"}: no samples\n\
               warning: the loaded rule B: it may be missing from the server's list\n";
    assert_eq!(run(|c| preview.run(&server, c)), (CommandOutcome::Good, out.to_owned(), err.to_owned()));
}

#[test]
fn a_preview_prints_reasons_and_warns_of_changed_recording_rules() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("r.yml");
    let rules = "[{record: same, expr: ' a'}, {record: changed, expr: a}, {record: new, expr: a}, {alert: A, expr: b}]";
    std::fs::write(&file, format!("groups: [{{name: g, rules: {rules}}}]")).unwrap();
    let loaded =
        json!([{"name": "same", "query": "a"}, {"name": "changed", "query": "a / 2"}, {"name": "A", "query": "a"}]);
    let reasons = json!([{"allIsWell": false, "text": "No b.", "fixes": [{"text": "Use a", "expression": "a"}]}]);
    let data = json!({
        "groups": [{"name": "g", "interval": 60, "limit": 0, "rules": loaded}],
        "interval": 60, "rules": [{"firings": 0, "firingSeconds": 0, "reasons": reasons}],
    });
    let server = |_: &HttpCall| Ok(HttpReply { status: 200, body: json!({"data": data}).to_string().into() });
    let preview = PreviewRules {
        url: "a:1".into(),
        files: vec![file.to_str().unwrap().into()],
        load: LoadOptions::default(),
        start: TimestampMs(0),
        end: TimestampMs(1000),
        prints_json: false,
        firings_max: None,
    };
    let err = "warning: the recording rule changed differs from the loaded one, whose stored results the previews read\n\
               warning: the recording rule new is not loaded, and previews read only stored results\n\
               warning: A: No b.\n    Use a: a\n";
    assert_eq!(
        run(|c| preview.run(&server, c)),
        (CommandOutcome::Good, "A: never, not loaded\n".to_owned(), err.to_owned())
    );
}

#[test]
fn changes_are_printed_with_their_series_and_related_metrics() {
    let rows = json!([
        {"at": 60, "text": "a rose.", "labels": {}, "series": 3, "expression": "rate(a[1m])",
         "related": ["b", "c", "d", "e"], "relatedCount": 9},
        {"at": 61.5, "text": "f began.", "labels": {"l": "\n"}, "series": 1, "expression": "count(f)",
         "related": [], "relatedCount": 0},
    ]);
    let server = |call: &HttpCall| {
        assert_eq!(call.form.as_deref(), Some("match%5B%5D=a&start=0&end=90&limit=5"));
        Ok(HttpReply { status: 200, body: json!({"data": rows, "warnings": ["w"]}).to_string().into() })
    };
    let [start, end] = [0, 90_000].map(TimestampMs);
    let changes = ChangesOptions { url: "a:1".into(), selector: "a".into(), start, end, limit: 5, prints_json: false };
    let out = "1970-01-01T00:01:00Z  a rose.\n    rate(a[1m]) and 2 more series\n    likewise b, c, d and 6 more\n\
               1970-01-01T00:01:01Z  f began.\n    l=\"\\n\"\n";
    assert_eq!(run(|c| changes.run(&server, c)), (CommandOutcome::Good, out.to_owned(), "warning: w\n".to_owned()));
    let (outcome, _, err) = run(|c| changes.run(&|_| Ok(HttpReply { status: 404, body: Vec::new() }), c));
    assert!(outcome == CommandOutcome::Failed && err.contains("the server lists no changes"), "{err}");
}
