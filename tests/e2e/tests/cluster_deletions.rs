//! Deleting series in a cluster.

use std::path::Path;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::wait;
use e2e::write::Series;
use harness::now_ms;

use crate::deleting::backfill;
use crate::object_store::{HOUR_MS, LONG_WINDOW, NO_WINDOW};

const SERIES: i64 = 10;

/// Six hours of samples, all in eight hours that the compactor merges.
fn history(name: &str) -> Vec<Series> {
    let end_ms = (now_ms() - 50 * HOUR_MS) / (8 * HOUR_MS) * 8 * HOUR_MS;
    let samples: Vec<(i64, f64)> = (0..36).map(|n| (end_ms - (36 - n) * 600_000, n as f64)).collect();
    let one = |n: i64| Series { samples: samples.clone(), ..Series::new(name, &[("n", &n.to_string())]) };
    (0..SERIES).map(one).collect()
}

/// The number of series in each complete block.
fn series_of_blocks(bucket: &Path) -> Result<Vec<u64>> {
    let mut series = Vec::new();
    for block in std::fs::read_dir(bucket)? {
        // A block can disappear at any moment.
        let Ok(meta) = std::fs::read(block?.path().join("meta.json")) else { continue };
        let meta: serde_json::Value = serde_json::from_slice(&meta)?;
        series.extend(meta["stats"]["numSeries"].as_u64());
    }
    Ok(series)
}

#[test]
fn deleted_samples_are_gone_from_every_querier_at_once_and_from_the_bucket_after_a_merge() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.config = LONG_WINDOW.to_owned();
    cluster.flag("ingester-1", "--web.enable-lifecycle".to_owned());
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    cluster.add("querier", "z1")?;
    cluster.add("store", "z1")?;
    cluster.start_all()?;
    cluster.write("querier-1", &history("deleted_total"))?;
    cluster.write("querier-1", &history("kept_total"))?;
    // A series without a newer sample would be removed from memory, and never reach a block.
    let newer = history("deleted_total").into_iter().map(|series| Series { samples: vec![(now_ms(), 1.0)], ..series });
    cluster.write("querier-1", &newer.collect::<Vec<_>>())?;
    let count = |name: &str| format!("count(count_over_time({name}[4d] offset 1d)) or vector(0)");
    for querier in ["querier-1", "querier-2"] {
        cluster.until_number(querier, &count("deleted_total"), SERIES as f64)?;
    }

    // The request is rejected until the leader has seen that every node can hide deleted samples.
    let end = (now_ms() - 24 * HOUR_MS) / 1000;
    let delete = format!("/api/v1/admin/tsdb/delete_series?match[]=deleted_total&end={end}");
    wait::until_ok("the deletion is taken", PATIENCE, || cluster.post("querier-1", &delete))?;
    let response = cluster.query("querier-1", &count("deleted_total"))?;
    ensure!(response.result.number() == Some(0.0), "right after the deletion: {response:?}");
    cluster.until_number("querier-2", &count("deleted_total"), 0.0)?;

    // A shorter window closes the ranges into blocks.
    std::fs::write(cluster.config_file("ingester-1"), NO_WINDOW)?;
    cluster.post("ingester-1", "/-/reload")?;
    let until_blocks = |cluster: &Cluster, expected: &[u64]| {
        wait::until_ok(&format!("blocks with {expected:?} series"), PATIENCE, || {
            let found = series_of_blocks(&cluster.bucket())?;
            ensure!(found == expected, "{found:?}");
            Ok(())
        })
    };
    until_blocks(&cluster, &[2 * SERIES as u64; 3])?;
    let compactor = cluster.add("compactor", "z1")?;
    cluster.flag(&compactor, "--compactor.delete-delay=0s".to_owned());
    cluster.start(&compactor)?;
    until_blocks(&cluster, &[SERIES as u64])?;
    for querier in ["querier-1", "querier-2"] {
        cluster.until_number(querier, &count("kept_total"), SERIES as f64)?;
        cluster.until_number(querier, &count("deleted_total"), 0.0)?;
    }
    Ok(())
}

#[test]
fn a_recent_backfill_is_read_although_its_series_was_deleted_before() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.flag("querier-1", "--web.enable-admin-api".to_owned());
    let times = [now_ms() - HOUR_MS];
    let sum = "sum(sum_over_time(sales[2h])) or vector(0)";
    backfill(&cluster.bucket(), &times, 100)?;
    let store = cluster.add("store", "z1")?;
    cluster.start_all()?;
    cluster.until_number("querier-1", sum, 100.0)?;
    cluster.post("querier-1", "/api/v1/admin/tsdb/delete_series?match[]=sales")?;
    cluster.until_number("querier-1", sum, 0.0)?;
    backfill(&cluster.bucket(), &times, 7)?;
    // It lists the bucket when it starts.
    cluster.stop(&store)?;
    cluster.start(&store)?;
    cluster.until_number("querier-1", sum, 7.0)?;
    let listed = cluster.data_of("querier-1", "/api/v1/status/tsdb/blocks")?;
    ensure!(listed["blocks"].as_array().map(Vec::len) == Some(2), "{listed}");
    Ok(())
}
