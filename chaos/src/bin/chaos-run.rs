//! Runs scenarios one after the other, and prints a line for each step and a table of the results.
//!
//! Exit status: 0 if all scenarios have the expected result, otherwise 1.
#![expect(clippy::print_stdout, reason = "a program that reports")]

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use benches::machine;
use chaos::run;
use chaos::scenario::Scenario;
use chaos::table::{self, Row};
use clap::Parser;
use e2e::released::{self, Released};

/// Runs scenarios and prints a table of the results.
#[derive(Parser)]
#[command(name = "chaos-run", version)]
struct Arguments {
    /// Scenario files, or folders with them.
    #[arg(required = true)]
    scenarios: Vec<PathBuf>,
    /// Folder for data and logs. Each scenario has a folder in it, which is emptied first.
    #[arg(long)]
    work: Option<PathBuf>,
    /// Seed, instead of those of the files.
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let work = match arguments.work {
        Some(work) => work,
        None => machine::cache_folder()?.join("narthex-chaos"),
    };
    let ledger = rig::process::built_binary("chaos-ledger")?;
    let mut rows = Vec::new();
    for (file, released) in runs(&arguments.scenarios)? {
        let mut scenario = Scenario::load(&file)?;
        scenario.seed = arguments.seed.unwrap_or(scenario.seed);
        let mut name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(released) = &released {
            name = format!("{name}-{}", released.version);
        }
        let folder = work.join(&name);
        if folder.exists() {
            std::fs::remove_dir_all(&folder).with_context(|| format!("empty {}", folder.display()))?;
        }
        println!("== {name}: {}, seed {}", scenario.title, scenario.seed);
        if let Some(released) = released {
            std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
            scenario.released = Some(released.binary()?);
        }
        let row = match run::run(&scenario, &folder, &ledger, &mut |line| println!("{line}")) {
            Ok(row) => row,
            Err(error) => {
                println!("FAILED: {error:#}");
                let system = format!("({name})");
                let verdict = "UNKNOWN".to_string();
                Row { system, scenario: scenario.title.clone(), verdict, failed: true, ..Row::default() }
            }
        };
        println!("== {name}: {}; its logs are in {}\n", row.verdict, folder.display());
        rows.push(row);
    }
    println!("{}", machine::describe());
    println!("{}", table::render(&rows));
    Ok(if rows.iter().any(|row| row.failed) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// The file of each scenario. One that upgrades a cluster begins with the last release.
fn runs(paths: &[PathBuf]) -> Result<Vec<(PathBuf, Option<Released>)>> {
    let mut runs = Vec::new();
    for file in files(paths)? {
        if Scenario::load(&file)?.upgrades() {
            runs.extend(released::newest().map(|released| (file.clone(), Some(released))));
        } else {
            runs.push((file, None));
        }
    }
    Ok(runs)
}

/// The files, and those of folders in the order of their names.
fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for path in paths {
        if !path.is_dir() {
            all.push(path.clone());
            continue;
        }
        let entries = std::fs::read_dir(path).with_context(|| format!("list {}", path.display()))?;
        let mut found = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        found.retain(|path| path.extension().is_some_and(|extension| extension == "yml"));
        found.sort();
        all.extend(found);
    }
    Ok(all)
}
