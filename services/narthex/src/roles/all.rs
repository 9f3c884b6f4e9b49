//! `narthex all`: all roles in one process. It is a [`single`] process, or with `--cluster.control-plane` an all-in-one
//! node of a cluster ([`equal_node`]).

mod cluster_status;
mod equal_node;
mod flags;
mod single;
mod taking_over;

use active_config::SupportedParts;
use clap::FromArgMatches;
use cluster::Roles;
use compactor::BlockLocation;

use super::compactor::CompactorFlags;
use crate::flags::{ClusterFlags, FlagValues, NodeFlags, StorageFlags};
use crate::node::{RunningNode, Setup};
use crate::startup::{block_on, stop_signal};
pub(crate) use flags::AllFlags;

pub(crate) fn run(flags: &AllFlags, values: FlagValues) -> anyhow::Result<()> {
    let flags = flags.for_mode()?;
    if flags.is_node() {
        return equal_node::run(&flags, values);
    }
    let setup = setup(&flags, flags.cluster.clone(), flags.storage.clone(), values);
    block_on(single::serve(&flags, setup, stop_signal()))
}

fn setup(flags: &AllFlags, cluster: ClusterFlags, storage: StorageFlags, values: FlagValues) -> Setup {
    let setup = Setup {
        roles: Roles::ALL,
        flags: NodeFlags { web: flags.web.clone(), cluster, storage, tenants: flags.tenants.clone(), log: flags.log },
        values,
        memory: flags.api.memory(&flags.query.memory, limits::MemoryRole::All),
        config: None,
        voter: Some(flags.voter.clone()),
    };
    let retention_by_disk = flags.block_location() == BlockLocation::Disk;
    let supported = SupportedParts { rules: true, retention: true, retention_by_disk };
    setup.with_config(&flags.config, flags.config_source(), supported)
}

/// The node has its storage already, so `remote_write` gets a new configuration before the jobs, and all samples of the
/// first scrape are sent.
async fn add_roles(node: &mut RunningNode, flags: &AllFlags) -> anyhow::Result<()> {
    super::compactor::add(node, &compactor_flags(flags)?)?;
    super::ruler::add(node, &role_flags(flags)?).await?;
    super::scraper::add(node, &role_flags(flags)?).await?;
    super::querier::add(node, &role_flags(flags)?).await
}

/// Turns on `--compactor.keep-deletions` if queries read endpoints or foreign buckets.
pub(super) fn compactor_flags(flags: &AllFlags) -> Result<CompactorFlags, clap::Error> {
    let mut compactor: CompactorFlags = role_flags(flags)?;
    compactor.merges.keep_deletions |= flags.query.endpoints.name_endpoints() || flags.foreign.is_given();
    Ok(compactor)
}

/// `all` has every flag of every role.
fn role_flags<F: FromArgMatches>(flags: &AllFlags) -> Result<F, clap::Error> {
    F::from_arg_matches(&flags.matches)
}

#[cfg(test)]
mod expansion;
#[cfg(test)]
mod tests;
