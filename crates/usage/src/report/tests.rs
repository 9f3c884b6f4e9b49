use super::*;
use crate::LinesKind;
use crate::table::tests::{began_at, query, tenant};

/// Two paths of three users, for each metric.
const METRICS: [&str; 3] = ["hits_total", "node_load", "node_temperature"];

fn series(metric: &str) -> Vec<Labels> {
    let of = |path, user| Labels::from_pairs([(METRIC_NAME, metric), ("job", "j"), ("path", path), ("user", user)]);
    ["/a", "/b"].into_iter().flat_map(|path| ["1", "2", "3"].map(|user| of(path, user).unwrap())).collect()
}

fn report_of(table: &UsageTable, request: UsageQuery, series: impl Fn(&str) -> Vec<Labels>) -> UsageReport {
    let mut uses = table.uses(&tenant("a"), request, TimestampMs(100));
    for group in &mut uses.unnamed_groups {
        let Some(sets) = group.matcher_sets() else { continue };
        let matches = |labels: &Labels| sets.iter().any(|set| set.iter().all(|m| m.matches_labels(labels)));
        group.metrics =
            Some(METRICS.into_iter().filter(|name| series(name).iter().any(matches)).map(str::to_owned).collect());
    }
    let counts = METRICS.map(|name| (name.to_owned(), series(name).len() as u64));
    let mut report = uses.resolve(counts.to_vec(), &|name| name == "node_load", &|| false).unwrap();
    for metric in &mut report.metrics {
        let series = if uses.needs_series(metric) { series(&metric.name) } else { Vec::new() };
        uses.advise(metric, &StoredMetric { bytes: 600, series });
    }
    report.sort();
    report
}

fn report(table: &UsageTable) -> UsageReport {
    report_of(table, UsageQuery::default(), series)
}

fn summary(report: &UsageReport) -> Vec<(&str, UsageState, u64)> {
    report.metrics.iter().map(|metric| (&*metric.name, metric.state, metric.saved_series)).collect()
}

fn metric<'a>(report: &'a UsageReport, name: &str) -> &'a MetricReport {
    report.metrics.iter().find(|metric| metric.name == name).unwrap()
}

#[test]
fn metrics_are_sorted_by_what_they_could_save() {
    let table = began_at(1);
    query(&table, "a", "sum by (path) (rate(hits_total[5m]))", 10);
    let report = report(&table);
    let expected = [
        ("node_temperature", UsageState::Unused, 6),
        ("hits_total", UsageState::Used, 4),
        ("node_load", UsageState::SentOn, 0),
    ];
    assert_eq!(summary(&report), expected);
    assert_eq!((report.since, report.unused_metric_count, report.unused_series_count), (1, 1, 6));
    let kinds = |at: usize| Vec::from_iter(report.metrics[at].lines.iter().map(|lines| lines.kind));
    assert_eq!(kinds(0), [LinesKind::Retention, LinesKind::Drop]);
    assert_eq!((kinds(1), kinds(2)), (vec![LinesKind::Rule, LinesKind::Retention], vec![]));
    let hits = &report.metrics[1];
    let labels = Vec::from_iter(hits.labels.iter().map(|l| (&*l.name, l.values, l.is_used, l.is_summed)));
    assert_eq!(labels, [("user", 3, false, true), ("path", 2, true, false), ("job", 1, false, false)]);
    assert_eq!((hits.last_used, hits.saved_bytes), (Some(10), 400));
    assert!(hits.lines[0].yaml.contains("'sum without (user) (rate(hits_total[5m]))'"));
}

#[test]
fn a_sum_over_several_labels_saves_the_series_of_all_of_them() {
    let table = began_at(1);
    query(&table, "a", "sum(hits_total)", 10);
    let report = report(&table);
    let hits = metric(&report, "hits_total");
    assert!(hits.lines[0].yaml.contains("sum without (user, path)"));
    assert_eq!((hits.saved_series, hits.saved_bytes), (5, 500));
}

