//! The Helm chart, rendered without a Kubernetes. `tools/deploy-tests/test-k8s-chart.sh` installs it.

mod topologies;
mod upgrades;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::narthex::binary;
use e2e::peer;
use serde_json::{Value, json};
use tempfile::TempDir;

const BUCKET: &str = "type: GCS\nconfig: {bucket: history}\n";

/// By `KIND/NAME`.
type Objects = BTreeMap<String, Value>;

struct Chart {
    helm: PathBuf,
    kubectl: PathBuf,
    folder: TempDir,
}

impl Chart {
    /// `None` if the test is skipped.
    fn new() -> Result<Option<Self>> {
        let (Some(helm), Some(kubectl)) = (peer::find("HELM")?, peer::find("KUBECTL")?) else { return Ok(None) };
        Ok(Some(Self { helm, kubectl, folder: tempfile::tempdir()? }))
    }

    /// Runs a binary in the test's folder, without access to any Kubernetes. Returns its output.
    fn run(&self, binary: impl AsRef<Path>, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(binary.as_ref());
        let output = command.args(arguments).current_dir(&self.folder).env("KUBECONFIG", "/dev/null").output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        // Helm says so of a map whose default is text, although it uses the map.
        ensure!(output.status.success() && !errors.contains("skipped value"), "{arguments:?}: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.folder.path().join(file), text)?)
    }

    fn helm(&self, command: &[&str], values: &Value) -> Result<String> {
        self.write("values.json", &values.to_string())?;
        let chart = in_checkout("deploy/helm");
        let start = [command[0], "narthex", &chart, "--namespace=narthex", "--values=values.json"];
        self.run(&self.helm, &[&start[..], &command[1..]].concat())
    }

    fn parse(&self, yaml: &str) -> Result<Objects> {
        self.write("objects.yaml", yaml)?;
        let text =
            self.run(&self.kubectl, &["patch", "--local", "-f=objects.yaml", "--type=merge", "-p={}", "-o=json"])?;
        let mut objects = Objects::new();
        for object in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
            let object = object?;
            let name = format!("{}/{}", text_of(&object["kind"]), text_of(&object["metadata"]["name"]));
            ensure!(objects.insert(name.clone(), object).is_none(), "{name} is there twice");
        }
        Ok(objects)
    }

    fn render(&self, values: &Value) -> Result<Objects> {
        self.parse(&self.helm(&["template"], values)?)
    }

    /// Renders an upgrade with a copy of the chart, whose lookups find the objects of `live`, by `KIND/NAME`.
    fn upgrade(&self, live: &Value, values: &Value) -> Result<Objects> {
        self.upgrade_on("1.34.0", live, values)
    }

    fn upgrade_on(&self, kubernetes: &str, live: &Value, values: &Value) -> Result<Objects> {
        const LOOKUP: &str = r#"{{ define "narthex.lookup" }}
            {{- get (.root.Files.Get "live.json" | fromJson) (print .kind "/" .name) | default dict | toJson }}
            {{- end }}"#;
        self.run("cp", &["-r", &in_checkout("deploy/helm"), "."])?;
        self.write("helm/templates/_lookup.tpl", LOOKUP)?;
        self.write("helm/live.json", &live.to_string())?;
        self.write("values.json", &values.to_string())?;
        let arguments =
            ["template", "narthex", "./helm", "--is-upgrade", "--values=values.json", "--kube-version", kubernetes];
        self.parse(&self.run(&self.helm, &arguments)?)
    }

    fn notes(&self, values: &Value) -> Result<String> {
        let release: Value = serde_json::from_str(&self.helm(&["install", "--dry-run=client", "-o=json"], values)?)?;
        Ok(text_of(&release["info"]["notes"]).to_owned())
    }

    /// The rendered `prometheus.yml`, which the binary has checked.
    fn config(&self, values: &Value) -> Result<Value> {
        let objects = self.render(values)?;
        let text = text_of(&objects["ConfigMap/narthex"]["data"]["prometheus.yml"]);
        self.write("prometheus.yml", text)?;
        self.run(binary()?, &["tool", "check", "config", "--syntax-only", "prometheus.yml"])?;
        Ok(self.parse(&format!("apiVersion: v1\nkind: File\nmetadata: {{name: a}}\n{text}"))?["File/a"].clone())
    }
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The values of one key in a list of maps.
fn each<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    items(list).iter().map(|item| text_of(&item[key])).collect()
}

/// The pod templates by the name of their owner.
fn pods(objects: &Objects) -> BTreeMap<&str, &Value> {
    let template =
        |object| Value::pointer(object, "/spec/template").or_else(|| object.pointer("/spec/jobTemplate/spec/template"));
    objects.values().filter_map(|object| Some((text_of(&object["metadata"]["name"]), template(object)?))).collect()
}

fn arguments(pod: &Value) -> Vec<&str> {
    items(&pod["spec"]["containers"][0]["args"]).iter().map(text_of).collect()
}

/// The owners of the pods with an argument that begins with `flag`, separated by spaces.
fn with_flag(objects: &Objects, flag: &str) -> String {
    let mut pods = pods(objects);
    pods.retain(|_, pod| arguments(pod).iter().any(|argument| argument.starts_with(flag)));
    pods.into_keys().collect::<Vec<_>>().join(" ")
}

fn in_checkout(path: &str) -> String {
    harness::checkout().join(path).display().to_string()
}

