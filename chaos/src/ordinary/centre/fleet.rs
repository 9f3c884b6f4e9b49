//! The Prometheus servers of the sites, their links, and a server that is their targets and all Alertmanagers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use e2e::narthex::{self, Setup};
use harness::now_ms;
use rig::process::Signal;
use serde_json::{Value, json};

use super::{Event, Kind, Recorder};
use crate::proxy::{Mode, TcpProxy};
use crate::random::config::replace;
use crate::random::surroundings::parse_notifications;
use crate::serve::{Reply, Request, Server};

/// The names of the servers. Up to a slash, a name is the label `cluster`.
pub(super) const STEADY: &str = "steady";
pub(super) const RETIRED: &str = "retired";
pub(super) const RENAMED: &str = "renamed";
pub(super) const PAIR: [&str; 2] = ["pair/0", "pair/1"];
const BATCHING: &str = "batching";
const SKEWED: &str = "skewed";
/// These are healthy, but lag by up to `LAG_MS`, which makes a site overdue. Their rules have windows that allow it.
pub(super) const LAGGING: [&str; 2] = [BATCHING, SKEWED];
pub(super) const LAG_MS: i64 = 40_000;

/// Of scrapes and evaluations.
pub(super) const INTERVAL_MS: i64 = 1000;
pub(super) const SEND_DEADLINE_MS: i64 = 200;
/// In each period, `fault` is 1 for `FAULT_MS`.
const PERIOD_MS: i64 = 12_000;
pub(super) const FAULT_MS: i64 = 4000;

pub(super) struct Fleet {
    folder: PathBuf,
    senders: BTreeMap<&'static str, Sender>,
    surroundings: Server,
}

struct Sender {
    prometheus: narthex::Server,
    link: TcpProxy,
}

struct Routes {
    recorder: Recorder,
    /// By path.
    scraped_ms: Mutex<BTreeMap<String, i64>>,
}

pub(super) fn site_of(server: &str) -> &str {
    server.split_once('/').map_or(server, |(site, _)| site)
}

impl Fleet {
    /// Starts no Prometheus.
    pub(super) fn new(folder: &Path, recorder: &Recorder) -> Result<Fleet> {
        let held = json!({"narthex_hold": "true"});
        let rules = json!([
            {"alert": "Errors", "expr": "rate(errors_total[10s]) > 0", "annotations": held},
            {"alert": "Fault", "expr": "fault == 1", "annotations": held},
            {"alert": "LongErrors", "expr": "rate(long_errors_total[2m]) > 0", "annotations": held},
            {"alert": "LongFault", "expr": "long_fault == 1", "annotations": held},
            // At the centre, these two have no site label.
            {"alert": "Total", "expr": "sum(rate(errors_total[10s])) > 0"},
            {"alert": "Gone", "expr": "absent_over_time(errors_total[20s])"},
        ]);
        replace(&folder.join("rules.yml"), &json!({"groups": [{"name": "sites", "rules": rules}]}))?;
        let routes = Routes { recorder: recorder.clone(), scraped_ms: Mutex::default() };
        let surroundings = Server::start(Arc::new(move |request: &Request| {
            Some(routes.respond(request).unwrap_or_else(|error| Reply::text(500, &format!("{error:#}"))))
        }))?;
        Ok(Fleet { folder: folder.to_owned(), senders: BTreeMap::new(), surroundings })
    }

    pub(super) fn config_of_centre(&self) -> String {
        self.alerting("/centre").to_string()
    }

    /// The servers write to the `receivers` in turn.
    pub(super) fn start(&mut self, receivers: [&str; 2]) -> Result<()> {
        for (name, receiver) in
            [STEADY, RETIRED, RENAMED].into_iter().chain(PAIR).chain(LAGGING).zip(receivers.iter().cycle())
        {
            let link = TcpProxy::start(receiver, Arc::default())?;
            let setup =
                Setup::prometheus(&self.folder.join(name))?.context("Prometheus is missing: run tools/peers.sh")?;
            let prometheus = setup.with_config(&self.config(name, &link)).start()?;
            self.senders.insert(name, Sender { prometheus, link });
        }
        Ok(())
    }

