//! Writes numbered samples and stores each acknowledgement on disk. Afterwards it looks for the samples.
//!
//! Exit status: 0 if all is well, 1 if samples are lost, duplicated, altered or phantom, 2 if the check failed.
#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use canary::{PassSummary, WritePlan};
use chaos::{block_pass, load, reconcile};
use clap::{Args, Parser, Subcommand};
use harness::now_ms;

/// Writes numbered samples by remote write, and looks for them afterwards.
#[derive(Parser)]
#[command(name = "chaos-ledger", version)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write samples until a limit, or until FOLDER/stop exists.
    Write(Write),
    /// Query all samples, and compare.
    Reconcile(Reconcile),
    /// Read the blocks of a bucket, and compare: each acknowledged sample of closed ranges must be there once.
    Blocks(Blocks),
}

#[derive(Args)]
struct Write {
    /// Receiver of remote write, as http://HOST:PORT. Can be repeated.
    #[arg(long, required = true)]
    url: Vec<String>,
    /// Folder of the ledger. An existing ledger is continued.
    #[arg(long)]
    folder: PathBuf,
    /// Seed of everything random.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Label `run` of all series. Default: seed-SEED.
    #[arg(long)]
    run: Option<String>,
    /// Concurrent connections.
    #[arg(long, default_value_t = 4)]
    connections: u64,
    /// Series of each connection.
    #[arg(long, default_value_t = 50)]
    series: u64,
    /// Samples of each series in a request.
    #[arg(long, default_value_t = 1)]
    samples: u64,
    /// Age of the first samples, in seconds.
    #[arg(long, default_value_t = 1_200)]
    age_s: u64,
    /// Time between the samples of a series, in milliseconds.
    #[arg(long, default_value_t = 100)]
    step_ms: i64,
    /// Stop after this time, in seconds.
    #[arg(long, default_value_t = 60)]
    for_s: u64,
    /// Stop after this number of requests of each connection.
    #[arg(long, default_value_t = u64::MAX)]
    requests: u64,
    /// How long a failed request is repeated, in seconds.
    #[arg(long, default_value_t = 60)]
    retry_for_s: u64,
    /// Limit for a response, in milliseconds.
    #[arg(long, default_value_t = 10_000)]
    timeout_ms: u64,
    /// Wait between a response and the next request, in milliseconds.
    #[arg(long, default_value_t = 5)]
    pause_ms: u64,
}

#[derive(Args)]
struct Reconcile {
    /// System to query, as http://HOST:PORT.
    #[arg(long)]
    url: String,
    /// Folder of the ledger.
    #[arg(long)]
    folder: PathBuf,
}

#[derive(Args)]
struct Blocks {
    /// Folder of the ledger.
    #[arg(long)]
    folder: PathBuf,
    /// Folder of the bucket.
    #[arg(long)]
    bucket: PathBuf,
}

fn main() -> ExitCode {
    let result = match CommandLine::parse().command {
        Command::Write(arguments) => write(arguments),
        Command::Reconcile(arguments) => load::address_of(&arguments.url)
            .and_then(|address| reconcile::by_query(&arguments.folder, &address))
            .and_then(|summary| report(&summary)),
        Command::Blocks(arguments) => {
            block_pass::by_blocks(&arguments.folder, &arguments.bucket).and_then(|summary| report(&summary))
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("chaos-ledger: {error:#}");
        ExitCode::from(2)
    })
}

fn write(arguments: Write) -> Result<ExitCode> {
    let age_ms = i64::try_from(arguments.age_s * 1000).context("age")?;
    let plan = WritePlan {
        run: arguments.run.unwrap_or_else(|| format!("seed-{}", arguments.seed)),
        seed: arguments.seed,
        connections: arguments.connections,
        series: arguments.series,
        samples: arguments.samples,
        base_ms: now_ms() - age_ms,
        step_ms: arguments.step_ms,
    };
    let plan = load::create(&arguments.folder, &plan)?;
    let addresses = arguments.url.iter().map(|url| load::address_of(url)).collect::<Result<_>>()?;
    let options = load::Options {
        addresses,
        folder: arguments.folder,
        most: Duration::from_secs(arguments.for_s),
        requests_max: arguments.requests,
        retry_for: Duration::from_secs(arguments.retry_for_s),
        timeout: Duration::from_millis(arguments.timeout_ms),
        pause: Duration::from_millis(arguments.pause_ms),
    };
    let written = load::write(&plan, &options)?;
    println!(
        "{}: {} samples acknowledged, {} refused, {} given up; {} requests were sent more than once",
        plan.run, written.acked, written.rejected, written.given_up, written.retried
    );
    Ok(ExitCode::SUCCESS)
}

/// Prints examples, then the summary as one line of JSON.
fn report(summary: &PassSummary) -> Result<ExitCode> {
    for (class, example) in &summary.examples {
        println!("{class}: {example}");
    }
    println!("{}", serde_json::to_string(summary)?);
    Ok(if summary.is_violated() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
