//! A short failover scenario with processes.

use anyhow::{Result, ensure};
use chaos::failover::check::History;
use chaos::failover::{Fault, Layout, Scenario, Step};
use rig::process;

fn perform() -> Result<History> {
    let steps = [(Fault::Kill, 1), (Fault::Freeze, 2), (Fault::LeaderWithoutIngesters, 3)];
    let steps = steps.map(|(fault, zone)| Step { fault, zone, role: None }).into();
    let scenario =
        Scenario { layout: Layout::AllInOne, scrape_interval_ms: 10_000, query_offset_ms: 0, has_team: false, steps };
    scenario.perform(&std::path::absolute(process::binary()?)?, tempfile::tempdir()?.path())
}

#[test]
fn a_killed_frozen_or_unreachable_node_loses_no_scrape_and_changes_no_alert() -> Result<()> {
    let mut history = perform()?;
    let has_no_verdict = history.has_stalled() && !history.violations().is_empty();
    if has_no_verdict && harness::variable("NARTHEX_REPEAT_WITHOUT_VERDICT").is_some() {
        eprintln!("{}\n{}", history.violations().join("\n"), history.summary());
        history = perform()?;
    }
    ensure!(history.violations().is_empty(), "{}\n{}", history.violations().join("\n"), history.summary());
    Ok(())
}