fn read(file: &str) -> Result<String> {
    Ok(fs::read_to_string(in_checkout(file))?)
}

#[test]
fn the_files_of_the_chart_are_current() -> Result<()> {
    let copy = tempfile::tempdir()?;
    ensure!(Command::new(harness::checkout().join("tools/chart.sh")).arg(copy.path()).status()?.success());
    let diff =
        Command::new("diff").arg("-rq").arg(copy.path()).arg(harness::checkout().join("deploy/helm")).output()?;
    assert!(diff.status.success(), "run `tools/chart.sh deploy/helm`: {}", String::from_utf8_lossy(&diff.stdout));
    let version = env!("CARGO_PKG_VERSION");
    assert!(read("deploy/helm/Chart.yaml")?.contains(&format!("\nversion: {version}\nappVersion: {version}\n")));
    Ok(())
}

#[test]
fn the_chart_renders_the_manifests() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    // Tools name the secret by different hashes, and add flags in different orders.
    let normalized = |mut objects: Objects| -> Result<Objects> {
        objects.remove("Namespace/narthex");
        for object in objects.values_mut() {
            // Only the chart has the hash of the pod template, for its hook, and spells out the default update strategy.
            if object["kind"] == "StatefulSet" {
                object["metadata"]["annotations"] = Value::Null;
                object["spec"]["updateStrategy"] = Value::Null;
            }
            if let Some(Value::Array(arguments)) = object.pointer_mut("/spec/template/spec/containers/0/args") {
                arguments.sort_by_key(Value::to_string);
            }
            if let Some(Value::String(base64)) = object.pointer_mut("/data/bucket.yml") {
                base64.retain(|c| c != '\n');
            }
        }
        let mut text = serde_json::to_string(&objects)?;
        if let Some(secret) = objects.keys().find_map(|name| name.strip_prefix("Secret/")) {
            text = text.replace(secret, "bucket");
        }
        Ok(serde_json::from_str(&text)?)
    };
    let all_jobs = json!({"pods": true, "kubelet": true, "cadvisor": true, "apiserver": true});
    let with_all = [("# - ../", "- ../"), ("- ../tls ", "- ../without-tls ")];
    let cases: [(&str, &[(&str, &str)], Value); 4] = [
        ("single", &[], json!({})),
        ("single", &with_all, json!({"monitors": true, "users": true, "defaultJobs": all_jobs})),
        ("cluster", &[], json!({"cluster": true, "tls": {"secret": "node-tls"}})),
        (
            "cluster",
            &with_all,
            json!({"cluster": true, "monitors": true, "users": true, "defaultJobs": all_jobs, "tls": {"enabled": false}}),
        ),
    ];
    for (overlay, edits, values) in cases {
        chart.run("cp", &["-r", &in_checkout("deploy/k8s"), &in_checkout("deploy/mixin"), "."])?;
        let file = format!("k8s/{overlay}/kustomization.yaml");
        let text = edits.iter().fold(read(&format!("deploy/{file}"))?, |text, (old, new)| text.replace(old, new));
        chart.write(&file, &text)?;
        if values["users"] == true {
            let config = read("deploy/k8s/base/prometheus.yml")?.replace("# basic_auth", "basic_auth");
            chart.write("k8s/base/prometheus.yml", &config)?;
        }
        let manifests =
            normalized(chart.parse(&chart.run(&chart.kubectl, &["kustomize", &format!("k8s/{overlay}")])?)?)?;
        let rendered = normalized(chart.render(&values)?)?;
        assert_eq!(rendered.keys().collect::<Vec<_>>(), manifests.keys().collect::<Vec<_>>(), "{values}");
        for (name, object) in manifests {
            assert_eq!(rendered[&name].to_string(), object.to_string(), "{name} with {values}");
        }
    }
    Ok(())
}

#[test]
fn wrong_values_are_rejected() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let cases = [
        (json!({"retention": {"period": "1y"}}), "period"),
        (json!({"retention": {"time": "1 year"}}), "retention/time"),
        (json!({"retention": null}), "missing property 'retention'"),
        (json!({"bucket": "s3://history"}), "bucket must be YAML"),
        (json!({"extraScrapeConfigs": [{"job_name": "pods"}]}), "a second job pods"),
        (json!({"storage": "much"}), "storage must be a size"),
        (json!({"blockFormat": "csv"}), "blockFormat"),
        (json!({"updateStrategy": "Recreate"}), "updateStrategy"),
        (json!({"ingress": {"host": "a"}}), "Set users=true, or ingress.authenticates=true"),
        (json!({"replicas": {"all": 2}}), "replicas/all"),
        (json!({"replicas": {"all": 3}, "bucket": read("deploy/k8s/cluster/bucket.yml")?}), "three pods need a bucket"),
        (json!({"bucket": BUCKET, "bucketSecret": "a"}), "either bucket or bucketSecret"),
        (json!({"bucket": BUCKET, "garage": {"enabled": true}}), "set garage.enabled=false"),
        (json!({"backup": {"schedule": "@daily"}}), "either bucketSecret or volumeClaim"),
        (
            json!({"tenants": {"enabled": true}, "backup": {"schedule": "@daily", "volumeClaim": "a"}}),
            "needs an operator",
        ),
        (json!({"roles": {"store": {"tolerations": "all"}}}), "roles/store/tolerations"),
        (json!({"config": "global: [", "externalLabels": {"a": "b"}}), "config is not valid"),
        (json!({"config": "global: {}", "defaultJobs": {"pods": false}}), "defaultJobs has no effect"),
    ];
    for (values, expected) in cases {
        let error = chart.helm(&["template"], &values).unwrap_err().to_string();
        assert!(error.contains(expected), "{values}: {error}");
    }
    Ok(())
}

