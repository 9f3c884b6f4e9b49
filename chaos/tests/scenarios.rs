//! Scenarios: a process and a cluster keep acknowledged samples, also through upgrades, and a lost disk is noticed.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use chaos::run;
use chaos::scenario::{Scenario, Step};
use chaos::table::Row;
use e2e::released;

fn load(name: &str) -> Result<Scenario> {
    Scenario::load(Path::new(&format!("scenarios/{name}.yml")))
}

fn run(scenario: &Scenario, folder: &Path) -> Result<Row> {
    let ledger = rig::process::built_binary("chaos-ledger")?;
    run::run(scenario, folder, &ledger, &mut |line| eprintln!("{line}"))
}

#[test]
fn a_process_that_is_killed_under_load_keeps_what_it_acknowledged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let row = run(&load("00-short")?, folder.path())?;
    ensure!(!row.failed && row.verdict == "holds", "{row:?}");
    Ok(())
}

#[test]
fn a_cluster_whose_ingesters_are_killed_in_turn_keeps_what_it_acknowledged() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let row = run(&load("01-cluster-short")?, folder.path())?;
    ensure!(!row.failed && row.verdict == "holds", "{row:?}");
    Ok(())
}

#[test]
fn a_cluster_without_a_zone_and_one_more_ingester_keeps_writing_and_has_each_sample_once() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let row = run(&load("50-cluster-zone-and-one-more")?, folder.path())?;
    ensure!(!row.failed && row.verdict == "holds", "{row:?}");
    Ok(())
}

#[test]
fn a_cluster_of_a_released_version_is_upgraded_under_load_and_keeps_what_it_acknowledged() -> Result<()> {
    from_newest_version("41-cluster-upgrade")
}

#[test]
fn a_cluster_that_was_upgraded_goes_back_under_load_and_keeps_what_it_acknowledged() -> Result<()> {
    from_newest_version("42-cluster-downgrade")
}

fn from_newest_version(name: &str) -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut scenario = load(name)?;
    scenario.released = Some(released.binary()?);
    let row = run(&scenario, folder.path()).with_context(|| released.version.clone())?;
    ensure!(!row.failed && row.verdict == "holds", "{}: {row:?}", released.version);
    Ok(())
}

/// Deletes the data directory before the ledger is compared.
#[test]
fn the_loss_of_a_disk_is_a_violation() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut scenario = load("00-short")?;
    let at = scenario.steps.iter().position(|step| matches!(step, Step::Reconcile(_)));
    let at = at.context("the scenario reconciles nothing")?;
    let name = || "all".to_string();
    scenario.steps.truncate(at + 1);
    scenario.steps.splice(at..at, [Step::Kill(name()), Step::Wipe("{all/}/data".to_string()), Step::Start(name())]);
    let row = run(&scenario, folder.path())?;
    ensure!(row.failed && row.verdict == "VIOLATED" && row.counts.lost == row.counts.acked, "{row:?}");
    Ok(())
}
