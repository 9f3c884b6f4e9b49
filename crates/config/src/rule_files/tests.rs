//! Tests rule files. All expressions and templates are valid, except `bad`.

use super::{
    RuleChecks, RuleFile, RuleFileError, RuleKind, UnknownKeys, parse_rule_group, parse_rules, print_namespaces,
};
use crate::scheme::NameValidation;

const CHECKS: RuleChecks<'static> = RuleChecks {
    names: NameValidation::Utf8,
    unknown_keys: UnknownKeys::Reject,
    expression: &|expr| if expr.contains("bad") { Err("1:1: parse error: bad".to_owned()) } else { Ok(()) },
    template: &|alert, text| if text == "bad" { Err(format!("template: {alert}:1: bad")) } else { Ok(()) },
};

fn parse(text: &str, unknown_keys: UnknownKeys) -> Result<RuleFile, Vec<RuleFileError>> {
    parse_rules("r.yml", text, &RuleChecks { unknown_keys, ..CHECKS })
}

fn loaded(text: &str) -> RuleFile {
    parse(text, UnknownKeys::Reject).unwrap()
}

fn check_rejected(text: &str, expected: &[&str]) {
    let errors = parse(text, UnknownKeys::Reject).unwrap_err();
    let printed: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(printed, expected, "{text}");
}

#[test]
fn errors_say_file_group_rule_and_place() {
    check_rejected(
        "groups:\n- name: g\n  rules:\n  - record: r\n    expr: |\n      # why\n      bad\n",
        &["r.yml: 5:11: group \"g\", rule 1, \"r\": could not parse expression: 1:1: parse error: bad"],
    );
    check_rejected(
        "groups:\n- name: g\n  rules:\n  - alert: A\n    expr: a\n    labels: {x: bad}\n    annotations: {y: bad}\n",
        &[
            "r.yml: group \"g\", rule 1, \"A\": label \"x\": template: A:1: bad (r.yml:4:5)",
            "r.yml: group \"g\", rule 1, \"A\": annotation \"y\": template: A:1: bad (r.yml:4:5)",
        ],
    );
    check_rejected(
        "groups:\n- name: g\n- name: g\n",
        &["r.yml: 0:0: groupname: \"g\" is repeated in the same file (r.yml:3:3)"],
    );
    check_rejected(
        "groups:\n- name: g\n  rules: [{expr: a, for: 1x}]\n",
        &["r.yml: unknown unit \"x\" in duration \"1x\" (r.yml:3:26)"; 2],
    );
}

#[test]
fn a_written_key_wins_over_a_merged_one_wherever_it_stands() {
    let text = "groups:\n- name: g\n  rules:\n  - &x {record: a, expr: e, labels: {l: m}}\n  \
                - {record: b, labels: {k: v}, <<: *x}\n  - {<<: [{expr: f}, *x], record: c}\n";
    let rules = loaded(text).groups.remove(0).rules;
    let found: Vec<(&str, &str, usize)> =
        rules.iter().map(|rule| (rule.name(), rule.expr.as_str(), rule.labels.len())).collect();
    assert_eq!(found, [("a", "e", 1), ("b", "e", 1), ("c", "f", 1)]);
    assert!(rules[1].labels.contains_key("k"));
}

#[test]
fn merges_that_go_in_circles_or_name_no_mapping_are_rejected() {
    for (text, expected) in [
        ("groups: [&a {name: g, <<: *a}]", "anchor value contains itself"),
        ("groups: [{name: g, <<: 1}]", "map merge requires map or sequence of maps"),
        ("groups: [{name: g, <<: [1]}]", "map merge requires map or sequence of maps"),
    ] {
        let errors = parse(text, UnknownKeys::Reject).unwrap_err();
        assert!(errors[0].to_string().contains(expected), "{text}: {errors:?}");
    }
}

#[test]
fn null_entries_are_passed_over() {
    let file = loaded("groups:\n-\n- name: g\n  interval:\n  rules:\n  - \n  - {record: r, expr: e, labels: {a: }}\n");
    assert_eq!((file.groups.len(), file.groups[0].rules.len(), file.groups[0].interval), (1, 1, None));
    assert_eq!(file.groups[0].rules[0].labels["a"], "");
    for empty in ["", "# nothing\n", "~", "{}", "groups:", "\u{feff}groups: []"] {
        assert_eq!(loaded(empty), RuleFile::default(), "{empty:?}");
    }
}

#[test]
fn unknown_keys_reject_a_file_unless_they_are_ignored() {
    let text = "foo: 1\ngroups:\n- name: g\n  bar: 1\n  rules: [{alert: A, expr: e, baz: 1}]\n";
    check_rejected(
        text,
        &[
            "r.yml: yaml: unmarshal errors:\n  line 1: field foo not found in type rulefmt.RuleGroups\n  line 4: field bar not \
           found in type rulefmt.RuleGroup\n  line 5: field baz not found in type rulefmt.Rule (r.yml:1:1)",
        ],
    );
    let file = parse(text, UnknownKeys::Ignore).unwrap();
    assert!(matches!(&file.groups[0].rules[0].kind, RuleKind::Alerting { alert, .. } if alert == "A"));
}

#[test]
fn labels_of_a_rule_win_over_those_of_its_group() {
    let group = loaded("groups: [{name: g, labels: {a: '1', b: '2'}, rules: [{record: r, expr: e, labels: {b: ''}}]}]")
        .groups
        .remove(0);
    let labels: Vec<(String, String)> = group.labels_of(&group.rules[0]).into_iter().collect();
    assert_eq!(labels, [("a".to_owned(), "1".to_owned()), ("b".to_owned(), String::new())]);
}

