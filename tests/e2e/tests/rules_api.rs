//! Rules that users create over the API, with the requests that `mimirtool rules` and Grafana send.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::Cluster;
use e2e::narthex::{Server, Setup};
use e2e::{api, wait};
use harness::{Response, now_ms};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The headers of mimirtool. It sends no content type.
const MIMIRTOOL: [(&str, &str); 3] =
    [("User-Agent", "mimirtool/2.17.1"), ("X-Scope-OrgID", "anonymous"), ("Accept-Encoding", "gzip")];
/// The headers of Grafana's proxy for rules.
const GRAFANA: [(&str, &str); 2] = [("User-Agent", "Grafana/12.1.0"), ("Content-Type", "application/yaml")];

/// As mimirtool prints a group of a file.
const OF_MIMIRTOOL: &str =
    "name: loads\ninterval: 1s\nrules:\n    - record: one:value\n      expr: |\n        vector(1)\n          + 1\n";
/// As Grafana prints a group that was written in its editor.
const OF_GRAFANA: &str = "name: first group\ninterval: 1s\nrules:\n    - alert: Always\n      expr: vector(1) > 0\n      \
                          for: 0s\n      labels:\n        severity: page\n      annotations:\n        summary: '{{ $value }}'\n";

struct Reply {
    status: u16,
    text: String,
}

fn send(server: &mut Server, headers: &[(&str, &str)], request: &str, body: &str) -> Result<Reply> {
    let (method, path) = request.split_once(' ').unwrap_or(("GET", request));
    let Response { status, body, .. } = server.client.request(method, path, headers, body.as_bytes())?;
    Ok(Reply { status, text: String::from_utf8_lossy(&body).into_owned() })
}

/// Sends requests in order, and compares status and body.
fn check(server: &mut Server, headers: &[(&str, &str)], requests: &[(&str, &str, u16, &str)]) -> Result<()> {
    for (request, body, status, expected) in requests {
        let reply = send(server, headers, request, body)?;
        ensure!(
            (reply.status, reply.text.as_str()) == (*status, *expected),
            "{request}: {} {}",
            reply.status,
            reply.text
        );
    }
    Ok(())
}

/// The groups that are evaluated, as `namespace/name`.
fn evaluated(server: &mut Server) -> Result<Vec<String>> {
    let groups = api::get(&mut server.client, "/api/v1/rules")?["groups"].take();
    let name = |group: &serde_json::Value| format!("{}/{}", group["file"], group["name"]).replace('"', "");
    Ok(groups.as_array().into_iter().flatten().map(name).collect())
}

const ACCEPTED: &str = r#"{"status":"success","data":null,"errorType":"","error":""}"#;

#[test]
fn mimirtool_and_grafana_change_rules_and_a_restart_keeps_them() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut setup = Setup::narthex(folder.path())?.with_flag("--web.enable-rules-api");
    let mut server = setup.start()?;
    let stored = "name: loads\ninterval: 1s\nrules:\n- record: one:value\n  expr: |\n    vector(1)\n      + 1\n";
    let listed = "node rules:\n- name: loads\n  interval: 1s\n  rules:\n  - record: one:value\n    expr: |\n      vector(1)\n        + 1\n";
    // `mimirtool rules load`, `list`, `get`.
    check(
        &mut server,
        &MIMIRTOOL,
        &[
            ("GET /prometheus/config/v1/rules", "", 200, "{}\n"),
            ("GET /prometheus/config/v1/rules/node%20rules/loads", "", 404, "group does not exist\n"),
            ("POST /prometheus/config/v1/rules/node%20rules", OF_MIMIRTOOL, 202, ACCEPTED),
            ("GET /prometheus/config/v1/rules/node%20rules/loads", "", 200, stored),
            ("GET /prometheus/config/v1/rules", "", 200, listed),
        ],
    )?;
    wait::until("the recorded series", TIMEOUT, || {
        Ok(server.query("one:value", now_ms())?.number().filter(|v| *v == 2.0))
    })?;

    let build = send(&mut server, &GRAFANA, "GET /api/v1/status/buildinfo", "")?;
    ensure!(build.text.ends_with(r#""features":{"ruler_config_api":"true"}}}"#), "{}", build.text);
    check(
        &mut server,
        &GRAFANA,
        &[
            // Grafana requests this group to see whether the API is there.
            ("GET /config/v1/rules/test/test", "", 404, "group does not exist\n"),
            ("POST /config/v1/rules/a%2Fb", OF_GRAFANA, 202, ACCEPTED),
            ("GET /config/v1/rules/node%20rules", "", 200, listed),
        ],
    )?;
    wait::until("both groups are evaluated", TIMEOUT, || {
        Ok((evaluated(&mut server)? == ["a/b/first group", "node rules/loads"]).then_some(()))
    })?;

    server.stop()?;
    // The API needs its flag, and stored rules do not.
    setup.flags.clear();
    let mut server = setup.start()?;
    ensure!(evaluated(&mut server)? == ["a/b/first group", "node rules/loads"]);
    let off = send(&mut server, &MIMIRTOOL, "POST /prometheus/config/v1/rules/x", OF_MIMIRTOOL)?;
    ensure!(off.status == 404, "without the flag: {} {}", off.status, off.text);
    ensure!(off.text.contains("--web.enable-rules-api"), "{}", off.text);
    let build = send(&mut server, &GRAFANA, "GET /api/v1/status/buildinfo", "")?;
    ensure!(!build.text.contains("ruler_config_api"), "{}", build.text);
    server.stop()?;

    setup.flags.push("--web.enable-rules-api".to_string());
    let mut server = setup.start()?;
    check(
        &mut server,
        &MIMIRTOOL,
        &[
            ("DELETE /prometheus/config/v1/rules/node%20rules/loads", "", 202, ACCEPTED),
            ("DELETE /prometheus/config/v1/rules/node%20rules/loads", "", 404, "group does not exist\n"),
            ("DELETE /prometheus/config/v1/rules/a%2Fb", "", 202, ACCEPTED),
            ("DELETE /prometheus/config/v1/rules/a%2Fb", "", 404, "group namespace does not exist\n"),
            ("GET /prometheus/config/v1/rules", "", 200, "{}\n"),
        ],
    )?;
    wait::until("no group is evaluated", TIMEOUT, || Ok(evaluated(&mut server)?.is_empty().then_some(())))?;
    server.stop()
}

#[test]
fn invalid_groups_and_web_pages_are_rejected() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.with_flag("--web.enable-rules-api").start()?;
    let long = format!("name: g\nrules: [{{record: r, expr: '{}'}}]\n", "1+".repeat(40_000));
    for (body, status, expected) in [
        ("name: g\nrules: [{alert: A, expr: 'sum('}]", 400, "could not parse expression: 1:5: parse error"),
        ("rules: []", 400, "Groupname must not be empty"),
        ("groups: []", 400, "field groups not found"),
        ("name: [", 400, "yaml"),
        ("", 400, "Groupname must not be empty"),
        (&long, 413, "longer than 60000 bytes"),
    ] {
        let reply = send(&mut server, &MIMIRTOOL, "POST /prometheus/config/v1/rules/n", body)?;
        ensure!(reply.status == status && reply.text.contains(expected), "{} {}", reply.status, reply.text);
    }
    // Any page that a user opens could send this.
    let page = [("Origin", "https://elsewhere.example"), ("Content-Type", "text/plain")];
    let reply = send(&mut server, &page, "POST /config/v1/rules/n", OF_MIMIRTOOL)?;
    ensure!(reply.status == 403, "{} {}", reply.status, reply.text);
    ensure!(send(&mut server, &MIMIRTOOL, "GET /config/v1/rules", "")?.text == "{}\n");
    server.stop()
}

