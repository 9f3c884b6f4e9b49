//! Runs the comparison: starts each system and the generator, and prints the results.

#![expect(clippy::print_stdout, reason = "the table is the program's answer")]

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use benches::phases::groups::GroupsSize;
use benches::phases::{Bench, Phase, replicas};
use benches::report::Report;
use benches::scale::Scale;
use benches::system::{Kind, System};
use benches::{aims, machine, summary};
use clap::Parser;

#[derive(Parser)]
#[command(about = "Measures Narthex beside Prometheus and VictoriaMetrics, in one run and with the same generator")]
struct Arguments {
    /// The size: small (some minutes, for a quick trial), medium, full (the published figures).
    #[arg(long, default_value = "full")]
    scale: Scale,
    /// Only these phases: write1, query, dashboards, restart, write10, scrape, blocks, rules, forward, otlp, window, sizes,
    /// churn, kubernetes, tenants, cross-tenant, moving, promql, promql-blocks, history, object-store, recent, cluster,
    /// cluster500, fill, away, scale, homes, groups, replicas, overload, recovery.
    #[arg(long, value_delimiter = ',')]
    phases: Vec<Phase>,
    /// Only these systems: narthex, narthex-interval, prometheus, victoriametrics. Default: all that are installed.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Kind>,
    /// Fail if the median of the runs does not meet an aim.
    #[arg(long)]
    check: bool,
    /// Measure only what the README shows, and print its tables last.
    #[arg(long, conflicts_with_all = ["phases", "systems", "check"])]
    summary: bool,
    /// Number of runs. Default: 3 with --check, otherwise 1.
    #[arg(long)]
    runs: Option<usize>,
    /// The path of narthex.
    #[arg(long)]
    narthex: Option<PathBuf>,
    /// The path of another narthex, such as the last release, for the phases `history`, `recent` and `overload`.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// A folder on a local disk for the systems' data.
    #[arg(long)]
    work: Option<PathBuf>,
    /// Numbers of groups for the phase `groups`, beginning with 1. Default: depends on the scale.
    #[arg(long, value_delimiter = ',')]
    groups: Option<Vec<usize>>,
    /// Targets and minutes of history for the phase `groups`, such as 50x480,500x30. Default: depends on the scale.
    #[arg(long, value_delimiter = ',')]
    groups_sizes: Option<Vec<GroupsSize>>,
    /// The file to which results are appended as JSON lines.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Seed of the generator.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Share of the series that is replaced every hour.
    #[arg(long, default_value_t = 0.01, value_parser = benches::fleet::parse_churn)]
    churn: f64,
    /// Send perfectly regular timestamps. By default an eighth of the scrapes is 3 to 7 ms late.
    #[arg(long)]
    no_jitter: bool,
    /// Number of targets for remote write, queries, restart and scraping. Default: depends on the scale.
    #[arg(long)]
    targets: Option<usize>,
    /// Minutes of history, a multiple of 5. Default: depends on the scale.
    #[arg(long)]
    minutes: Option<u64>,
    /// Number of targets for the phase `tenants`. Default: depends on the scale.
    #[arg(long)]
    tenants: Option<usize>,
    /// Numbers of targets for the phase `sizes`, ascending. Default: depends on the scale.
    #[arg(long, value_delimiter = ',')]
    sizes: Option<Vec<usize>>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let mut scale = arguments.scale;
    scale.targets = arguments.targets.unwrap_or(scale.targets);
    scale.tenants = arguments.tenants.unwrap_or(scale.tenants);
    scale.sizes = arguments.sizes.unwrap_or(scale.sizes);
    scale.minutes = arguments.minutes.unwrap_or(scale.minutes);
    scale.groups = arguments.groups.unwrap_or(scale.groups);
    scale.groups_sizes = arguments.groups_sizes.unwrap_or(scale.groups_sizes);
    ensure!(scale.targets > 0 && scale.minutes > 0 && scale.minutes % 5 == 0, "minutes are a positive multiple of 5");
    let default_phases: &[Phase] = if arguments.summary { &summary::PHASES } else { &Phase::ALL };
    let phases = if arguments.phases.is_empty() { default_phases.to_vec() } else { arguments.phases };
    let work = match arguments.work {
        Some(work) => work,
        None => machine::cache_folder()?.join("narthex-bench"),
    };
    std::fs::create_dir_all(&work).with_context(|| format!("create {}", work.display()))?;
    let out = arguments.out.unwrap_or_else(|| work.join("results.jsonl"));
    let narthex = match arguments.narthex {
        Some(narthex) => narthex,
        None => rig::process::built_binary("narthex")?,
    };
    let loadgen = std::env::current_exe().context("find this program")?.with_file_name("loadgen");
    ensure!(loadgen.is_file(), "{} is missing: build the package's binaries, both", loadgen.display());
    let mut systems = find_systems(&arguments.systems, &narthex)?;
    systems.retain(|system| !arguments.summary || system.kind != Kind::NarthexInterval);

