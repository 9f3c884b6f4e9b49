//! The web page, and the parts of the API that it uses on nodes of each role.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::cluster::Cluster;
use e2e::narthex::Setup;
use e2e::write::Series;
use harness::Client;
use serde_json::{Value, json};

/// The responses at `/cluster` for a browser, and for other clients.
fn cluster_pages(address: &str) -> Result<(String, Value)> {
    let mut client = Client::new(address, Duration::from_secs(30));
    let page = client.request("GET", "/cluster", &[("Accept", "text/html,*/*;q=0.8")], &[])?.success("/cluster")?;
    let other = client.get("/cluster")?.success("/cluster")?;
    Ok((String::from_utf8(page.body)?, serde_json::from_slice(&other.body)?))
}

#[test]
fn nodes_of_every_role_serve_the_page_and_their_status() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    for role in ["distributor", "scraper", "store"] {
        cluster.add(role, "z1")?;
    }
    cluster.start_all()?;
    for name in cluster.names() {
        let (page, status) = cluster_pages(cluster.http(&name))?;
        ensure!(page.starts_with("<!doctype html>"), "{name}: {page}");
        let old_link = cluster.get(&name, "/graph?g0.expr=up&g0.tab=1")?.success(&name)?;
        ensure!(old_link.body == page.as_bytes(), "{name}: {}", old_link.excerpt());
        let role = name.trim_end_matches("-1");
        let own = json!({ "name": name, "roles": [role], "queries": role == "querier" });
        ensure!(status["data"]["self"] == own && status["data"]["mode"] == "cluster", "{name}: {status}");
        let flags = cluster.data_of(&name, "/api/v1/status/flags")?;
        ensure!(flags["cluster.node-id"] == name.as_str(), "{name}: {flags}");
        ensure!(cluster.data_of(&name, "/api/v1/status/buildinfo")?["version"] == "3.14.0");
        ensure!(cluster.data_of(&name, "/api/v1/status/runtimeinfo")?["reloadConfigSuccess"] == true);
        ensure!(cluster.data_of(&name, "/api/v1/notifications")?.is_array());
        let config = cluster.get(&name, "/api/v1/status/config")?;
        let reads_none = matches!(role, "ruler" | "store");
        ensure!(config.status == if reads_none { 404 } else { 200 }, "{name}: {}", config.excerpt());
    }
    let mut series = Series::new("explained", &[]);
    series.samples = vec![(harness::now_ms(), 1.0)];
    cluster.write("querier-1", &[series])?;
    cluster.until_number("querier-1", "explained", 1.0)?;
    let explained = cluster.data_of("querier-1", "/api/v1/explain?query=sum(explained)")?;
    let [_, selector] = &explained["parts"].as_array().cloned().unwrap_or_default()[..] else {
        anyhow::bail!("{explained}")
    };
    let node = &selector["nodes"][0];
    ensure!(node["name"] == "ingester-1" && node["series"] == 1 && node["samples"] == 1, "{explained}");
    Ok(())
}

#[test]
fn a_single_process_reports_no_cluster() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let server = Setup::narthex(folder.path())?.start()?;
    let (page, mut status) = cluster_pages(&server.setup.address())?;
    ensure!(page.starts_with("<!doctype html>"), "{page}");
    let compactors = status["data"]["compactors"].take();
    ensure!(compactors[0]["pendingMerges"] == 0 && compactors[0]["merge"].is_null(), "{compactors}");
    let own = json!({ "name": "", "roles": [], "queries": true });
    let expected = json!({ "mode": "single", "self": own, "bucket": null, "compactors": null });
    ensure!(status == json!({ "status": "success", "data": expected }), "{status}");
    Ok(())
}