#[test]
fn a_querier_is_the_one_address_for_editing_rules_and_for_the_links_of_alerts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (alertmanager, address) = Alertmanager::start()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let config = folder.path().join("rulers.yml");
    std::fs::write(
        &config,
        format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}"),
    )?;
    cluster.flag("ruler-1", format!("--config.file={}", config.display()));
    cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
    cluster.start_all()?;
    wait::until("the querier announces the API", TIMEOUT, || {
        let build = cluster.data_of("querier-1", "/api/v1/status/buildinfo")?;
        Ok((build["features"]["ruler_config_api"] == "true").then_some(()))
    })?;

    let mut querier = harness::Client::new(cluster.http("querier-1"), TIMEOUT);
    let path = "/config/v1/rules/a%2Fb";
    let foreign = querier.request("POST", path, &[("Origin", "https://elsewhere.example")], OF_GRAFANA.as_bytes())?;
    ensure!(foreign.status == 403, "{}", foreign.excerpt());
    let created = querier.request("POST", path, &GRAFANA, OF_GRAFANA.as_bytes())?;
    ensure!(created.status == 202, "{}", created.excerpt());
    let listed = cluster.get("querier-1", "/prometheus/config/v1/rules")?;
    ensure!(listed.body.starts_with(b"a/b:"), "{}", listed.excerpt());

    let sent = wait::until("the alert", TIMEOUT, || Ok(alertmanager.link("Always")))?;
    let link = "/graph?g0.expr=vector%281%29+%3E+0&g0.tab=1";
    ensure!(sent == format!("http://{}{link}", cluster.http("querier-1")), "{sent}");
    ensure!(cluster.get("ruler-1", link)?.status == 307);
    Ok(())
}

#[test]
fn every_node_reads_a_change_right_after_another_has_accepted_it() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push("--web.enable-rules-api".to_owned());
    cluster.start_all()?;
    let nodes = cluster.names();
    // A busy cluster may elect a leader meanwhile. Only a wrong response is a failure.
    let status = |n: usize, method: &str, path: &str, body: &str| {
        wait::until_ok(method, TIMEOUT, || {
            let mut client = harness::Client::new(cluster.http(&nodes[n % nodes.len()]), TIMEOUT);
            let response = client.request(method, &format!("/config/v1/rules/{path}"), &[], body.as_bytes())?;
            ensure!(response.status != 503, "{}", response.excerpt());
            Ok(response.status)
        })
    };
    for n in 0..12 {
        ensure!(status(n, "POST", "n", "{name: g, rules: [{record: r, expr: vector(1)}]}")? == 202);
        ensure!(status(n + 1, "GET", "n/g", "")? == 200, "round {n}: the group is missing");
        status(n + 2, "DELETE", "n/g", "")?;
        ensure!(status(n, "GET", "n/g", "")? == 404, "round {n}: the group stays");
    }
    Ok(())
}
