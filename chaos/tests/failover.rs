//! A short failover scenario with processes.

use anyhow::{Result, ensure};
use chaos::failover::check::History;
use chaos::failover::{Fault, Layout, Scenario, Step};
use rig::process;

fn perform() -> Result<History> {
    let steps =
        vec![Step { fault: Fault::Kill, zone: 1, role: None }, Step { fault: Fault::Freeze, zone: 2, role: None }];
    let scenario = Scenario { layout: Layout::AllInOne, scrape_interval_ms: 10_000, query_offset_ms: 0, steps };
    scenario.perform(&std::path::absolute(process::binary()?)?, tempfile::tempdir()?.path())
}

#[test]
fn a_killed_or_frozen_node_loses_no_scrape_and_changes_no_alert() -> Result<()> {
    let mut history = perform()?;
    let has_no_verdict = history.has_stalled() && !history.violations().is_empty();
    if has_no_verdict && harness::variable("NARTHEX_REPEAT_WITHOUT_VERDICT").is_some() {
        eprintln!("{}\n{}", history.violations().join("\n"), history.summary());
        history = perform()?;
    }
    ensure!(history.violations().is_empty(), "{}\n{}", history.violations().join("\n"), history.summary());
    Ok(())
}
