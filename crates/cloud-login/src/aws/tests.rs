//! One server on loopback stands for the metadata services and for STS. Every test directs them there.

use std::sync::Arc;
use std::time::Duration;

use httpclient::{HeaderMap, Method};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::aws::{AssumedRole, AwsEnvironment, AwsIdentity, Credential, Credentials, sign_with};

const ROLE: &str = "arn:aws:iam::123456789012:role/other";

const CONFIG: &str = "[profile role]\nrole_arn = arn:aws:iam::123456789012:role/other\nsource_profile = keys\n\
    [profile own]\nrole_arn = arn:aws:iam::123456789012:role/other\ncredential_source = Ec2InstanceMetadata\n\
    [profile regional]\nregion = cn-north-1\n";

struct Machine {
    home: TempDir,
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl Machine {
    async fn start() -> Machine {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let mut task = JoinSet::new();
        let seen = requests.clone();
        task.spawn(async move {
            loop {
                serve(listener.accept().await.unwrap().0, &seen).await;
            }
        });
        let machine = Machine { home: tempfile::tempdir().unwrap(), url, requests, _task: task };
        std::fs::create_dir(machine.home.path().join(".aws")).unwrap();
        machine.write(".aws/config", CONFIG);
        machine.write(".aws/credentials", &keys("keys", "file"));
        machine
    }

    fn write(&self, file: &str, text: &str) -> String {
        let path = self.home.path().join(file);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn credentials(&self, identity: AwsIdentity, variables: &[(&str, &str)]) -> Credentials {
        let always = [
            ("HOME", self.home.path().to_str().unwrap()),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &self.url),
            ("AWS_ENDPOINT_URL_STS", &self.url),
        ];
        let variable = |name: &str| always.iter().chain(variables).find(|(of, _)| *of == name).map(|v| v.1.to_owned());
        let environment = AwsEnvironment::read(&variable);
        let (http_client, proxies) = environment.http_client();
        Credentials::new(identity, &environment, &http_client, &proxies).unwrap()
    }

    /// The id of the key, or the error.
    async fn key(&self, identity: AwsIdentity, variables: &[(&str, &str)]) -> String {
        let found = self.credentials(identity, variables).current("eu-west-1").await;
        found.map_or_else(|error| error.to_string(), |credential| credential.access_key_id)
    }
}

fn keys(profile: &str, id: &str) -> String {
    format!("[{profile}]\naws_access_key_id = {id}\naws_secret_access_key=s=1 \n")
}

fn profile(name: &str) -> AwsIdentity {
    AwsIdentity { profile: Some(name.to_owned()), ..AwsIdentity::default() }
}

async fn serve(mut stream: TcpStream, seen: &Mutex<Vec<String>>) {
    let mut received = Vec::new();
    let is_complete = |text: &str| {
        let length = text.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        text.split_once("\r\n\r\n").is_some_and(|(_, body)| body.len() >= length.unwrap_or(0))
    };
    while !is_complete(&String::from_utf8_lossy(&received)) {
        assert!(stream.read_buf(&mut received).await.unwrap() > 0);
    }
    let request = String::from_utf8(received).unwrap();
    let json = |id: &str| {
        let rest = r#""SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z""#;
        format!(r#"{{"Code": "Success", "AccessKeyId": "{id}", {rest}}}"#)
    };
    let xml = |action: &str, id: &str| {
        format!(
            "<{action}Response><{action}Result><Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>s\
             </SecretAccessKey><SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\
             </Credentials></{action}Result></{action}Response>"
        )
    };
    let body = match request.split(' ').nth(1).unwrap() {
        "/latest/api/token" => "token".to_owned(),
        "/latest/meta-data/placement/region" => "eu-instance-1".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => "node".to_owned(),
        "/latest/meta-data/iam/security-credentials/node" => json("instance"),
        "/pod" => json("pod"),
        _ if request.contains("WebIdentity") => xml("AssumeRoleWithWebIdentity", "ASIASERVICEACCOUNT00"),
        _ => xml("AssumeRole", "ASIAROLE000000000000"),
    };
    seen.lock().push(request);
    let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn credentials_come_from_the_first_source_that_is_configured() {
    let machine = Machine::start().await;
    let pod_url = format!("{}/pod", machine.url);
    let token = machine.write("token", "made-up");
    let pod = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", pod_url.as_str());
    let file = ("AWS_PROFILE", "keys");
    let role = ("AWS_ROLE_ARN", ROLE);
    let web = "AWS_WEB_IDENTITY_TOKEN_FILE";
    let cases: [(&[(&str, &str)], &str); 9] = [
        (&[("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s"), file], "variable"),
        (&[("AWS_ACCESS_KEY", "alias"), ("AWS_SECRET_KEY", "s")], "alias"),
        (&[("AWS_ACCESS_KEY_ID", "half"), ("AWS_SECRET_ACCESS_KEY", ""), file, pod], "file"),
        (&[("AWS_PROFILE", "role")], "ASIAROLE"),
        (&[role, (web, &token), pod], "ASIASERVICEACCOUNT"),
        (&[role, (web, "/nowhere"), pod], "read /nowhere"),
        (&[pod], "pod"),
        (&[], "instance"),
        (&[("AWS_EC2_METADATA_DISABLED", "true")], "no AWS credentials"),
    ];
    for (variables, expected) in cases {
        let found = machine.key(AwsIdentity::default(), variables).await;
        assert!(found.starts_with(expected) || found.contains(&format!(": {expected}")), "{variables:?}: {found}");
    }
}

#[tokio::test]
async fn a_profile_never_silently_becomes_the_role_of_the_instance() {
    let machine = Machine::start().await;
    let variables = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")];
    assert_eq!(machine.key(profile("keys"), &variables).await, "file");
    assert!(machine.key(profile("typo"), &variables).await.contains("profile \"typo\" has no credentials"));
    assert!(machine.requests.lock().is_empty());
    for (name, signer) in [("role", "file"), ("own", "instance")] {
        assert_eq!(machine.key(profile(name), &variables).await, "ASIAROLE000000000000");
        let request = machine.requests.lock().pop().unwrap();
        assert!(request.contains(&format!("Credential={signer}/")), "{request}");
    }
}

#[tokio::test]
async fn a_profile_with_only_a_region_does_not_take_the_role_of_the_default_profile() {
    let machine = Machine::start().await;
    let token = machine.write("token", "made-up");
    machine.write(".aws/config", &format!("{CONFIG}[default]\nrole_arn = {ROLE}\nweb_identity_token_file = {token}\n"));
    assert!(machine.key(AwsIdentity::default(), &[]).await.starts_with("ASIASERVICEACCOUNT"));
    assert_eq!(machine.key(profile("regional"), &[]).await, "instance");
}

#[tokio::test]
async fn the_signature_covers_the_port_that_the_client_sends() {
    let keys = Credential { access_key_id: "a".to_owned(), secret_access_key: "s".to_owned(), ..Credential::default() };
    let sign =
        async |url| sign_with(&keys, Method::POST, "aps", "eu-west-1", url, HeaderMap::new(), b"").await.unwrap();
    for (with_port, without, is_sent) in [
        ("http://h:80/", "http://h/", true),
        ("https://h:443/", "https://h/", false),
        ("https://h:8443/", "https://h/", true),
    ] {
        let (first, second) = loop {
            let (first, second) = (sign(with_port).await, sign(without).await);
            if first["x-amz-date"] == second["x-amz-date"] {
                break (first, second);
            }
        };
        assert_eq!(first["authorization"] != second["authorization"], is_sent, "{with_port}");
    }
}

#[tokio::test]
async fn a_role_is_assumed_once_in_its_partition() {
    let machine = Machine::start().await;
    let role = AssumedRole { arn: ROLE.replace(":aws:", ":aws-cn:"), external_id: Some("outside".to_owned()) };
    let credentials = machine.credentials(AwsIdentity { role: Some(role), ..profile("keys") }, &[]);
    assert_eq!(credentials.current("cn-north-1").await.unwrap().access_key_id, "ASIAROLE000000000000");
    skip(Duration::from_secs(61)).await;
    credentials.current("cn-north-1").await.unwrap();
    let requests = machine.requests.lock();
    let [request] = &requests[..] else { panic!("{requests:?}") };
    assert!(request.contains("Host: sts.cn-north-1.amazonaws.com.cn\r"), "{request}");
    assert!(request.contains("ExternalId=outside"), "{request}");
}

#[tokio::test]
async fn with_fips_a_role_is_assumed_at_the_fips_host() {
    let machine = Machine::start().await;
    let sigv4 =
        format!("{{region: us-east-2, access_key: a, secret_key: s, role_arn: '{ROLE}', use_fips_sts_endpoint: true}}");
    let text = format!("remote_write: [{{url: '{}', sigv4: {sigv4}}}]", machine.url);
    let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
    let environment = crate::LoginEnvironment::read(&|name| match name {
        "AWS_ENDPOINT_URL_STS" | "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(machine.url.clone()),
        _ => None,
    });
    let login = crate::Login::new(config.remote_write[0].login.as_ref().unwrap(), &environment).unwrap();
    login.authorize(&machine.url, HeaderMap::new(), b"").await.unwrap();
    let requests = machine.requests.lock();
    assert!(requests[0].contains("Host: sts-fips.us-east-2.amazonaws.com\r"), "{requests:?}");
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn renewed_keys_are_read_and_a_broken_file_keeps_the_last_ones() {
    let machine = Machine::start().await;
    let credentials = machine.credentials(profile("keys"), &[]);
    for (text, expected) in [(keys("keys", "first"), "first"), (keys("keys", "new"), "new"), (String::new(), "new")] {
        machine.write(".aws/credentials", &text);
        assert_eq!(credentials.current("eu-west-1").await.unwrap().access_key_id, expected);
        skip(Duration::from_secs(61)).await;
    }
}

#[tokio::test]
async fn the_region_comes_from_variable_profile_or_instance() {
    let machine = Machine::start().await;
    let region = async |identity, variables: &[(&str, &str)]| {
        machine.credentials(identity, variables).region().await.unwrap_or_else(|error| error.to_string())
    };
    assert_eq!(region(profile("regional"), &[("AWS_DEFAULT_REGION", "us-east-2")]).await, "us-east-2");
    assert_eq!(region(profile("regional"), &[]).await, "cn-north-1");
    assert!(
        region(AwsIdentity::default(), &[("AWS_EC2_METADATA_DISABLED", "true")]).await.starts_with("no AWS region")
    );
    assert!(machine.requests.lock().is_empty());
    assert_eq!(region(AwsIdentity::default(), &[]).await, "eu-instance-1");
}

#[test]
fn endpoints_are_those_of_the_partition() {
    let plain = AwsEnvironment::read(&|_| None);
    assert_eq!(plain.endpoint("ec2", "eu-west-1"), "https://ec2.eu-west-1.amazonaws.com");
    assert_eq!(plain.endpoint("ec2", "cn-north-1"), "https://ec2.cn-north-1.amazonaws.com.cn");
    let custom = AwsEnvironment::read(&|name| (name == "AWS_ENDPOINT_URL_EC2").then(|| "http://ec2".to_owned()));
    assert_eq!(custom.endpoint("ec2", "cn-north-1"), "http://ec2");
}
