//! The processes of a site with Thanos. All run in one folder, and have the addresses of the guide, such as `store:10901`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::fake_server::{self, Page};
use e2e::narthex::{Setup, binary};
use e2e::process::{self, Process, Signal};
use e2e::{api, wait, write};
use harness::{Client, free_address, now_ms};

use super::dashboard::{self, BLOCK_S, Dashboard, HISTORY_S};

/// The Prometheus servers of the cluster `eu`.
pub(super) const PAIR: [&str; 2] = ["prometheus-0", "prometheus-1"];
pub(super) const SIDECARS: [&str; 2] = ["sidecar-0", "sidecar-1"];
/// That of the cluster `us`. It sends to a hashring without copies.
pub(super) const SENDER: &str = "prometheus-us";
pub(super) const RECEIVERS: [&str; 2] = ["receive-0", "receive-1"];
const BUCKET: &str = "--objstore.config-file=thanos-bucket.yml";

pub(super) struct Site {
    folder: PathBuf,
    thanos: PathBuf,
    prometheus: PathBuf,
    /// Those of loopback, by those of the guide.
    addresses: BTreeMap<String, String>,
    target: String,
    processes: BTreeMap<&'static str, (Process, Vec<String>)>,
}

impl Site {
    /// Starts all but Narthex. `None` if a binary is missing.
    pub(super) fn with_thanos(folder: &Path) -> Result<Option<(Site, Dashboard)>> {
        let Some(thanos) = harness::peer::named("NARTHEX_THANOS").map(PathBuf::from) else {
            harness::skip("Thanos (NARTHEX_THANOS)");
            return Ok(None);
        };
        let Some(prometheus) = Setup::prometheus_3(folder)?.map(|setup| setup.binary().to_owned()) else {
            return Ok(None);
        };
        let mut addresses = BTreeMap::new();
        let others = [SENDER, "store", "querier", "frontend", "compactor", "narthex"];
        for name in [&PAIR[..], &SIDECARS, &RECEIVERS, &others].concat() {
            for port in [9090, 10901, 19291, 19391] {
                addresses.insert(format!("{name}:{port}"), free_address()?);
            }
        }
        let content_type = "text/plain; version=0.0.4";
        let target =
            fake_server::start(move |_| Page { status: "200 OK", content_type, body: dashboard::page().into_bytes() })?;
        let mut site =
            Site { folder: folder.to_owned(), thanos, prometheus, addresses, target, processes: BTreeMap::new() };
        site.fill_bucket()?;
        let started_ms = site.start_scraping()?;
        for (sidecar, server) in SIDECARS.into_iter().zip(PAIR) {
            site.start_thanos(sidecar, &format!("sidecar --prometheus.url=http://{server}:9090 --tsdb.path={server}"))?;
        }
        site.start_thanos("store", &format!("store {BUCKET} --data-dir=store"))?;
        // Otherwise Thanos itself leaves out a failed endpoint without a warning.
        let endpoints = [&SIDECARS[..], &RECEIVERS, &["store"]].concat();
        let endpoints: String = endpoints.iter().map(|name| format!(" --endpoint-strict={name}:10901")).collect();
        let labels = "--query.replica-label=prometheus_replica --query.replica-label=receive_replica";
        site.start_thanos("querier", &format!("query --query.auto-downsampling {labels} {endpoints}"))?;
        site.start(
            "frontend",
            "query-frontend --http-address=frontend:9090 --query-frontend.downstream-url=http://querier:9090 \
             --query-frontend.vertical-shards=2 --query-range.max-retries-per-request=0",
        )?;
        Ok(Some((site, Dashboard { started_ms })))
    }

