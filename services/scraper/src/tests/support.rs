//! Fake servers to scrape, a fake replica that records batches, and functions that wait for a condition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batch::{Batch, SectionColumn};
use config::{Config, Defaults, ScrapeFeatures};
use model::{Labels, Metadata, SampleValue, SeriesId, TenantId, is_stale};
use parking_lot::Mutex;
use process::Process;
use replication::replica::PushReply;
use tenants::Tenants;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use writer::Writer;
use writer::testing::{ACCEPTED, replying};

use crate::{Limits, PoolSnapshot, ProcessSettings, Scraper};

/// Timeout for conditions that must become true.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    /// Path and query, or the complete URL if the client sends requests to a proxy.
    pub(super) target: String,
    /// Names are in lower case.
    pub(super) headers: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) status: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
    pub(super) hangs: bool,
}

impl Reply {
    pub(super) fn text(body: impl Into<String>) -> Reply {
        Reply::with_body("text/plain; version=0.0.4", body)
    }

    pub(super) fn with_body(content_type: &str, body: impl Into<String>) -> Reply {
        Reply::bytes(content_type, body.into().into_bytes())
    }

    pub(super) fn bytes(content_type: &str, body: Vec<u8>) -> Reply {
        let headers = vec![("Content-Type".to_owned(), content_type.to_owned())];
        Reply { status: "200 OK".to_owned(), headers, body, hangs: false }
    }

    pub(super) fn status(status: &str) -> Reply {
        Reply { status: status.to_owned(), headers: Vec::new(), body: Vec::new(), hangs: false }
    }

    pub(super) fn hang() -> Reply {
        Reply { hangs: true, ..Reply::status("200 OK") }
    }

    pub(super) fn with(mut self, name: &str, value: &str) -> Reply {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}

type Handler = Box<dyn Fn(&Request) -> Reply + Send + Sync>;

/// An HTTP server whose replies come from a handler. Dropping it stops it.
pub(super) struct TestServer {
    pub(super) address: String,
    pub(super) hits: Arc<AtomicU64>,
    accepting: JoinHandle<()>,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl TestServer {
    pub(super) async fn start(handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> TestServer {
        TestServer::serve(None, Box::new(handler)).await
    }

    pub(super) async fn start_tls(
        acceptor: TlsAcceptor,
        handler: impl Fn(&Request) -> Reply + Send + Sync + 'static,
    ) -> TestServer {
        TestServer::serve(Some(acceptor), Box::new(handler)).await
    }

    async fn serve(tls: Option<TlsAcceptor>, handler: Handler) -> TestServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let hits = Arc::new(AtomicU64::new(0));
        let shared: Arc<(Handler, Arc<AtomicU64>)> = Arc::new((handler, hits.clone()));
        let accepting = tokio::spawn(async move {
            // Dropping this task closes all connections.
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let Ok((stream, _)) = listener.accept().await else { return };
                while connections.try_join_next().is_some() {}
                connections.spawn(connection(stream, tls.clone(), shared.clone()));
            }
        });
        TestServer { address, hits, accepting }
    }

