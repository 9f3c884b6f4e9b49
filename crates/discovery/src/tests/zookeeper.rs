//! Serversets and Nerve against a real ZooKeeper. `zookeeper.json` has znodes, and the targets that Prometheus 3.14 finds
//! in them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{expected, quick, read_json, start, targets, wait_for};
use crate::Discovery;
use crate::zookeeper::connection::Connection;
use crate::zookeeper::wire::sized;

/// Of the start of Java, and of the writer's sessions, which send no pings.
const PATIENCE: Duration = Duration::from_secs(120);

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const SET_ACL: i32 = 7;
const CLOSE_SESSION: i32 = -11;
const ANY_VERSION: [u8; 4] = (-1_i32).to_be_bytes();
const ALL_PERMISSIONS: i32 = 31;
const ALL_BUT_READ: i32 = 30;

/// `None` without ZooKeeper or Java.
fn start_server(folder: &Path, port: u16) -> Option<Child> {
    let jar = harness::peer::find("ZOOKEEPER").unwrap()?;
    let jars = ["zookeeper", "zookeeper-jute", "slf4j-api", "slf4j-nop", "metrics-core", "snappy-java", "commons-io"];
    let class_path = std::env::join_paths(jars.map(|name| jar.with_file_name(format!("{name}.jar")))).unwrap();
    let settings = format!(
        "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={port}\nmaxSessionTimeout=600000\nmaxClientCnxns=0\n\
         admin.enableServer=false\nforceSync=no\ntickTime=500\npreAllocSize=64\n",
        folder.display()
    );
    std::fs::write(folder.join("zoo.cfg"), settings).unwrap();
    let mut java = Command::new("java");
    java.args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]).arg(class_path);
    java.arg("org.apache.zookeeper.server.ZooKeeperServerMain").arg(folder.join("zoo.cfg"));
    match java.stdout(Stdio::null()).kill_on_drop(true).spawn() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            harness::skip("java");
            None
        }
        started => Some(started.unwrap()),
    }
}

struct Writer(Connection);

