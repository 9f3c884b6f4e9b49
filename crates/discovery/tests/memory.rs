//! What discovery keeps of a large cluster. Alone in its process, because it measures the memory of the process.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::time::Duration;

use config::Defaults;
use discovery::{Dependencies, Discovery};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PODS: usize = 5000;
const BYTES_MAX: usize = 100 << 20;

/// A pod as an API server sends it: labels need a tenth of it.
fn pod(number: usize) -> String {
    let environment = format!(r#"{{"name": "VARIABLE", "value": "{}"}}"#, "x".repeat(100));
    let environment = vec![environment; 30].join(",");
    format!(
        r#"{{"metadata": {{"name": "web-{number}", "namespace": "shop", "uid": "00000000-0000-4000-8000-{number:012}",
        "resourceVersion": "{number}", "labels": {{"app.kubernetes.io/name": "web", "app.kubernetes.io/version": "1.2.3",
        "pod-template-hash": "565db85d66", "team": "a"}}, "annotations": {{"prometheus.io/scrape": "true",
        "prometheus.io/port": "8080", "checksum/config": "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}},
        "ownerReferences": [{{"kind": "ReplicaSet", "name": "web-565db85d66", "controller": true}}]}},
        "spec": {{"nodeName": "node-{}", "containers": [{{"name": "web", "image": "registry.example.com/shop/web:1.2.3",
        "env": [{environment}], "ports": [{{"name": "http", "containerPort": 8080, "protocol": "TCP"}},
        {{"name": "metrics", "containerPort": 9090, "protocol": "TCP"}}]}}]}}, "status": {{"phase": "Running",
        "podIP": "10.{}.{}.{}", "hostIP": "192.0.2.1", "conditions": [{{"type": "Ready", "status": "True"}}],
        "containerStatuses": [{{"name": "web", "containerID": "containerd://{number:064}"}}]}}}}"#,
        number % 100,
        number >> 16 & 255,
        number >> 8 & 255,
        number & 255,
    )
}

/// Lists all pods; a watch never ends.
async fn serve(mut stream: TcpStream) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
            return;
        }
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n").await.unwrap();
    if String::from_utf8_lossy(&head).contains("watch=true") {
        return std::future::pending().await;
    }
    stream.write_all(br#"{"metadata": {"resourceVersion": "9999"}, "items": ["#).await.unwrap();
    for number in 0..PODS {
        let separator = if number == 0 { "" } else { "," };
        stream.write_all((separator.to_owned() + &pod(number)).as_bytes()).await.unwrap();
    }
    stream.write_all(b"]}").await.unwrap();
}

/// The memory of this process that is in RAM.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

#[tokio::test]
async fn five_thousand_pods_take_less_than_100_mib() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    let yaml =
        format!("scrape_configs: [{{job_name: j, kubernetes_sd_configs: [{{role: pod, api_server: '{server}'}}]}}]");
    let parsed = config::parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap();
    let before = resident_bytes();
    let mechanisms = &parsed.scrape_configs[0].service_discoveries;
    let discovery = Discovery::start(mechanisms, &Dependencies::default()).unwrap();
    let mut known = discovery.known();
    let all = known.wait_for(|known| known.is_complete && known.groups.len() == PODS);
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("all pods are found in time").unwrap();
    let growth = resident_bytes().saturating_sub(before);
    println!("{} MiB for {PODS} pods", growth >> 20);
    assert!(growth < BYTES_MAX, "{} MiB", growth >> 20);
}
