//! A short ordinary life in each layout, and the load balancer of the guide.

use anyhow::{Result, ensure};
use chaos::ordinary::check::{Verdict, evaluate};
use chaos::ordinary::events::{Kind, Reloads, Step};
use chaos::ordinary::site::{Balancer, Layout};
use chaos::ordinary::{Run, centre};
use harness::{Client, now_ms, peer};
use rig::cluster::{Cluster, PATIENCE};
use rig::write::Series;
use rig::{api, process, wait};

fn check_life(layout: Layout, kinds: &[Kind]) -> Result<()> {
    check_verdict(|| play(layout, kinds))
}

fn check_verdict(play: impl Fn() -> Result<Verdict>) -> Result<()> {
    let mut verdict = play()?;
    if matches!(verdict, Verdict::None { .. }) && harness::variable("NARTHEX_REPEAT_WITHOUT_VERDICT").is_some() {
        eprintln!("{verdict}");
        verdict = play()?;
    }
    ensure!(verdict == Verdict::Passed, "{verdict}");
    Ok(())
}

fn play(layout: Layout, kinds: &[Kind]) -> Result<Verdict> {
    let folder = tempfile::tempdir()?;
    let step = |(node, kind): (usize, &Kind)| Step {
        kind: *kind,
        node,
        reloads: if *kind == Kind::AddJob { Reloads::One } else { Reloads::Each },
    };
    let steps = kinds.iter().enumerate().map(step).collect();
    let binary = std::path::absolute(process::binary()?)?;
    let history = Run { layout, steps, binary, folder: folder.path().to_owned() }.perform()?;
    eprintln!("since {}: {:?}", history.began_ms, history.events);
    Ok(evaluate(&history, 10))
}

#[test]
fn an_ordinary_life_costs_one_process_no_more_than_a_prometheus() -> Result<()> {
    let mut kinds = vec![Kind::AddJob, Kind::Label, Kind::Threshold, Kind::DestinationAway, Kind::Crash, Kind::StopAll];
    if e2e::released::newest().is_some() {
        kinds.insert(0, Kind::Upgrade);
    }
    check_life(Layout::One, &kinds)
}

#[test]
fn an_ordinary_life_costs_three_nodes_no_more_than_a_pair() -> Result<()> {
    if peer::find("HAPROXY")?.is_none() {
        return Ok(());
    }
    check_life(Layout::Three, &[Kind::AddJob, Kind::Timeout, Kind::Reboot, Kind::DiscoveryLag, Kind::PowerCut])
}

#[test]
fn an_ordinary_life_of_a_centre_ends_alerts_when_its_sites_do() -> Result<()> {
    use centre::Kind::{CutLink, KillReceivers, Rename, Retire};
    if peer::find("PROMETHEUS")?.is_none() {
        return Ok(());
    }
    check_verdict(|| {
        let folder = tempfile::tempdir()?;
        let binary = std::path::absolute(process::binary()?)?;
        let history = centre::perform(&[Retire, Rename, CutLink, KillReceivers], &binary, folder.path())?;
        eprintln!("{}", centre::check::summarize(&history));
        Ok(centre::check::evaluate(&history, 10))
    })
}

#[test]
fn the_last_node_answers_queries_through_the_load_balancer() -> Result<()> {
    if peer::find("HAPROXY")?.is_none() {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    let nodes = ["all-1", "all-2", "all-3"];
    let balancer = Balancer::start(folder.path(), &nodes.map(|name| cluster.http(name)))?;
    let written_ms = now_ms();
    cluster.write("all-3", &[Series::new("m", &[]).with_sample(written_ms, 7.0)])?;
    cluster.until_number("all-3", "m", 7.0)?;

    cluster.kill("all-1")?;
    cluster.kill("all-2")?;
    let mut client = Client::new(&balancer.address, PATIENCE);
    wait::until_ok("the last node answers although it is not ready", PATIENCE, || {
        ensure!(cluster.get("all-3", "/-/ready")?.status == 503, "the last node is ready");
        let has_no_ready_node = balancer.process.log().contains("backend 'ready' has no server available");
        ensure!(has_no_ready_node, "{}", balancer.process.log_tail());
        let found = api::query(&mut client, "m", written_ms)?;
        ensure!(found.result.number() == Some(7.0), "{found:?}");
        Ok(())
    })
}