impl Writer {
    /// A starting server can accept a connection and never respond, so each attempt is short.
    async fn connect(address: &str) -> Writer {
        let retries = async {
            loop {
                match tokio::time::timeout(Duration::from_secs(2), Connection::open(address, PATIENCE)).await {
                    Ok(Ok(connection)) => return Writer(connection),
                    _ => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        tokio::time::timeout(PATIENCE, retries).await.expect("ZooKeeper starts")
    }

    async fn create(&mut self, path: &str, data: &str) {
        self.create_with(path, data, ALL_PERMISSIONS, false).await;
    }

    async fn create_with(&mut self, path: &str, data: &str, permissions: i32, is_ephemeral: bool) {
        let acl = acl(permissions);
        let flags = i32::from(is_ephemeral).to_be_bytes().to_vec();
        self.0.call(CREATE, &[sized(path.as_bytes()), sized(data.as_bytes()), acl, flags].concat()).await.unwrap();
    }

    async fn set(&mut self, path: &str, data: &str) {
        self.0
            .call(SET_DATA, &[&sized(path.as_bytes())[..], &sized(data.as_bytes()), &ANY_VERSION].concat())
            .await
            .unwrap();
    }

    async fn hide(&mut self, path: &str) {
        self.0.call(SET_ACL, &[&sized(path.as_bytes())[..], &acl(ALL_BUT_READ), &ANY_VERSION].concat()).await.unwrap();
    }

    async fn delete(&mut self, path: &str) {
        self.0.call(DELETE, &[&sized(path.as_bytes())[..], &ANY_VERSION].concat()).await.unwrap();
    }
}

fn acl(permissions: i32) -> Vec<u8> {
    [&1_i32.to_be_bytes()[..], &permissions.to_be_bytes(), &sized(b"world"), &sized(b"anyone")].concat()
}

/// Relays connections while `is_up`. Otherwise they stay open, and lose all bytes.
async fn relay(listener: TcpListener, server: String, is_up: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(&server).await.unwrap();
        let mut is_up = is_up.clone();
        connections.spawn(async move {
            tokio::select! {
                biased;
                _ = is_up.wait_for(|is_up| !is_up) => {}
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
            }
            drop(tokio::io::copy(&mut client, &mut tokio::io::sink()).await);
        });
    }
}

fn member(host: &str) -> String {
    json!({"host": host, "port": 1}).to_string()
}

async fn wait_for_hosts(discovery: &Discovery, hosts: &[&str]) {
    let host = |target: &model::Labels| target.get("__meta_nerve_endpoint_host").unwrap().to_owned();
    wait_for(&mut discovery.known(), &hosts.join(" "), |known| {
        targets(known).iter().map(host).eq(hosts.iter().copied())
    })
    .await;
}

/// An empty `part` waits until there is no error.
async fn wait_for_error(discovery: &Discovery, part: &str) {
    let wait = async {
        while !discovery.errors().concat().contains(part) || part.is_empty() != discovery.errors().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(30), wait).await.is_ok(), "{part:?}: {:?}", discovery.errors());
}

#[tokio::test]
async fn members_of_a_real_zookeeper_are_followed_also_after_a_lost_session() {
    let folder = tempfile::tempdir().unwrap();
    let port = harness::free_port().unwrap();
    let Some(_server) = start_server(folder.path(), port) else { return };
    let address = format!("127.0.0.1:{port}");
    let mut writer = Writer::connect(&address).await;
    has_the_targets_of_prometheus(&mut writer, &address).await;
    notices_changes_without_an_event(&mut writer, &address).await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = json!({"servers": [listener.local_addr().unwrap().to_string()], "paths": ["/live"], "timeout": "2s"});
    let is_up = watch::Sender::new(true);
    let mut tasks = JoinSet::new();
    tasks.spawn(relay(listener, address.clone(), is_up.subscribe()));
    let discovery = start("nerve", &config, "", &quick());
    follows_changes(&discovery, &mut writer, &address).await;

    is_up.send_replace(false);
    wait_for_error(&discovery, "no response within 2s").await;
    writer.delete("/live/a").await;
    writer.create("/live/d", &member("d")).await;
    wait_for_hosts(&discovery, &["b"]).await;
    is_up.send_replace(true);
    wait_for_hosts(&discovery, &["d"]).await;
    wait_for_error(&discovery, "").await;
    writer.set("/live/d", &member("e")).await;
    wait_for_hosts(&discovery, &["e"]).await;

    writer.create_with("/live/hidden", &member("hidden"), ALL_BUT_READ, false).await;
    wait_for_error(&discovery, "/live/hidden: the ACL does not allow reading").await;
    writer.delete("/live/d").await;
    wait_for_hosts(&discovery, &[]).await;
}

async fn has_the_targets_of_prometheus(writer: &mut Writer, address: &str) {
    let case: Value = read_json(&harness::checkout().join("crates/discovery/src/tests/zookeeper.json"));
    for znode in case["znodes"].as_array().unwrap() {
        writer.create(znode[0].as_str().unwrap(), znode[1].as_str().unwrap()).await;
    }
    let closed = harness::free_address().unwrap();
    for (mechanism, path) in [("serverset", "/sets"), ("nerve", "/nerve")] {
        let discovery = start(mechanism, &json!({"servers": [closed, address], "paths": [path]}), "", &quick());
        wait_for(&mut discovery.known(), mechanism, |known| targets(known) == expected(&case[mechanism])).await;
    }
}

async fn notices_changes_without_an_event(writer: &mut Writer, address: &str) {
    writer.create("/quiet", "").await;
    writer.create("/quiet/a", &member("a")).await;
    let mut dependencies = quick();
    dependencies.delays.zookeeper_resync = Duration::from_millis(100);
    let discovery =
        start("nerve", &json!({"servers": [address], "paths": ["/quiet"], "timeout": "3s"}), "", &dependencies);
    wait_for_hosts(&discovery, &["a"]).await;
    writer.hide("/quiet/a").await;
    wait_for_error(&discovery, "/quiet/a: the ACL does not allow reading").await;
    writer.delete("/quiet/a").await;
    wait_for_hosts(&discovery, &[]).await;
}

/// Leaves the member `/live/a` with the host `b`.
async fn follows_changes(discovery: &Discovery, writer: &mut Writer, address: &str) {
    wait_for_error(discovery, "/live: the path does not exist").await;
    writer.create("/live", "").await;
    writer.create("/live/a", &member("a")).await;
    wait_for_hosts(discovery, &["a"]).await;
    wait_for_error(discovery, "").await;
    writer.set("/live/a", &member("b")).await;
    let mut service = Writer::connect(address).await;
    service.create("/live/deeper", "").await;
    service.create_with("/live/deeper/c", &member("c"), ALL_PERMISSIONS, true).await;
    wait_for_hosts(discovery, &["b", "c"]).await;
    // The server may close the connection before it responds.
    drop(service.0.call(CLOSE_SESSION, &[]).await);
    wait_for_hosts(discovery, &["b"]).await;
}

#[tokio::test]
async fn a_server_of_another_protocol_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = json!({"servers": [listener.local_addr().unwrap().to_string()], "paths": ["/"]});
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            drop(tokio::io::copy(&mut &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], &mut client).await);
            drop(tokio::io::copy(&mut client, &mut tokio::io::sink()).await);
        }
    });
    wait_for_error(&start("serverset", &config, "", &quick()), "not one of ZooKeeper, or is too long").await;
}
