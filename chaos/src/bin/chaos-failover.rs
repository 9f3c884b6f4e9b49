//! Runs failover scenarios, and prints a verdict for each seed.
//!
//! Exit status: 0 if the cluster has monitored like an undisturbed process in every run, otherwise 1.
#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use benches::machine;
use chaos::failover::{Fault, Layout, Scenario};
use chaos::seeds;
use clap::Parser;

/// Breaks nodes, links, disks and clocks, and compares scrapes, recorded series and notifications with those of an
/// undisturbed process.
#[derive(Parser)]
#[command(name = "chaos-failover", version)]
struct Arguments {
    /// A seed, or a range such as 1-6.
    #[arg(long, default_value = "1", value_parser = seeds::parse)]
    seeds: RangeInclusive<u64>,
    /// Runs at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Replaces the layout of the seed.
    #[arg(long)]
    layout: Option<Layout>,
    /// Performs only the faults of these kinds.
    #[arg(long, value_delimiter = ',')]
    faults: Option<Vec<Fault>>,
    /// Leaves out the routed team, which releases before 0.10 do not support.
    #[arg(long)]
    no_team: bool,
    /// The binary under test; otherwise `NARTHEX_BIN`, or `narthex` beside this program.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Folder for data and logs. Each seed has a folder in it, which is emptied first, and kept if the run fails.
    #[arg(long)]
    work: Option<PathBuf>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let binary = std::path::absolute(arguments.program.clone().map_or_else(rig::process::binary, Ok)?)?;
    let work = match &arguments.work {
        Some(work) => std::path::absolute(work)?,
        None => machine::cache_folder()?.join("narthex-failover"),
    };
    Ok(seeds::run(arguments.seeds.clone(), arguments.jobs, |seed| run_seed(&arguments, &binary, &work, seed)))
}

/// Prints the verdict, and returns whether the run has passed.
fn run_seed(arguments: &Arguments, binary: &Path, work: &Path, seed: u64) -> Result<bool> {
    let folder = seeds::empty_folder(work, seed)?;
    let mut scenario = Scenario::from_seed(seed);
    scenario.layout = arguments.layout.unwrap_or(scenario.layout);
    scenario.has_team &= !arguments.no_team;
    scenario.steps.retain(|step| arguments.faults.as_ref().is_none_or(|faults| faults.contains(&step.fault)));
    let history = scenario.perform(binary, &folder).with_context(|| format!("logs: {}", folder.display()))?;
    let violations = history.violations();
    let verdict = if violations.is_empty() { "passed" } else { "FAILED" };
    println!("seed {seed}: {verdict}\n  {scenario:?}\n  {}", history.summary());
    if violations.is_empty() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("delete {}", folder.display()))?;
    } else {
        println!(
            "  {}\n  logs: {}; the faults began at {}",
            violations.join("\n  "),
            folder.display(),
            history.began_ms
        );
    }
    Ok(violations.is_empty())
}