#[test]
fn the_notes_warn_of_unknown_values() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let notes = chart.notes(&json!({"monitors": true}))?;
    assert!(
        !notes.contains("WARNING") && notes.contains("scraped once: pods, kubelet, cadvisor, apiserver."),
        "{notes}"
    );

    let notes = chart.notes(&json!({
        "cluster": true, "persistence": {"size": "1Ti"}, "ingress": {"hosts": []}, "replicas": {"ruler": 5, "all": 3},
        "extraArgs": {"all": ["--log.level=debug"]},
        "roles": {"stores": {}, "querier": {"replicas": 3}}, "rules": {"shop.yml": "groups: []"},
    }))?;
    for key in ["persistence", "ingress.hosts", "replicas.ruler", "roles.stores", "roles.querier.replicas"] {
        assert!(notes.contains(&format!("WARNING: the value {key} is unknown")), "{key}: {notes}");
    }
    for key in ["replicas.all", "extraArgs.all"] {
        assert!(notes.contains(&format!("WARNING: the value {key} has no effect")), "{key}: {notes}");
    }
    assert!(notes.contains("a cluster needs a bucket") && notes.contains("rules.shop.yml is not read"), "{notes}");
    Ok(())
}

#[test]
fn values_become_flags_that_their_roles_accept() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let mut values = json!({
        "bucketSecret": "own", "retention": {"time": "90d", "size": "7GB"}, "blockFormat": "parquet", "blockUpload": true,
        "monitors": true, "monitorFileNamespaces": ["a"], "monitorSelector": "team=shop", "otlp": {"enabled": true},
        "tenants": {"enabled": true}, "ingress": {"authenticates": true, "host": "a.example", "tlsSecret": "a"}, "storeCacheSize": "60GiB",
        "backup": {"schedule": "@daily", "volumeClaim": "a", "extraArgs": ["--token-file=a"]},
        "extraArgs": {"querier": ["--query.timeout=1m"], "all": ["--web.enable-remote-write-receiver"]},
    });
    let single = chart.render(&values)?;
    values["replicas"] = json!({"all": 3});
    let equal = chart.render(&values)?;
    values["cluster"] = json!(true);
    let roles = chart.render(&values)?;

    let cases = [
        ("--objstore.config-file=", "compactor ingester store"),
        ("--storage.tsdb.retention.time=90d", "compactor"),
        ("--storage.tsdb.retention.size=7GB", "compactor"),
        ("--compactor.format=parquet", "compactor"),
        ("--web.enable-block-upload", "compactor"),
        ("--web.enable-backup-api", "compactor"),
        ("--kubernetes.monitors.file-namespaces=$(NAMESPACE),a", "ruler scraper"),
        ("--kubernetes.monitors.selector=team=shop", "ruler scraper"),
        ("--web.enable-otlp-receiver", "distributor querier"),
        ("--otlp.listen-address=:4317", "distributor querier"),
        ("--web.external-url=https://a.example", "querier ruler"),
        ("--tenants.file=/etc/narthex/tenants.yml", "compactor distributor ingester querier ruler scraper store"),
    ];
    for (flag, expected) in cases {
        let found = [&single, &equal, &roles].map(|objects| with_flag(objects, flag));
        assert_eq!(found, ["narthex", "narthex", expected], "{flag}");
    }
    assert_eq!(with_flag(&roles, "--objstore.cache-size=60GiB"), "store");
    assert_eq!(with_flag(&roles, "--query.timeout=1m"), "querier");
    for objects in [&single, &equal, &roles] {
        assert_eq!(objects["ConfigMap/narthex"]["data"]["tenants.yml"], "enabled: true");
        assert_eq!(objects["Service/narthex"]["spec"]["ports"][1]["port"], 4317);
        assert_eq!(
            each(&objects["NetworkPolicy/narthex"]["spec"]["ingress"][0]["ports"], "port"),
            ["http-metrics", "otlp"]
        );
        assert_eq!(objects["Ingress/narthex"]["spec"]["rules"][0]["host"], "a.example");
        assert_eq!(with_flag(objects, "--compactor-url") == "backup", objects == &roles);
        for pod in pods(objects).values() {
            // An unknown flag before `--help` is an error.
            let line = arguments(pod).join(" ").replace("$(", "").replace(')', "") + " --help";
            chart.run(binary()?, &line.split(' ').collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

#[test]
fn one_pod_is_limited_by_its_volume_unless_it_has_a_bucket() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let in_bucket = "--objstore.config-file=/etc/bucket/bucket.yml --objstore.compact";
    let cases = [
        (json!({"storage": "500Gi"}), "--storage.tsdb.retention.size=400GB"),
        (json!({"storage": "100G"}), "--storage.tsdb.retention.size=76293MB"),
        (json!({"bucket": read("deploy/k8s/cluster/bucket.yml")?}), "--storage.tsdb.retention.size=40GB"),
        (json!({"bucket": BUCKET}), in_bucket),
        (json!({"bucket": {"type": "GCS", "config": {"bucket": "history"}}}), in_bucket),
        (json!({"bucketSecret": "own"}), in_bucket),
    ];
    for (values, expected) in cases {
        let objects = chart.render(&values)?;
        let pod = pods(&objects)["narthex"];
        let mut flags = arguments(pod);
        flags.retain(|flag| flag.contains("objstore") || flag.contains("size"));
        assert_eq!(flags.join(" "), expected, "{values}");
        if expected == in_bucket {
            let secret = text_of(&pod["spec"]["volumes"][0]["secret"]["secretName"]);
            assert!(
                objects.contains_key(&format!("Secret/{secret}")) != (values["bucketSecret"] == secret),
                "{values}"
            );
        }
    }
    Ok(())
}

#[test]
fn separate_roles_get_their_numbers_and_volumes() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let values = json!({
        "cluster": true, "replicas": {"ingester": 6}, "resources": {"ingester": {"limits": {"memory": "9Gi"}}},
        "storageClass": "fast", "storage": "70Gi", "compactorStorage": "200Gi", "storeStorage": "90Gi", "monitors": true,
    });
    let objects = chart.parse(&chart.helm(&["template", "--namespace=other"], &values)?)?;
    let claim = |size| json!({"storageClassName": "fast", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    let ingester = &objects["StatefulSet/ingester"]["spec"];
    assert_eq!(ingester["replicas"], 6);
    assert_eq!(ingester["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"], "9Gi");
    assert_eq!(ingester["volumeClaimTemplates"][0]["spec"], claim("70Gi"));
    for (role, size) in [("compactor", "200Gi"), ("store", "90Gi")] {
        assert_eq!(pods(&objects)[role]["spec"]["volumes"][1]["ephemeral"]["volumeClaimTemplate"]["spec"], claim(size));
    }
    for name in ["narthex-in-other", "narthex-monitors-in-other"] {
        let binding = &objects[&format!("ClusterRoleBinding/{name}")];
        assert!(objects.contains_key(&format!("ClusterRole/{name}")) && binding["roleRef"]["name"] == name);
        assert_eq!(binding["subjects"][0]["namespace"], "other");
    }
    Ok(())
}

#[test]
fn an_upgrade_to_three_pods_changes_no_immutable_field() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let three =
        chart.parse(&chart.helm(&["template", "--is-upgrade"], &json!({"replicas": {"all": 3}, "bucket": BUCKET}))?)?;
    for (objects, replicas) in [(&chart.render(&json!({}))?, 1), (&three, 3)] {
        let mut spec = objects["StatefulSet/narthex"]["spec"].clone();
        spec.as_object_mut()
            .unwrap()
            .retain(|key, _| !["template", "minReadySeconds", "updateStrategy"].contains(&key.as_str()));
        // As released.
        let expected = json!({
            "replicas": replicas, "serviceName": "narthex", "selector": {"matchLabels": {"app.kubernetes.io/name": "narthex"}},
            "volumeClaimTemplates": [{
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "50Gi"}}},
            }],
        });
        assert_eq!(spec, expected);
    }
    assert_eq!(with_flag(&three, "--cluster.control-plane=narthex-0:9095,narthex-1:9095,narthex-2:9095"), "narthex");
    assert!((0..3).all(|n| three[&format!("Service/narthex-{n}")]["spec"]["publishNotReadyAddresses"] == true));
    assert!(three.contains_key("Secret/node-tls") && three.contains_key("PodDisruptionBudget/narthex"));
    Ok(())
}

