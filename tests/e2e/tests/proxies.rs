//! Servers that browsers and proxies reach, by the examples of `docs/operate/security.md`.

use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use e2e::cluster::PATIENCE;
use e2e::fake_server::{self, Page};
use e2e::narthex::Setup;
use e2e::operator::ENTRY as OPERATOR;
use e2e::process::{self, Process};
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Client, free_address, now_ms};
use serde_json::{Value, json};

use crate::documents::code_after;

const PAGE: &str = include_str!("../../../docs/operate/security.md");
const UPSTREAM: &str = "127.0.0.1:9090";

/// Runs a command of the page with `binary` in the place of its first word.
fn start_proxy(binary: &str, line: &str, folder: &Path, address: &str) -> Result<Process> {
    let (_, flags) = line.split_once(' ').context("the command has flags")?;
    let mut command = process::command(Path::new("sh"));
    command.args(["-c", &format!("exec '{binary}' {flags}")]).current_dir(folder);
    let proxy = Process::start(command, &folder.join("proxy.log"))?;
    wait::until_ok("the proxy listens", PATIENCE, || {
        std::net::TcpStream::connect(address).with_context(|| proxy.log())
    })?;
    Ok(proxy)
}

fn shell(folder: &Path, line: &str) -> Result<Vec<u8>> {
    let output = process::command(Path::new("sh")).args(["-ec", line]).current_dir(folder).output()?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(output.stdout)
}

/// Starts an issuer of OpenID Connect whose key is `key.pem`, and returns its URL.
fn start_issuer(folder: &Path) -> Result<String> {
    let public =
        shell(folder, "openssl genrsa -out key.pem 2048; openssl rsa -in key.pem -RSAPublicKey_out -outform DER")?;
    let modulus = BASE64_URL_SAFE_NO_PAD.encode(&public[9..265]);
    let url = Arc::new(OnceLock::<String>::new());
    let own = url.clone();
    let address = fake_server::start(move |_| {
        let url = own.wait();
        let both = json!({
            "issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": url,
            "keys": [{"kty": "RSA", "alg": "RS256", "n": modulus, "e": "AQAB"}],
        });
        Page { status: "200 OK", content_type: "application/json", body: both.to_string().into_bytes() }
    })?;
    Ok(url.get_or_init(|| format!("http://{address}")).clone())
}