    pub(super) fn hits(&self) -> u64 {
        self.hits.load(Ordering::SeqCst)
    }
}

async fn connection(stream: TcpStream, tls: Option<TlsAcceptor>, shared: Arc<(Handler, Arc<AtomicU64>)>) {
    stream.set_nodelay(true).unwrap();
    match tls {
        None => requests(stream, shared).await,
        Some(tls) => {
            if let Ok(stream) = tls.accept(stream).await {
                requests(stream, shared).await;
            }
        }
    }
}

async fn requests(mut stream: impl AsyncRead + AsyncWrite + Unpin, shared: Arc<(Handler, Arc<AtomicU64>)>) {
    let mut buffer = Vec::new();
    loop {
        let end = loop {
            if let Some(at) = buffer.windows(4).position(|w| w == b"\r\n\r\n") {
                break at + 4;
            }
            match stream.read_buf(&mut buffer).await {
                Ok(n) if n > 0 => {}
                _ => return,
            }
        };
        let head = String::from_utf8(buffer.drain(..end).collect()).unwrap();
        let mut lines = head.lines();
        let target = lines.next().unwrap().split(' ').nth(1).unwrap().to_owned();
        let headers = lines
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let reply = (shared.0)(&Request { target, headers });
        shared.1.fetch_add(1, Ordering::SeqCst);
        if reply.hangs {
            return std::future::pending().await;
        }
        let mut out = format!("HTTP/1.1 {}\r\nContent-Length: {}\r\n", reply.status, reply.body.len());
        for (name, value) in reply.headers {
            out += &format!("{name}: {value}\r\n");
        }
        let mut out = (out + "\r\n").into_bytes();
        out.extend_from_slice(&reply.body);
        if stream.write_all(&out).await.is_err() {
            return;
        }
    }
}

/// Everything that was written to a replica.
#[derive(Default)]
pub(super) struct ReplicaState {
    pub(super) labels: BTreeMap<SeriesId, Labels>,
    pub(super) samples: Vec<(Labels, i64, f64)>,
    pub(super) histograms: Vec<(Labels, i64, SampleValue)>,
    pub(super) exemplars: Vec<(Labels, i64, f64, Labels)>,
    pub(super) metadata: Vec<(String, Metadata)>,
    pub(super) definitions: usize,
    pub(super) batches: usize,
    /// For each accepted batch with samples: the number of samples by `instance` and time.
    pub(super) by_batch: Vec<BTreeMap<(String, i64), usize>>,
    /// The tenant of the batch of each of `samples`.
    pub(super) tenants: Vec<TenantId>,
    /// If set, every batch gets this reply and is not stored.
    pub(super) fixed_reply: Option<PushReply>,
}

#[derive(Clone, Default)]
pub(super) struct FakeReplica(pub(super) Arc<Mutex<ReplicaState>>);

impl ReplicaState {
    fn take(&mut self, batch: &Batch) -> PushReply {
        if let Some(fixed_reply) = &self.fixed_reply {
            return fixed_reply.clone();
        }
        self.batches += 1;
        let columns = || batch.sections().flat_map(|s| s.columns());
        for column in columns() {
            if let SectionColumn::Definitions(definitions) = column {
                for d in definitions {
                    self.definitions += 1;
                    self.labels.insert(d.id, d.labels.to_labels());
                }
            }
        }
        let mut unknown = Vec::new();
        let mut samples = Vec::new();
        let mut histograms = Vec::new();
        for column in columns() {
            match column {
                SectionColumn::Definitions(_) => {}
                SectionColumn::Floats(f) => f.for_each_run(|id, run| match self.labels.get(&id) {
                    Some(labels) => samples.extend(run.map(|(t, v)| (labels.clone(), t, v))),
                    None => unknown.push(id),
                }),
                SectionColumn::Histograms(all) => {
                    for h in all {
                        match self.labels.get(&h.id) {
                            Some(labels) => histograms.push((labels.clone(), h.timestamp, h.value)),
                            None => unknown.push(h.id),
                        }
                    }
                }
                SectionColumn::Exemplars(all) => {
                    for e in all {
                        let labels = self.labels.get(&e.id).cloned().unwrap_or_default();
                        self.exemplars.push((labels, e.timestamp, e.value, e.labels.to_labels()));
                    }
                }
                SectionColumn::Metadata(all) => self.metadata.extend(all.map(|m| (m.name, m.metadata))),
            }
        }
        if !unknown.is_empty() {
            return PushReply::Need(unknown);
        }
        let mut counts = BTreeMap::new();
        for (labels, t, _) in &samples {
            *counts.entry((labels.get("instance").unwrap_or("").to_owned(), *t)).or_default() += 1;
        }
        if !counts.is_empty() {
            self.by_batch.push(counts);
        }
        self.tenants.extend(samples.iter().map(|_| batch.tenant().clone()));
        self.samples.extend(samples);
        self.histograms.extend(histograms);
        ACCEPTED
    }
}

impl FakeReplica {
    /// Deletes all data, including definitions.
    pub(super) fn forget(&self) {
        let mut held = self.0.lock();
        held.labels.clear();
        held.samples.clear();
        held.tenants.clear();
        held.histograms.clear();
    }

    /// Samples of the series with these labels (`__name__` and others), in the order in which they were written. A
    /// staleness marker is `None`.
    pub(super) fn series(&self, wanted: &[(&str, &str)]) -> Vec<(i64, Option<f64>)> {
        let held = self.0.lock();
        let has = |labels: &Labels| wanted.iter().all(|(name, value)| labels.get(name).unwrap_or("") == *value);
        let samples = held.samples.iter().filter(|(labels, ..)| has(labels));
        samples.map(|(_, t, v)| (*t, (!is_stale(*v)).then_some(*v))).collect()
    }

    pub(super) fn values(&self, wanted: &[(&str, &str)]) -> Vec<Option<f64>> {
        self.series(wanted).into_iter().map(|(_, v)| v).collect()
    }

    /// The last value of the only series with this metric name: `None` without samples, NaN for a staleness marker.
    pub(super) fn last(&self, name: &str) -> Option<f64> {
        self.values(&[("__name__", name)]).last().map(|v| v.unwrap_or(f64::NAN))
    }