#[test]
fn a_long_takeover_is_not_killed_by_the_liveness_probe() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let objects = chart.render(&json!({"replicas": {"all": 3}, "bucket": BUCKET}))?;
    let probe = &pods(&objects)["narthex"]["spec"]["containers"][0]["startupProbe"];
    let number = |key| probe[key].as_u64().unwrap_or_default();
    assert_eq!(number("periodSeconds") * number("failureThreshold"), 24 * 3600);
    Ok(())
}

#[test]
fn equal_pods_need_three_nodes_unless_a_constraint_for_nodes_says_otherwise() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let node = "kubernetes.io/hostname";
    for (key, expected) in [("topology.kubernetes.io/zone", "DoNotSchedule"), (node, "ScheduleAnyway")] {
        let own = json!({"topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway"});
        let values = json!({"replicas": {"all": 3}, "bucket": BUCKET, "topologySpreadConstraints": [own]});
        let objects = chart.render(&values)?;
        let constraints = items(&pods(&objects)["narthex"]["spec"]["topologySpreadConstraints"]);
        assert!(constraints.len() == 2 && constraints[0] == own, "{constraints:?}");
        let of_nodes = constraints.iter().find(|constraint| constraint["topologyKey"] == node).unwrap();
        assert_eq!(of_nodes["whenUnsatisfiable"], expected);
    }
    Ok(())
}

#[test]
fn an_equal_pod_waits_for_its_repair_but_not_for_missing_peers() -> Result<()> {
    // Responds to `/-/healthy` for the hosts in RUNNING, and `/-/ready` with READY unless that is empty.
    const WGET: &str = r#"#!/bin/sh
for url; do :; done
host=${url#http://}
case $url in
  */healthy) echo "$RUNNING" | grep -qw "${host%%:*}" ;;
  *) [ -n "$READY" ] && echo "$READY" ;;