#[test]
fn a_pattern_counts_for_its_metrics_and_a_selector_without_a_name_perhaps() {
    let table = began_at(1);
    query(&table, "a", "{__name__=~'node_t.*'} or {job='j'}", 10);
    let report = report(&table);
    let expected = [
        ("hits_total", UsageState::Used, 0),
        ("node_load", UsageState::SentOn, 0),
        ("node_temperature", UsageState::Used, 0),
    ];
    assert_eq!(summary(&report), expected);
    assert_eq!(Vec::from_iter(report.metrics.iter().map(|metric| metric.is_perhaps_used)), [true, false, false]);
    assert_eq!((report.unnamed_count, &*report.unnamed[0].selector), (1, r#"{job="j"}"#));
}

#[test]
fn a_tenant_sees_no_text_of_another() {
    let table = began_at(1);
    query(&table, "b", "hits_total{secret='1'} or {secret='2'}", 10);
    query(&table, "a|b", "sum by (secret) ({__name__=~'node_temperature|secret'}) or {secret='3'}", 10);
    let report = report(&table);
    assert_eq!(metric(&report, "hits_total").state, UsageState::Unused);
    assert_eq!(metric(&report, "node_temperature").state, UsageState::Used);
    assert!(!serde_json::to_string(&report).unwrap().contains("secret"));
}

#[test]
fn nothing_is_unused_while_an_earlier_version_runs() {
    let table = began_at(1);
    query(&table, "a", "sum(hits_total)", 10);
    table.0.lock().times.earlier_version_until = 110;
    let report = report(&table);
    let expected = [
        ("hits_total", UsageState::Used, 0),
        ("node_load", UsageState::SentOn, 0),
        ("node_temperature", UsageState::Unknown, 0),
    ];
    assert_eq!((summary(&report), report.since, report.reason), (expected.to_vec(), 100, SinceReason::EarlierVersion));
}

#[test]
fn selectors_that_would_lose_a_label_are_listed_first() {
    let table = began_at(1);
    query(&table, "a", "sum(hits_total{user='1'})", 10);
    query(&table, "a", "sum by (path) (hits_total)", 60);
    assert_eq!(metric(&report(&table), "hits_total").saved_series, 0);
    let since = UsageQuery { since: Some(TimestampMs(50)), ..UsageQuery::default() };
    let label =
        UsageQuery { metric: Some("hits_total".to_owned()), labels: vec!["user".to_owned()], ..UsageQuery::default() };
    for (request, date) in [(since, 50), (label, 1)] {
        let report = report_of(&table, request, series);
        let hits = metric(&report, "hits_total");
        let losses = Vec::from_iter(hits.selectors.iter().map(|s| (&*s.selector, s.loses.join(","))));
        assert_eq!(losses, [(r#"hits_total{user="1"}"#, "user".to_owned()), ("hits_total", String::new())]);
        assert_eq!((hits.saved_series, report.since), (4, date));
    }
}

#[test]
fn a_sum_keeps_buckets_and_is_not_offered_for_quantiles_or_without_a_gain() {
    let table = began_at(1);
    query(&table, "a", "sum by (job) (node_temperature)", 10);
    let rule_with = |label: &'static str| {
        let renamed = |labels: &Labels| {
            Labels::from_pairs(labels.iter().map(|l| (if l.name == "path" { label } else { l.name }, l.value))).unwrap()
        };
        let report = report_of(&table, UsageQuery::default(), |name| series(name).iter().map(renamed).collect());
        metric(&report, "node_temperature").lines.first().map(|lines| lines.yaml.clone())
    };
    assert!(rule_with("le").unwrap().contains("'sum without (user) (node_temperature)'"));
    assert_eq!(rule_with("quantile"), None);

    query(&table, "a", "sum by (path) (hits_total)", 10);
    let one_user_for_each_path = |name: &str| series(name).into_iter().step_by(4).collect();
    assert!(metric(&report_of(&table, UsageQuery::default(), one_user_for_each_path), "hits_total").lines.is_empty());
}

#[test]
fn the_advised_retention_covers_the_longest_read_also_on_another_node() {
    for (text, expected) in [
        ("sum(rate(hits_total[5m]))", Some("3d")),
        ("sum(increase(hits_total[30d]))", Some("31d")),
        ("sum(hits_total offset 1w)", Some("8d")),
        ("max_over_time(sum(rate(hits_total[1d] offset 2d))[10d:] offset 20d)", Some("34d")),
        ("sum(hits_total @ -864000)", Some("11d")),
        ("sum(rate({job='j'}[9d]))", Some("10d")),
        ("sum(rate({job='other'}[9d]))", Some("3d")),
        ("sum(rate(hits_total[2 * 9d]))", None),
    ] {
        let [table, other] = [began_at(1), began_at(1)];
        query(&other, "a", text, 10);
        query(&table, "a", "sum(rate(hits_total[1m])) + sum(hits_total)", 20);
        table.respond(&crate::PeerCursor::default().request(&other)).unwrap();
        let report = report(&table);
        let lines = metric(&report, "hits_total").lines.get(1);
        let advised = lines.map(|lines| lines.yaml.rsplit(' ').next().unwrap().trim_end_matches(['}', '\n']));
        assert_eq!(advised, expected, "{text}");
    }
}

#[test]
fn a_use_that_an_earlier_version_has_recorded_gets_no_retention() {
    let [table, other] = [began_at(1), began_at(1)];
    query(&other, "a", "sum(hits_total)", 10);
    let request = String::from_utf8(crate::PeerCursor::default().request(&other)).unwrap();
    table.respond(request.replace(r#""reach_ms":0,"#, "").as_bytes()).unwrap();
    let report = report(&table);
    let hits = metric(&report, "hits_total");
    assert_eq!((hits.lines.len(), hits.lines[0].kind, hits.saved_series), (1, LinesKind::Rule, 0));

    // A later use with the same key says nothing about the earlier one.
    query(&table, "a", "sum(hits_total)", 20);
    other.respond(&crate::PeerCursor::default().request(&table)).unwrap();
    for (since, lines) in [(None, 1), (Some(10), 1), (Some(11), 2)] {
        for table in [&table, &other] {
            let report =
                report_of(table, UsageQuery { since: since.map(TimestampMs), ..UsageQuery::default() }, series);
            assert_eq!(metric(&report, "hits_total").lines.len(), lines, "{since:?}");
        }
    }
}

#[test]
fn a_metric_in_a_text_of_a_template_is_perhaps_used() {
    for text in ["hits_total", "sum(hits_total{path=%q})", "rate(hits_total{path='", "{__name__=~'hits.*'}"] {
        let table = began_at(1);
        table.record_template(&tenant("a"), text, TimestampMs(10));
        let expected = [("node_temperature", UsageState::Unused, 6), ("hits_total", UsageState::Used, 0)];
        assert_eq!(summary(&report(&table))[..2], expected, "{text}");
        assert!(metric(&report(&table), "hits_total").is_perhaps_used, "{text}");
    }
}
