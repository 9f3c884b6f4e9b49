//! Performs random runs, and prints a verdict for each seed.
//!
//! Exit status: 0 if all runs keep all promises, otherwise 1.
#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use benches::machine;
use chaos::random::history::History;
use chaos::random::schedule::{self, Kind};
use chaos::random::{Binaries, Run, check};
use chaos::seeds;
use clap::Parser;
use rig::process::built_binary;

/// The verdict shows this many violations of each promise; `verdict.txt` has all.
const SHOWN_MAX: usize = 2;

/// Injects random faults into a cluster with every feature switched on, and checks every promise.
#[derive(Parser)]
#[command(name = "chaos-random", version)]
struct Arguments {
    /// A seed, or a range such as 1-20.
    #[arg(long, default_value = "1", value_parser = seeds::parse)]
    seeds: RangeInclusive<u64>,
    /// Runs at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Rounds of faults in each run. Twelve have each main fault once, or sixteen with --links.
    #[arg(long, default_value_t = 12, default_value_if("links", "true", "16"))]
    rounds: usize,
    /// Only these kinds of faults, comma separated.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Kind>,
    /// Also cuts single links between nodes, and to the bucket.
    #[arg(long)]
    links: bool,
    /// Also makes disks hang, and slows disks, links and the bucket: four more main faults. Needs `cc`.
    #[arg(long)]
    slow: bool,
    /// Also changes the homes of tenants. With separate roles, the cluster begins with three groups.
    #[arg(long, conflicts_with = "earlier")]
    homes: bool,
    /// Runs this many nodes with all roles, in the place of separate roles: 3, 6, 9…
    #[arg(long, value_name = "N", value_parser = parse_node_count)]
    equal_nodes: Option<usize>,
    /// The program under test; otherwise `narthex` beside this program.
    #[arg(long)]
    program: Option<PathBuf>,
    /// An earlier `narthex`, which every second node runs until the middle of the run. Then these nodes are upgraded.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
    /// Folder for data and logs. Each seed has a folder in it, which is emptied first, and kept if the run fails.
    #[arg(long)]
    work: Option<PathBuf>,
    /// Keeps the folders of runs that pass, too.
    #[arg(long)]
    keep: bool,
    /// How long the cluster may take for anything that a run waits for.
    #[arg(long, default_value_t = 180)]
    patience_s: u64,
    /// Runs nothing, and checks the `history.json` of an earlier run.
    #[arg(long)]
    check: Option<PathBuf>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(file) = &arguments.check {
        let bytes = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
        let violations = describe_violations(&serde_json::from_slice(&bytes)?, usize::MAX);
        print!("{violations}");
        return Ok(if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    let binary = arguments.program.clone().map_or_else(|| built_binary("narthex"), Ok)?;
    let binaries = Binaries::find(&binary, arguments.earlier.as_deref())?;
    let work = match &arguments.work {
        Some(work) => std::path::absolute(work)?,
        None => machine::cache_folder()?.join("narthex-chaos"),
    };
    Ok(seeds::run(arguments.seeds.clone(), arguments.jobs, |seed| run_seed(&arguments, &binaries, &work, seed)))
}

/// Prints the verdict, and returns whether the run has passed.
fn run_seed(arguments: &Arguments, binaries: &Binaries, work: &Path, seed: u64) -> Result<bool> {
    let folder = seeds::empty_folder(work, seed)?;
    let of_slowness: &[Kind] = if arguments.slow { &schedule::OF_SLOWNESS } else { &[] };
    let of_links: &[Kind] = if arguments.links { &schedule::OF_LINKS } else { &[] };
    let rounds = schedule::rounds(seed, arguments.rounds, &arguments.faults, &[of_links, of_slowness].concat());
    let equal_nodes = arguments.equal_nodes;
    let rounds = if equal_nodes.is_some() { schedule::for_equal_nodes(rounds) } else { rounds };
    let began = Instant::now();
    let patience = Duration::from_secs(arguments.patience_s);
    let (history, result) = Run {
        seed,
        rounds,
        equal_nodes,
        has_homes: arguments.homes,
        binaries: binaries.clone(),
        folder: folder.clone(),
        patience,
    }
    .perform();

    let stuck = result.err().map(|error| format!("  the run ended early: {error:#}\n")).unwrap_or_default();
    let problems = stuck.clone() + &describe_violations(&history, SHOWN_MAX);
    let summary = format!("{} s, {}", began.elapsed().as_secs(), summarize(&history));
    if problems.is_empty() {
        println!("seed {seed}: passed; {summary}");
    } else {
        println!("seed {seed}: FAILED; {summary}\n{problems}  logs: {}", folder.display());
    }
    if problems.is_empty() && !arguments.keep {
        std::fs::remove_dir_all(&folder).with_context(|| format!("delete {}", folder.display()))?;
    } else {
        std::fs::write(folder.join("verdict.txt"), stuck + &describe_violations(&history, usize::MAX))?;
        std::fs::write(folder.join("history.json"), serde_json::to_vec(&history)?)?;
    }
    Ok(problems.is_empty())
}

fn summarize(history: &History) -> String {
    let warned = history.reads.iter().filter(|read| !read.warnings.is_empty()).count();
    format!(
        "{} faults, {} samples, {} answers ({warned} warned), {} refreshes, {} deletions, {} notifications, \
         {} samples of named tenants, {} owners of the pair, {} refreshes from skeletons, {} reads of Parquet, \
         {} changes of homes, {} switches of the format, {} samples kept by their series' retention; {}",
        history.faults.len(),
        history.acknowledged(i64::MAX).count(),
        history.reads.len(),
        history.refreshes.len(),
        history.deletions.len(),
        history.notifications.len(),
        history.tenants.values().map(|tenant| tenant.acknowledged(i64::MAX).count()).sum::<usize>(),
        history.pair.owners.len(),
        history.refreshes.iter().filter(|refresh| refresh.has_skeletons).count(),
        history.parquet_reads,
        history.home_changes,
        history.format_switches,
        history.kept_by_series(),
        check::sending::summarize(history),
    )
}

/// A line for each violation, and at most `shown_max` for a promise.
fn describe_violations(history: &History, shown_max: usize) -> String {
    let mut text = String::new();
    for (promise, check) in check::CHECKERS {
        let violations = check(history);
        for (index, violation) in violations.iter().take(shown_max).enumerate() {
            writeln!(text, "  {promise} ({} of {}): {}", index + 1, violations.len(), violation.text)
                .expect("a string");
        }
    }
    text
}

fn parse_node_count(text: &str) -> Result<usize> {
    let count: usize = text.parse()?;
    ensure!(count > 0 && count.is_multiple_of(3), "three nodes make a group: give 3, 6, 9…");
    Ok(count)
}