esac"#;
    let folder = tempfile::tempdir()?;
    let wget = folder.path().join("wget");
    fs::write(&wget, WGET)?;
    fs::set_permissions(&wget, fs::Permissions::from_mode(0o755))?;
    let probe = format!("PATH=.:$PATH\n{}", read("deploy/helm/files/ready.sh")?.replace("/dev/shm", "."));
    let steps = [
        ("it has not started", "", "", false),
        ("a peer is not created yet", "localhost a", "", true),
        ("all run, and it accepts no writes", "localhost a c", "", false),
        ("it is not repaired yet", "localhost a c", "ready", false),
        ("it is repaired", "localhost a c", "ready\nrepaired", true),
        ("a peer is being repaired", "localhost a c", "ready", true),
        ("it accepts no writes any more", "localhost a c", "", false),
    ];
    for (step, running, ready, expected) in steps {
        let mut command = Command::new("sh");
        command.args(["-c", &probe, "ready", "a", "b", "c"]).current_dir(&folder);
        let status = command.envs([("POD", "b"), ("RUNNING", running), ("READY", ready)]).status()?;
        assert_eq!(status.success(), expected, "{step}");
    }
    Ok(())
}

/// Runs the readiness probe of a role. A step has a name, the start time of the process, the text of `/-/ready`, which is
/// empty for status 503, and the expected result.
fn check_probe(role: &str, steps: &[(&str, u32, &str, bool)]) -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let objects = chart.render(&json!({"cluster": true}))?;
    let probe = text_of(&pods(&objects)[role]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"][2]);
    let probe = probe.replace("/dev/shm", ".").replace("/proc/1", ".");
    let script = format!("wget() {{ [ -s page ] && cat page; }}\n{probe}");
    for (step, start_time, page, expected) in steps {
        chart.write("stat", &format!("1 (narthex) S{} {start_time} {}", " 0".repeat(18), step.len()))?;
        chart.write("page", page)?;
        assert_eq!(chart.run("sh", &["-c", &script]).is_ok(), *expected, "{step}");
    }
    Ok(())
}

#[test]
fn an_ingester_waits_for_its_repair_once_per_process() -> Result<()> {
    let degraded = "group 0: nothing was pulled from ingester-2 lately";
    let steps = [
        ("it replays its WAL", 100, "", false),
        ("it is a spare", 100, "this ingester is a member of no group", true),
        ("it has joined a group", 100, degraded, false),
        ("it is repaired", 100, "repaired", true),
        ("a peer restarts", 100, degraded, true),
        ("its disk is full", 100, "", false),
        ("its disk is enlarged", 100, degraded, true),
        ("it has crashed, and catches up", 200, degraded, false),
        ("it is repaired again", 200, "repaired", true),
    ];
    check_probe("ingester", &steps)
}

#[test]
fn a_ruler_waits_for_a_leader_once_per_process() -> Result<()> {
    let steps = [
        ("it has started", 100, "", false),
        ("it has a leader", 100, "ready", true),
        ("the leader restarts", 100, "", true),
        ("it has crashed", 200, "", false),
        ("it has a leader again", 200, "ready", true),
    ];
    check_probe("ruler", &steps)
}

#[test]
fn the_certificate_comes_from_the_chart_a_secret_or_cert_manager() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let upgrade =
        |tls| chart.helm(&["template", "--is-upgrade"], &json!({"cluster": true, "bucketSecret": "a", "tls": tls}));
    assert!(upgrade(json!({})).unwrap_err().to_string().contains("has no certificate"));
    let own_authority =
        "Certificate/narthex-authority Certificate/narthex-node Issuer/narthex-authority Issuer/narthex-self-signed";
    let cases = [
        (json!({"createOnUpgrade": true}), "Secret/node-tls", "node-tls"),
        (json!({"secret": "own"}), "", "own"),
        (json!({"certManager": {"enabled": true}}), own_authority, "node-tls"),
        (
            json!({"secret": "own", "certManager": {"enabled": true, "issuerRef": {"name": "a"}}}),
            "Certificate/narthex-node",
            "own",
        ),
    ];
    for (tls, expected, secret) in cases {
        let objects = chart.parse(&upgrade(tls)?)?;
        let mut names: Vec<&str> = objects.keys().map(String::as_str).collect();
        names.retain(|name| ["Secret/", "Certificate/", "Issuer/"].iter().any(|kind| name.starts_with(kind)));
        assert_eq!(names.join(" "), expected);
        assert_eq!(items(&pods(&objects)["ruler"]["spec"]["volumes"]).last().unwrap()["secret"]["secretName"], secret);
        if let Some(certificate) = objects.get("Certificate/narthex-node") {
            assert_eq!(certificate["spec"]["secretName"], secret);
            assert_eq!(certificate["spec"]["dnsNames"], json!(["narthex-node"]));
        }
    }
    Ok(())
}

