//! Samples and alerts arrive at a server that checks Amazon's signature and the tokens of Azure and Google. The same
//! server hands out the tokens, so no request leaves the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use e2e::fake_server::{self, Page};
use e2e::narthex::Setup;
use e2e::wait;
use harness::hex;
use sha2::{Digest, Sha256};

const SECRET: &str = "secret";

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let padded = |with: u8| (0..64).map(|at| key.get(at).unwrap_or(&0) ^ with).collect::<Vec<u8>>();
    let inner = Sha256::new().chain_update(padded(0x36)).chain_update(text).finalize();
    Sha256::new().chain_update(padded(0x5c)).chain_update(inner).finalize().to_vec()
}

/// Region and service of a request whose signature is right. The head is in lower case. Source: "Create a signed AWS
/// API request" in Amazon's guide to IAM.
fn signed_for(path: &str, headers: &BTreeMap<&str, &str>, body: &[u8]) -> Option<String> {
    let fields = headers.get("authorization")?.strip_prefix("aws4-hmac-sha256 ")?;
    let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
    let scope = field("credential=key/")?;
    let names = field("signedheaders=")?;
    let date = headers.get("x-amz-date")?.to_uppercase();
    let line =
        |name: &str| Some(format!("{name}:{}\n", if name == "x-amz-date" { &date } else { *headers.get(name)? }));
    let lines: String = names.split(';').map(line).collect::<Option<_>>()?;
    let request = format!("POST\n{path}\n\n{lines}\n{names}\n{}", hex(&Sha256::digest(body)));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", hex(&Sha256::digest(request)));
    let key = scope.split('/').fold(format!("AWS4{SECRET}").into_bytes(), |key, part| hmac(&key, part));
    let is_right = names.split(';').any(|name| name == "host") && field("signature=")? == hex(&hmac(&key, &text));
    is_right.then(|| scope.split('/').skip(1).take(2).collect::<Vec<_>>().join(" "))
}

#[test]
fn samples_and_alerts_are_sent_with_the_login_of_each_cloud() -> Result<()> {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let requests = seen.clone();
    let address = fake_server::listen(move |head, body| {
        let path = head.split([' ', '?']).nth(1).unwrap_or_default();
        let headers: BTreeMap<&str, &str> = head.lines().filter_map(|line| line.split_once(": ")).collect();
        let mut token = "";
        if path == "/tenant/oauth2/v2.0/token" && String::from_utf8_lossy(body).contains("client_secret=secret") {
            token = "of-azure";
        } else if headers.get("metadata-flavor") == Some(&"google") {
            token = "of-google";
        } else {
            let login = signed_for(path, &headers, body).or_else(|| Some((*headers.get("authorization")?).to_owned()));
            requests
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(format!("{path} {}", login.unwrap_or_default()));
        }
        let body = format!(r#"{{"access_token": "{token}", "expires_in": 3600}}"#).into_bytes();
        Page { status: "200 OK", content_type: "application/json", body }
    })?;
    let folder = tempfile::tempdir()?;
    let rules = folder.path().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]")?;
    let queue = "queue_config: {batch_send_deadline: 100ms}";
    let application = format!("client_id: {}, tenant_id: tenant, client_secret: {SECRET}", "0".repeat(31) + "a");
    let mut setup = Setup::narthex(folder.path())?.with_flag("--rules.alert.resend-delay=1s").with_config(&format!(
        "global: {{evaluation_interval: 1s}}\n\
         rule_files: [{rules:?}]\n\
         alerting: {{alertmanagers: [{{sigv4: {{service_name: alerts}}, static_configs: [{{targets: ['{address}']}}]}}]}}\n\
         remote_write:\n\
         - {{url: 'http://{address}/aws', {queue}, sigv4: {{region: eu-west-1, access_key: key, secret_key: {SECRET}}}}}\n\
         - {{url: 'http://{address}/azure', {queue}, azuread: {{oauth: {{{application}}}}}}}\n\
         - {{url: 'http://{address}/google', {queue}, google_iam: {{}}}}\n"
    ));
    let variables = [
        ("HOME", &*folder.path().display().to_string()),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_REGION", "us-east-2"),
        ("AZURE_AUTHORITY_HOST", &format!("http://{address}")),
        ("GCE_METADATA_HOST", &address),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    setup.environment.extend(variables);
    setup
        .environment
        .extend(["AWS_SESSION_TOKEN", "GOOGLE_APPLICATION_CREDENTIALS"].map(|name| (name.to_owned(), String::new())));
    let server = setup.start()?;
    let expected =
        ["/api/v2/alerts us-east-2 alerts", "/aws eu-west-1 aps", "/azure bearer of-azure", "/google bearer of-google"];
    wait::until_ok("each login has arrived", Duration::from_secs(120), || {
        let seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
        anyhow::ensure!(seen.iter().eq(expected), "{seen:?}");
        Ok(())
    })?;
    server.stop()
}
