//! A cluster with all six roles that uses mutual TLS for HTTP and gRPC.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::binary;
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Response, now_ms, percent};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const ROLES: [&str; 6] = ["ruler", "ingester", "store", "distributor", "querier", "scraper"];
/// The connection preface of an HTTP/2 client, with empty settings (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const FRAME_HEAD_BYTES: usize = 9;
/// Position of the type in the head of a frame.
const FRAME_TYPE: usize = 3;
/// The type of settings frames.
const SETTINGS: u8 = 4;

type Tls = Arc<ClientConfig>;

/// A certificate authority.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Result<Authority> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Authority(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?))
    }

    /// A certificate for 127.0.0.1, and its key.
    fn certificate(&self) -> Result<(String, String)> {
        let key = KeyPair::generate()?;
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])?;
        Ok((params.signed_by(&key, &self.0)?.pem(), key.serialize_pem()))
    }

    /// A client that trusts this authority and may have a certificate.
    fn client(&self, shown: Option<&(String, String)>, protocol: &[u8]) -> Result<Tls> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.0.pem().as_bytes())?)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let builder = builder.with_root_certificates(roots);
        let mut config = match shown {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => builder.with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(key.as_bytes())?,
            )?,
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(Arc::new(config))
    }
}

fn connect(address: &str, tls: &Tls) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    let connection = ClientConnection::new(tls.clone(), ServerName::try_from("127.0.0.1")?)?;
    Ok(StreamOwned::new(connection, stream))
}

/// Sends an HTTP/1.0 request, whose response ends with the connection.
fn http(address: &str, tls: &Tls, method: &str, path: &str, kind: &str, body: &[u8]) -> Result<Response> {
    let mut stream = connect(address, tls)?;
    let head = format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {}\r\n{kind}\r\n", body.len());
    stream.write_all(head.as_bytes())?;
    stream.write_all(body)?;
    let mut response = Vec::new();
    match stream.read_to_end(&mut response) {
        Ok(_) => {}
        // The server closed without a TLS alert. The length is checked below.
        Err(e) if e.kind() == ErrorKind::UnexpectedEof && !response.is_empty() => {}
        Err(e) => return Err(e.into()),
    }
    let end = response.windows(4).position(|four| four == b"\r\n\r\n").context("no end of the head")?;
    let head = String::from_utf8_lossy(&response[..end]).to_ascii_lowercase();
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).context("no status")?;
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let body = response.split_off(end + 4);
    ensure!(length.is_none_or(|length| length.parse() == Ok(body.len())), "{} bytes, not {length:?}", body.len());
    Ok(Response { status, headers: Vec::new(), body })
}

fn get(address: &str, tls: &Tls, path: &str) -> Result<Response> {
    http(address, tls, "GET", path, "", &[])
}

/// Checks that a server speaks HTTP/2, which gRPC uses: it sends its settings.
fn http2(address: &str, tls: &Tls) -> Result<()> {
    let mut stream = connect(address, tls)?;
    stream.write_all(PREFACE)?;
    stream.flush()?;
    let mut frame = [0; FRAME_HEAD_BYTES];
    stream.read_exact(&mut frame)?;
    ensure!(frame[FRAME_TYPE] == SETTINGS, "{frame:?}");
    Ok(())
}

/// Runs an instant query and returns the whole response.
fn query(address: &str, tls: &Tls, expr: &str) -> Result<Value> {
    let path = format!("/api/v1/query?query={}&time={}", percent(expr), now_ms() / 1000);
    let response = get(address, tls, &path)?;
    ensure!(response.status == 200, "{}", response.excerpt());
    Ok(serde_json::from_slice(&response.body)?)
}

fn until_number(address: &str, tls: &Tls, expr: &str, expected: &str) -> Result<()> {
    wait::until_ok(expr, PATIENCE, || {
        let response = query(address, tls, expr)?;
        ensure!(response.get("warnings").is_none(), "{response}");
        ensure!(response["data"]["result"][0]["value"][1] == expected, "{response}");
        Ok(())
    })
}

/// Writes certificates and the configuration files of both listeners.
pub(crate) fn write_files(folder: &Path, authority: &Authority) -> Result<()> {
    let (certificate, key) = authority.certificate()?;
    let web = "tls_server_config:\n  cert_file: node.crt\n  key_file: node.key\n  client_ca_file: ca.crt\n  client_auth_type: \
               RequireAndVerifyClientCert\n";
    for (file, text) in [
        ("ca.crt", authority.0.pem().as_str()),
        ("node.crt", &certificate),
        ("node.key", &key),
        ("web.yml", web),
        ("grpc.yml", web),
    ] {
        std::fs::write(folder.join(file), text).with_context(|| format!("write {file}"))?;
    }
    Ok(())
}

fn start(folder: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::new(folder, 3)?;
    for zone in ["z1", "z2", "z3"] {
        cluster.add("ingester", zone)?;
    }
    for role in &ROLES[2..] {
        cluster.add(role, "z1")?;
    }
    for (flag, file) in [("web", "web.yml"), ("grpc", "grpc.yml")] {
        cluster.flags.push(format!("--{flag}.config.file={}", folder.join(file).display()));
    }
    let file = |name: &str| folder.join(name).display().to_string();
    cluster.config = format!(
        "global: {{scrape_interval: 1s, scrape_timeout: 1s}}\nscrape_configs:\n- job_name: narthex\n  scheme: https\n  \
         tls_config: {{ca_file: '{}', cert_file: '{}', key_file: '{}'}}\n  static_configs:\n  - targets: ['{}', '{}']\n",
        file("ca.crt"),
        file("node.crt"),
        file("node.key"),
        cluster.http("ruler-1"),
        cluster.http("distributor-1"),
    );
    cluster.launch_all()?;
    Ok(cluster)
}

