//! The pre-upgrade hook, and scaling in.

use super::*;

/// Separate roles, with these values in addition.
fn roles(values: &Value) -> Value {
    let mut all = json!({"cluster": true, "bucket": BUCKET, "tls": {"secret": "own"}, "tenants": "enabled: false"});
    for (key, value) in values.as_object().into_iter().flatten() {
        all[key] = value.clone();
    }
    all
}

/// Empty if there is no hook.
fn hook_variable<'a>(objects: &'a Objects, name: &str) -> &'a str {
    let Some(pod) = pods(objects).remove("upgrade-check") else { return "" };
    let variable = items(&pod["spec"]["containers"][0]["env"]).iter().find(|variable| variable["name"] == name);
    variable.map_or("", |variable| text_of(&variable["value"]))
}

/// What the hook prints before its exit code, if `check-restart` exits with `check`.
fn hook_output(chart: &Chart, objects: &Objects, check: u8) -> Result<String> {
    let container = &pods(objects)["upgrade-check"]["spec"]["containers"][0];
    let narthex = format!("narthex() {{ [ \"$3\" != --timeout=15s ] || return {check}; }}");
    let script = format!("{narthex}\n({})\necho exit $?", text_of(&container["command"][2]));
    let variables = items(&container["env"]).iter().map(|one| (text_of(&one["name"]), text_of(&one["value"])));
    let output = Command::new("sh").args(["-c", &script]).envs(variables).current_dir(&chart.folder).output()?;
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn the_hook_runs_only_if_replicated_stateful_pods_restart() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let unreplicated = json!({"ruler": ["--cluster.replication-factor=1"]});
    let cases = [
        (json!({}), json!({"image": "new"}), true),
        (json!({}), json!({"resources": {"ruler": {"limits": {"memory": "2Gi"}}}}), true),
        (json!({}), json!({"rules": {"a.rules.yml": "groups: []"}, "tenants": "enabled: true"}), false),
        (json!({}), json!({"replicas": {"ingester": 6}, "extraArgs": {"querier": ["--query.timeout=1m"]}}), false),
        (json!({}), json!({"image": "new", "upgradeCheck": {"enabled": false}}), false),
        (json!({}), json!({"image": "new", "upgradeCheck": null, "garage": null, "failureDomain": null}), true),
        (json!({}), json!({"image": "new", "updateStrategy": null}), true),
        (json!({}), json!({"image": "new", "updateStrategy": "OnDelete"}), false),
        (json!({"updateStrategy": "OnDelete"}), json!({}), true),
        (json!({"tls": {"enabled": false}}), json!({}), false),
        (json!({"extraArgs": unreplicated}), json!({"extraArgs": unreplicated, "image": "new"}), false),
        (json!({"cluster": false}), json!({"cluster": false, "image": "new"}), false),
        (
            json!({"cluster": false}),
            json!({"cluster": false, "replicas": {"all": 3}, "tls": {"enabled": false}}),
            false,
        ),
        (
            json!({"cluster": false, "replicas": {"all": 3}}),
            json!({"cluster": false, "replicas": {"all": 3}, "image": "new"}),
            true,
        ),
    ];
    for (before, after, expected) in cases {
        let objects = chart.upgrade(&json!(chart.render(&roles(&before))?), &roles(&after))?;
        assert_eq!(objects.contains_key("Job/upgrade-check"), expected, "from {before} to {after}");
    }
    Ok(())
}

#[test]
fn without_lookups_the_hook_is_opt_in() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    assert!(!chart.upgrade(&json!({}), &roles(&json!({})))?.contains_key("Job/upgrade-check"));
    let objects = chart.render(&roles(&json!({"upgradeCheck": {"withoutLookup": true}, "confirmDrain": "5-to-3"})))?;
    assert_eq!(objects["Job/upgrade-check"]["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade");
    assert_eq!(hook_variable(&objects, "REMOVED"), "ingester-3 ingester-4");
    Ok(())
}

#[test]
fn the_override_holds_for_one_pod_template() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let live = json!(chart.render(&roles(&json!({})))?);
    let rejected = chart.upgrade(&live, &roles(&json!({"image": "repair"})))?;
    let hash = hook_variable(&rejected, "OVERRIDE").strip_prefix("--set upgradeCheck.skipFor=").unwrap();
    for (image, expected) in [("repair", false), ("later", true)] {
        let objects = chart.upgrade(&live, &roles(&json!({"image": image, "upgradeCheck": {"skipFor": hash}})))?;
        assert_eq!(objects.contains_key("Job/upgrade-check"), expected, "{image}");
    }
    Ok(())
}

#[test]
fn a_rejection_prints_the_steps_of_a_repair() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    for (mut values, voters) in [(json!({}), "ruler"), (json!({"cluster": false, "replicas": {"all": 3}}), "narthex")] {
        let live = json!(chart.render(&roles(&values))?);
        values["image"] = json!("repair");
        let objects = chart.upgrade(&live, &roles(&values))?;
        assert_eq!(hook_output(&chart, &objects, 0)?, "exit 0\n");
        let output = hook_output(&chart, &objects, 1)?;
        let check = format!("exec statefulset/{voters} -- narthex admin check-restart");
        let steps = ["updateStrategy=OnDelete", "delete pod", &check, "updateStrategy=RollingUpdate", "exit 1"];
        let positions = steps.map(|step| output.find(step));
        assert!(positions[0].is_some() && positions.is_sorted(), "{output}");

        values["updateStrategy"] = json!("OnDelete");
        for set in chart.upgrade(&live, &roles(&values))?.values().filter(|object| object["kind"] == "StatefulSet") {
            assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");
        }
        assert!(chart.notes(&roles(&values))?.contains("--set updateStrategy=RollingUpdate"));
    }
    Ok(())
}

