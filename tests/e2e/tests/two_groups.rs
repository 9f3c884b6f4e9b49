//! A cluster of two groups.

use anyhow::{Result, ensure};
use e2e::cluster::Cluster;
use e2e::features;
use e2e::write::Series;
use harness::now_ms;

#[test]
fn a_query_reads_both_groups_after_each_has_lost_an_ingester() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::new(folder.path(), 1)?;
    cluster.flag("ruler-1", "--cluster.bootstrap-ingesters=6".to_owned());
    for zone in ["z1", "z1", "z2", "z2", "z3", "z3"] {
        cluster.add("ingester", zone)?;
    }
    let querier = cluster.add("querier", "z1")?;
    cluster.start_all()?;

    // The rig has waited for all that the first request needs.
    let status = cluster.data_of(&querier, "/api/v1/status/cluster")?;
    ensure!(features::are_defaults(&status), "{status}");
    ensure!([0, 1].iter().all(|group| status["groups"][group]["partitions"].as_u64() > Some(0)), "{status}");
    let one = |n: u32| Series::new("m", &[("n", &n.to_string())]).with_sample(now_ms(), n.into());
    ensure!(cluster.push(&querier, &Vec::from_iter((1..=100).map(one)))? == 204);

    cluster.kill("ingester-1")?;
    cluster.kill("ingester-2")?;
    cluster.write(&querier, &Vec::from_iter((101..=200).map(one)))?;
    let found = cluster.query(&querier, "sum(m)")?;
    ensure!(found.annotations.is_empty() && found.answer.number() == Some(20_100.0), "{found:?}");
    Ok(())
}