#[test]
fn the_usual_values_reach_all_pods_and_those_of_a_role_only_its_own() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let usual = |word: &str| {
        json!({
            "imagePullSecrets": [{"name": word}], "nodeSelector": {"pool": word}, "tolerations": [{"key": word}],
            "affinity": {"nodeAffinity": {"a": word}}, "topologySpreadConstraints": [{"topologyKey": word}],
            "priorityClassName": word, "podLabels": {"team": word, "app.kubernetes.io/name": word},
            "podAnnotations": {"a": word}, "serviceAccount": {"annotations": {"role": word}},
            "podSecurityContext": {"runAsUser": null, "fsGroupChangePolicy": word},
            "securityContext": {"readOnlyRootFilesystem": false, "procMount": word},
            "extraEnv": [{"name": word}], "extraEnvFrom": [{"prefix": word}], "extraVolumes": [{"name": word}],
            "extraVolumeMounts": [{"name": word}],
        })
    };
    let mut values = usual("every");
    values["roles"] = json!({"store": usual("own")});
    values["cluster"] = json!(true);
    values["backup"] = json!({"schedule": "@daily", "bucketSecret": "a"});
    values["commonLabels"] = json!({"owner": "platform"});
    values["commonAnnotations"] = json!({"owner": "platform"});
    let objects = chart.render(&values)?;

    assert_eq!(pods(&objects).len(), 8);
    for (owner, pod) in pods(&objects) {
        let word = if owner == "store" { "own" } else { "every" };
        let spec = &pod["spec"];
        let container = &spec["containers"][0];
        for key in ["imagePullSecrets", "nodeSelector", "tolerations", "affinity", "priorityClassName"] {
            assert_eq!(spec[key], usual(word)[key], "{key} of {owner}");
        }
        assert_eq!(spec["topologySpreadConstraints"][0]["topologyKey"], word);
        assert_eq!(pod["metadata"]["labels"]["team"], word);
        assert!(text_of(&pod["metadata"]["labels"]["app.kubernetes.io/name"]).starts_with("narthex"));
        assert_eq!(pod["metadata"]["annotations"]["a"], word);
        let account = &objects[&format!("ServiceAccount/{}", text_of(&spec["serviceAccountName"]))];
        assert_eq!(account["metadata"]["annotations"]["role"], word);
        assert_eq!(spec["securityContext"]["fsGroupChangePolicy"], word);
        assert!(spec["securityContext"].get("runAsUser").is_none() && spec["securityContext"]["runAsNonRoot"] == true);
        assert_eq!(container["securityContext"]["procMount"], word);
        assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], false);
        let added: &[&str] = if owner == "store" { &["every", "own"] } else { &["every"] };
        assert_eq!(each(&container["envFrom"], "prefix"), added);
        for list in [&container["env"], &container["volumeMounts"], &spec["volumes"]] {
            assert!(each(list, "name").ends_with(added), "{owner}: {list}");
        }
    }
    assert_eq!(each(&objects["ClusterRoleBinding/narthex"]["subjects"], "name"), ["narthex", "narthex-store"]);
    for (name, object) in &objects {
        assert!(["labels", "annotations"].iter().all(|key| object["metadata"][key]["owner"] == "platform"), "{name}");
    }

    let objects = chart.render(&json!({"serviceAccount": {"create": false, "name": "given"}}))?;
    assert!(!objects.keys().any(|name| name.starts_with("ServiceAccount/")));
    assert_eq!(pods(&objects)["narthex"]["spec"]["serviceAccountName"], "given");
    assert_eq!(each(&objects["ClusterRoleBinding/narthex"]["subjects"], "name"), ["given"]);
    Ok(())
}

#[test]
fn values_add_to_the_configuration_and_default_jobs_yield_to_monitors() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let own = "global: {external_labels: {a: b}}\nscrape_configs: [{job_name: pods, sample_limit: 10000000}]";
    let cases = [
        (json!({"monitors": true}), "narthex"),
        (json!({"monitors": true, "defaultJobs": {"kubelet": true}}), "narthex kubelet"),
        (
            json!({"defaultJobs": {"pods": false}, "extraScrapeConfigs": [{"job_name": "a"}]}),
            "narthex kubelet cadvisor apiserver a",
        ),
        (json!({"monitors": true, "config": own}), "pods"),
    ];
    for (values, expected) in cases {
        assert_eq!(each(&chart.config(&values)?["scrape_configs"], "job_name").join(" "), expected, "{values}");
    }

    let by_dns = json!({"dns_sd_configs": [{"names": ["b.example"]}]});
    let config = chart
        .config(&json!({"config": own, "externalLabels": {"c": "d"}, "alertmanagers": ["a.example:9093", by_dns]}))?;
    assert_eq!(config["global"]["external_labels"], json!({"a": "b", "c": "d"}));
    assert_eq!(
        config["alerting"]["alertmanagers"],
        json!([{"static_configs": [{"targets": ["a.example:9093"]}]}, by_dns])
    );
    assert_eq!(config["scrape_configs"][0]["sample_limit"], 10_000_000);
    Ok(())
}

#[test]
fn the_values_for_kube_prometheus_stack_add_its_alertmanager_and_our_dashboards() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let file = format!("--values={}/deploy/helm/values-kube-prometheus-stack.yaml", harness::checkout().display());
    let objects = chart.parse(&chart.helm(&["template", &file], &json!({}))?)?;
    let config = text_of(&objects["ConfigMap/narthex"]["data"]["prometheus.yml"]);
    assert!(config.contains("app.kubernetes.io/name=alertmanager") && !config.contains("kubelet"), "{config}");
    chart.write("prometheus.yml", config)?;
    chart.run(binary()?, &["tool", "check", "config", "prometheus.yml"])?;
    assert_eq!(with_flag(&objects, "--kubernetes.monitors.file-namespaces=$(NAMESPACE),monitoring"), "narthex");
    for name in ["cluster", "process", "scaling", "tenants", "writes-and-queries"] {
        let map = &objects[&format!("ConfigMap/narthex-dashboard-{name}")];
        assert_eq!(map["metadata"]["labels"]["grafana_dashboard"], "1");
        assert_eq!(map["data"][format!("narthex-{name}.json")], read(&format!("deploy/mixin/dashboards/{name}.json"))?);
    }
    Ok(())
}

