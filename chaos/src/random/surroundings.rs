//! What is around the cluster: S3, a Prometheus that receives `remote_write`, an Alertmanager, and a server of the run.
//! That server is the targets, a second Alertmanager, the webhook of the first, and a relay before Prometheus.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use harness::{Client, now_ms};
use rig::process::{self, Process};
use rig::write;
use s3mock::MockS3;
use serde_json::{Value, json};

use super::Run;
use super::bucket::ForeignBlock;
use super::history::{DAY_MS, Forwarded, Notification, Page, Recorder, SampleId, Stream};
use crate::owner::Owners;
use crate::proxy::TcpProxy;
use crate::serve::{Reply, Request, Server};

pub(super) struct Surroundings {
    pub(super) s3: MockS3,
    pub(super) bucket_proxy: TcpProxy,
    /// The processes of the nodes, for all proxies.
    pub(super) owners: Arc<Owners>,
    pub(super) foreign_block: ForeignBlock,
    /// host:port.
    pub(super) prometheus: String,
    pub(super) alertmanager: String,
    /// Free for another Prometheus.
    pub(super) reference: String,
    routes: Arc<Routes>,
    server: Server,
    _processes: [Process; 2],
}

struct Routes {
    recorder: Arc<Recorder>,
    /// Held during a request, so that the history has the order in which Prometheus got them.
    prometheus: Mutex<Client>,
    is_receiver_away: AtomicBool,
}

impl Surroundings {
    pub(super) fn start(run: &Run, host: Ipv4Addr, recorder: &Arc<Recorder>) -> Result<Surroundings> {
        let prometheus = format!("{host}:18000");
        let alertmanager = format!("{host}:18001");
        let routes = Arc::new(Routes {
            recorder: recorder.clone(),
            prometheus: Mutex::new(Client::new(&prometheus, run.patience)),
            is_receiver_away: AtomicBool::new(false),
        });
        let shared = routes.clone();
        let server = Server::start(Arc::new(move |request: &Request| {
            Some(shared.respond(request).unwrap_or_else(|error| Reply::text(500, &format!("{error:#}"))))
        }))?;

        let webhook = json!({ "url": format!("http://{}/webhook", server.address()), "send_resolved": true });
        let routing = json!({
            "route": { "receiver": "run", "group_by": ["..."], "group_wait": "0s", "group_interval": "2s" },
            "receivers": [{ "name": "run", "webhook_configs": [webhook] }],
        });
        let (binary, root) = e2e::alertmanager::relocate(&run.binaries.alertmanager, &run.folder)?;
        let mut alerting = process::command(&binary);
        alerting.current_dir(root).arg("--cluster.listen-address=");
        alerting.arg(format!("--storage.path={}/alertmanager/data", run.folder.display()));
        let processes = [
            start_prometheus(run, "receiver", &prometheus)?,
            start_peer(run, "alertmanager", alerting, &routing, &alertmanager)?,
        ];

        let s3 = MockS3::start().context("start S3")?;
        let owners = Arc::<Owners>::default();
        let bucket_proxy = TcpProxy::start(s3.address(), owners.clone())?;
        let foreign_block = ForeignBlock::upload(run, &s3)?;
        Ok(Surroundings {
            s3,
            bucket_proxy,
            owners,
            foreign_block,
            prometheus,
            alertmanager,
            reference: format!("{host}:18002"),
            routes,
            server,
            _processes: processes,
        })
    }

    /// host:port of the server of the run.
    pub(super) fn address(&self) -> String {
        self.server.address()
    }

    pub(super) fn take_receiver_away(&self) {
        self.routes.is_receiver_away.store(true, Ordering::SeqCst);
    }

    pub(super) fn bring_receiver_back(&self) {
        self.routes.is_receiver_away.store(false, Ordering::SeqCst);
    }
}

/// Starts a Prometheus with default settings that accepts remote write.
pub(super) fn start_prometheus(run: &Run, name: &str, address: &str) -> Result<Process> {
    let mut command = process::command(&run.binaries.prometheus);
    command.arg("--web.enable-remote-write-receiver");
    command.arg(format!("--storage.tsdb.path={}/{name}/data", run.folder.display()));
    start_peer(run, name, command, &json!({}), address)
}

