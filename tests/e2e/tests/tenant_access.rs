//! Tokens, reloads of the tenants file, and switching tenants on. `crates/tenant-access` tests the guard's decisions.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::operator::ENTRY as OPERATOR;
use e2e::write::{self, Series};
use e2e::{process, wait};
use harness::{Client, now_ms};

/// The password is `secret`.
const USERS: &str = "basic_auth_users: {alice: $2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW}\n";
const ALICE: (&str, &str) = ("Authorization", "Basic YWxpY2U6c2VjcmV0");
const TEAM: (&str, &str) = ("X-Scope-OrgID", "team");

/// Whether `narthex tool` succeeds, its standard output, and its standard error.
fn tool(arguments: &[&str]) -> Result<(bool, String, String)> {
    let output = process::command(&binary()?).arg("tool").args(arguments).output()?;
    Ok((output.status.success(), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn expect(client: &mut Client, line: &str, headers: &[(&str, &str)], status: u16, words: &str) -> Result<()> {
    let (method, path) = line.split_once(' ').context("a method and a path")?;
    let response = client.request(method, path, headers, &[])?;
    let body = String::from_utf8_lossy(&response.body);
    ensure!(response.status == status && body.contains(words), "{line} {headers:?}: {} {body}", response.status);
    Ok(())
}

fn push_as_team(client: &mut Client) -> Result<u16> {
    let series = Series { samples: vec![(now_ms() - 1000, 7.0)], ..Series::new("pushed", &[]) };
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy"), TEAM];
    Ok(client.request("POST", "/api/v1/push", &headers, &write::compress(&write::encode(&[series]))?)?.status)
}

#[test]
fn tokens_work_beside_passwords_and_the_directory_remembers_that_tenants_are_on() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [web, tenants, token_file, page] =
        ["web.yml", "tenants.yml", "token", "page"].map(|name| folder.path().join(name));
    let (_, made, _) = tool(&["token", "--name=ci: #1", "--rights=write,read"])?;
    let (token, entry) = made.split_once('\n').context("two lines")?;
    let enabled = format!("enabled: true\ntenants:\n  team:\n    tokens:\n      {entry}");
    for (file, content) in [(&web, USERS), (&tenants, "enabled: false"), (&token_file, token), (&page, "pushed 7\n")] {
        std::fs::write(file, content)?;
    }
    let without_file = Setup::narthex(folder.path())?.with_flag(&format!("--web.config.file={}", text(&web)));
    let without_file = without_file.with_flag("--web.enable-lifecycle").with_flag("--web.route-prefix=/n");
    let setup = without_file.clone().with_flag(&format!("--tenants.file={}", text(&tenants)));
    let mut process = setup.launch()?;
    let client = &mut setup.client();
    let until_ready =
        |client: &mut Client| wait::until_ok("ready", PATIENCE, || expect(client, "GET /n/-/ready", &[ALICE], 200, ""));
    until_ready(client).with_context(|| process.log_tail())?;
    let bearer = format!("Bearer {token}");
    let query = "GET /n/prometheus/api/v1/query?query=pushed";
    let bearer = ("Authorization", bearer.as_str());
    expect(client, query, &[bearer], 401, "Unauthorized")?;

    std::fs::write(&tenants, &enabled)?;
    ensure!(tool(&["check", "tenants", &text(&tenants)])?.1.contains("SUCCESS: tenants: 2, tokens: 1"));
    expect(client, "POST /n/-/reload", &[ALICE], 200, "")?;
    let url = format!("http://{}/n", setup.address());
    let with_token = format!("--token-file={}", text(&token_file));
    let pushed = tool(&["push", "metrics", &with_token, &format!("{url}/api/v1/write"), &text(&page)])?;
    ensure!(pushed.0, "{pushed:?}");
    wait::until_ok("the sample", PATIENCE, || expect(client, query, &[bearer], 200, "\"7\""))?;
    ensure!(tool(&["query", "instant", &with_token, "--tenant=team", &url, "pushed"])?.1.contains("=> 7"));
    ensure!(!tool(&["query", "instant", &with_token, "--tenant=anonymous", &url, "pushed"])?.0);
    expect(client, query, &[ALICE, TEAM], 200, "\"7\"")?;
    expect(client, query, &[ALICE], 200, "\"result\":[]")?;
    expect(client, query, &[], 401, "needs a token")?;
    expect(client, "GET /n/metrics", &[bearer], 403, "for operators")?;
    expect(client, "GET /n/cluster", &[], 401, "")?;
    expect(client, "GET /n/cluster", &[("Accept", "text/html")], 200, "<title>")?;

    std::fs::write(&tenants, format!("{enabled}    max_seires: 1\n"))?;
    let checked = tool(&["check", "tenants", &text(&tenants)])?;
    ensure!(!checked.0 && checked.2.contains("tenants.yml:6:5"), "{checked:?}");
    expect(client, "POST /n/-/reload", &[ALICE], 500, "tenants.yml:6:5")?;
    expect(client, "GET /n/metrics", &[ALICE], 200, "narthex_tenants_last_reload_successful 0")?;
    expect(client, "GET /n/-/ready", &[ALICE], 200, "NarthexTenantsFileRejected")?;
    expect(client, query, &[bearer], 200, "\"7\"")?;
    std::fs::write(&tenants, &enabled)?;
    wait::until_ok("the failed reload is repeated", PATIENCE, || {
        expect(client, "GET /n/metrics", &[ALICE], 200, "prometheus_config_last_reload_successful 1")
    })?;

    process.kill()?;
    let process = without_file.launch()?;
    until_ready(client).with_context(|| process.log_tail())?;
    expect(client, query, &[ALICE], 503, "no --tenants.file")
}

#[test]
fn a_cluster_switches_tenants_on_when_a_file_asks_and_names_nodes_with_another_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [common, own] = ["common.yml", "own.yml"].map(|name| folder.path().join(name));
    let enabled = format!("enabled: true\ntrust_header: true\n{OPERATOR}\ntenants: {{team: }}\n");
    std::fs::write(&common, &enabled)?;
    std::fs::write(&own, format!("{enabled}require_tenant: true\n"))?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    for (name, file) in [("ruler-1", &common), ("ingester-1", &common), ("querier-1", &own)] {
        cluster.flag(name, format!("--tenants.file={}", text(file)));
    }
    let without_file = cluster.add("distributor", "z1")?;
    cluster.launch_all()?;
    let [mut querier, mut distributor] =
        ["querier-1", &without_file].map(|name| Client::new(cluster.http(name), PATIENCE));
    wait::until("the team writes", PATIENCE, || {
        Ok(push_as_team(&mut querier).ok().filter(|status| status / 100 == 2))
    })?;
    expect(&mut querier, "GET /api/v1/query?query=pushed", &[TEAM], 200, "\"7\"")?;

    wait::until_ok("the node without the file rejects writes", PATIENCE, || {
        expect(&mut distributor, "POST /api/v1/write", &[], 503, "no --tenants.file")
    })?;
    expect(&mut distributor, "GET /-/ready", &[], 503, "")?;
    ensure!(push_as_team(&mut distributor)? == 503);
    cluster.until_says("ruler-1", "The active tenants file at querier-1 differs")?;
    std::fs::write(&own, format!("{enabled}require_tenant: false\n"))?;
    cluster.process("querier-1")?.signal(process::Signal::Hup)?;
    wait::until_ok("the reload", PATIENCE, || expect(&mut querier, "GET /api/v1/query?query=pushed", &[], 200, "[]"))
}
