//! Plays ordinary lives, and prints a verdict for each seed.
//!
//! Exit status: 0 if no event of any life has cost more than its allowance, otherwise 1.
#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use benches::machine;
use chaos::ordinary::check::{Verdict, evaluate};
use chaos::ordinary::events::{self, Kind};
use chaos::ordinary::history::History;
use chaos::ordinary::site::Layout;
use chaos::ordinary::{Run, centre};
use chaos::seeds;
use clap::{Parser, ValueEnum};

/// The verdict shows this many violations of each check; `--check` shows all.
const SHOWN_MAX: usize = 3;

/// Plays reloads, restarts and an upgrade to Narthex, and compares it with an undisturbed process.
#[derive(Parser)]
#[command(name = "chaos-ordinary", version)]
struct Arguments {
    /// A seed, or a range such as 1-8. Odd seeds upgrade from the last release in `NARTHEX_RELEASED`.
    #[arg(long, default_value = "2", value_parser = seeds::parse)]
    seeds: RangeInclusive<u64>,
    /// Runs at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    #[arg(long, default_value = "three")]
    layout: AnyLayout,
    /// These events in this order, comma separated, in the place of those of the seed.
    #[arg(long, value_delimiter = ',')]
    events: Vec<Kind>,
    /// The program under test; otherwise `NARTHEX_BIN`, or `narthex` beside this program.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Folder for data and logs. Each seed has a folder in it, which is emptied first, and kept if the run fails.
    #[arg(long)]
    work: Option<PathBuf>,
    /// Keeps the folders of runs that pass, too.
    #[arg(long)]
    keep: bool,
    /// Runs nothing, and checks the `history.json` of an earlier run.
    #[arg(long)]
    check: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AnyLayout {
    /// One process.
    One,
    /// Three equal nodes behind HAProxy.
    Three,
    /// Separate roles, to which Prometheus servers write. It has events of its own.
    Centre,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(file) = &arguments.check {
        let bytes = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
        let verdict = evaluate(&serde_json::from_slice(&bytes)?, usize::MAX);
        println!("{verdict}");
        return Ok(if verdict == Verdict::Passed { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    let binary = std::path::absolute(arguments.program.clone().map_or_else(rig::process::binary, Ok)?)?;
    let work = match &arguments.work {
        Some(work) => std::path::absolute(work)?,
        None => machine::cache_folder()?.join(format!("narthex-ordinary-{:?}", arguments.layout).to_lowercase()),
    };
    Ok(seeds::run(arguments.seeds.clone(), arguments.jobs, |seed| run_seed(&arguments, &binary, &work, seed)))
}

/// Prints the verdict, and returns whether the run has passed.
fn run_seed(arguments: &Arguments, binary: &Path, work: &Path, seed: u64) -> Result<bool> {
    let folder = seeds::empty_folder(work, seed)?;
    let outcome = match arguments.layout {
        AnyLayout::One => play(arguments, Layout::One, binary, &folder, seed),
        AnyLayout::Three => play(arguments, Layout::Three, binary, &folder, seed),
        AnyLayout::Centre => play_centre(arguments, binary, &folder, seed),
    };
    let Outcome { verdict, summary, history } = outcome.with_context(|| format!("logs: {}", folder.display()))?;
    println!("seed {seed}: {verdict}\n  {summary}");
    if verdict == Verdict::Passed && !arguments.keep {
        std::fs::remove_dir_all(&folder).with_context(|| format!("delete {}", folder.display()))?;
    } else {
        std::fs::write(folder.join("history.json"), history)?;
        println!("  logs: {}", folder.display());
    }
    Ok(verdict == Verdict::Passed)
}

struct Outcome {
    verdict: Verdict,
    summary: String,
    /// As JSON.
    history: Vec<u8>,
}

fn play(arguments: &Arguments, layout: Layout, binary: &Path, folder: &Path, seed: u64) -> Result<Outcome> {
    let steps = if arguments.events.is_empty() { events::life(seed) } else { events::steps(seed, &arguments.events) };
    let run = Run { layout, steps, binary: binary.to_owned(), folder: folder.to_owned() };
    let history = run.perform()?;
    let verdict = evaluate(&history, SHOWN_MAX);
    Ok(Outcome { verdict, summary: summarize(&run, &history), history: serde_json::to_vec(&history)? })
}

fn play_centre(arguments: &Arguments, binary: &Path, folder: &Path, seed: u64) -> Result<Outcome> {
    ensure!(arguments.events.is_empty(), "the layout centre takes no --events");
    let history = centre::perform(&centre::life(seed), binary, folder)?;
    let verdict = centre::check::evaluate(&history, SHOWN_MAX);
    Ok(Outcome { verdict, summary: centre::check::summarize(&history), history: serde_json::to_vec(&history)? })
}

fn summarize(run: &Run, history: &History) -> String {
    let count = |kind| history.events.iter().filter(|event| event.kind == kind).count();
    format!(
        "{:?} in {} s, {} samples, {} notifications, {} requests ({} failed), {} short and {} long stalls",
        Vec::from_iter(run.steps.iter().map(|step| step.kind)),
        (history.ended_ms - history.began_ms) / 1000,
        history.subject.stored.iter().map(|series| series.samples.len()).sum::<usize>(),
        history.subject.notifications.len(),
        history.requests,
        history.failed_requests.len(),
        count(Kind::Stall),
        count(Kind::LongStall),
    )
}