#[test]
fn later_documents_are_named() {
    assert!(loaded("groups: []\n---\ngroups: [{name: x}]\n").has_ignored_documents);
    assert!(!loaded("---\ngroups: []\n---\n").has_ignored_documents);
}

#[test]
fn a_group_alone_reads_back_as_it_was_printed() {
    let text = "name: g\ninterval: 1m\nquery_offset: 30s\nlimit: 5\nrules:\n- record: r\n  expr: |\n    sum(a)\n      / b\n\
                - alert: A\n  expr: a > 1\n  for: 5m\n  keep_firing_for: 1m\n  labels:\n    severity: \"1\"\n\
                \x20 annotations:\n    summary: '{{ $value }}'\nlabels:\n  team: x\n";
    let group = parse_rule_group("n", text, &CHECKS).unwrap();
    assert_eq!(group.to_yaml(), text);
    assert_eq!(
        loaded(&format!("groups:\n- {}", text.trim_end().replace('\n', "\n  "))).groups,
        std::slice::from_ref(&group)
    );
    let listed = print_namespaces(&[("team".to_owned(), vec![group])].into());
    assert!(listed.starts_with("team:\n- name: g\n  interval: 1m\n"), "{listed}");
    for (text, expected) in [
        ("rules: [{record: r, expr: a}]", "n: 0:0: Groupname must not be empty (n:1:1)"),
        (
            "groups: []",
            "n: yaml: unmarshal errors:\n  line 1: field groups not found in type rulefmt.RuleGroup (n:1:1)",
        ),
        (
            "name: g\nrules: [{alert: A, expr: bad}]",
            "n: 2:26: group \"g\", rule 1, \"A\": could not parse expression: 1:1: parse error: bad",
        ),
    ] {
        let errors = parse_rule_group("n", text, &CHECKS).unwrap_err();
        assert_eq!(errors[0].to_string(), expected);
    }
}

#[test]
fn groups_of_thanos_and_mimir_load() {
    for (keys, offset_secs) in [
        ("partial_response_strategy: abort", None),
        ("partial_response_strategy: WARN, source_tenants: []", None),
        ("evaluation_delay: 1m, source_tenants: ~", Some(60)),
        ("query_offset: 5s, evaluation_delay: 1m", Some(5)),
    ] {
        let group = loaded(&format!("groups: [{{name: g, {keys}}}]")).groups.remove(0);
        assert_eq!(group.query_offset, offset_secs.map(model::DurationMs::secs), "{keys}");
    }
    assert!(parse("groups: [{name: g, source_tenants: [a|b]}]", UnknownKeys::Reject).is_err());
}

#[test]
fn a_stored_group_keeps_its_sources_and_its_alignment() {
    let read = |text: &str| parse_rule_group("n", text, &CHECKS).unwrap();
    let group = read("{name: g, source_tenants: [b, '1'], align_evaluation_time_on_interval: true}");
    assert!(group.is_aligned && group.source_tenants.len() == 2);
    assert_eq!(read(&group.to_yaml()), group);
    assert_eq!(read(super::yaml_of_stored(&group.to_yaml())), group);
    let unaligned = super::RuleGroup { is_aligned: false, ..group.clone() };
    let released = format!("# align_evaluation_time_on_interval: true\n{}", unaligned.to_yaml());
    assert_eq!(read(super::yaml_of_stored(&released)), group);
}

#[test]
fn an_error_quotes_at_most_a_kibibyte_and_keeps_its_reason() {
    let long = "é".repeat(5000);
    for (group, reason) in [
        (format!("{{name: {long}, rules: [{{record: r, expr: bad}}]}}"), "parse error: bad"),
        (format!("{{name: g, rules: [{{alert: {long}, expr: a, labels: {{x: bad}}}}]}}"), ":1: bad"),
        (format!("{{name: g, interval: {long}}}"), "é"),
    ] {
        let error = parse_rule_group("n", &group, &CHECKS).unwrap_err()[0].prometheus_text();
        assert!(error.len() <= "n: ".len() + 1024 && error.contains(reason), "{error}");
    }
}

#[test]
fn groups_are_found_in_files_of_mimirtool_and_in_manifests() {
    let parse = |text: &str| {
        let text = text.replace("GROUPS", "groups: [{name: g, rules: [{record: r, expr: up}]}]");
        super::parse_wrapped_rules(
            "r.yml",
            &text,
            &RuleChecks { unknown_keys: UnknownKeys::Reject, ..RuleChecks::NONE },
        )
    };
    for (text, count) in [
        ("%YAML 1.1\n---\nGROUPS", 1),
        ("# A comment.\r---\rGROUPS\r---\rGROUPS", 2),
        ("a: [{name: g, rules: []}]\nb: [{name: g, rules: []}]", 2),
        ("name: g\nrules: [{record: r, expr: up}]", 1),
        ("kind: VMRule\nspec: {GROUPS}", 1),
        ("namespace: a\r\nGROUPS\r\n---\r\nnamespace: b\r\nGROUPS\r\n---\r\n", 2),
        ("kind: Service\nspec: {ports: []}\n--- # rules\nspec: {GROUPS}\nmetadata: {name: a}\nkind: PrometheusRule", 1),
        ("kind: List\nitems: [{kind: PrometheusRule, spec: {GROUPS}}, {kind: PrometheusRule, spec: {GROUPS}}]", 2),
    ] {
        assert_eq!(parse(text).unwrap().len(), count, "{text}");
    }
    let errors = parse("namespace: a\nGROUPS\n---\nkind: PrometheusRule\nspec: {groups: [], more: 1}").unwrap_err();
    assert_eq!(errors[0].at.line, 5);
}
