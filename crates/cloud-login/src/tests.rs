//! One server on loopback stands for Entra ID and the metadata services. Every test directs all of them there.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256, UnparsedPublicKey};
use axum::http::{StatusCode, Uri};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use httpclient::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::keys::{KeyFile, sha256};
use crate::{Login, LoginEnvironment};

const ID: &str = "00000000-0000-0000-0000-000000000001";
const MONITOR: &str = "https://monitor.azure.com//.default";

/// The path of a request, and the fields of its query and its form.
type Seen = (String, BTreeMap<String, String>);

struct Cloud {
    address: String,
    seen: Arc<Mutex<Vec<Seen>>>,
    _task: JoinSet<()>,
}

impl Cloud {
    /// Numbers its tokens. That for the secret `brief` expires at once, and the secret `wrong` gets none.
    async fn start() -> Cloud {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let seen = Arc::<Mutex<Vec<Seen>>>::default();
        let requests = seen.clone();
        let response = move |uri: Uri, form: String| async move {
            let all = format!("{}&{form}", uri.query().unwrap_or_default());
            let mut requests = requests.lock();
            requests.push((uri.path().to_owned(), form_urlencoded::parse(all.as_bytes()).into_owned().collect()));
            if form.contains("client_secret=wrong") {
                return (StatusCode::UNAUTHORIZED, json!({"error": "invalid_client"}).to_string());
            }
            let token = format!("t{}", requests.len());
            let seconds = if form.contains("=brief") { 0 } else { 86_400 };
            let body = json!({"access_token": token, "expires_in": seconds, "expires_on": "9000000000"});
            (StatusCode::OK, body.to_string())
        };
        let mut task = JoinSet::new();
        task.spawn(async { axum::serve(listener, axum::Router::new().fallback(response)).await.unwrap() });
        Cloud { address, seen, _task: task }
    }

    fn login(&self, block: &str, variables: &[(&str, &str)]) -> Login {
        let url = format!("http://{}/", self.address);
        let identity = format!("http://{}/identity", self.address);
        let always =
            [("AZURE_AUTHORITY_HOST", &*url), ("IDENTITY_ENDPOINT", &*identity), ("GCE_METADATA_HOST", &*self.address)];
        let variable = |name: &str| always.iter().chain(variables).find(|(of, _)| *of == name).map(|v| v.1.to_owned());
        let text = format!("remote_write: [{{url: '{url}', {block}}}]");
        let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
        Login::new(config.remote_write[0].login.as_ref().unwrap(), &LoginEnvironment::read(&variable)).unwrap()
    }
}

async fn token(login: &Login) -> Result<String, String> {
    let headers = login.authorize("http://127.0.0.1:1/", HeaderMap::new(), b"").await.map_err(|e| e.to_string())?;
    Ok(headers["authorization"].to_str().unwrap().strip_prefix("Bearer ").unwrap().to_owned())
}

fn application(secret: &str) -> String {
    format!("azuread: {{oauth: {{client_id: {ID}, tenant_id: t, client_secret: {secret}}}}}")
}

pub(crate) fn key_file(name: &str) -> String {
    harness::checkout().join("fuzz/corpus/cloud_login_keys").join(name).to_str().unwrap().to_owned()
}

fn certificate(file: &str, more: &str) -> String {
    format!(
        "azuread: {{certificate: {{client_id: {ID}, tenant_id: t, certificate_path: '{}', {more}}}}}",
        key_file(file)
    )
}

#[tokio::test]
async fn azure_gets_an_assertion_that_the_key_of_the_certificate_has_signed() {
    let plain = KeyFile::parse(&std::fs::read(key_file("plain.pem")).unwrap(), "").unwrap();
    let public = UnparsedPublicKey::new(&RSA_PSS_2048_8192_SHA256, plain.rsa_key().unwrap().public_key().unwrap());
    let file = key_file("plain.pem");
    let variables = [("AZURE_CLIENT_ID", ID), ("AZURE_TENANT_ID", "t"), ("AZURE_CLIENT_CERTIFICATE_PATH", &file)];
    for (block, chain_length) in [
        (certificate("certificate.pem", &format!("certificate_key_path: '{file}'")), None),
        (certificate("legacy.pfx", "certificate_password: made-up, send_certificate_chain: true"), Some(2)),
        ("azuread: {sdk: {}}".to_owned(), None),
    ] {
        let cloud = Cloud::start().await;
        let login = cloud.login(&block, &variables);
        assert_eq!([token(&login).await.unwrap(), token(&login).await.unwrap()], ["t1", "t1"], "{block}");
        let (path, form) = cloud.seen.lock()[0].clone();
        assert_eq!((&*form["scope"], &*form["client_id"], form.get("client_secret")), (MONITOR, ID, None));
        let (signed, signature) = form["client_assertion"].rsplit_once('.').unwrap();
        let decoded = |part| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap();
        public.verify(signed.as_bytes(), &decoded(signature)).unwrap();
        let parts =
            Vec::from_iter(signed.split('.').map(|part| serde_json::from_slice::<Value>(&decoded(part)).unwrap()));
        assert_eq!(parts[0]["x5t#S256"], BASE64_URL_SAFE_NO_PAD.encode(sha256(&plain.certificates[0])));
        assert_eq!(parts[0]["x5c"].as_array().map(Vec::len), chain_length);
        assert_eq!([&parts[1]["aud"], &parts[1]["sub"]], [&*format!("http://{}{path}", cloud.address), ID]);
    }
}

#[tokio::test]
async fn a_token_that_gets_401_is_renewed_but_not_for_each_request() {
    let cloud = Cloud::start().await;
    let login = cloud.login(&application("s"), &[]);
    for (status, expected) in [(200, "t1"), (403, "t1"), (401, "t2"), (401, "t2")] {
        login.record_status(status);
        assert_eq!(token(&login).await.unwrap(), expected, "{status}");
    }
}

