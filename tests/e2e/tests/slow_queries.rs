//! The slow query log, and the lists of several queriers.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::Signal;
use e2e::wait;
use harness::Client;

const LISTS: &str = "/api/v1/status/queries";

#[test]
fn a_query_that_hangs_is_listed_and_cancelled_at_another_querier_and_logged_once() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.add("querier", "z1")?;
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    cluster.flag("querier-1", "--query.log-slower-than=1h".to_owned());
    cluster.flag("querier-2", "--query.log-slower-than=1ms".to_owned());
    cluster.start_all()?;
    cluster.query("querier-1", "m")?;
    cluster.process("ingester-1")?.signal(Signal::Stop)?;

    let mut client = Client::new(cluster.http("querier-2"), PATIENCE).with_header("X-Request-Id", "mine");
    let response = std::thread::scope(|scope| {
        let query = scope.spawn(|| client.get("/api/v1/query?query=m"));
        let id = wait::until("the query is listed", PATIENCE, || {
            let running = &cluster.data_of("querier-1", LISTS)?["running"][0];
            Ok(running["id"].as_str().filter(|_| running["seconds"].as_f64() > Some(0.3)).map(str::to_owned))
        })?;
        cluster.post("querier-1", &format!("{LISTS}/{id}/cancel"))?.success("cancel")?;
        query.join().unwrap()
    })?;
    ensure!(response.excerpt().contains("canceled"), "{}", response.excerpt());

    let log = cluster.log("querier-1") + &cluster.log("querier-2");
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("slow query")));
    ensure!(lines.len() == 1 && !lines[0].contains("evaluation_ms=0") && !lines[0].contains(":0ms"), "{log}");
    for part in ["query=m ", "queue_ms=", "nodes=ingester-1:", "request_id=mine"] {
        ensure!(lines[0].contains(part), "{part}: {}", lines[0]);
    }
    let lists = cluster.data_of("querier-1", LISTS)?;
    ensure!(lists["frequent"][0]["count"] == 2, "{lists}");
    cluster.kill("querier-2")?;
    ensure!(cluster.text("querier-1", LISTS)?.contains("the queries of querier-2 are missing"));
    Ok(())
}