    /// The histograms of the series with this name, in the order in which they were written.
    pub(super) fn histograms(&self, name: &str) -> Vec<(i64, SampleValue)> {
        let held = self.0.lock();
        let all = held.histograms.iter().filter(|(labels, ..)| labels.metric_name() == Some(name));
        all.map(|(_, t, value)| (*t, value.clone())).collect()
    }

    /// All label sets, except those of the report series.
    pub(super) fn exposed(&self) -> Vec<String> {
        let held = self.0.lock();
        let is_report =
            |labels: &Labels| labels.metric_name().is_some_and(|name| name == "up" || name.starts_with("scrape_"));
        let mut all: Vec<String> =
            held.samples.iter().filter(|s| !is_report(&s.0)).map(|(labels, ..)| labels.to_string()).collect();
        all.extend(held.histograms.iter().map(|(labels, ..)| labels.to_string()));
        all.sort();
        all.dedup();
        all
    }
}

/// A scraper and the fake replica that it writes to.
pub(super) struct ScraperFixture {
    pub(super) replica: FakeReplica,
    pub(super) scraper: Scraper,
    pub(super) process: Process,
    pub(super) tenants: Tenants,
}

pub(super) fn parse(yaml: &str) -> Config {
    parse_with(yaml, ScrapeFeatures::default())
}

pub(super) fn parse_with(yaml: &str, scrape_features: ScrapeFeatures) -> Config {
    let defaults = Defaults { scrape_features, ..Defaults::default() };
    config::parse(yaml, "/", &defaults, &|_| None).unwrap_or_else(|e| panic!("{e}\n{yaml}"))
}

impl ScraperFixture {
    pub(super) fn idle() -> ScraperFixture {
        let limits = Limits { threads: 1, ..Limits::default() };
        ScraperFixture::with(|writer, process_settings, metrics| {
            Scraper::new(writer, process_settings, limits, metrics, cluster::ClusterId(0)).unwrap()
        })
    }

    /// Uses a scraper that the test creates.
    pub(super) fn with(make: impl FnOnce(Arc<Writer>, ProcessSettings, &Process) -> Scraper) -> ScraperFixture {
        let replica = FakeReplica::default();
        let shared = replica.clone();
        let writer = Arc::new(replying(move |batch| shared.0.lock().take(batch), writer::Limits::default()));
        let discovery =
            discovery::Dependencies { user_agent: "Narthex/test".to_owned(), ..discovery::Dependencies::default() };
        let tenants = Tenants::default();
        let process_settings = ProcessSettings { tenants: tenants.clone(), discovery };
        let process = Process::default();
        ScraperFixture { replica, scraper: make(writer, process_settings, &process), process, tenants }
    }

    pub(super) async fn start(yaml: &str) -> ScraperFixture {
        let fixture = ScraperFixture::idle();
        fixture.apply(yaml).await;
        fixture
    }

    pub(super) async fn apply(&self, yaml: &str) {
        self.scraper.apply_config(&parse(yaml)).await.unwrap();
    }

    pub(super) fn metric(&self, name: &str) -> usize {
        let text = self.process.metrics.encode();
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap().parse().unwrap()
    }

    pub(super) fn pool(&self) -> PoolSnapshot {
        let mut pools = self.scraper.snapshot(&[TenantId::anonymous()]);
        assert_eq!(pools.len(), 1);
        pools.remove(0)
    }

    /// Waits until a scrape of the only target fails, and returns its error.
    pub(super) async fn failure(&self) -> String {
        // On a busy machine, any scrape may miss a timeout of 100 ms.
        self.first_error(|error| !error.is_empty() && !error.ends_with("context deadline exceeded")).await
    }

    pub(super) async fn first_error(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let found = std::sync::OnceLock::new();
        until("a failed scrape", || {
            let mut errors = self.pool().active.into_iter().map(|target| target.last_error);
            errors.find(|error| is_wanted(error)).is_some_and(|error| found.set(error).is_ok())
        })
        .await;
        found.into_inner().unwrap()
    }

    pub(super) async fn until_up(&self) {
        until("a target that is up", || self.replica.last("up") == Some(1.0)).await;
    }
}

/// The configuration of a job `j` with an interval of 100 ms, static targets, and further `lines`, which must be
/// indented by four spaces.
pub(super) fn job(lines: &str, targets: &[&str]) -> String {
    format!(
        "scrape_configs:\n  - job_name: j\n    scrape_interval: 100ms\n    scrape_timeout: 100ms\n{lines}    static_configs:\n      - targets: {targets:?}\n"
    )
}