#[test]
fn a_backup_has_a_deadline_and_is_kept_if_it_fails() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let objects = chart.render(&json!({"users": true, "backup": {"schedule": "@daily", "bucketSecret": "a"}}))?;
    let spec = &objects["CronJob/backup"]["spec"];
    assert_eq!(spec["jobTemplate"]["spec"]["activeDeadlineSeconds"], 21600);
    assert_eq!(spec["failedJobsHistoryLimit"], 2);
    assert!(spec["jobTemplate"]["spec"].get("ttlSecondsAfterFinished").is_none());
    assert_eq!(with_flag(&objects, "--http.config.file"), "backup");
    Ok(())
}

#[test]
fn the_canary_logs_in_and_has_valid_flags() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let values = json!({"users": true, "canary": {"enabled": true, "extraArgs": ["--tenant=a"]}});
    assert!(!chart.notes(&values)?.contains("canary"));
    let objects = chart.render(&values)?;
    assert!(text_of(&objects["ConfigMap/canary"]["data"]["http.yml"]).contains("/etc/web/password"));
    assert_eq!(with_flag(&objects, "--tenant=a"), "canary");
    let pod = pods(&objects)["canary"];
    assert_eq!(each(&pod["spec"]["volumes"], "name"), ["client", "web"]);
    chart.run(binary()?, &[arguments(pod), vec!["--help"]].concat()).map(drop)
}

#[test]
fn the_backup_and_our_own_scrapes_send_the_name_of_operators() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let tenants = "{enabled: true, trust_header: true, operator_name: ops}";
    let values = json!({"tenants": tenants, "backup": {"schedule": "@daily", "bucketSecret": "a"}});
    let headers = &chart.config(&values)?["scrape_configs"][0]["http_headers"];
    assert_eq!(*headers, json!({"X-Scope-OrgID": {"values": ["ops"]}}));
    let objects = chart.render(&values)?;
    assert_eq!(objects["ConfigMap/backup"]["data"]["http.yml"], r#"http_headers: {X-Scope-OrgID: {values: ["ops"]}}"#);
    assert_eq!(with_flag(&objects, "--http.config.file"), "backup");
    assert_eq!(each(&pods(&objects)["backup"]["spec"]["volumes"], "name"), ["backup", "scratch", "client"]);
    Ok(())
}

#[test]
fn values_that_add_to_the_configuration_keep_the_spelling_of_its_scalars() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let words = "1.10 010 012345678901 0x1F 1e3 1_000 +1 -0 .50 2001-02-03 NO yes y Off True \"1.10\" \"null\"";
    let labels: Vec<String> = words.split(' ').enumerate().map(|(n, word)| format!("l{n}: {word}")).collect();
    for layout in [format!("{{{}}}", labels.join(",")), format!("\n    {}", labels.join("\n    "))] {
        let own = format!("global:\n  external_labels: {layout}\nscrape_configs: [{{job_name: 1.10}}]");
        let values = json!({"config": own, "externalLabels": {"a": "b"}, "alertmanagers": ["a.example:9093"]});
        chart.config(&values)?;
        let objects = chart.render(&values)?;
        let text = text_of(&objects["ConfigMap/narthex"]["data"]["prometheus.yml"]);
        for label in &labels {
            assert!(text.lines().any(|line| line.trim() == label), "{label}: {text}");
        }
        let twice = json!({"config": own, "extraScrapeConfigs": [{"job_name": "1.10"}]});
        assert!(chart.helm(&["template"], &twice).unwrap_err().to_string().contains("a second job 1.10"));
    }
    let config =
        chart.config(&json!({"config": "global: {external_labels: {on: a}}", "externalLabels": {"on": "b"}}))?;
    assert_eq!(config["global"]["external_labels"], json!({"on": "b"}));
    Ok(())
}

#[test]
fn openshift_chooses_the_ids_also_if_the_chart_is_a_dependency() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let values = json!({"openshift": true, "cluster": true, "backup": {"schedule": "@daily", "volumeClaim": "a"}});
    chart.run("mkdir", &["-p", "outer/charts"])?;
    chart.run("cp", &["-r", &in_checkout("deploy/helm"), "outer/charts/narthex"])?;
    chart.write("outer/Chart.yaml", "{apiVersion: v2, name: outer, version: 1.0.0}")?;
    chart.write("outer/values.yaml", &json!({"narthex": values}).to_string())?;
    let objects = chart.parse(&chart.run(&chart.helm, &["template", "narthex", "outer"])?)?;
    let expected = json!({
        "runAsNonRoot": true, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"},
    });
    assert_eq!(pods(&objects).len(), 8);
    for (owner, pod) in pods(&objects) {
        assert_eq!(pod["spec"]["securityContext"], expected, "{owner}");
    }
    assert!(!chart.notes(&values)?.contains("is unknown"));
    Ok(())
}

