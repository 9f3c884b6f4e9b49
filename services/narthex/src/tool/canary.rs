//! `narthex tool canary`: the command line, the listener for metrics, and the output.

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axum::Router;
use axum::routing::get;
use canary::{Canary, CanaryVerdict, Options};
use clap::Args;
use httpclient::HeaderMap;
use model::DurationMs;
use sample_transfer::Endpoint;

use super::connection::ConnectionFlags;
use crate::flags::{duration, model_duration};
use crate::startup::{self, CloseListeners, RunningProcess};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Args, Debug, Clone)]
pub(super) struct CanaryFlags {
    /// The server. May be repeated for the nodes of one cluster: reads rotate over them, and writes fail over.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    urls: Vec<String>,
    /// Full remote write URL. Default: /api/v1/write under --url.
    #[arg(long = "write-url", value_name = "URL")]
    write_url: Option<String>,
    /// How long to write samples. By default until SIGINT or SIGTERM.
    #[arg(long = "duration", value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
    /// How long an acknowledged sample may be missing from complete query results. Use 0s for Narthex.
    #[arg(long = "grace", value_name = "DURATION", default_value = "1m", value_parser = model_duration)]
    grace: DurationMs,
    /// Request timeout.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    timeout: Duration,
    /// Exit with 4 if writes or complete query results were unavailable for longer than this at a time. Without
    /// failures, the canary measures about 1s.
    #[arg(long = "max-downtime", value_name = "DURATION", value_parser = duration)]
    downtime_max: Option<Duration>,
    /// Address to serve /metrics on.
    #[arg(long = "web.listen-address", value_name = "HOST:PORT")]
    listen_address: Option<String>,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl CanaryFlags {
    pub(super) fn run(&self) -> anyhow::Result<ExitCode> {
        ensure!(!self.timeout.is_zero(), "--timeout must be more than 0s");
        startup::block_on(async {
            let canary = Arc::new(self.connect()?);
            let mut process = RunningProcess::new(None, CloseListeners::First);
            if let Some(address) = &self.listen_address {
                let listener = server::Server::bind(address, None, server::Limits::default()).await;
                let canary = canary.clone();
                let page = move |headers: HeaderMap| {
                    std::future::ready(server::metrics_page(&canary.verdict().metrics(), &headers))
                };
                process
                    .serve(listener.context("use --web.listen-address")?, Router::new().route("/metrics", get(page)));
            }
            writeln!(io::stderr(), "writing {}", canary.selector())?;
            let until_end = async {
                tokio::select! {
                    // Cancel-safe because all only wait or print.
                    () = tokio::time::sleep(self.duration.unwrap_or(Duration::MAX)) => Ok(()),
                    signalled = startup::stop_signal() => signalled,
                    failed = print_progress(&canary) => failed,
                }
            };
            canary.run_during(until_end).await?;
            writeln!(io::stderr(), "reading the samples once more")?;
            let verdict = tokio::select! {
                // Cancel-safe because the process ends.
                verdict = canary.finish() => verdict,
                _ = startup::stop_signal() => canary.verdict(),
                Err(error) = print_progress(&canary) => return Err(error),
            };
            writeln!(io::stdout(), "{verdict}")?;
            Ok(verdict.exit_code().into())
        })
    }

    fn connect(&self) -> anyhow::Result<Canary> {
        let client = self.connection.client_without_redirects().context("load the HTTP configuration")?;
        let headers = HeaderMap::from_iter(self.connection.tenant_headers()?);
        let options =
            Options { client, headers, grace: self.grace, timeout: self.timeout, downtime_max: self.downtime_max };
        let canary = Canary::new(options);
        let endpoint = |url: &str, path| Endpoint::new(url, path).with_query("");
        let server = |url: &String| canary::ServerUrls {
            write_url: self
                .write_url
                .as_ref()
                .map_or_else(|| endpoint(url, "/api/v1/write"), |whole| endpoint(whole, "")),
            query_url: endpoint(url, "/api/v1/query"),
        };
        canary.set_servers(self.urls.iter().map(server).collect());
        Ok(canary)
    }
}

/// Prints the counts every minute, and when a problem begins or ends.
async fn print_progress(canary: &Canary) -> anyhow::Result<()> {
    let mut printed_at = Instant::now();
    let mut printed_problems = 0;
    loop {
        let CanaryVerdict { counts, example, writes, reads, unreachable, .. } = canary.verdict();
        let problems = Vec::from_iter([example, writes.error, reads.error].into_iter().flatten().chain(unreachable));
        if problems.len() != printed_problems || printed_at.elapsed() >= PROGRESS_INTERVAL {
            printed_at = Instant::now();
            printed_problems = problems.len();
            writeln!(io::stderr(), "{}", [vec![counts.to_string()], problems].concat().join("\n  "))?;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
