//! An API server and all its pods on one port. Half of the pods stay; the others are replaced, oldest first.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};

use super::JOBS;
use crate::exporter::read_request;

const SERIES_PER_POD: i64 = 50;
/// The share of the pods that is replaced each second.
const ROLL_OUT_RATE: f64 = 0.002;
/// Further connections are closed after one response. Each has a thread, and Linux maps the stacks of about 16,000.
const KEPT_CONNECTIONS_MAX: usize = 10_000;

pub(super) struct MockCluster {
    pub(super) address: String,
    port: u16,
    pods: usize,
    roll_outs_began: OnceLock<Instant>,
}

impl MockCluster {
    /// Serves until the process ends.
    pub(super) fn start(pods: usize) -> Result<Arc<MockCluster>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let cluster = Arc::new(MockCluster {
            address: address.to_string(),
            port: address.port(),
            pods,
            roll_outs_began: OnceLock::new(),
        });
        let served = cluster.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let served = served.clone();
                // An error is a lost scrape.
                std::thread::Builder::new().stack_size(256 << 10).spawn(move || served.serve(&stream)).ok();
            }
        });
        Ok(cluster)
    }

    pub(super) fn begin_roll_outs(&self) {
        self.roll_outs_began.get_or_init(Instant::now);
    }

    /// The number of replaced pods. The resource version is one more.
    fn replaced(&self) -> usize {
        let seconds = self.roll_outs_began.get().map_or(0.0, |began| began.elapsed().as_secs_f64());
        (seconds * ROLL_OUT_RATE * self.pods as f64).ceil() as usize
    }

    fn serve(self: Arc<Self>, mut stream: &TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        while let Some(path) = read_request(&mut reader)? {
            let (status, kind, body) = if path == "/metrics" {
                let seconds = harness::now_ms() / 1000;
                let line = |series| format!("requests_total{{path=\"/{series}\"}} {}\n", seconds * series);
                ("200 OK", "text/plain; version=0.0.4", (0..SERIES_PER_POD).map(line).collect())
            } else if path.contains("sendInitialEvents") {
                // The client then requests a list.
                ("400 Bad Request", "application/json", "{}".to_owned())
            } else if path.contains("watch=") {
                let version =
                    path.split(['?', '&']).find_map(|pair| pair.strip_prefix("resourceVersion=")?.parse().ok());
                return self.watch(stream, version.unwrap_or(1));
            } else {
                ("200 OK", "application/json", self.list().to_string())
            };
            let close = if Arc::strong_count(&self) > KEPT_CONNECTIONS_MAX { "Connection: close\r\n" } else { "" };
            let head =
                format!("HTTP/1.1 {status}\r\n{close}Content-Type: {kind}\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes())?;
        }
        Ok(())
    }

    fn list(&self) -> Value {
        let replaced = self.replaced();
        let numbers = (0..self.pods / 2).chain(self.pods / 2 + replaced..self.pods + replaced);
        let items = Vec::from_iter(numbers.map(|number| self.pod(number, 1)));
        let metadata = json!({"resourceVersion": (replaced + 1).to_string()});
        json!({"kind": "PodList", "apiVersion": "v1", "metadata": metadata, "items": items})
    }

    fn watch(&self, mut stream: &TcpStream, mut version: usize) -> Result<()> {
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n")?;
        loop {
            while version <= self.replaced() {
                for (kind, first) in [("ADDED", self.pods), ("DELETED", self.pods / 2)] {
                    let event = json!({"type": kind, "object": self.pod(first + version - 1, version + 1)});
                    stream.write_all(format!("{event}\n").as_bytes())?;
                }
                version += 1;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn pod(&self, number: usize, version: usize) -> Value {
        let app = format!("app-{}", number % JOBS);
        let stays = (number < self.pods / 2).to_string();
        let ports = json!([{"name": "metrics", "containerPort": self.port, "protocol": "TCP"}]);
        json!({
            "kind": "Pod", "apiVersion": "v1",
            "metadata": {
                "name": format!("{app}-7d9c6b5f48-{number:05}"), "namespace": "shop", "uid": format!("{number:036}"),
                "resourceVersion": version.to_string(), "annotations": {"checksum/config": format!("{number:064}")},
                "labels": {"app": app, "app.kubernetes.io/name": app, "pod-template-hash": "7d9c6b5f48", "stays": stays},
            },
            "spec": {
                "nodeName": format!("node-{}", number / 30),
                "containers": [{"name": "app", "image": format!("registry.example/{app}:1.2.3"), "ports": ports}],
            },
            "status": {"podIP": "127.0.0.1", "phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        })
    }
}