#[test]
fn the_hook_rejects_a_restart_while_a_stateful_pod_terminates() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let mut live = json!(chart.render(&roles(&json!({})))?);
    // An earlier upgrade has removed ingester-3.
    for pod in ["Pod/ingester-0", "Pod/ingester-3", "Pod/ruler-2"] {
        live[pod] = json!({"metadata": {"deletionTimestamp": "2000-01-01T00:00:00Z"}});
    }
    assert!(!chart.upgrade(&live, &roles(&json!({})))?.contains_key("Job/upgrade-check"));
    let objects = chart.upgrade(&live, &roles(&json!({"image": "new"})))?;
    assert_eq!(hook_variable(&objects, "TERMINATING"), "ingester-0 ruler-2");

    let script = read("deploy/helm/files/upgrade-check.sh")?;
    for (terminating, passes) in [("", true), ("ingester-0", false)] {
        let healthy = format!("narthex() {{ true; }}; OVERRIDE=set TERMINATING={terminating}\n{script}");
        assert_eq!(chart.run("sh", &["-c", &healthy]).is_ok(), passes);
    }
    Ok(())
}

#[test]
fn the_hook_needs_no_new_object_and_passes_the_network_policy() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let mut live = json!(chart.render(&roles(&json!({"extraArgs": {"ruler": ["--cluster.name=paris"]}})))?);
    live["Pod/ruler-1"] =
        json!({"spec": {"nodeName": "b"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let values = json!({
        "image": "new", "serviceAccount": {"name": "missing"}, "tls": {"secret": "missing"}, "priorityClassName": "missing",
        "extraEnvFrom": [{"secretRef": {"name": "missing"}}], "extraVolumes": [{"name": "a", "configMap": {"name": "missing"}}],
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}},
    });
    let objects = chart.upgrade(&live, &roles(&values))?;
    let pod = pods(&objects)["upgrade-check"];
    assert!(!pod.to_string().contains("missing"), "{pod}");
    assert_eq!(pod["spec"]["containers"][0]["image"], "new");
    assert_eq!(pod["spec"]["nodeName"], "b");
    assert_eq!(hook_variable(&objects, "NARTHEX_ADMIN_CLUSTER_NAME"), "paris");
    let admitted = &live["NetworkPolicy/narthex"]["spec"]["ingress"][1]["from"][0]["podSelector"]["matchLabels"];
    for (name, value) in admitted.as_object().unwrap() {
        assert_eq!(pod["metadata"]["labels"][name], *value);
    }
    Ok(())
}

#[test]
fn a_confirmation_holds_for_one_drain_which_the_hook_verifies() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let mut live = json!(chart.render(&roles(&json!({"replicas": {"ingester": 6}})))?);
    let confirmed = roles(&json!({"confirmDrain": "6-to-3-g2"}));
    live["StatefulSet/ingester"]["metadata"]["generation"] = json!(2);
    let objects = chart.upgrade(&live, &confirmed)?;
    assert_eq!(hook_variable(&objects, "REMOVED"), "ingester-3 ingester-4 ingester-5");
    assert_eq!(hook_variable(&objects, "OVERRIDE"), "");
    live["StatefulSet/ingester"]["metadata"]["generation"] = json!(4);
    assert!(chart.upgrade(&live, &confirmed).unwrap_err().to_string().contains("--set confirmDrain=6-to-3-g4"));
    Ok(())
}

#[test]
fn a_conflict_with_kubectl_scale_is_rejected_before_anything_is_applied() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let mut live = json!(chart.render(&roles(&json!({})))?);
    for (operation, count, expected) in [("Apply", 6, true), ("Apply", 3, false), ("Update", 6, false)] {
        live["StatefulSet/ingester"]["metadata"]["managedFields"] = json!([
            {"manager": "helm", "operation": operation}, {"manager": "kubectl", "operation": "Update", "subresource": "scale"},
        ]);
        let error = chart.upgrade(&live, &roles(&json!({"replicas": {"ingester": count}}))).err();
        assert_eq!(error.map(|error| error.to_string().contains("/managedFields/1")), expected.then_some(true));
    }
    Ok(())
}

#[test]
fn existing_volumes_decide_the_minimum_of_ingesters_and_the_failure_domain() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let claims =
        ["data-ingester-2", "data-ingester-11", "data-other-20"].map(|name| json!({"metadata": {"name": name}}));
    let uninstalled = json!({"PersistentVolumeClaim/": {"items": claims}});
    let by_node = roles(&json!({"failureDomain": "node"}));
    let by_zone = roles(&json!({}));
    for (live, values, expected) in [
        (&uninstalled, &by_zone, "delete pvc data-ingester-11`"),
        (&uninstalled, &by_node, "formed with failureDomain=zone"),
        (&json!(chart.render(&by_zone)?), &by_node, "formed with failureDomain=zone"),
        (&json!(chart.render(&by_node)?), &by_zone, "formed with failureDomain=node"),
    ] {
        let error = chart.upgrade(live, values).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    chart.upgrade(&uninstalled, &roles(&json!({"replicas": {"ingester": 12}}))).map(drop)
}
