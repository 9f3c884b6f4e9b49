//! `narthex all --cluster.control-plane`: one node of a cluster with every role.

use active_config::SupportedParts;
use anyhow::ensure;
use clap::FromArgMatches;
use cluster::Roles;
use data_dir::{DataDir, NODE_FOLDER};
use takeover::Takeover;

use super::{AllFlags, taking_over};
use crate::environment;
use crate::flags::{FlagValues, NodeFlags, StorageFlags};
use crate::node::{self, Node, Setup};
use crate::roles::{compactor, ingester, querier, ruler, scraper, store};
use crate::startup::{block_on, stop_signal};

pub(super) fn run(flags: &AllFlags, values: FlagValues) -> anyhow::Result<()> {
    ensure!(
        flags.bucket.is_given(),
        "a node of a cluster needs a bucket that all nodes share, because any of them must read the history after the \
         loss of another: give --objstore.config-file"
    );
    let cluster = flags.cluster.with_address_from_list()?;
    let directory = &flags.storage.path;
    let locked = DataDir::open(directory)?;
    let takes_over = Takeover::concerns(directory);
    let path = if takes_over { directory.join(NODE_FOLDER) } else { data_dir::claim_for_node(directory)? };
    let storage = StorageFlags { path };
    let setup = Setup {
        roles: Roles::ALL,
        flags: NodeFlags { web: flags.web.clone(), cluster, storage, tenants: flags.tenants.clone(), log: flags.log },
        values,
        memory: flags.api.memory(&flags.query.memory, limits::Role::All),
        config: None,
        voter: Some(flags.voter.clone()),
    };
    let supported = SupportedParts { rules: true, retention: true, retention_by_disk: false };
    let setup = setup.with_config(&flags.config, flags.config_source(), supported);
    if !takes_over {
        return node::run(setup, async |node| add_roles(node, flags).await);
    }
    block_on(async {
        let mut stop_signal = std::pin::pin!(stop_signal());
        let takeover = tokio::select! {
            // Cancel-safe because the next start repeats every step.
            prepared = taking_over::prepare(flags, &setup, locked.incarnation) => prepared?,
            signalled = &mut stop_signal => return signalled,
        };
        let add = async |node: &mut Node| add_roles(node, flags).await.map(|()| taking_over::add(node, takeover));
        node::run_until(setup, add, stop_signal).await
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
