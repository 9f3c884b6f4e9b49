//! No route shows a tenant anything of another one.
//!
//! Three tenants have equal series, jobs and rules, each with secrets of its own (`tenant.rs`). The processes log their
//! routes, and `routes.rs` must have requests for each. `walk.rs` sends them, and searches every response.

mod messages;
mod permissions;
pub(crate) mod routes;
mod store_api;
mod surroundings;
mod tenant;
mod walk;

use std::path::Path;

use anyhow::Result;
use e2e::cluster::Cluster;
use e2e::narthex::Setup;
use harness::free_address;

use crate::object_store::{LONG_WINDOW, NO_WINDOW};
use surroundings::Surroundings;
use tenant::{Login, Tenant};
use walk::{Node, Walk};

/// The password is `secret`.
const USERS: &str = "basic_auth_users: {alice: $2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW}\n";
const ALICE: &str = "Basic YWxpY2U6c2VjcmV0";

const OF_QUERIERS: [&str; 4] =
    ["--web.enable-admin-api", "--web.enable-otlp-receiver", "--web.enable-lifecycle", "--query.cache-min-samples=0"];

#[test]
fn one_process_keeps_tenants_apart_on_every_route() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tenants = Tenant::three("main", [Login::Bearer, Login::Password, Login::Bearer]);
    let surroundings = Surroundings::start(folder.path(), &tenants, "default_tenant: main\n")?;
    let web_file = folder.path().join("web.yml");
    let store_api = free_address()?;
    std::fs::write(&web_file, USERS)?;
    let mut setup = Setup::narthex(folder.path())?.with_config(&surroundings.config(LONG_WINDOW));
    setup.flags.extend(OF_QUERIERS.map(str::to_owned));
    setup.flags.extend(["--log.level=debug", "--web.enable-rules-api", "--web.public-probes"].map(str::to_owned));
    setup.flags.push("--web.enable-backup-api".to_owned());
    setup.flags.push(surroundings.tenants_flag());
    setup.flags.push(format!("--web.config.file={}", web_file.display()));
    setup.flags.push(format!("--thanos.listen-address={store_api}"));
    let server = setup.start()?;

    let node = Node::from_log("all", &setup.address(), &server.process.log())?;
    let operator = vec![("Authorization", ALICE.to_owned())];
    let mut walk = Walk::new(tenants, operator, vec![node], store_api, setup.data().join("bucket"));
    walk.check_heads()?;
    surroundings.check_what_was_sent(&walk)?;

    setup.config = surroundings.config(NO_WINDOW);
    setup.write_config()?;
    walk.reload("all")?;
    walk.until_blocks()?;
    walk.check_blocks()?;

    server.kill()?;
    walk.corrupt_block(0, "index")?;
    let server = setup.start()?;
    walk.check_beside_corrupt_index()?;

    server.kill()?;
    walk.corrupt_block(1, "meta.json")?;
    let _server = setup.start()?;
    walk.check_beside_corrupt_meta()
}

#[test]
fn a_cluster_keeps_tenants_apart_on_every_route_of_every_role() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tenants = Tenant::three("anonymous", [Login::BearerAndHeader, Login::Header, Login::Password]);
    let surroundings =
        Surroundings::start(folder.path(), &tenants, &format!("trust_header: true\n{}\n", e2e::operator::ENTRY))?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let store_api = free_address()?;
    for role in ["distributor", "scraper", "store", "compactor"] {
        cluster.add(role, "z1")?;
    }
    cluster.config = surroundings.config(LONG_WINDOW);
    cluster.flags.extend(["--log.level=debug".to_owned(), surroundings.tenants_flag()]);
    OF_QUERIERS.iter().for_each(|flag| cluster.flag("querier-1", (*flag).to_owned()));
    cluster.flag("querier-1", format!("--thanos.listen-address={store_api}"));
    for name in ["compactor-1", "querier-1"] {
        cluster.flag(name, "--web.enable-backup-api".to_owned());
    }
    cluster.flag("distributor-1", "--web.enable-otlp-receiver".to_owned());
    cluster.flag("ruler-1", "--web.enable-rules-api".to_owned());
    cluster.flag("ruler-1", format!("--config.file={}", cluster.config_file("ruler-1").display()));
    for name in ["ruler-1", "ingester-1", "distributor-1", "scraper-1"] {
        cluster.flag(name, "--web.enable-lifecycle".to_owned());
    }
    cluster.start_all()?;

    let node = |name: &String| Node::from_log(name, cluster.http(name), &cluster.log(name));
    let nodes = cluster.names().iter().map(node).collect::<Result<_>>()?;
    let mut walk = Walk::new(tenants, vec![tenant::bearer(e2e::operator::TOKEN)], nodes, store_api, cluster.bucket());
    walk.check_heads()?;
    surroundings.check_what_was_sent(&walk)?;

    // A store lists the bucket when it starts.
    cluster.stop("store-1")?;
    std::fs::write(cluster.config_file("ingester-1"), surroundings.config(NO_WINDOW))?;
    walk.reload("ingester-1")?;
    walk.until_blocks()?;
    cluster.start("store-1")?;
    walk.check_blocks()?;

    cluster.stop("store-1")?;
    walk.corrupt_block(0, "index")?;
    cluster.start("store-1")?;
    walk.check_beside_corrupt_index()?;

    cluster.stop("store-1")?;
    walk.corrupt_block(1, "meta.json")?;
    cluster.start("store-1")?;
    walk.check_beside_corrupt_meta()
}

/// The ids of the complete blocks of a tenant, by its stored name.
fn blocks_of(bucket: &Path, tenant: &str) -> Vec<String> {
    let id = |folder: std::fs::DirEntry| {
        let meta: serde_json::Value =
            serde_json::from_slice(&std::fs::read(folder.path().join("meta.json")).ok()?).ok()?;
        (meta["thanos"]["labels"]["tenant_id"] == tenant).then(|| folder.file_name().to_string_lossy().into_owned())
    };
    std::fs::read_dir(bucket).into_iter().flatten().flatten().filter_map(id).collect()
}
