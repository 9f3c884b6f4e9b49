use super::*;
use crate::http_client::ValueSource;

const FULL: &str = include_str!("../../../../fuzz/corpus/config_tenants/full");
const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

fn id(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

#[test]
fn tenants_inherit_the_defaults_key_by_key() {
    for text in [FULL.to_owned(), format!("\u{feff}---\n{}", FULL.replace('\n', " \r\n"))] {
        let file = parse_tenants(&text, "/etc").unwrap();
        assert!(file.enabled && file.trust_header && file.require_tenant && file.has_pairs());
        assert_eq!(Vec::from_iter(file.tenants.keys().map(|id| file.name(id))), ["main", "team-a", "team-b"]);
        let inherited = TenantLimits { retention: Some(DurationMs::hours(720)), ..TenantLimits::default() };
        assert_eq!(file.limits(&TenantId::anonymous()), inherited);
        assert_eq!(file.limits(&id("team-b")), TenantLimits { max_series: Some(1_000_000), ..inherited });
        let own = TenantLimits {
            max_series: Some(1000),
            max_samples_per_second: Some(2),
            max_exemplars: Some(3),
            max_metadata: Some(4),
            max_rule_groups: Some(5),
            max_samples_per_query: Some(6),
            retention: Some(DurationMs(0)),
            ..TenantLimits::default()
        };
        let a = &file.tenants[&id("team-a")];
        assert_eq!(a.limits, own);
        let cluster_labels = vec!["site".into()];
        let replica_label = "replica".into();
        assert_eq!(
            a.ha_pairs,
            Some(PairLabels { cluster_labels, replica_label, failover_timeout: DurationMs::secs(30) })
        );
        assert_eq!((&a.tokens[0].sha256[..2], a.tokens[0].sha256[31]), (&[0x2b, 0xb8][..], 0x5b));
        assert_eq!(a.tokens[0].permissions, [Permission::Read, Permission::Admin].into());
        assert_eq!(a.rule_files, ["/etc/team-a/*.yml"]);
        assert_eq!(a.alertmanagers[0].http_client.tls.ca, Some(ValueSource::File("/etc/ca.pem".to_owned())));
    }
}

#[test]
fn only_max_series_applies_until_the_cluster_has_recorded_tenants() {
    let text = "{enabled: true, defaults: {max_series: 100, max_rule_groups: 5, retention: 30d}}";
    let off = TenantsFile { enabled: false, ..parse_tenants(text, "").unwrap() };
    assert_eq!(off.limits(&TenantId::anonymous()), TenantLimits::default());
    let waiting = TenantsFile { pause: Some(TenancyPause::Waiting), ..off };
    let expected = TenantLimits { max_series: Some(100), ..TenantLimits::default() };
    assert_eq!(waiting.limits(&TenantId::anonymous()), expected);
}

#[test]
fn relabelling_rules_of_a_tenant_replace_those_of_the_defaults() {
    let text = "{defaults: {metric_relabel_configs: [{action: labeldrop, regex: all}]}, tenants: {a: , \
                b: {metric_relabel_configs: [{action: labelkeep, regex: own}]}, c: {metric_relabel_configs: []}}}";
    let file = parse_tenants(text, "").unwrap();
    let of = |name| Vec::from_iter(file.tenants[&id(name)].metric_relabel_configs.iter().map(|rule| &rule.regex[..]));
    assert_eq!(["anonymous", "a", "b", "c"].map(of), [vec!["all"], vec!["all"], vec!["own"], vec![]]);
}

#[test]
fn without_enabled_only_pairs_of_the_default_tenant_count() {
    let has_pairs = |text| parse_tenants(text, "").unwrap().has_pairs();
    assert!(has_pairs("defaults: {ha_pairs: {enabled: true}}"));
    assert!(!has_pairs("tenants: {a: {ha_pairs: {enabled: true}}}") && !has_pairs("enabled: true"));
}

#[test]
fn mistakes_are_rejected_with_their_line() {
    let token = |hash: &str, permissions: &str| format!("{{tokens: [{{sha256: {hash}, rights: [{permissions}]}}]}}");
    let twice = format!("tenants:\n  a: {}\n  b: {}", token(HASH, "read"), token(&HASH.to_uppercase(), "read"));
    for (text, line, words) in [
        ("", 1, "the file is empty"),
        ("# nothing\n---\n", 1, "the file is empty"),
        ("---\nenabled: true\n---\nrequire_tenant: true", 3, "a second YAML document"),
        ("enabled: true\nrequire_tenants: true", 2, "did you mean require_tenant?"),
        ("enabled: true\nenabled: false", 2, "already set"),
        ("defaults:\n  scrape_jobs: [a]", 2, "field scrape_jobs not found in type defaults"),
        ("tenants:\n  a:\n  max_series: 5", 3, "into tenant"),
        ("tenants:\n  a: {}\n  a: {}", 3, "key \"a\" already set"),
        ("tenants:\n  a: {}\n  a|b:", 3, "\"a|b\" is not the name of a tenant"),
        ("\ndefault_tenant: ..", 2, "not the name of a tenant"),
        ("default_tenant: main\ntenants:\n  anonymous:", 3, "list it as main"),
        ("tenants:\n  a: {scrape_jobs: [j]}\n  b: {scrape_jobs: [j]}", 3, "belongs to a and to b"),
        ("tenants:\n  a: {scrape_jobs: [~]}", 2, "an empty entry"),
        ("tenants:\n  a: {rule_files: ['[']}", 2, "not a valid pattern"),
        ("tenants:\n  a: {alertmanagers: [~]}", 2, "empty or null section"),
        ("defaults:\n  ha_pairs: {failover_timeout: 1s}", 2, "from 2s to 5m"),
        ("defaults:\n  metric_relabel_configs:\n  - {action: drop}\n  - {action: dorp}", 4, "unknown relabel action"),
        ("defaults:\n  metric_relabel_configs:\n  - action: drop\n    regex: (", 4, "missing closing )"),
        ("tenants:\n  a:\n    metric_relabel_configs:\n    - {regex: a}", 4, "requires 'target_label'"),
        ("tenants:\n  a: {metric_relabel_configs: [~]}", 2, "an empty entry"),
        ("defaults:\n  allowed_source_tenants: [a]", 2, "allowed_source_tenants not found in type defaults"),
        ("tenants:\n  a: {allowed_source_tenants: ['*']}", 2, "has *, which is not listed"),
        ("default_tenant: main\ntenants:\n  a: {allowed_source_tenants: [anonymous]}", 3, "is not listed"),
        ("tenants:\n  a:\n    external_labels: {__tenant_id__: b}", 3, "cannot set \"__tenant_id__\""),
        (&twice, 3, "also in line 2"),
        (&format!("tenants:\n  a: {}", token("secret", "read")), 2, "64 hexadecimal digits"),
        (&format!("tenants:\n  a: {}", token(&format!("{HASH}0"), "read")), 2, "64 hexadecimal digits"),
        (&format!("tenants:\n  a: {}", token(HASH, "")), 2, "needs `rights`"),
        (&format!("tenants:\n  a: {}", token(HASH, "all")), 2, "\"all\" is not a permission"),
        ("defaults:\n  max_series: 1.000", 2, "\"1.000\" is not a limit"),
        ("defaults:\n  max_series: 1,000", 2, "is not a limit"),
        ("defaults:\n  max_series: 0100", 2, "is not a limit"),
        ("defaults:\n  max_series: -1", 2, "is not a limit"),
        ("defaults:\n  max_series: 5e-1", 2, "is not a limit"),
        ("defaults:\n  retention: 30", 2, "duration"),
        ("defaults:\n  ha_pairs: {replica_label: cluster}", 2, "must differ"),
        ("defaults:\n  ha_pairs: {cluster_label: [a, __replica__]}", 2, "must differ"),
        ("defaults:\n  ha_pairs: {cluster_label: []}", 2, "1 to 8 labels"),
        ("defaults:\n  ha_pairs: {cluster_label: [a, null]}", 2, "cannot be empty"),
        ("defaults:\n  ha_pairs: {replica_label: __name__}", 2, "name of the metric"),
        ("enabled: true\nswitched_off: true", 1, "contradicts"),
        ("switched_off: true\ntenants:\n  a:", 3, "remove a"),
    ] {
        let rejected = parse_tenants(text, "").unwrap_err();
        let message = rejected.to_string();
        assert!(message.contains(words) && rejected.at().line == line, "{text}: {rejected:?}");
        assert!(!message.contains("secret"), "{message}");
    }
}

#[test]
fn a_file_that_is_cut_off_opens_nothing() {
    for whole in [FULL, FULL.strip_suffix("require_tenant: true\n").unwrap()] {
        let old = parse_tenants(whole, "").unwrap();
        for length in 0..whole.len() {
            let Ok(new) = parse_next_tenants(&whole[..length], "", &old) else { continue };
            assert!(new.enabled && new.require_tenant == old.require_tenant, "{length}");
            assert_eq!(new.tenants[&id("team-a")].scrape_jobs, ["node"], "{length}");
        }
    }
}

#[test]
fn what_opens_data_must_be_written_out() {
    let old = "{enabled: true, require_tenant: true, default_tenant: main, tenants: {a: {scrape_jobs: [j]}}}";
    let old = parse_tenants(old, "").unwrap();
    let on = "enabled: true, require_tenant: false";
    for (keys, rejection) in [
        ("enabled: false".to_owned(), Some("switched_off: true")),
        ("switched_off: true".to_owned(), None),
        ("enabled: true".to_owned(), Some("write `require_tenant: false`")),
        (format!("{on}, tenants: {{a: }}"), Some("list it in scrape_jobs of anonymous")),
        (format!("{on}, tenants: {{anonymous: {{scrape_jobs: [j]}}}}"), None),
        (format!("{on}, default_tenant: a, tenants: {{a: {{scrape_jobs: [j]}}}}"), Some("would give a the data")),
        (format!("{on}, tenants: {{main: {{scrape_jobs: [j]}}}}"), Some("would give main the data")),
    ] {
        match (parse_next_tenants(&format!("{{{keys}}}"), "", &old), rejection) {
            (Ok(_), None) => {}
            (Err(rejected), Some(words)) if rejected.to_string().contains(words) => {}
            (other, _) => panic!("{keys}: {other:?}"),
        }
    }
}

#[test]
fn groups_is_a_power_of_two_and_only_for_named_tenants() {
    let parse =
        |tenants: &str| parse_tenants(&format!("enabled: true\ndefaults: {{groups: 1}}\ntenants: {tenants}"), "");
    let file = parse("{a: {}, b: {groups: 4}, c: {groups: 0}}").unwrap();
    assert_eq!(file.home_sizes(), BTreeMap::from([(id("a"), 1), (id("b"), 4)]));
    for (tenants, expected) in [
        ("{a: {groups: 3}}", "groups cannot be 3"),
        ("{a: {groups: 512}}", "groups cannot be 512"),
        ("{anonymous: {groups: 1}}", "always uses all groups"),
    ] {
        let error = parse(tenants).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_order_of_cluster_labels_does_not_matter() {
    let file = parse_tenants("defaults: {ha_pairs: {enabled: true, cluster_label: [b, a, b]}}", "").unwrap();
    assert_eq!(file.tenants[&TenantId::anonymous()].ha_pairs.as_ref().unwrap().cluster_labels, ["a", "b"]);
}

#[test]
fn a_group_gets_all_its_source_tenants_or_none() {
    let text = "{enabled: true, default_tenant: main, tenants: {p: {allowed_source_tenants: [a, main]}, \
                a: {allowed_source_tenants: [b]}, b: {}}}";
    let file = parse_tenants(text, "").unwrap();
    let sources = file.granted_sources(&id("p"), &["a", "main", "p"].map(id));
    assert_eq!(sources.unwrap(), ["a", "anonymous", "p"].map(id));
    for (owner, name) in [("p", "b"), ("p", "unknown"), ("p", "anonymous"), ("a", "p"), ("b", "a")] {
        let missing = GrantError::Missing { owner: owner.to_owned(), name: id(name) };
        assert_eq!(file.granted_sources(&id(owner), &["a", name].map(id)), Err(missing));
    }
    assert!(file.granted_sources(&id("b"), &[id("b")]).is_err());
    let off = TenantsFile { enabled: false, ..file };
    assert_eq!(off.granted_sources(&id("p"), &[id("a")]), Err(GrantError::TenantsOff));
}

#[test]
fn external_labels_of_a_tenant_override_and_remove_global_ones() {
    let file = parse_tenants("{enabled: true, tenants: {a: {external_labels: {x: own, y: ''}}, b: {}}}", "").unwrap();
    let global = Labels::from_pairs([("x", "1"), ("y", "2"), ("z", "3")]).unwrap();
    assert_eq!(file.external_labels(&id("a"), &global), Labels::from_pairs([("x", "own"), ("z", "3")]));
    assert_eq!(file.external_labels(&id("b"), &global), None);
}

#[test]
fn routes_and_further_tenants_of_a_token_are_checked() {
    let token = |keys: &str| format!("{{sha256: '{}', {keys}}}", "0".repeat(64));
    let of_tenant = |keys: &str| format!("tenants: {{a: {{tokens: [{}]}}}}", token(keys));
    for (text, expected) in [
        ("tenants: {a: {route_values: [x]}, b: {route_values: [y, x]}}".to_owned(), "\"x\" belongs to a and to b"),
        ("tenants: {a: {route_values: ['']}}".to_owned(), "route_values cannot have an empty entry"),
        (of_tenant("rights: [read], route_by: namespace"), "the write permission"),
        (of_tenant("rights: [write], route_by: ''"), "the name of a label"),
        (of_tenant("rights: [write], also_reads: [a]"), "the read permission"),
        (of_tenant("rights: [read], also_reads: [later]"), "also_reads has later, which is not listed"),
        (format!("operator_tokens: [{}]", token("rights: [write], route_by: n")), "not for operator_tokens"),
    ] {
        let error = parse_tenants(&text, "").unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_team_has_the_pairs_of_its_router() {
    let token = format!("{{sha256: '{}', rights: [write], route_by: namespace}}", "0".repeat(64));
    let router = format!("{{tokens: [{token}], ha_pairs: {{enabled: true, cluster_label: site}}}}");
    let text = format!("enabled: true\ntenants: {{p: {router}, a: {{route_values: [x]}}, b: {{}}}}");
    let file = parse_tenants(&text, "").unwrap();
    let counts = ["a", "b", "p"].map(|name| file.pairs_of(&TenantId::new(name).unwrap()).count());
    assert_eq!(counts, [1, 0, 1]);
}