#[test]
fn the_chart_makes_autoscalers_only_for_stateless_roles() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let objects =
        chart.render(&json!({"cluster": true, "autoscaled": ["scraper"], "autoscalers": {"querier": {"max": 8}}}))?;
    assert!(objects["Deployment/querier"]["spec"].get("replicas").is_none());
    assert_eq!(objects["HorizontalPodAutoscaler/querier"]["spec"]["maxReplicas"], 8);
    assert!(!objects.contains_key("HorizontalPodAutoscaler/scraper"));
    for (role, max) in [("ingester", 6), ("querier", 1), ("scraper", 3)] {
        let values = json!({"cluster": true, "autoscaled": ["scraper"], "autoscalers": {role: {"max": max}}});
        assert!(chart.helm(&["template"], &values).unwrap_err().to_string().contains(role));
    }
    Ok(())
}

#[test]
fn the_ingress_sends_writes_to_distributors_if_there_are_any() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    for (cluster, count, service) in [(true, 2, "distributor"), (true, 0, "narthex"), (false, 2, "narthex")] {
        let objects =
            chart.render(&json!({"cluster": cluster, "replicas": {"distributor": count}, "ingress": {"host": "a", "authenticates": true}}))?;
        let first = &objects["Ingress/narthex"]["spec"]["rules"][0]["http"]["paths"][0];
        assert!("/api/v1/write".starts_with(text_of(&first["path"])));
        assert_eq!(first["backend"]["service"]["name"], service);
    }
    Ok(())
}

#[test]
fn idle_ingesters_and_uneven_partitions_get_a_warning() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    for (count, partitions, expected) in [(8, 64, [true, false]), (60, 64, [false, true]), (60, 256, [false, false])] {
        let flags = json!({"ruler": [format!("--cluster.partitions={partitions}")]});
        let notes = chart.notes(&json!({"cluster": true, "replicas": {"ingester": count}, "extraArgs": flags}))?;
        assert_eq!(["leaves 2 without samples", "unevenly"].map(|words| notes.contains(words)), expected, "{notes}");
    }
    Ok(())
}

#[test]
fn roles_without_data_can_be_left_to_an_autoscaler() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let objects = chart.render(&json!({"cluster": true, "autoscaled": ["querier"]}))?;
    assert!(objects["Deployment/querier"]["spec"].get("replicas").is_none());
    assert_eq!(objects["Deployment/distributor"]["spec"]["replicas"], 2);
    for role in ["ingester", "ruler", "all"] {
        let error = chart.helm(&["template"], &json!({"cluster": true, "autoscaled": [role]})).unwrap_err();
        assert!(error.to_string().contains("autoscaled/0"), "{role}: {error}");
    }
    let notes = chart.notes(&json!({"autoscaled": ["querier"]}))?;
    assert!(notes.contains("autoscaled has no effect") && !notes.contains("is unknown"), "{notes}");
    Ok(())
}

#[test]
fn an_upgrade_that_removes_pods_with_data_is_rejected() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let roles = |count: u32| json!({"cluster": true, "replicas": {"ingester": count}, "tls": {"enabled": false}});
    let six = json!(chart.render(&roles(6))?);
    let single = json!(chart.render(&json!({}))?);
    let only_rulers = json!({"StatefulSet/ruler": six["StatefulSet/ruler"]});
    let cases = [
        (&six, roles(3), "--set confirmDrain=6-to-3"),
        (&six, json!({}), "cluster=false would remove the StatefulSet ingester"),
        (&only_rulers, json!({}), "cluster=false would remove the StatefulSet ruler"),
        (&single, roles(3), "cluster=true would remove the StatefulSet narthex"),
    ];
    for (live, values, expected) in cases {
        let error = chart.upgrade(live, &values).unwrap_err().to_string();
        assert!(error.contains(expected), "{values}: {error}");
    }
    chart.upgrade(&six, &roles(6))?;
    chart.upgrade(&six, &roles(9))?;
    chart.upgrade(&single, &json!({"replicas": {"all": 3}, "bucket": BUCKET}))?;
    let of_mimir = json!({"spec": {"replicas": 3, "selector": {"matchLabels": {"app.kubernetes.io/name": "mimir"}}}});
    chart.upgrade(&json!({"StatefulSet/ingester": of_mimir}), &json!({}))?;
    Ok(())
}

#[test]
fn a_secret_that_leaves_the_release_is_marked_to_be_kept() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let values = json!({"cluster": true, "tls": {"secret": "node-tls"}});
    let with_own = chart.render(&values)?;
    let with_made = chart.render(&json!({"cluster": true}))?;
    let owned = json!({"meta.helm.sh/release-name": "narthex"});
    let kept = json!({"meta.helm.sh/release-name": "narthex", "helm.sh/resource-policy": "keep"});
    let cases = [
        ("a released chart made it", &with_own, owned, true),
        ("the user has replaced it", &with_made, json!({}), true),
        ("it is marked already", &with_own, kept, false),
        ("it never was in the release", &with_own, json!({}), false),
    ];
    for (case, before, annotations, is_rendered) in cases {
        let secret = json!({"metadata": {"annotations": annotations}, "data": {"tls.key": "YQ=="}});
        let live = json!({"Secret/node-tls": secret, "ConfigMap/grpc": before["ConfigMap/grpc"]});
        let objects = chart.upgrade(&live, &values)?;
        assert_eq!(objects.contains_key("Secret/node-tls"), is_rendered, "{case}");
        if let Some(rendered) = objects.get("Secret/node-tls") {
            assert_eq!(rendered["metadata"]["annotations"]["helm.sh/resource-policy"], "keep", "{case}");
            assert_eq!(rendered["data"], secret["data"], "{case}");
        }
    }
    Ok(())
}