    pub(super) fn set_links(&self, servers: &[&str], mode: Mode) {
        for server in servers {
            self.senders[*server].link.set(mode);
        }
    }

    pub(super) fn retire(&mut self, server: &str) -> Result<()> {
        let sender = self.senders.remove(server).context("it is retired already")?;
        sender.prometheus.stop()
    }

    pub(super) fn rename(&self, server: &str) -> Result<()> {
        let Sender { prometheus, link } = &self.senders[server];
        let mut config: Value = serde_json::from_str(&self.config(server, link))?;
        config["global"]["external_labels"]["cluster"] = json!(format!("{server}-new"));
        replace(&prometheus.setup.config_file(), &config)?;
        prometheus.process.signal(Signal::Hup)
    }

    fn alerting(&self, prefix: &str) -> Value {
        let interval = format!("{INTERVAL_MS}ms");
        let targets = json!([{"targets": [self.surroundings.address()]}]);
        json!({
            "global": {"scrape_interval": interval, "evaluation_interval": interval},
            "rule_files": [self.folder.join("rules.yml")],
            "alerting": {"alertmanagers": [{"path_prefix": prefix, "static_configs": targets}]},
        })
    }

    fn config(&self, server: &str, link: &TcpProxy) -> String {
        let mut config = self.alerting("/site");
        config["global"]["external_labels"] = match server.split_once('/') {
            Some((site, replica)) => json!({"cluster": site, "__replica__": replica}),
            None => json!({"cluster": server}),
        };
        config["scrape_configs"] = json!([{
            "job_name": "shop",
            "metrics_path": format!("/metrics/{server}"),
            "static_configs": [{"targets": [self.surroundings.address()]}],
        }]);
        let deadline_ms = if server == BATCHING { LAG_MS } else { SEND_DEADLINE_MS };
        // They would mix with the series of the centre's alerts.
        let mut relabelling = vec![json!({"source_labels": ["__name__"], "regex": "ALERTS.*", "action": "drop"})];
        if server == SKEWED {
            // Go ignores libfaketime, so the target supplies all timestamps, including those of `up`.
            relabelling.extend([
                json!({"source_labels": ["__name__"], "regex": "up|scrape_.*", "action": "drop"}),
                json!({"source_labels": ["__name__"], "regex": "skewed_(up)", "target_label": "__name__"}),
            ]);
        }
        config["remote_write"] = json!([{
            "url": format!("http://{}/api/v1/write", link.address()),
            "queue_config": {"batch_send_deadline": format!("{deadline_ms}ms"), "max_backoff": "2s"},
            "write_relabel_configs": relabelling,
        }]);
        config.to_string()
    }
}

impl Routes {
    fn respond(&self, request: &Request) -> Result<Reply> {
        match request.path.as_str() {
            "/centre/api/v2/alerts" => self.recorder.lock().of_centre.extend(parse_notifications(&request.body)?),
            "/site/api/v2/alerts" => self.recorder.lock().of_sites.extend(parse_notifications(&request.body)?),
            path if path.starts_with("/metrics/") => return Ok(Reply::text(200, &self.page(path))),
            _ => return Ok(Reply::text(404, "not found")),
        }
        Ok(Reply::text(200, ""))
    }

    fn page(&self, path: &str) -> String {
        let at_ms = now_ms();
        let last_ms = self.scraped_ms.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned(), at_ms);
        if let Some(began_ms) = last_ms.filter(|last_ms| at_ms - last_ms > INTERVAL_MS * 5 / 2) {
            self.recorder.lock().events.push(Event { kind: Kind::Stall, began_ms, ended_ms: at_ms });
        }
        let long_fault = u8::from(!self.recorder.lock().events.iter().any(|event| event.kind == Kind::Recover));
        let skewed_ms = at_ms - LAG_MS;
        match path.trim_start_matches("/metrics/") {
            BATCHING => format!("long_errors_total {at_ms}\nlong_fault {long_fault}\n"),
            SKEWED => format!(
                "long_errors_total {at_ms} {skewed_ms}\nlong_fault {long_fault} {skewed_ms}\nskewed_up 1 {skewed_ms}\n"
            ),
            _ => format!("errors_total {at_ms}\nfault {}\n", u8::from(at_ms % PERIOD_MS < FAULT_MS)),
        }
    }
}
