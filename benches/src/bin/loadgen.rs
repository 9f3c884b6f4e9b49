//! The generator: sends samples by remote write, serves scrape bodies, and checks stored samples. It is a separate process, so
//! that its CPU is not counted. It prints one line of JSON.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::print_stdout, reason = "the answer of a command")]

use std::io::Read;
use std::net::TcpListener;
use std::process::ExitCode;

use anyhow::{Context, Result};
use benches::fleet::Fleet;
use benches::verify::{self, ScrapedWindow, Verdict, Written};
use benches::{exporter, writer};
use clap::{Args, Parser, Subcommand};

#[derive(Parser)]
#[command(about = "A seeded fleet of targets for benchmarks: sends, serves and checks its samples")]
struct Arguments {
    #[command(flatten)]
    fleet: FleetArguments,
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Args)]
struct FleetArguments {
    /// The seed of all series and values.
    #[arg(long, default_value_t = 1, global = true)]
    seed: u64,
    /// Targets, of 1,000 series each.
    #[arg(long, default_value_t = 200, global = true)]
    targets: usize,
    /// Share of the series that is replaced every hour.
    #[arg(long, default_value_t = 0.01, global = true, value_parser = benches::fleet::parse_churn)]
    churn: f64,
    /// Send perfectly regular timestamps. By default an eighth of the scrapes is 3 to 7 ms late.
    #[arg(long, global = true)]
    no_jitter: bool,
}

#[derive(Subcommand)]
enum Mode {
    /// Send samples by remote write.
    RemoteWrite {
        #[command(flatten)]
        history: History,
        /// Path of the receiver.
        #[arg(long, default_value = "/api/v1/write")]
        path: String,
        /// Samples per series in each request.
        #[arg(long, default_value_t = 1)]
        samples_per_request: usize,
        /// Number of connections. Each sends the samples of its own targets.
        #[arg(long, default_value_t = 4)]
        connections: usize,
        /// Series in each request.
        #[arg(long, default_value_t = 5_000)]
        series_per_request: usize,
        /// Samples per second over all connections. Default: as fast as possible.
        #[arg(long)]
        rate: Option<f64>,
    },
    /// Serve scrape bodies at /metrics/N and totals at /stats until the standard input ends.
    Serve {
        /// The address to listen on. Port 0: a free one.
        #[arg(long, default_value = "127.0.0.1:0")]
        listen: String,
    },
    /// Check the samples that remote-write sent with the same arguments.
    Verify {
        #[command(flatten)]
        history: History,
        /// Number of targets of which each sample is compared. For the others, counts and sums are.
        #[arg(long, default_value_t = 4)]
        raw_targets: usize,
    },
    /// Check the samples that were scraped from `serve`.
    VerifyScraped {
        /// host:port of the system.
        #[arg(long)]
        address: String,
        /// Number of targets to check.
        #[arg(long, default_value_t = 4)]
        check_targets: usize,
        /// The last seconds to check.
        #[arg(long)]
        window_s: i64,
        /// Seconds between two scrapes.
        #[arg(long, default_value_t = 5)]
        interval_s: i64,
    },
}

#[derive(Args)]
struct History {
    /// host:port of the system.
    #[arg(long)]
    address: String,
    /// Time of the first sample of each series in milliseconds, a multiple of 150,000.
    #[arg(long)]
    start_ms: i64,
    /// Samples per series.
    #[arg(long)]
    steps: u64,
    /// Milliseconds between two samples of a series.
    #[arg(long, default_value_t = 15_000)]
    step_ms: i64,
}

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    })
}

fn run(arguments: Arguments) -> Result<ExitCode> {
    let fleet = Fleet::new(arguments.fleet.seed, arguments.fleet.targets, arguments.fleet.churn);
    let fleet = if arguments.fleet.no_jitter { fleet.without_jitter() } else { fleet };
    match arguments.mode {
        Mode::RemoteWrite { history, path, samples_per_request, connections, series_per_request, rate } => {
            let History { address, start_ms, steps, step_ms } = history;
            let plan = writer::Plan {
                address,
                path,
                start_ms,
                step_ms,
                steps,
                samples_per_request,
                connections,
                series_per_request,
                rate,
            };
            println!("{}", serde_json::to_string(&writer::send(&fleet, &plan)?)?);
            Ok(ExitCode::SUCCESS)
        }
        Mode::Serve { listen } => serve(fleet, &listen),
        Mode::Verify { history, raw_targets } => {
            let History { address, start_ms, steps, step_ms } = history;
            report_verdict(&verify::written(&fleet, &Written { address, start_ms, step_ms, steps, raw_targets })?)
        }
        Mode::VerifyScraped { address, check_targets, window_s, interval_s } => {
            let window = ScrapedWindow {
                address,
                targets: check_targets,
                end_ms: harness::now_ms(),
                window_ms: window_s * 1000,
                interval_ms: interval_s * 1000,
            };
            report_verdict(&verify::scraped(&fleet, &window)?)
        }
    }
}

/// Serves in another thread. The main thread waits for the end of the standard input, so that the server ends with its parent.
fn serve(fleet: Fleet, listen: &str) -> Result<ExitCode> {
    let listener = TcpListener::bind(listen).with_context(|| format!("listen on {listen}"))?;
    println!("{}", serde_json::json!({ "address": listener.local_addr()?.to_string() }));
    std::thread::spawn(move || {
        if let Err(error) = exporter::serve(fleet, listener) {
            eprintln!("{error:#}");
            std::process::exit(1);
        }
    });
    std::io::stdin().read_to_end(&mut Vec::new()).context("wait for the end of the input")?;
    Ok(ExitCode::SUCCESS)
}

fn report_verdict(verdict: &Verdict) -> Result<ExitCode> {
    println!("{}", serde_json::to_string(verdict)?);
    Ok(if verdict.ensure_equal().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