    let runs = arguments.runs.unwrap_or(if arguments.check { 3 } else { 1 });
    println!("{}", machine::describe());
    println!(
        "scale {}: {} series, {} min of history, seed {}",
        scale.name,
        scale.targets * 1_000,
        scale.minutes,
        arguments.seed
    );
    let narthex = System::find(Kind::Narthex, &narthex)?;
    let baseline = arguments.baseline.map(|path| System::find(Kind::Baseline, &path)).transpose()?;
    let peers: &[Kind] =
        if arguments.summary { &[Kind::VictoriaCluster] } else { &[Kind::VictoriaCluster, Kind::Thanos] };
    let clusters = if phases.contains(&Phase::Replicas) { find_clusters(&narthex, peers) } else { Vec::new() };
    let bench = Bench {
        baseline,
        clusters,
        systems,
        narthex,
        scale,
        loadgen,
        work,
        seed: arguments.seed,
        churn: arguments.churn,
        has_jitter: !arguments.no_jitter,
    };
    let mut report = Report::create(&out)?;
    for run in 0..runs {
        bench.run(run, &phases, &mut report)?;
    }
    let mut shown = bench.systems.clone();
    shown.extend([Kind::Parquet, Kind::Cluster3, Kind::Groups].map(|kind| bench.narthex.with_kind(kind)));
    shown.extend(bench.baseline.clone());
    if phases.contains(&Phase::ObjectStore) {
        shown.extend(System::find(Kind::Gateway, &bench.narthex.binary));
    }
    // The table of clusters has its own ratios.
    let replicas = Phase::Replicas.id();
    println!("\n{}", report.table(&shown, |phase| phase != replicas));
    if !bench.clusters.is_empty() {
        println!("{}", report.table(&bench.clusters, |phase| phase == replicas));
        for system in &bench.clusters {
            println!("{}: {}", system.title(), replicas::settings(system.kind));
        }
    }
    println!("each number is the median of {runs}; results are appended to {}", out.display());
    for failure in &report.failures {
        println!("failed: {failure}");
    }
    let (text, met) = aims::check_aims(&report, &shown, &phases);
    if arguments.summary {
        println!("\nNarthex' cost divided by the other's:\n");
        print!("{}", summary::tables(&report, &[bench.systems, bench.clusters].concat()));
    } else {
        println!("\n{text}");
    }
    let ok = report.failures.is_empty() && (met || !arguments.check);
    Ok(if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The requested systems, which must all be installed. Without a request, all that are installed.
fn find_systems(requested: &[Kind], narthex: &std::path::Path) -> Result<Vec<System>> {
    let mut systems = Vec::new();
    for kind in Kind::ALL.into_iter().filter(|kind| requested.is_empty() || requested.contains(kind)) {
        match System::find(kind, narthex) {
            Ok(system) => systems.push(system),
            Err(error) if requested.is_empty() => eprintln!("{} is left out: {error:#}", kind.id()),
            Err(error) => return Err(error),
        }
    }
    ensure!(!systems.is_empty(), "no system to measure");
    Ok(systems)
}

/// Narthex, and those of its peers that are installed.
fn find_clusters(narthex: &System, peers: &[Kind]) -> Vec<System> {
    let mut clusters = vec![narthex.with_kind(Kind::Cluster3)];
    for &kind in peers {
        match System::find(kind, &narthex.binary) {
            Ok(system) => clusters.push(system),
            Err(error) => eprintln!("{} is left out: {error:#}", kind.id()),
        }
    }
    clusters
}