/// Runs `narthex admin voters` with additional flags.
fn voters(cluster: &Cluster, flags: &[String]) -> Result<std::process::Output> {
    let mut command = Command::new(binary()?);
    command.args(["admin", "voters", "--cluster.name=c"]).args(flags);
    command.arg(format!("--cluster.control-plane={}", cluster.grpc("ruler-2")));
    command.output().context("run narthex admin")
}

#[test]
fn all_six_roles_use_mutual_tls_and_reject_clients_without_a_certificate() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new()?;
    let other = Authority::new()?;
    write_files(folder.path(), &authority)?;
    let known = authority.certificate()?;
    let foreign = other.certificate()?;
    let web = authority.client(Some(&known), b"http/1.1")?;
    let mut cluster = start(folder.path())?;
    for name in cluster.names() {
        wait::until_ok(&format!("{name} is ready"), PATIENCE, || {
            let ended = cluster.has_ended(&name);
            let response = get(cluster.http(&name), &web, "/-/ready");
            let response = response.with_context(|| format!("ended: {ended}\n{}", cluster.log(&name)))?;
            ensure!(response.status == 200, "{}", response.excerpt());
            Ok(())
        })?;
    }

    // Samples are written through both roles that accept writes, scraped, and queried.
    let querier = cluster.http("querier-1").to_owned();
    for (node, value) in [("querier-1", 1.0), ("distributor-1", 2.0)] {
        let sample = Series { samples: vec![(now_ms() - 1000, value)], ..Series::new("written", &[("by", node)]) };
        let body = write::compress(&write::encode(&[sample]))?;
        let kind = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\n";
        wait::until_ok(&format!("{node} acknowledges"), PATIENCE, || {
            match http(cluster.http(node), &web, "POST", "/api/v1/write", kind, &body)? {
                Response { status: 204, .. } => Ok(()),
                response => bail!("status {}: {}", response.status, response.excerpt()),
            }
        })?;
    }
    until_number(&querier, &web, "sum(sum_over_time(written[1h]))", "3")?;
    until_number(&querier, &web, "count(max_over_time(up{job=\"narthex\"}[1h]) == 1)", "2")?;

    // Each node rejects clients without a certificate, with one of another authority, and without TLS, on both ports.
    for name in cluster.names() {
        let page = cluster.http(&name);
        let nodes = cluster.grpc(&name);
        for (who, shown, is_accepted) in
            [("valid", Some(&known), true), ("none", None, false), ("of another authority", Some(&foreign), false)]
        {
            let page = get(page, &authority.client(shown, b"http/1.1")?, "/-/healthy");
            ensure!(
                page.is_ok_and(|response| response.status == 200) == is_accepted,
                "{name} over HTTP, certificate: {who}"
            );
            let nodes = http2(nodes, &authority.client(shown, b"h2")?);
            ensure!(nodes.is_ok() == is_accepted, "{name} over gRPC, certificate: {who}: {nodes:?}");
        }
        for address in [page, nodes] {
            let clear = harness::Client::new(address, RESPONSE_TIMEOUT).get("/-/healthy");
            ensure!(clear.is_err(), "{name} without TLS: {clear:?}");
        }
    }

    // An operator needs a certificate, too.
    let shown = voters(&cluster, &[format!("--grpc.config.file={}", folder.path().join("grpc.yml").display())])?;
    let said = String::from_utf8_lossy(&shown.stdout).into_owned();
    ensure!(shown.status.success() && said.lines().count() == 3 && said.contains(" ruler-3 "), "{shown:?}");
    let hidden = voters(&cluster, &["--timeout=1s".to_owned()])?;
    ensure!(hidden.status.code() == Some(1) && hidden.stdout.is_empty(), "{hidden:?}");
    let said = String::from_utf8_lossy(&hidden.stderr);
    ensure!(said.contains(cluster.grpc("ruler-2")) && said.contains("--grpc.config.file"), "{said}");
    checks_need_no_flags(&mut cluster, folder.path())
}

#[test]
fn admin_reports_a_hung_node_as_a_timeout_and_not_as_a_tls_error() -> Result<()> {
    let folder = tempfile::tempdir()?;
    write_files(folder.path(), &Authority::new()?)?;
    let hung = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = hung.local_addr()?;
    let mut command = Command::new(binary()?);
    command.args(["admin", "check-restart", "--timeout=1s", &format!("--cluster.control-plane={address}")]);
    let output = command.arg("--grpc.config.file").arg(folder.path().join("grpc.yml")).output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1), "{output:?}");
    ensure!(message.contains(&format!("{address}: cannot connect: timed out")), "{message}");
    Ok(())
}

/// Runs `narthex admin` with the environment of a pod.
fn checks_need_no_flags(cluster: &mut Cluster, folder: &Path) -> Result<()> {
    let ruler = cluster.grpc("ruler-2").to_owned();
    let check = |words: [&str; 2], code: i32, reason: &str| -> Result<()> {
        let mut command = Command::new(binary()?);
        command.env("NARTHEX_ADMIN_CONTROL_PLANE", &ruler).env("NARTHEX_ADMIN_CLUSTER_NAME", "c");
        command.env("NARTHEX_ADMIN_GRPC_CONFIG_FILE", folder.join("grpc.yml"));
        let output = command.arg("admin").args(words).output()?;
        ensure!(
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
        Ok(())
    };
    check(["check-restart", "--wait=2m"], 0, "")?;
    check(["check-removal", "ingester-1"], 1, "ingester-1 is in group 0")?;
    cluster.kill("ingester-1")?;
    check(["check-restart", "--wait=0s"], 1, "ingester-1 is down")
}
