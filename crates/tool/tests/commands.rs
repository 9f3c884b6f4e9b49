//! Compares output and exit codes with those of promtool 3.14 for the same files.
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::fs;

use config::rule_files::UnknownKeys;
use model::{DurationMs, TimestampMs};
use promql::ParseOptions;
use rules::LoadOptions;
use tempfile::TempDir;
use tool::check_config::{self, ConfigChecks, TargetChecks};
use tool::check_metrics::{self, MetricChecks};
use tool::check_rules::{self, RuleLint};
use tool::test_rules::{self, TestOptions};
use tool::{CommandOutcome, Console, check_tenants, check_web_config};

const RULES: &str = r#"
groups:
- name: first
  labels: {team: x}
  rules:
  - {record: "once:up", expr: "up + 0"}
- name: second
  rules:
  - alert: Down
    expr: up == 0
    for: 2m
    labels: {severity: "{{ $labels.job }}-page", empty: ""}
    annotations: {summary: "{{ $labels.instance }} of {{ $externalLabels.cluster }} at {{ $value }}"}
"#;

/// Files in a temporary folder, whose name is replaced by `DIR` in the output.
struct Folder(TempDir);

impl Folder {
    fn with(files: &[(&str, &str)]) -> Folder {
        let folder = TempDir::new().unwrap();
        for (name, text) in files {
            fs::write(folder.path().join(name), text.replace("DIR", folder.path().to_str().unwrap())).unwrap();
        }
        Folder(folder)
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    /// Runs a command. Returns the outcome, standard output and standard error.
    fn run(&self, command: impl FnOnce(&mut Console<'_>) -> CommandOutcome) -> (CommandOutcome, String, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let outcome = command(&mut Console { out: &mut out, err: &mut err });
        let text = |bytes| String::from_utf8(bytes).unwrap().replace(self.0.path().to_str().unwrap(), "DIR");
        (outcome, text(out), text(err))
    }
}

fn lint(options: &str, is_fatal: bool, console: &mut Console<'_>) -> RuleLint {
    RuleLint::new(options, is_fatal, UnknownKeys::Reject, LoadOptions::default(), console).unwrap()
}

fn check_rules(folder: &Folder, file: &str, options: &str) -> (CommandOutcome, String, String) {
    folder.run(|console| {
        let lint = lint(options, true, console);
        check_rules::run(&[folder.path(file)], &mut [].as_slice(), &lint, console).unwrap()
    })
}

#[test]
fn rule_files_are_checked() {
    let folder = Folder::with(&[
        ("good.yml", RULES),
        (
            "twice.yml",
            "groups: [{name: g, rules: [{record: a, expr: b, labels: {x: y}}, {record: a, expr: c, labels: {x: y}}]}]",
        ),
        (
            "bad.yml",
            "groups:\n- name: g\n  rules:\n  - {alert: \"A %s\", expr: \"up +\", annotations: {s: \"{{ $x }}\"}}\n  \
             - {record: x, expr: up, for: 1m}\n- name: g\n",
        ),
    ]);
    let good = (CommandOutcome::Good, "Checking DIR/good.yml\n  SUCCESS: 2 rules found\n\n".to_owned(), String::new());
    assert_eq!(check_rules(&folder, "good.yml", "duplicate-rules"), good);
    let twice = "  FAILED:\nlint error 1 duplicate rule(s) found.\nMetric: a\nLabel(s):\n\tx: y\n\
                 Might cause inconsistency while recording expressions\n";
    let printed = "WARNING: unknown lint option: \"else\"\nChecking DIR/twice.yml\n\n";
    let expected = (CommandOutcome::Lint, printed.to_owned(), twice.to_owned());
    assert_eq!(check_rules(&folder, "twice.yml", "all,else"), expected);
    let (outcome, _, errors) = check_rules(&folder, "bad.yml", "none");
    assert_eq!(outcome, CommandOutcome::Failed);
    assert_eq!(
        errors,
        "  FAILED:\n\
         DIR/bad.yml: 4:27: group \"g\", rule 1, \"A %s\": could not parse expression: 1:5: parse error: unexpected end of input\n\
         DIR/bad.yml: group \"g\", rule 1, \"A %s\": annotation \"s\": template: __alert_A $x:1: undefined variable %!q(MISSING)\n\
         DIR/bad.yml: 5:14: group \"g\", rule 2, \"x\": invalid field 'for' in recording rule\n\
         DIR/bad.yml: 0:0: groupname: \"g\" is repeated in the same file\n"
    );
}

#[test]
fn rules_are_checked_in_every_format_of_compare() {
    let groups = r#"[{"name": "g", "rules": [{"record": "r", "expr": "sum(up)"}]}]"#;
    let grafana = |expr: &str| {
        format!("apiVersion: 1\ngroups: [{{name: g, rules: [{{title: A, data: [{{model: {{expr: '{expr}'}}}}]}}]}}]")
    };
    let formats = Folder::with(&[
        ("object.yml", &format!("kind: Service\n---\nkind: PrometheusRule\nspec: {{groups: {groups}}}")),
        ("map.yml", &format!("kind: ConfigMap\ndata: {{a.rules: 'groups: {groups}'}}")),
        ("mimirtool.yml", &format!("namespace: n\ngroups: {groups}")),
        ("grafana.yml", &grafana("sum(rate(up[$__rate_interval]))")),
        ("dashboard.json", r#"{"panels": []}"#),
    ]);
    let (outcome, out, _) = check_rules(&formats, "", "none");
    assert_eq!((outcome, out.matches("SUCCESS: 1 rules found").count()), (CommandOutcome::Good, 4), "{out}");
    let (outcome, _, errors) = formats.run(|console| {
        let lint = RuleLint { required_labels: vec!["site".to_owned()], ..lint("none", false, console) };
        check_rules::run(&[formats.path("")], &mut [].as_slice(), &lint, console).unwrap()
    });
    assert_eq!((outcome, errors.matches("aggregates across site").count()), (CommandOutcome::Lint, 4), "{errors}");
    for (text, path, cause) in [
        (grafana("up ="), "", "DIR/a.yml: g / A: 1:4: parse error"),
        (format!("grups: {groups}"), "", "field grups not found"),
        ("kind: Service".to_owned(), "a.yml", "field kind not found"),
        ("kind: Service".to_owned(), "", "the folder has no rules"),
    ] {
        let (outcome, _, errors) = check_rules(&Folder::with(&[("a.yml", &text)]), path, "none");
        assert!(outcome == CommandOutcome::Failed && errors.contains(cause), "{errors}");
    }
}

#[test]
fn rules_on_standard_input_have_no_file_name() {
    let folder = Folder::with(&[]);
    let found = folder.run(|console| {
        let lint = lint("none", false, console);
        check_rules::run(&[], &mut "groups: [{name: ''}]".as_bytes(), &lint, console).unwrap()
    });
    let errors = "  FAILED:\n0:0: Groupname must not be empty\n".to_owned();
    assert_eq!(found, (CommandOutcome::Failed, "Checking standard input\n".to_owned(), errors));
}

fn check_config(folder: &Folder, file: &str, syntax_only: bool) -> (CommandOutcome, String, String) {
    check_config_of(folder, file, syntax_only, false)
}

fn check_config_of(
    folder: &Folder,
    file: &str,
    syntax_only: bool,
    for_agent: bool,
) -> (CommandOutcome, String, String) {
    let targets = TargetChecks {
        supported: &|_| Ok(()),
        without_effect: &|config| config.unsupported.iter().copied().filter(|block| *block == "runtime").collect(),
        scrape: &|group, source, _| match group.targets.iter().find(|target| target.starts_with("bad")) {
            Some(target) => Err(format!("{target} in group {source}")),
            None => Ok(()),
        },
        first_variable: &|_| None,
        variable: &|_| None,
    };
    folder.run(|console| {
        let rules = lint("all", true, console);
        let checks = ConfigChecks {
            syntax_only,
            for_agent,
            expands_variables: false,
            interval_max: Some(DurationMs::mins(5)),
            rules,
        };
        check_config::run(&[folder.path(file)], &checks, targets, console).unwrap()
    })
}

#[test]
fn a_configuration_for_an_agent_only_scrapes_and_forwards() {
    let target = "alertmanagers: [{static_configs: [{targets: ['a:1']}]}]";
    for (text, field) in [
        ("remote_write: [{url: 'http://a'}]", None),
        (&format!("alerting: {{{target}}}"), Some("alerting")),
        ("alerting: {alert_relabel_configs: [{action: labeldrop, regex: a}]}", Some("alerting")),
        ("rule_files: [a.yml]", Some("rule_files")),
        ("remote_read: [{url: 'http://a'}]", Some("remote_read")),
    ] {
        let folder = Folder::with(&[("a.yml", text)]);
        assert_eq!(check_config_of(&folder, "a.yml", true, false).0, CommandOutcome::Good, "{text}");
        let (outcome, _, errors) = check_config_of(&folder, "a.yml", true, true);
        let expected =
            field.map_or(String::new(), |field| format!("  FAILED: field {field} is not allowed in agent mode\n"));
        assert_eq!((outcome == CommandOutcome::Good, errors), (field.is_none(), expected), "{text}");
    }
}

#[test]
fn configurations_are_checked_with_the_files_that_they_name() {
    let folder = Folder::with(&[
        (
            "good.yml",
            "rule_files: ['r*.yml']\nscrape_configs: [{job_name: a, scrape_interval: 6m, file_sd_configs: [{files: [no.yml]}]}]",
        ),
        ("rules.yml", RULES),
        ("missing.yml", "rule_files: [none.yml]"),
        ("target.yml", "scrape_configs: [{job_name: a, static_configs: [{targets: ['b:1']}, {targets: ['bad:1']}]}]"),
        ("tls.yml", "scrape_configs: [{job_name: a, tls_config: {cert_file: a, key_file: b}}]"),
    ]);
    let (outcome, printed, errors) = check_config(&folder, "good.yml", false);
    assert_eq!(outcome, CommandOutcome::Lint);
    assert_eq!(
        printed,
        "Checking DIR/good.yml\n  WARNING: file \"DIR/no.yml\" for file_sd in scrape job \"a\" does not exist\n  \
         SUCCESS: 1 rule files found\n SUCCESS: DIR/good.yml is valid prometheus config file syntax\n\n\
         Checking DIR/rules.yml\n  SUCCESS: 2 rules found\n\n"
    );
    let interval = "too long scrape interval found, data point will be marked as stale - job: a, interval: 6m";
    assert_eq!(errors, format!("  FAILED: {interval}\n"));
    for (file, error) in [
        ("missing.yml", "\"DIR/none.yml\" does not point to an existing file"),
        ("target.yml", "bad:1 in group 1"),
        ("tls.yml", "error checking client cert file \"DIR/a\": stat DIR/a: no such file or directory"),
    ] {
        let (outcome, _, errors) = check_config(&folder, file, false);
        assert_eq!((outcome, errors), (CommandOutcome::Failed, format!("  FAILED: {error}\n")), "{file}");
    }
    assert_eq!(check_config(&folder, "tls.yml", true).0, CommandOutcome::Good);
}

fn test_rules(folder: &Folder, file: &str, change: impl FnOnce(&mut TestOptions)) -> (CommandOutcome, String, String) {
    let mut options = TestOptions {
        run: Vec::new(),
        diff: false,
        debug: false,
        unknown_keys: UnknownKeys::Reject,
        promql: ParseOptions::STABLE,
        now: TimestampMs(0),
    };
    change(&mut options);
    folder.run(|console| test_rules::run(&[folder.path(file)], &options, console).unwrap().outcome)
}

const GOOD_TEST: &str = r#"
rule_files: [rules.yml]
evaluation_interval: 1m
group_eval_order: [first, second]
tests:
- name: good
  interval: 1m
  external_labels: {cluster: eu}
  start_timestamp: 2024-01-01T00:00:00Z
  input_series: [{series: 'up{job="a", instance="1"}', values: '1 0x5 1x3'}, {series: h, values: '{{count:2 sum:3}}x5'}]
  alert_rule_test:
  - {eval_time: 1m, alertname: Down}
  - eval_time: 4m30s
    alertname: Down
    exp_alerts: [{exp_labels: {job: a, instance: "1", severity: a-page}, exp_annotations: {summary: 1 of eu at 0}}]
  promql_expr_test:
  - {expr: 'once:up', eval_time: 4m, exp_samples: [{labels: 'once:up{job="a",instance="1",team="x"}', value: 0}]}
  - {expr: 'h * 2', eval_time: 1m, exp_samples: [{labels: '{}', histogram: '{{count:4 sum:6 counter_reset_hint:not_reset}}'}]}
  - {expr: 'time()', eval_time: 1m, exp_samples: [{labels: '{}', value: 1704067260}]}
"#;

#[test]
fn tests_of_rules_pass() {
    let folder = Folder::with(&[("rules.yml", RULES), ("good.yml", GOOD_TEST)]);
    let found = test_rules(&folder, "good.yml", |_| ());
    assert_eq!(found, (CommandOutcome::Good, "  SUCCESS\n\n".to_owned(), String::new()));
}

#[test]
fn tests_of_rules_say_what_there_is_instead() {
    let bad = r#"
rule_files: [rules.yml]
tests:
- name: bad
  interval: 1m
  input_series: [{series: 'up{job="a"}', values: '0x5'}]
  alert_rule_test: [{eval_time: 2m, alertname: Down, exp_alerts: [{exp_labels: {job: b}}]}]
  promql_expr_test:
  - {expr: 'up + 0.5', eval_time: 1m}
  - {expr: 'up{', eval_time: 1m}
- interval: 1m
  input_series: [{series: 'up{', values: '0 1'}]
"#;
    let folder = Folder::with(&[("rules.yml", RULES), ("bad.yml", bad)]);
    let (outcome, printed, errors) = test_rules(&folder, "bad.yml", |_| ());
    assert_eq!((outcome, printed.as_str()), (CommandOutcome::Failed, "\n\n\n\n\n"));
    assert_eq!(
        errors,
        "  FAILED:\n    name: bad,\n    alertname: Down, time: 2m, \n        exp:[\n            0:\n              \
         Labels:{alertname=\"Down\", job=\"b\"}\n              Annotations:{}\n            ], \n        got:[\n            0:\n              \
         Labels:{alertname=\"Down\", job=\"a\", severity=\"a-page\"}\n              \
         Annotations:{summary=\" of  at 0\"}\n            ]\n    \
         expr: \"up + 0.5\", time: 1m,\n        exp: nil\n        got: {job=\"a\"} 5E-01\n    \
         expr: \"up{\", time: 1m, err: 1:4: parse error: unexpected end of input inside braces\n\
         2:5: parse error: unexpected character inside braces: '0'\n"
    );
    let (outcome, ..) = test_rules(&folder, "bad.yml", |options| options.run.push("^goo".to_owned()));
    assert_eq!(outcome, CommandOutcome::Good);
    let (_, _, diff) = test_rules(&folder, "bad.yml", |options| options.diff = true);
    assert!(diff.contains("\"job\": \x1b[0;33m\"b\" => \"a\"\x1b[0m,"), "{diff}");
}

#[test]
fn metrics_are_held_against_the_conventions() {
    let folder = Folder::with(&[]);
    let check = |text: &str, extended| {
        folder.run(|console| {
            check_metrics::run(&mut text.as_bytes(), MetricChecks { lint: true, extended }, console).unwrap()
        })
    };
    let page = "# HELP a_total Help.\n# TYPE a_total counter\na_total{x=\"1\"} 1\na_total{x=\"1\"} 2\n\
                # TYPE reqSeconds counter\nreqSeconds{le=\"5\"} 1 1000\n";
    let problems = "a_total metric not unique\nreqSeconds counter metrics should have \"_total\" suffix\n\
                    reqSeconds metric names should be written in 'snake_case' not 'camelCase'\nreqSeconds no help text\n\
                    reqSeconds non-histogram metrics should not have \"le\" label\n";
    let counts = "Metric        Cardinality    Percentage    \na_total       2              66.67%        \n\
                  reqSeconds    1              33.33%        \nTotal         3              100%          \n";
    assert_eq!(check(page, true), (CommandOutcome::Lint, counts.to_owned(), problems.to_owned()));
    let without_texts = "# HELP a\n# TYPE a\n# HELP a Help.\na 1\n";
    assert_eq!(check(without_texts, false), (CommandOutcome::Good, String::new(), String::new()));
    for (page, error) in [
        ("a\n", "expected float as value, got \"\""),
        ("{\"a\n\"} 1\n", "label name \"a\" contains unescaped new-line"),
        ("a 1", "unexpected end of input stream"),
        ("a b\n", "expected float as value, got \"b\""),
        ("a{b=\"c\",b=\"d\"} 1\n", "duplicate label names for metric \"a\""),
        ("# TYPE a foo\n", "unknown metric type \"foo\""),
        ("a{b=\"c\" d} 1\n", "unexpected end of label value \"c\""),
        ("a 1 5 x\n", "spurious string after timestamp: \" x\""),
    ] {
        let error = format!("error while linting: text format parsing error in line 1: {error}\n");
        assert_eq!(check(page, false), (CommandOutcome::Failed, String::new(), error), "{page}");
    }
}

#[test]
fn web_configurations_are_checked() {
    let folder = Folder::with(&[
        ("good.yml", ""),
        ("bad.yml", "basic_auth_users: {a: b}"),
        ("tls.yml", "tls_server_config: {cert_file: a.pem, key_file: b.pem}"),
    ]);
    let files = ["good.yml", "bad.yml", "tls.yml"].map(|file| folder.path(file));
    let found = folder.run(|console| check_web_config::run(&files, &|_| Ok(()), console).unwrap());
    let errors = "DIR/good.yml SUCCESS\n\
                  DIR/bad.yml FAILED: crypto/bcrypt: hashedSecret too short to be a bcrypted password\n\
                  DIR/tls.yml FAILED: failed to read cert_file (DIR/a.pem): open DIR/a.pem: no such file or directory\n";
    assert_eq!(found, (CommandOutcome::Failed, String::new(), errors.to_owned()));
}

#[test]
fn checks_warn_of_what_has_no_effect() {
    let rules = format!("{RULES}---\n{RULES}");
    let folder = Folder::with(&[("a.yml", "rule_files: [r.yml]\nruntime: {gogc: 50}"), ("r.yml", &rules)]);
    let (outcome, out, err) = check_config(&folder, "a.yml", false);
    assert_eq!(outcome, CommandOutcome::Good);
    assert!(out.contains("  WARNING: runtime is not supported by Narthex and has no effect\n"), "{out}");
    assert_eq!(err, "  WARNING: only the first YAML document counts; the rules after `---` do nothing\n");
}

#[test]
fn an_input_series_may_repeat_a_value_for_ever() {
    let test = "{interval: 1m, input_series: [{series: up, values: '0x1000000'}], promql_expr_test: \
                [{expr: 'count_over_time(up[1h])', eval_time: 10m, exp_samples: [{labels: '{}', value: 11}]}]}";
    let folder = Folder::with(&[("t.yml", &format!("tests: [{test}]"))]);
    let unknown_keys = UnknownKeys::Reject;
    let promql = ParseOptions::STABLE;
    let options = TestOptions { run: Vec::new(), diff: false, debug: false, unknown_keys, promql, now: TimestampMs(0) };
    let (outcome, _, err) =
        folder.run(|console| test_rules::run(&[folder.path("t.yml")], &options, console).unwrap().outcome);
    assert_eq!((outcome, err.as_str()), (CommandOutcome::Good, ""));
}

fn check_tenants(tenants: &str, rules: &str) -> (CommandOutcome, String, String) {
    let folder = Folder::with(&[("tenants.yml", tenants), ("r.yml", rules)]);
    let load = |path: &std::path::Path| {
        config::tenants::parse_tenants(&fs::read_to_string(path).unwrap(), "").map(std::sync::Arc::new)
    };
    let promql = promql::ParseOptions::STABLE;
    folder.run(|console| check_tenants::run(&[folder.path("tenants.yml")], load, promql, None, console).unwrap())
}

#[test]
fn a_source_without_a_grant_fails_the_check_of_the_tenants_file() {
    let tenants =
        "{enabled: true, tenants: {prod: {}, p: {allowed_source_tenants: [prod], rule_files: ['DIR/r.yml']}}}";
    let check = |sources| check_tenants(tenants, &format!("groups: [{{name: g, source_tenants: {sources}}}]"));
    let error = "DIR/tenants.yml FAILED: DIR/r.yml: group g: source tenant retired is not in allowed_source_tenants of \
                 tenant p in the tenants file\n";
    assert_eq!(check("[prod, retired]"), (CommandOutcome::Failed, String::new(), error.to_owned()));
    let (outcome, _, warnings) = check("[prod, p]");
    assert_eq!((outcome, warnings.as_str()), (CommandOutcome::Good, ""));
}

#[test]
fn a_rule_file_that_a_ruler_cannot_load_fails_the_check_of_the_tenants_file() {
    let rules = |rule: &str| format!("groups: [{{name: g, rules: [{{alert: A, {rule}}}]}}]");
    for (pattern, rules, error) in [
        ("r.yml", rules("expr: up"), None),
        ("later/*.yml", String::new(), None),
        ("*r.yml", rules("expr: 'up =='"), Some("could not parse expression")),
        ("r.yml", rules("expr: up, labels: {a: '{{ $x'}"), Some("label \"a\"")),
        ("r.yml", rules("expr: up, fro: 1m"), Some("fro")),
        ("r.yml", "groups: [".to_owned(), Some("DIR/r.yml")),
        ("typo.yml", String::new(), Some("open DIR/typo.yml")),
    ] {
        let tenants = format!("{{enabled: true, tenants: {{a: {{rule_files: ['DIR/{pattern}']}}}}}}");
        let (outcome, _, printed) = check_tenants(&tenants, &rules);
        assert_eq!(outcome == CommandOutcome::Failed, error.is_some(), "{pattern} {rules}: {printed}");
        assert!(printed.contains(error.unwrap_or_default()), "{printed}");
    }
}

#[test]
fn the_check_of_the_tenants_file_names_the_defaults_that_a_list_lacks() {
    let tenants = "enabled: true\ndefaults:\n  blocked_queries:\n  - pattern: x\n  - pattern: z\ntenants:\n  \
                   a: {blocked_queries: [{dashboard: d}]}\n  b: {extra_blocked_queries: [{dashboard: d}]}";
    let expected = "  WARNING: blocked_queries of a replaces that of defaults, and lacks the entries in line 4, line 5: \
                    use extra_blocked_queries to keep them\n";
    let (outcome, _, warnings) = check_tenants(tenants, "");
    assert_eq!((outcome, warnings.as_str()), (CommandOutcome::Good, expected));
}

#[test]
fn settings_that_silently_do_nothing_get_a_warning() {
    let (outcome, _, warnings) =
        check_tenants("defaults:\n  ha_pairs:\n    enabled: true\n    cluster_label: a, b", "");
    let expected = "  WARNING: cluster_label names the single label \"a, b\": write a list as [a, b]\n";
    assert_eq!((outcome, warnings.as_str()), (CommandOutcome::Good, expected));

    let rules = "groups: [{name: g, rules: [{alert: A, expr: up, annotations: {narthex_hold: never}}]}]";
    let (outcome, _, warnings) = check_rules(&Folder::with(&[("r.yml", rules)]), "r.yml", "");
    let expected = "  WARNING: narthex_hold of rule A in group g has no effect: \"never\" is neither true nor false\n";
    assert_eq!((outcome, warnings.as_str()), (CommandOutcome::Good, expected));
}