fn start_peer(run: &Run, name: &str, mut command: Command, config: &Value, address: &str) -> Result<Process> {
    let folder = run.folder.join(name);
    std::fs::create_dir(&folder)?;
    std::fs::write(folder.join("config.yml"), config.to_string())?;
    command.args([format!("--config.file={}/config.yml", folder.display()), format!("--web.listen-address={address}")]);
    let mut process = Process::start(command, &folder.join("log"))?;
    process.until_ready(address, "/-/ready", run.patience).map(|()| process)
}

impl Routes {
    fn respond(&self, request: &Request) -> Result<Reply> {
        if let Some(i) = request.path.strip_prefix("/metrics/") {
            return Ok(Reply::text(200, &format!("{} {i}\n", Stream::Scraped.metric())));
        }
        match request.path.as_str() {
            "/api/v1/write" => return self.relay(request),
            "/api/v2/alerts" => self.recorder.lock().notifications.extend(parse_notifications(&request.body)?),
            "/webhook" => self.record_pages(&serde_json::from_slice(&request.body)?)?,
            _ => return Ok(Reply::text(404, "not found")),
        }
        Ok(Reply::text(200, ""))
    }

    fn relay(&self, request: &Request) -> Result<Reply> {
        if self.is_receiver_away.load(Ordering::SeqCst) {
            return Ok(Reply::text(503, "the receiver is away"));
        }
        let mut samples = Vec::new();
        for series in write::decode(&request.body)? {
            let label = |name| series.labels.iter().find(|label| label.0 == name).map_or("", |label| &label.1);
            samples.extend(
                series.samples.iter().filter_map(|one| SampleId::from_labels(label("__name__"), label("i"), one.0)),
            );
        }
        let mut prometheus = self.prometheus.lock().unwrap_or_else(PoisonError::into_inner);
        let reply = request.relay(&mut prometheus)?;
        let mut history = self.recorder.lock();
        let is_version_2 = request.is_remote_write_2();
        if is_version_2 && reply.status / 100 == 2 && reply.headers.is_empty() {
            history.receiver_lacks_version_2 = true;
        } else {
            history.forwarded.push(Forwarded { samples, status: reply.status, is_version_2, received_ms: now_ms() });
        }
        Ok(reply)
    }

    fn record_pages(&self, message: &Value) -> Result<()> {
        for alert in message["alerts"].as_array().context("no list of alerts")? {
            let (name, labels) = name_and_labels(alert);
            let is_resolved = alert["status"] == "resolved";
            self.recorder.lock().pages.push(Page { name, labels, is_resolved, received_ms: now_ms() });
        }
        Ok(())
    }
}

/// The alerts of a request to an Alertmanager that has just arrived.
pub(crate) fn parse_notifications(body: &[u8]) -> Result<Vec<Notification>> {
    let parse = |alert: &Value| {
        let time = |name: &str| alert[name].as_str().and_then(parse_time).with_context(|| format!("{alert}"));
        let (name, labels) = name_and_labels(alert);
        Ok(Notification { name, labels, starts_ms: time("startsAt")?, ends_ms: time("endsAt")?, received_ms: now_ms() })
    };
    serde_json::from_slice::<Vec<Value>>(body).context("no list of alerts")?.iter().map(parse).collect()
}

fn name_and_labels(alert: &Value) -> (String, String) {
    (alert["labels"]["alertname"].as_str().unwrap_or_default().to_owned(), alert["labels"].to_string())
}

/// Milliseconds since 1970 of `2026-01-31T23:59:59.5Z`. Source: Howard Hinnant, "chrono-Compatible Low-Level Date
/// Algorithms", `days_from_civil`.
fn parse_time(text: &str) -> Option<i64> {
    let parts: Vec<&str> = text.strip_suffix('Z')?.split(['-', 'T', ':']).collect();
    let [year, month, day, hour, minute, second] = parts[..] else { return None };
    let number = |text: &str| text.parse::<i64>().ok();
    let year = number(year)? - i64::from(number(month)? <= 2);
    let month = (number(month)? + 9) % 12;
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + number(day)? - 719_469;
    let second_ms = (second.parse::<f64>().ok()? * 1000.0).round() as i64;
    Some(days * DAY_MS + (number(hour)? * 60 + number(minute)?) * 60_000 + second_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_alerts_are_parsed() {
        assert_eq!(parse_time("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(parse_time("2023-11-14T22:13:20.123Z"), Some(1_700_000_000_123));
        assert_eq!(parse_time("2024-02-29T00:00:00.5Z"), Some(1_709_164_800_500));
        assert_eq!(parse_time("2024-02-29"), None);
    }
}
