//! Tasks on ingesters and stores.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;

use crate::deleting::backfill;
use crate::object_store::HOUR_MS;

/// More than a query of two days fetches as chunks.
const SERIES: usize = 200;

#[test]
fn ingesters_and_stores_run_tasks_and_give_the_answer_of_the_plain_path() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let end_ms = now_ms() / 1000 * 1000;
    backfill(&cluster.bucket(), &[end_ms - 40 * HOUR_MS - 1000], 100)?;
    cluster.add("store", "z1")?;
    cluster.start_all()?;
    let one = |n: usize| Series {
        samples: vec![(end_ms - 1000, n as f64)],
        ..Series::new("sales", &[("n", &n.to_string())])
    };
    cluster.write("querier-1", &(0..SERIES).map(one).collect::<Vec<_>>())?;

    let start = (end_ms - 48 * HOUR_MS) / 1000;
    let end = end_ms / 1000;
    let query = format!("query=sum(sales)&start={start}&end={end}&step=1h");
    // A node that is slow on a busy machine leaves its task to the querier.
    wait::until_ok("tasks run on both nodes", PATIENCE, || {
        let explained = cluster.data_of("querier-1", &format!("/api/v1/explain?{query}"))?;
        let slices = explained["execution"]["slices"].as_array().into_iter().flatten();
        let tasks = slices.flat_map(|slice| slice["tasks"].as_array().into_iter().flatten());
        let found: BTreeSet<String> = tasks.map(|task| format!("{} {}", task["node"], task["series"])).collect();
        ensure!(found.iter().eq([r#""ingester-1" 200"#, r#""store-1" 1"#]), "{explained}");
        Ok(())
    })?;
    let plain = cluster.data_of("querier-1", &format!("/api/v1/query_range?{query}&pushdown=false"))?;
    let expected = serde_json::json!([[end - 40 * 3600, "100"], [end, "19900"]]);
    ensure!(plain["result"][0]["values"] == expected, "{plain}");
    let in_tasks = cluster.data_of("querier-1", &format!("/api/v1/query_range?{query}"))?;
    ensure!(in_tasks == plain, "{in_tasks}");
    for node in ["ingester-1", "store-1"] {
        ensure!(cluster.metric(node, "narthex_tasks_completed_total")?[0] > 0.0, "{node}");
    }
    Ok(())
}
