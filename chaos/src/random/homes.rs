//! Changes the homes of the named tenants, and checks that the cluster follows.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::history::Recorder;
use super::nodes::Nodes;
use super::tenants::{self, WITH_LEDGER, WITH_PAIR};

/// With separate roles. A home of two groups then leaves one out.
pub(super) const GROUPS: usize = 3;
/// Each tenant begins at another place. So each change sets one home, widens one, narrows one and removes one.
const SIZES: [usize; 4] = [0, 1, 2, 1];
const CHANGES_MIN: usize = 2;

/// The setting `groups` of each tenant after so many changes.
pub(super) fn sizes(changes: usize) -> impl Iterator<Item = (&'static str, usize)> {
    let names = WITH_LEDGER.into_iter().chain([WITH_PAIR]).map(|tenant| tenant.name);
    names.zip(SIZES.into_iter().cycle().skip(changes))
}

/// Waits until the cluster has the homes of the file.
pub(super) fn wait(nodes: &mut Nodes<'_>) -> Result<()> {
    let Some(changes) = nodes.home_changes else { return Ok(()) };
    nodes.wait_for("the homes", |nodes| check(&nodes.cluster_status()?, changes).map(|()| true))
}

/// If the cluster has the homes of the file, the next file has other ones. Their change then meets the next faults.
pub(super) fn advance(nodes: &mut Nodes<'_>) {
    if let Some(changes) = nodes.home_changes
        && nodes.cluster_status().and_then(|status| check(&status, changes)).is_ok()
    {
        nodes.home_changes = Some(changes + 1);
    }
}

/// Completes the last change, and adds some if the run was too short.
pub(super) fn finish(nodes: &mut Nodes<'_>, recorder: &Recorder) -> Result<()> {
    while let Some(changes) = nodes.home_changes {
        nodes.reload_tenants(tenants::file)?;
        wait(nodes)?;
        recorder.lock().home_changes = changes;
        if changes >= CHANGES_MIN {
            break;
        }
        advance(nodes);
    }
    Ok(())
}

fn check(status: &Value, changes: usize) -> Result<()> {
    let groups = status["groups"].as_array().context("no groups")?;
    let usable = Vec::from_iter(groups.iter().filter(|group| group["drain"].is_null()).map(|group| &group["group"]));
    let homes = status["homes"].as_array().context("the status lists no homes")?;
    for (tenant, size) in sizes(changes) {
        let home = homes.iter().find(|home| home["tenant"] == tenant).unwrap_or(&Value::Null);
        let found = home["groups"].as_array().map(Vec::as_slice).unwrap_or_default();
        let expected = if size > usable.len() { 0 } else { size };
        let is_reached = found.len() == expected && found.iter().all(|group| usable.contains(&group));
        let waiting = &status["replacementsWaiting"];
        ensure!(
            is_reached && home["nextGroups"].is_null(),
            "{tenant} wants {size}, and has {home}. Waiting: {waiting}"
        );
    }
    Ok(())
}
