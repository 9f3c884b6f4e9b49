//! The placement of pods in zones and on nodes.

use super::*;

#[test]
fn the_trial_fits_on_one_small_node() -> Result<()> {
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let file = format!("--values={}", in_checkout("deploy/helm/values-trial.yaml"));
    let text = chart.helm(&["template", &file], &json!({}))?;
    assert!(["DoNotSchedule", "podAntiAffinity", "zone-of-node"].iter().all(|word| !text.contains(word)));
    let objects = chart.parse(&text)?;
    for (resource, unit, limit) in [("cpu", "m", 2000), ("memory", "Mi", 4096)] {
        let mut sum = 0;
        for spec in objects.values().map(|object| &object["spec"]) {
            for container in items(&spec["template"]["spec"]["containers"]) {
                let request: u64 =
                    text_of(&container["resources"]["requests"][resource]).trim_end_matches(unit).parse()?;
                sum += request * spec["replicas"].as_u64().unwrap_or(1);
            }
        }
        assert!((1..=limit).contains(&sum), "{sum}{unit} of {resource}");
    }
    assert_eq!(objects["Pod/canary-test"]["metadata"]["annotations"]["helm.sh/hook"], "test");
    let output = chart.helm(&["install", "--dry-run=client", &file], &json!({}))?;
    assert!(output.contains("but not of the Kubernetes node") && !output.contains("WARNING"));
    Ok(())
}

#[test]
fn in_one_zone_replicas_avoid_each_other_and_keep_their_zones() -> Result<()> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let Some(chart) = Chart::new()? else { return Ok(()) };
    let affinity = json!({"podAntiAffinity": {REQUIRED: [{"topologyKey": "rack"}]}});
    let objects = chart.render(&json!({"cluster": true, "failureDomain": "node", "affinity": affinity}))?;
    for (role, ordinal, expected) in [("ruler", 2, 2), ("ingester", 10, 1)] {
        let spec = &pods(&objects)[role]["spec"];
        assert_eq!(
            each(&spec["affinity"]["podAntiAffinity"][REQUIRED], "topologyKey"),
            ["rack", "kubernetes.io/hostname"]
        );
        let script =
            text_of(&spec["containers"][0]["command"][2]).replace("$$", "$").replace("/bin/prometheus", "echo");
        let line = chart.run("sh", &["-c", &format!("POD={role}-{ordinal}; {script}"), "narthex", role])?;
        assert_eq!(line, format!("{role} --cluster.zone=ordinal-{expected}\n"));
    }
    Ok(())
}

#[test]
fn zone_aware_reads_spread_the_queriers() -> Result<()> {
    const FLAG: &str = "--query.prefer-own-zone";
    let Some(chart) = Chart::new()? else { return Ok(()) };
    for (is_enabled, owners, policy) in [(false, "", "ScheduleAnyway"), (true, "querier ruler", "DoNotSchedule")] {
        let values = json!({"cluster": true, "preferOwnZone": is_enabled});
        let objects = chart.render(&values)?;
        assert_eq!(with_flag(&objects, FLAG), owners);
        let spread = &pods(&objects)["querier"]["spec"]["topologySpreadConstraints"];
        assert_eq!(each(spread, "whenUnsatisfiable"), [policy]);
        assert_eq!(chart.notes(&values)?.contains("replicas.querier"), is_enabled);
    }
    let all_in_one = json!({"replicas": {"all": 3}, "bucket": BUCKET, "preferOwnZone": true});
    assert_eq!(with_flag(&chart.render(&all_in_one)?, FLAG), "narthex");
    assert!(!chart.notes(&all_in_one)?.contains("WARNING"));
    Ok(())
}
