//! `narthex all --cluster.control-plane`: one node of a cluster with every role.

use active_config::SupportedParts;
use anyhow::ensure;
use clap::FromArgMatches;
use cluster::Roles;
use data_dir::DataDir;

use super::AllFlags;
use crate::environment;
use crate::flags::{FlagValues, NodeFlags, StorageFlags};
use crate::node::{self, Node, Setup};
use crate::roles::{compactor, ingester, querier, ruler, scraper, store};

pub(super) fn run(flags: &AllFlags, values: FlagValues) -> anyhow::Result<()> {
    ensure!(
        flags.bucket.is_given(),
        "a node of a cluster needs a bucket that all nodes share, because any of them must read the history after the \
         loss of another: give --objstore.config-file"
    );
    let cluster = flags.cluster.with_address_from_list()?;
    let _lock = DataDir::open(&flags.storage.path)?;
    let storage = StorageFlags { path: data_dir::claim_for_node(&flags.storage.path)? };
    let setup = Setup {
        roles: Roles::ALL,
        flags: NodeFlags { web: flags.web.clone(), cluster, storage, tenants: flags.tenants.clone(), log: flags.log },
        values,
        memory: flags.api.memory(&flags.query.memory, limits::Role::All),
        config: None,
        voter: Some(flags.voter.clone()),
    };
    let supported = SupportedParts { rules: true, retention: true, retention_by_disk: false };
    node::run(setup.with_config(&flags.config, flags.config_source(), supported), async |node| {
        add_roles(node, flags).await
    })
}

/// In the order in which they get a new configuration: `remote_write` comes before the jobs, so that all samples of the
/// first scrape are sent.
async fn add_roles(node: &mut Node, flags: &AllFlags) -> anyhow::Result<()> {
    active_config::check_clients(&node.config().config(), &environment::proxies())?;
    if flags.foreign.is_given() {
        // The store alone would leave the cache off if its bucket is a folder.
        node.page_cache(&flags.page_cache, true);
    }
    ingester::add(node, &of_role(flags)?).await?;
    store::add(node, &of_role(flags)?)?;
    compactor::add(node, &of_role(flags)?)?;
    querier::add(node, &of_role(flags)?).await?;
    ruler::add(node, &of_role(flags)?).await?;
    scraper::add(node, &of_role(flags)?).await
}

/// `all` has every flag of every role.
fn of_role<F: FromArgMatches>(flags: &AllFlags) -> Result<F, clap::Error> {
    F::from_arg_matches(&flags.matches)
}
