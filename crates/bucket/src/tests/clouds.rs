//! The contract of buckets on Google Cloud Storage and Azure Blob Storage: against the mock, and against Microsoft's
//! emulator if `NARTHEX_AZURITE` names its binary `azurite-blob`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use s3mock::{MockS3, Trouble};

use super::{check_bucket, check_upload_in_parts, put};
use crate::Bucket;
use crate::client::USUAL_PART_BYTES;

/// The key of the account in tests, in base64.
const KEY: &str = "bm90IGEgc2VjcmV0";

fn open(text: &str, variables: &[(&str, &str)]) -> Result<Bucket, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let variable = |name: &str| variables.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned());
    Bucket::from_file(file.path(), &variable).map_err(|e| storage::chain(&e))
}

fn azure(url: &str, access: &str, prefix: &str) -> String {
    format!(
        "type: AZURE\nprefix: {prefix}\nconfig: {{storage_account: account, container: blocks, \
         storage_connection_string: 'BlobEndpoint={url};{access}'}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn gcs_satisfies_the_contract() {
    let mock = MockS3::start().unwrap();
    let variables = [("STORAGE_EMULATOR_HOST", mock.address())];
    let bucket = open("type: GCS\nprefix: a/b\nconfig: {bucket: blocks}", &variables).unwrap();
    mock.doom(Trouble::SlowDown, 1, |request| request.method == "PUT");
    check_bucket(&bucket).await;
    check_upload_in_parts(&bucket, USUAL_PART_BYTES).await;
    assert!(mock.keys().iter().all(|key| key.starts_with("a/b/")));
    let requests = mock.take_requests();
    assert!(requests.iter().any(|request| request.header("x-goog-if-generation-match") == "0"));
    assert!(requests.iter().any(|request| request.query.contains_key("partNumber")));
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_satisfies_the_contract() {
    let mock = MockS3::start().unwrap();
    let url = format!("http://{}", mock.address());
    let bucket = open(&azure(&url, &format!("AccountKey={KEY}"), "a/b"), &[]).unwrap();
    mock.doom(Trouble::SlowDown, 1, |request| request.method == "PUT");
    check_bucket(&bucket).await;
    check_upload_in_parts(&bucket, USUAL_PART_BYTES).await;
    assert!(mock.keys().iter().all(|key| key.starts_with("a/b/")));
    let requests = mock.take_requests();
    assert!(requests.iter().all(|request| request.header("authorization").starts_with("SharedKey account:")));
    assert!(requests.iter().any(|request| request.query.contains_key("blockid")));
    assert!(bucket.defects(1).await.unwrap().is_empty());
    mock.put("a/b/backups//x", *b"x");
    bucket.survey().await.expect("an odd name does not fail a listing");
    mock.take_requests();

    put(&open(&azure(&url, "SharedAccessSignature=sv=1&sig=a%2Bb", ""), &[]).unwrap(), 0, "a").await;
    let signatures: Vec<_> = mock.take_requests().iter().map(|request| request.query["sig"].clone()).collect();
    assert_eq!(signatures, ["a+b"; 4]);
}

#[tokio::test]
async fn unusable_settings_of_a_cloud_are_rejected_at_the_start() {
    let key = format!("AccountKey={KEY}");
    let gcs = |more: &str| format!("type: GCS\nconfig: {{bucket: b, {more}}}");
    for (text, expected) in [
        (gcs("service_account: '{}'"), "missing field `private_key`"),
        (gcs("http_config: {tls_config: {ca_file: /nowhere}}"), "CA cert /nowhere: No such file"),
        (azure("http://127.0.0.1:1", "AccountKey=*", ""), "Access Key"),
        (azure("localhost:1", &key, ""), "\"localhost:1\" is not an http or https URL"),
    ] {
        let error = open(&text, &[("STORAGE_EMULATOR_HOST", "127.0.0.1:1")]).err().unwrap();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

struct Azurite(Child);

impl Drop for Azurite {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Azurite {
    /// Also returns the URL of the account.
    fn start(binary: &str, folder: &std::path::Path) -> (Azurite, String) {
        let port = harness::free_port().unwrap().to_string();
        let mut command = Command::new(binary);
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port, "--inMemoryPersistence", "--silent"]);
        command.arg("--disableTelemetry").env("AZURITE_ACCOUNTS", format!("account:{KEY}")).current_dir(folder);
        let mut azurite = Azurite(command.stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(azurite.0.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("successfully listens")), "Azurite has ended");
        // Keep reading its output, so that a full pipe does not block it.
        std::thread::spawn(move || lines.for_each(drop));
        (azurite, format!("http://127.0.0.1:{port}/account"))
    }
}

async fn create_container(url: &str) {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = httpclient::Method::PUT;
    *request.uri_mut() = format!("{url}/blocks?restype=container").parse().unwrap();
    let key = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY).unwrap());
    AzureAuthorizer::new(&key, "account").try_authorize(&mut request).unwrap();
    let config = config::HttpClientConfig::parse("{}", "").unwrap();
    let client = httpclient::Client::new(&config, &httpclient::EnvironmentProxy::default(), "test").unwrap();
    let (head, _) = request.into_parts();
    let url = head.uri.to_string();
    assert_eq!(client.send(head.method, &url, &head.headers, bytes::Bytes::new()).await.unwrap().status(), 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn azurite_satisfies_the_contract() {
    let Some(binary) = harness::variable("NARTHEX_AZURITE") else { return harness::skip("Azurite (NARTHEX_AZURITE)") };
    let folder = tempfile::tempdir().unwrap();
    let (_azurite, url) = Azurite::start(&binary, folder.path());
    let wrong = open(&azure(&url, "AccountKey=d3Jvbmc=", ""), &[]).unwrap();
    create_container(&url).await;
    assert!(wrong.block_ids().await.is_err(), "the emulator checks signatures");
    for prefix in ["", "a/b"] {
        let bucket = open(&azure(&url, &format!("AccountKey={KEY}"), prefix), &[]).unwrap();
        check_bucket(&bucket).await;
        check_upload_in_parts(&bucket, USUAL_PART_BYTES).await;
    }
}