#[tokio::test]
async fn each_identity_of_azure_asks_once_for_a_token_of_its_scope() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "assertion").unwrap();
    let token_file = file.path().to_str().unwrap();
    let of_id = format!("/{ID}/oauth2/v2.0/token");
    let ids = [("AZURE_CLIENT_ID", "c"), ("AZURE_TENANT_ID", "t")];
    let of_pod = [ids[0], ids[1], ("AZURE_FEDERATED_TOKEN_FILE", token_file)];
    let with_secret = [ids[0], ids[1], ("AZURE_CLIENT_SECRET", "s")];
    let of_tenant = "/t/oauth2/v2.0/token";
    let sdk = "azuread: {sdk: {}}".to_owned();
    for (block, variables, path, fields) in [
        (application("a&b"), &[][..], of_tenant, [("client_secret", "a&b"), ("scope", MONITOR)]),
        (
            format!("azuread: {{workload_identity: {{client_id: {ID}, tenant_id: {ID}}}, scope: 'api://x/.default'}}"),
            &of_pod,
            &of_id,
            [("client_assertion", "assertion"), ("scope", "api://x/.default")],
        ),
        (
            format!("azuread: {{cloud: AzureChina, managed_identity: {{client_id: {ID}}}}}"),
            &[],
            "/identity",
            [("client_id", ID), ("resource", "https://monitor.azure.cn/")],
        ),
        (sdk.clone(), &with_secret, of_tenant, [("client_secret", "s"), ("scope", MONITOR)]),
        (sdk.clone(), &of_pod, of_tenant, [("client_assertion", "assertion"), ("client_id", "c")]),
        (sdk.clone(), &ids, "/identity", [("client_id", "c"), ("resource", "https://monitor.azure.com/")]),
    ] {
        let cloud = Cloud::start().await;
        let login = cloud.login(&block, variables);
        assert_eq!([token(&login).await.unwrap(), token(&login).await.unwrap()], ["t1", "t1"], "{block}");
        let (seen_path, seen) = cloud.seen.lock()[0].clone();
        assert_eq!((&*seen_path, fields.map(|(name, _)| (name, &*seen[name]))), (path, fields), "{block}");
    }
}

#[tokio::test]
async fn an_expired_token_is_renewed() {
    let cloud = Cloud::start().await;
    let login = cloud.login(&application("brief"), &[]);
    assert_eq!([token(&login).await.unwrap(), token(&login).await.unwrap()], ["t1", "t2"]);
}

#[tokio::test]
async fn a_login_that_fails_says_why_and_takes_no_other_identity() {
    let cloud = Cloud::start().await;
    for (block, variables, expected) in [
        (&*application("wrong"), &[][..], "invalid_client"),
        ("azuread: {sdk: {}}", &[("AZURE_CLIENT_SECRET", "wrong")], "needs AZURE_CLIENT_ID and AZURE_TENANT_ID"),
        ("azuread: {sdk: {}}", &[("AZURE_CLIENT_CERTIFICATE_PATH", "/c")], "needs AZURE_CLIENT_ID"),
        (&*certificate("nowhere", "send_certificate_chain: true"), &[], "nowhere: No such file"),
        (&*certificate("aes.pfx", "certificate_password: other"), &[], "aes.pfx: cannot decrypt"),
        (&*certificate("certificate.pem", "certificate_password: other"), &[], "no RSA private key"),
        ("google_iam: {credentials_file: /nowhere}", &[], "/nowhere"),
        ("google_iam: {}", &[("GOOGLE_APPLICATION_CREDENTIALS", "/nowhere")], "/nowhere"),
    ] {
        let error = token(&cloud.login(block, variables)).await.unwrap_err();
        assert!(error.contains(expected) && !error.contains("wrong"), "{block}: {error}");
    }
    assert_eq!(cloud.seen.lock().len(), 1);
}

#[tokio::test]
async fn google_gets_a_token_that_the_service_account_has_signed() {
    let cloud = Cloud::start().await;
    let key = KeyPair::generate(KeySize::Rsa2048).unwrap();
    let der = BASE64_STANDARD.encode(key.as_der().unwrap().as_ref());
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{der}\n-----END PRIVATE KEY-----\n");
    let account = json!({"type": "service_account", "private_key": pem, "private_key_id": "k", "client_email": "a@b"});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key.json").to_str().unwrap().to_owned();
    let of_block = cloud.login(&format!("google_iam: {{credentials_file: '{file}'}}"), &[]);
    assert!(token(&of_block).await.is_err(), "the file comes later");
    std::fs::write(&file, account.to_string()).unwrap();
    for login in [of_block, cloud.login("google_iam: {}", &[("GOOGLE_APPLICATION_CREDENTIALS", &file)])] {
        let token = token(&login).await.unwrap();
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key().as_ref());
        public.verify(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
        let claims = BASE64_URL_SAFE_NO_PAD.decode(signed.split_once('.').unwrap().1).unwrap();
        let claims: Value = serde_json::from_slice(&claims).unwrap();
        assert_eq!([&claims["iss"], &claims["scope"]], ["a@b", "https://www.googleapis.com/auth/cloud-platform"]);
    }
    assert!(cloud.seen.lock().is_empty());
}

#[tokio::test]
async fn without_a_key_the_token_of_google_comes_from_the_metadata_service() {
    let cloud = Cloud::start().await;
    assert_eq!(token(&cloud.login("google_iam: {}", &[])).await.unwrap(), "t1");
    assert_eq!(cloud.seen.lock()[0].0, "/computeMetadata/v1/instance/service-accounts/default/token");
}
