//! `narthex all --cluster.control-plane`: one node of a cluster with every role.

use anyhow::ensure;
use data_dir::{DataDir, NODE_FOLDER};
use single_to_cluster::Takeover;

use super::{AllFlags, role_flags, taking_over};
use crate::flags::{FlagValues, StorageFlags};
use crate::node::{self, RunningNode};
use crate::roles::{ingester, store};
use crate::startup::{block_on, stop_signal};

pub(super) fn run(flags: &AllFlags, values: FlagValues) -> anyhow::Result<()> {
    ensure!(
        flags.bucket.is_given(),
        "a node of a cluster needs a bucket that all nodes share, because any of them must read the blocks after the \
         loss of another: give --objstore.config-file"
    );
    let cluster = flags.cluster.with_address_from_list()?;
    let directory = &flags.storage.path;
    let locked = DataDir::open(directory)?;
    let takes_over = Takeover::concerns(directory);
    let path = if takes_over { directory.join(NODE_FOLDER) } else { data_dir::claim_for_node(directory)? };
    let setup = super::setup(flags, cluster, StorageFlags { path }, values);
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
        let add =
            async |node: &mut RunningNode| add_roles(node, flags).await.map(|()| taking_over::add(node, takeover));
        node::run_until(setup, add, stop_signal).await
    })
}

async fn add_roles(node: &mut RunningNode, flags: &AllFlags) -> anyhow::Result<()> {
    if flags.foreign.is_given() {
        // The store alone would leave the cache off if its bucket is a folder.
        node.page_cache(&flags.page_cache, true);
    }
    ingester::add(node, &role_flags(flags)?).await?;
    store::add(node, &role_flags(flags)?)?;
    super::add_roles(node, flags).await
}
