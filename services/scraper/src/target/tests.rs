use super::*;
use config::{Defaults, parse};

fn job(lines: &str) -> ScrapeConfig {
    let yaml = format!("scrape_configs:\n  - job_name: j\n{lines}");
    parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap_or_else(|e| panic!("{e}")).scrape_configs.remove(0)
}

fn found(address: &str, labels: &[(&str, &str)], lines: &str) -> Result<Relabeling, TargetError> {
    let labels = labels.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    let group = DiscoveredGroup { source: "0".to_owned(), targets: Vec::new(), labels };
    let config = job(lines);
    let settings =
        crate::settings::JobSettings::new(&config, &crate::EnvironmentProxy::default(), "x", 1 << 20).unwrap();
    find(&discovery::target(address), &group, &config, &settings.relabel)
}

pub(crate) fn target(address: &str, labels: &[(&str, &str)], lines: &str) -> Target {
    match found(address, labels, lines) {
        Ok(Relabeling::Target(target)) => *target,
        other => panic!("{other:?}"),
    }
}

#[test]
fn interval_and_timeout_keep_their_spelling() {
    let t = target("a:1", &[("__scrape_interval__", "120s"), ("__scrape_timeout__", "90s")], "");
    assert_eq!(t.time_texts, ["120s".into(), "90s".into()]);
}

#[test]
fn labels_and_url_come_from_group_and_job() {
    let t = target("a:1", &[("x", "1"), ("__meta_y", "2"), ("__z", "3")], "    params: {m: [b, c]}\n");
    assert_eq!(t.labels.to_string(), r#"{instance="a:1", job="j", x="1"}"#);
    assert_eq!(t.url, "http://a:1/metrics?m=b&m=c");
    assert_eq!((t.interval, t.timeout), (DurationMs::secs(60), DurationMs::secs(10)));
    assert_eq!(
        with_defaults(&t.discovered, &job("    params: {m: [b, c]}\n")).build().to_string(),
        concat!(
            r#"{__address__="a:1", __always_scrape_classic_histograms__="false", "#,
            r#"__convert_classic_histograms_to_nhcb__="false", __meta_y="2", __metrics_path__="/metrics", "#,
            r#"__param_m="b", __scheme__="http", __scrape_interval__="1m", __scrape_native_histograms__="false", "#,
            r#"__scrape_timeout__="10s", __z="3", job="j", x="1"}"#
        )
    );
}

#[test]
fn no_port_is_added() {
    assert_eq!(target("a", &[], "    scheme: https\n").url, "https://a/metrics");
    assert_eq!(target("a", &[], "").labels.get("instance"), Some("a"));
}

#[test]
fn special_labels_override_the_configuration() {
    let labels = [
        ("__scheme__", "https"),
        ("__metrics_path__", "/m"),
        ("__param_q", "x y"),
        ("__scrape_interval__", "5s"),
        ("__scrape_timeout__", "4s"),
        ("job", "k"),
        ("instance", "i"),
    ];
    let t = target("a:1", &labels, "    params: {q: [z, w]}\n");
    assert_eq!(t.url, "https://a:1/m?q=x+y&q=w");
    assert_eq!((t.interval, t.timeout), (DurationMs::secs(5), DurationMs::secs(4)));
    assert_eq!(t.labels.to_string(), r#"{instance="i", job="k"}"#);
}

#[test]
fn relabelling_rewrites_and_drops() {
    let rules = "    relabel_configs:\n    - {source_labels: [__meta_a], target_label: __address__}\n    - {source_labels: [x], regex: drop, action: drop}\n";
    let t = target("a:1", &[("__meta_a", "b:2")], rules);
    assert_eq!((t.url.as_str(), t.labels.get("instance")), ("http://b:2/metrics", Some("b:2")));
    let Ok(Relabeling::Dropped(dropped)) = found("a:1", &[("x", "drop")], rules) else { panic!("it is dropped") };
    assert_eq!((dropped.discovered.get("x"), dropped.rule), (Some("drop"), 1));
}

#[test]
fn invalid_targets_are_errors() {
    for (address, labels, expected) in [
        ("", &[][..], "no address"),
        ("http://a", &[], r#""http://a" is not a valid hostname"#),
        ("a", &[("__scrape_interval__", "x")], "error parsing scrape interval: not a valid duration string: \"x\""),
        ("a", &[("__scrape_interval__", "0")], "scrape interval cannot be 0"),
        ("a", &[("__scrape_timeout__", "0s")], "scrape timeout cannot be 0"),
        (
            "a",
            &[("__scrape_timeout__", "2m")],
            r#"scrape timeout cannot be greater than scrape interval ("2m" > "1m")"#,
        ),
        (
            "a",
            &[("__scrape_native_histograms__", "yes")],
            r#"error parsing scrape native histograms: strconv.ParseBool: parsing "yes": invalid syntax"#,
        ),
    ] {
        assert_eq!(found(address, labels, "").unwrap_err().to_string(), expected);
    }
}

#[test]
fn the_hash_depends_on_labels_and_url_but_not_on_meta_labels() {
    let hash = |labels: &[(&str, &str)]| target("a:1", labels, "").hash;
    assert_eq!(hash(&[("__meta_x", "1")]), hash(&[]));
    assert_ne!(hash(&[("x", "1")]), hash(&[]));
    assert_ne!(hash(&[("__metrics_path__", "/x")]), hash(&[]));
    // Must never change, because two versions of Narthex in one cluster must agree on the phase.
    assert_eq!(format!("{:016x}", hash(&[])), "028a50a3e58186f3");
}

#[test]
fn the_shipped_job_scrapes_a_pod_once_for_each_address() {
    let yaml = include_str!("../../../../deploy/k8s/base/prometheus.yml");
    let jobs = parse(yaml, "/", &Defaults::default(), &|_| None).unwrap().scrape_configs;
    let job = jobs.iter().find(|job| job.job_name == "pods").unwrap();
    let rules = relabel::compile(&job.relabel_configs).unwrap();
    let ipv4 = r#"{instance="10.0.0.1:81", job="pods"}"#;
    let with_ports =
        [r#"{container="app", instance="10.0.0.1:8080", job="pods"}"#, r#"{instance="10.0.0.1", job="pods"}"#];
    let cases: [(&str, &str, &[&str]); 3] = [
        ("10.0.0.1", "81", &[ipv4]),
        ("fd00::1", "81", &[r#"{instance="[fd00::1]:81", job="pods"}"#]),
        ("10.0.0.1", "", &with_ports),
    ];
    for (ip, annotated_port, expected) in cases {
        let labels_of = |(container, port): (&str, &str)| {
            let labels = [
                ("ip", ip),
                ("annotation_prometheus_io_scrape", "true"),
                ("annotation_prometheus_io_port", annotated_port),
                ("container_name", container),
                ("container_port_number", port),
            ];
            let labels = labels.map(|(name, value)| (format!("__meta_kubernetes_pod_{name}"), value.to_owned())).into();
            let address = if port.is_empty() { ip.to_owned() } else { format!("{ip}:{port}") };
            match find(
                &discovery::target(&address),
                &DiscoveredGroup { labels, ..DiscoveredGroup::default() },
                job,
                &rules,
            ) {
                Ok(Relabeling::Target(target)) => target.labels.to_string(),
                other => panic!("{other:?}"),
            }
        };
        let mut targets = [("app", "8080"), ("sidecar", ""), ("init", "")].map(labels_of).to_vec();
        targets.dedup();
        assert_eq!(targets, expected);
    }
}