fn bearer(folder: &Path, claims: &Value) -> Result<String> {
    let [head, claims] = [&json!({"alg": "RS256"}), claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    let signature = shell(folder, &format!("printf %s {head}.{claims} | openssl dgst -sha256 -sign key.pem"))?;
    Ok(format!("Bearer {head}.{claims}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)))
}

#[test]
fn behind_prom_label_proxy_a_team_sees_only_its_own_series() -> Result<()> {
    let Some(binary) = harness::peer::named("NARTHEX_LABEL_PROXY") else {
        harness::skip("prom-label-proxy (NARTHEX_LABEL_PROXY)");
        return Ok(());
    };
    let folder = tempfile::tempdir()?;
    let rules = folder.path().join("rules.yml");
    fs::write(&rules, "groups: [{name: g, interval: 1s, rules: [{alert: Big, expr: revenue > 0}]}]")?;
    let setup = Setup::narthex(folder.path())?.with_config(&format!("rule_files: [{rules:?}]"));
    let mut server = setup.start()?;
    let series =
        ["shop", "theirs"].map(|name| Series::new("revenue", &[("namespace", name)]).with_sample(now_ms(), 1.0));
    write::push(&mut server.client, &series)?;
    wait::until("both alerts fire", PATIENCE, || {
        Ok((server.query("ALERTS", now_ms())?.series().len() == 2).then_some(()))
    })?;
    let address = free_address()?;
    let line = code_after(PAGE, "Rights by label", "sh")?.replace(UPSTREAM, &server.setup.address());
    let _proxy = start_proxy(&binary, &line.replace(":8080", &address), folder.path(), &address)?;
    let end = now_ms() / 1000 + 1;
    let group = harness::percent("{name: g, interval: 1m, rules: [{alert: A, expr: revenue}]}");
    let form = format!("query=revenue&match[]=revenue&start={}&end={end}&step=60&group={group}", end - 300);
    let mut client = Client::new(&address, PATIENCE);
    let filtered = ["query", "query_range", "series", "rules", "alerts"];
    for route in filtered.iter().chain(&["explain", "preview", "episodes", "rules/preview", "alerts/episodes"]) {
        let text = String::from_utf8(client.get(&format!("/api/v1/{route}?{form}"))?.body)?;
        ensure!(
            !text.contains("theirs") && (*route == "rules" || text.contains("shop") == filtered.contains(route)),
            "{route}: {text}"
        );
    }
    Ok(())
}

#[test]
fn behind_oauth2_proxy_a_user_gets_the_tenant_of_a_claim_and_nothing_without_one() -> Result<()> {
    let Some(binary) = harness::peer::named("NARTHEX_OAUTH2_PROXY") else {
        harness::skip("oauth2-proxy (NARTHEX_OAUTH2_PROXY)");
        return Ok(());
    };
    let home = tempfile::tempdir()?;
    let folder = home.path();
    let tenants = folder.join("tenants.yml");
    fs::write(&tenants, code_after(PAGE, "in the tenants file:", "yaml")?)?;
    let setup = Setup::narthex(folder)?.with_flag(&format!("--tenants.file={}", tenants.display()));
    let server = setup.with_flag("--web.enable-lifecycle").start()?;
    let issuer = start_issuer(folder)?;
    let address = free_address()?;
    let config = code_after(PAGE, "`oauth2.yml`", "yaml")?.replace(UPSTREAM, &server.setup.address());
    fs::write(
        folder.join("oauth2.yml"),
        config.replace(":4180", &address).replace("https://sso.example.com", &issuer),
    )?;
    let _proxy = start_proxy(&binary, code_after(PAGE, "`oauth2.yml`", "sh")?, folder, &address)?;
    for (tenant, expected) in [(Some("shop"), [200, 403]), (None, [401, 401]), (Some("operators"), [200, 200])] {
        let mut claims = json!({"iss": issuer, "aud": "narthex", "sub": "u", "email": "u@example.com", "exp": now_ms() / 1000 + 600});
        if let Some(tenant) = tenant {
            claims["tenant"] = tenant.into();
        }
        let client = Client::new(&address, PATIENCE).with_header("Authorization", &bearer(folder, &claims)?);
        let mut client = client.with_header("X-Scope-OrgID", "operators");
        let found = [client.get("/api/v1/query?query=up")?, client.post_form("/-/reload", &[])?];
        ensure!(found.each_ref().map(|response| response.status) == expected, "{tenant:?}: {found:?}");
    }
    ensure!(server.process.log().contains("forwarded_user=u@example.com"), "{}", server.process.log());
    Ok(())
}

#[test]
fn each_request_that_changes_something_is_logged_once_with_its_caller() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tenants = folder.path().join("tenants.yml");
    let hash = harness::hex(&<sha2::Sha256 as sha2::Digest>::digest("secret"));
    fs::write(
        &tenants,
        format!(
            "{{enabled: true, {OPERATOR}, tenants: {{a: {{tokens: [{{name: ci, sha256: '{hash}', rights: [admin]}}]}}}}}}"
        ),
    )?;
    let setup = Setup::narthex(folder.path())?.with_flag(&format!("--tenants.file={}", tenants.display()));
    let mut server = setup.with_flag("--web.enable-admin-api").with_flag("--web.enable-lifecycle").start()?;
    let mut tenant = server.setup.client().with_header("Authorization", "Bearer secret");
    tenant
        .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", &"x".repeat(600)), ("match[]", "doomed")])?
        .success("delete")?;
    tenant.post_form("/config/v1/rules/space", &[])?;
    tenant.post_form("/api/v1/upload/block/x/start", &[])?;
    for path in ["/api/v1/query?query=1", "/-/reload?access_token=secret", "/-/quit"] {
        server.client.post_form(path, &[])?.success(path)?;
    }
    server.process.exit(PATIENCE)?;
    let log = server.process.log();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("change requested")).collect();
    let expected = [
        ["delete_series", "=doomed", "status=204 tenant=a caller=\"token ci\""],
        ["POST", "rules/space", "status=403 tenant=a"],
        ["POST", "upload/block", "status=403"],
        ["POST /-/reload", "status=200 tenant=anonymous caller=\"token operator\"", "client=127."],
        ["POST /-/quit", "status=200", "client=127."],
    ];
    let has_all = |(line, parts): (&&str, [&str; 3])| parts.iter().all(|part| line.contains(part));
    ensure!(lines.len() == 5 && lines.iter().zip(expected).all(has_all) && !log.contains("secret"), "{log}");
    Ok(())
}

#[test]
fn only_pages_of_named_origins_write_samples() -> Result<()> {
    for (pattern, may_write) in [(".*", false), ("https://other", false), ("https://grafana", true)] {
        let folder = tempfile::tempdir()?;
        let mut server = Setup::narthex(folder.path())?.with_flag(&format!("--web.cors.origin={pattern}")).start()?;
        let page = [("Origin", "https://grafana")];
        let status = server.client.request("POST", "/api/v1/import/prometheus", &page, b"up 1\n")?.status;
        ensure!(status == if may_write { 204 } else { 403 }, "{pattern}: {status}");
        server.stop()?;
    }
    Ok(())
}