    /// Each source gets two old blocks. Both are downsampled, and only the second keeps its raw samples.
    fn fill_bucket(&self) -> Result<()> {
        let bucket = self.folder.join("bucket");
        self.write("thanos-bucket.yml", &format!("type: FILESYSTEM\nconfig: {{directory: {bucket:?}}}\n"))?;
        self.write("history.txt", &dashboard::history()?)?;
        let of_receiver = r#"--label=cluster="us" --label=receive_replica="0" --label=tenant_id="default-tenant""#;
        for (number, labels) in [labels_of(0), labels_of(1), of_receiver.to_owned()].iter().enumerate() {
            let create = "tool tsdb create-blocks-from openmetrics";
            self.run("narthex", &format!("{create} --max-block-duration={BLOCK_S}s history.txt old-{number}"))?;
            self.run("thanos", &format!("tools bucket upload-blocks {BUCKET} {labels} --path=old-{number}"))?;
        }
        let retention = format!("--retention.resolution-raw={}s", now_ms() / 1000 - HISTORY_S - BLOCK_S * 3 / 2);
        self.run(
            "thanos",
            &format!("compact {BUCKET} {retention} --consistency-delay=0s --http-address=compactor:9090"),
        )?;
        let mut expired_count = 0;
        for block in
            std::fs::read_dir(bucket)?.flatten().filter(|entry| entry.path().join("deletion-mark.json").exists())
        {
            std::fs::remove_dir_all(block.path())?;
            expired_count += 1;
        }
        ensure!(expired_count == 3, "{expired_count} blocks have expired");
        Ok(())
    }

