//! A querier, or any of three equal nodes, serves what only a compactor can do or know.

use std::fs;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use harness::{Client, now_ms};
use serde_json::json;

use crate::importing::{Tool, history};

const SHARED_FLAGS: [&str; 4] = [
    "--storage.tsdb.retention.time=400d",
    "--web.enable-block-upload",
    "--web.enable-backup-api",
    "--web.enable-admin-api",
];

fn import(tool: &Tool, url: &str, days_ago: i64) -> Result<()> {
    fs::write(tool.path("in.om"), history("m", [days_ago].into_iter(), 1) + "# EOF\n")?;
    tool.check(&format!("import --url={url} --from=in.om"), 0, &["4 samples imported"])
}

fn check_routes(tool: &Tool, cluster: &Cluster, name: &str) -> Result<()> {
    let url = cluster.http(name);
    let list = format!("removals --url={url}");
    wait::until_ok("the list", PATIENCE, || tool.check(&list, 0, &["Announced, with a delay of 1d: 0"]))?;
    tool.check(&format!("{list} --now"), 0, &["The wait of 0 removals ends"])?;
    tool.check(&format!("backup --url={url} --verify backup-{name}"), 0, &[])?;
    wait::until_ok("the retention is shown", PATIENCE, || {
        let flags = cluster.data_of(name, "/api/v1/status/flags")?;
        let runtime = cluster.data_of(name, "/api/v1/status/runtimeinfo")?;
        ensure!(flags["storage.tsdb.retention.time"] == "400d", "{flags}");
        ensure!(runtime["storageRetention"] == "400d", "{runtime}");
        Ok(())
    })
}

#[test]
fn a_querier_stands_for_the_compactor_and_only_flags_that_no_node_uses_are_named() -> Result<()> {
    let tool = Tool::new()?;
    let mut cluster = Cluster::with_replication_factor(&tool.path("cluster"), 1)?;
    cluster.add("store", "z1")?;
    cluster.add("compactor", "z1")?;
    cluster.flags.extend(SHARED_FLAGS.map(str::to_owned));
    cluster.flags.push("--web.console.templates=x".to_owned());
    cluster.flag("store-1", "--storage.removal-delay=1h".to_owned());
    cluster.start_all()?;
    import(&tool, cluster.http("querier-1"), 2)?;
    check_routes(&tool, &cluster, "querier-1")?;

    let notice = "--storage.removal-delay has no effect: no node that is up uses it. \
                  --web.console.templates has no effect: there are no console templates. Remove";
    let page = cluster.until_says("querier-1", notice)?;
    ensure!(page.matches("NarthexFlagWithoutEffect").count() == 1 && !page.contains("retention.time"), "{page}");

    cluster.stop("compactor-1")?;
    let list = format!("removals --url={}", cluster.http("querier-1"));
    wait::until_ok("the cause is named", PATIENCE, || tool.check(&list, 1, &["no compactor is up"]))
}

#[test]
fn each_of_three_equal_nodes_serves_uploads_backups_and_removals() -> Result<()> {
    let tool = Tool::new()?;
    let mut cluster = Cluster::with_all_in_one_nodes(&tool.path("cluster"), 3)?;
    cluster.flags.extend(SHARED_FLAGS.map(str::to_owned));
    cluster.start_all()?;
    let names = cluster.names();

    // A load balancer sends the steps of an upload to different nodes.
    let block = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
    let files = ["index", "chunks/000001"].map(|path| json!({ "rel_path": path, "size_bytes": 100 }));
    let end = now_ms() - 86_400_000;
    let meta =
        json!({ "ulid": block, "minTime": end - 1000, "maxTime": end, "version": 1, "thanos": { "files": files } });
    let step = |step: &str| format!("/api/v1/upload/block/{block}/{step}");
    let mut client = Client::new(cluster.http(&names[0]), PATIENCE);
    client.request("POST", &step("start"), &[], meta.to_string().as_bytes())?.success("start")?;
    for name in &names {
        let state = cluster.text(name, &step("check"))?;
        ensure!(state.contains("uploading"), "{name}: {state}");
        check_routes(&tool, &cluster, name)?;
    }

    let has_upload = |name: &&String| {
        fs::read_dir(cluster.data(name).join("node/block-uploads")).is_ok_and(|mut entries| entries.next().is_some())
    };
    let owner = names.iter().find(has_upload).context("no node has the upload")?;
    cluster.kill(owner)?;
    for (name, days_ago) in names.iter().filter(|name| *name != owner).zip(2..) {
        let list = format!("removals --url={}", cluster.http(name));
        wait::until_ok("another node takes over", PATIENCE, || tool.check(&list, 0, &[]))?;
        import(&tool, cluster.http(name), days_ago)?;
    }
    Ok(())
}