    /// Starts receivers and Prometheus servers, and returns the end of the samples that they get first.
    fn start_scraping(&mut self) -> Result<i64> {
        self.write("ring.json", r#"[{"endpoints": ["receive-0:10901", "receive-1:10901"]}]"#)?;
        for (number, name) in RECEIVERS.into_iter().enumerate() {
            let flags = format!(
                "receive {BUCKET} --tsdb.path={name} --label=receive_replica=\"{number}\" --receive.hashrings-file=ring.json \
                 --receive.local-endpoint={name}:10901 --remote-write.address={name}:19291 --receive.capnproto-address={name}:19391"
            );
            self.start_thanos(name, &flags)?;
        }
        for name in PAIR.into_iter().chain([SENDER]) {
            self.write(&format!("{name}.yml"), "{}")?;
            let flags = format!(
                "--config.file={name}.yml --storage.tsdb.path={name} --web.listen-address={name}:9090 --web.enable-lifecycle \
                 --web.enable-admin-api --web.enable-remote-write-receiver --scrape.discovery-reload-interval=200ms"
            );
            self.start(name, &flags)?;
        }
        let now = now_ms();
        let labels = [("job", "j"), ("instance", &self.target), ("cluster", "us")];
        for (name, offset_ms) in PAIR.into_iter().zip([0, 400]) {
            write::push(&mut self.client(name), &dashboard::recent(&labels[..2], now - offset_ms))?;
            self.configure(name, "", &[])?;
        }
        let body = write::body(&dashboard::recent(&labels, now));
        let mut ring = Client::new(&self.resolved("receive-0:19291"), PATIENCE);
        wait::until_ok("the hashring takes samples", PATIENCE, || {
            ring.request("POST", "/api/v1/receive", &write::HEADERS, &body)?.success("write")
        })?;
        self.configure(SENDER, "remote_write:\n", &RECEIVERS[..1])?;
        Ok(now)
    }

    /// Reloads a Prometheus with this block `remote_write`, and with an entry for each of `receivers`.
    pub(super) fn configure(&self, name: &str, remote_write: &str, receivers: &[&str]) -> Result<()> {
        let labels = match PAIR.iter().position(|replica| *replica == name) {
            Some(number) => format!("cluster: eu, prometheus_replica: '{number}'"),
            None => "cluster: us".to_owned(),
        };
        let entries: String =
            receivers.iter().map(|name| format!("  - url: http://{name}:19291/api/v1/receive\n")).collect();
        let queue = "  - queue_config: {batch_send_deadline: 200ms, max_backoff: 500ms}\n    url:";
        let config = format!(
            "global: {{scrape_interval: 1s, external_labels: {{{labels}}}}}\n\
             scrape_configs: [{{job_name: j, static_configs: [{{targets: ['{}']}}]}}]\n{remote_write}{entries}",
            self.target
        );
        self.write(&format!("{name}.yml"), &config.replace("  - url:", queue))?;
        self.client(name).post_form("/-/reload", &[])?.success("reload").map(drop)
    }

    /// Uploads the samples of the pair, as its sidecars would after some hours.
    pub(super) fn upload_pair(&self) -> Result<()> {
        for (number, name) in PAIR.into_iter().enumerate() {
            let snapshot = api::data(&mut self.client(name), "/api/v1/admin/tsdb/snapshot", &[])?;
            let path = format!("{name}/snapshots/{}", snapshot["name"].as_str().context("no snapshot")?);
            self.run("thanos", &format!("tools bucket upload-blocks {BUCKET} {} --path={path}", labels_of(number)))?;
        }
        Ok(())
    }

    fn resolved(&self, text: &str) -> String {
        self.addresses.iter().fold(text.to_owned(), |text, (name, address)| text.replace(name, address))
    }

    pub(super) fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.folder.join(file), self.resolved(text))?)
    }

    pub(super) fn client(&self, name: &str) -> Client {
        Client::new(&self.resolved(&format!("{name}:9090")), PATIENCE)
    }

    fn command(&self, name: &str, flags: &str) -> Result<std::process::Command> {
        let mut command = match name {
            "narthex" => process::command(&binary()?),
            _ if name.starts_with("prometheus") => process::command(&self.prometheus),
            _ => process::command(&self.thanos),
        };
        command.args(self.resolved(flags).split_whitespace()).current_dir(&self.folder);
        Ok(command)
    }

    fn run(&self, name: &str, flags: &str) -> Result<()> {
        let output = self.command(name, flags)?.output()?;
        ensure!(output.status.success(), "{name} {flags}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    fn start_thanos(&mut self, name: &'static str, flags: &str) -> Result<()> {
        self.start(name, &format!("{flags} --http-address={name}:9090 --grpc-address={name}:10901"))
    }

    pub(super) fn start(&mut self, name: &'static str, flags: &str) -> Result<()> {
        self.spawn(name, flags)?;
        wait::until(name, PATIENCE, || Ok(self.is_ready(name)?.then_some(())))
    }

    fn spawn(&mut self, name: &'static str, flags: &str) -> Result<()> {
        let process = Process::start(self.command(name, flags)?, &self.folder.join(format!("{name}.log")))?;
        self.processes.insert(name, (process, flags.split_whitespace().map(str::to_owned).collect()));
        Ok(())
    }

    /// Starts a killed process again, without waiting for it.
    pub(super) fn launch(&mut self, name: &'static str) -> Result<()> {
        self.spawn(name, &self.processes[name].1.join(" "))
    }

    /// Starts a process again with other flags.
    pub(super) fn change(&mut self, name: &'static str, change: impl FnOnce(&mut Vec<String>)) -> Result<()> {
        let mut flags = self.processes[name].1.clone();
        change(&mut flags);
        self.stop(name)?;
        self.start(name, &flags.join(" "))
    }

    /// A Prometheus of the pair is ready when it scrapes, so that the other may be killed.
    pub(super) fn is_ready(&mut self, name: &str) -> Result<bool> {
        self.process(name)?.ensure_running()?;
        let mut client = self.client(name);
        let is_ready = client.get("/-/ready").is_ok_and(|response| response.status == 200);
        if !is_ready || !PAIR.contains(&name) || !self.processes.contains_key("frontend") {
            return Ok(is_ready);
        }
        Ok(api::get(&mut client, "/api/v1/targets")?["activeTargets"][0]["health"] == "up")
    }

    pub(super) fn running(&self) -> Vec<&'static str> {
        self.processes.keys().copied().collect()
    }

    pub(super) fn kill(&mut self, name: &str) -> Result<()> {
        self.process(name)?.kill()
    }

    pub(super) fn stop(&mut self, name: &str) -> Result<()> {
        self.process(name)?.signal(Signal::Term)?;
        self.process(name)?.exit(PATIENCE)?;
        self.processes.remove(name);
        Ok(())
    }

    fn process(&mut self, name: &str) -> Result<&mut Process> {
        self.processes.get_mut(name).map(|(process, _)| process).with_context(|| format!("{name} does not run"))
    }
}

/// The external labels of a server of the pair, as flags.
fn labels_of(replica: usize) -> String {
    format!(r#"--label=cluster="eu" --label=prometheus_replica="{replica}""#)
}
