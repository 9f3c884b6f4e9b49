//! The disk of a single process or of the leading ruler hangs, or is slow.

use anyhow::{Context, Result, ensure};
use chaos::preload::{SLOW_SYNCS, compile};
use e2e::alertmanager::Alertmanager;
use e2e::narthex::Setup;
use harness::{Client, now_ms};
use rig::cluster::{Cluster, PATIENCE};
use rig::write::{self, Series};
use rig::{api, process, wait};

#[test]
fn a_process_whose_syncs_hang_sends_an_alert() -> Result<()> {
    let push = |client: &mut Client| write::push(client, &[Series::new("m", &[]).with_sample(now_ms(), 1.0)]);
    check_alert(SLOW_SYNCS, 4, push, "NarthexLogFailing")
}

const HUNG_CALLS: &str = include_str!("hung_calls.c");

/// A new connection blocks the only shared thread. Log output hangs, too.
#[test]
fn a_process_whose_runtime_is_blocked_sends_an_alert() -> Result<()> {
    let query = |client: &mut Client| api::query(client, "m", now_ms()).map(drop);
    check_alert(&format!("#define HANG_ACCEPT\n{HUNG_CALLS}"), 1, query, "NarthexProcessStalled")
}

/// Each query is logged, and is in `queries.active` for a while.
#[test]
fn queries_go_on_while_all_writes_to_files_hang() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let delay_file = folder.path().join("delay");
    let query_log = folder.path().join("queries.log");
    let config = format!("global: {{query_log_file: {}}}", query_log.display());
    let mut setup = Setup::narthex(folder.path())?.with_config(&config);
    setup.flags.push("--log.level=debug".to_owned());
    setup.environment.extend([
        ("LD_PRELOAD".to_owned(), compile(folder.path(), HUNG_CALLS)?.display().to_string()),
        ("CHAOS_SYNC_DELAY".to_owned(), delay_file.display().to_string()),
        ("TOKIO_WORKER_THREADS".to_owned(), "1".to_owned()),
    ]);
    let mut server = setup.start()?;
    std::fs::write(&delay_file, "")?;
    for _ in 0..5 {
        api::query(&mut server.client, "count_over_time(vector(1)[1d:1s])", now_ms())?;
    }
    std::fs::remove_file(&delay_file)?;
    wait::until_ok("the queries are logged", PATIENCE, || {
        ensure!(std::fs::read_to_string(&query_log)?.lines().count() == 5);
        Ok(())
    })?;
    server.stop()
}

/// `request` meets the disk that hangs.
fn check_alert(source: &str, threads: usize, request: fn(&mut Client) -> Result<()>, alert: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let delay_file = folder.path().join("delay");
    let (alertmanager, address) = Alertmanager::start()?;
    let config = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}");
    let mut setup = Setup::narthex(folder.path())?.with_config(&config);
    setup.environment.extend([
        ("LD_PRELOAD".to_owned(), compile(folder.path(), source)?.display().to_string()),
        ("CHAOS_SYNC_DELAY".to_owned(), delay_file.display().to_string()),
        ("TOKIO_WORKER_THREADS".to_owned(), threads.to_string()),
    ]);
    let mut server = setup.start()?;
    wait::until("the Alertmanager is known", PATIENCE, || {
        Ok(api::get(&mut server.client, "/api/v1/alertmanagers")?.to_string().contains(&address).then_some(()))
    })?;

    std::fs::write(&delay_file, i32::MAX.to_string())?;
    let mut client = setup.client();
    std::thread::spawn(move || request(&mut client));
    wait::until(alert, PATIENCE, || Ok(alertmanager.link(alert)))?;

    std::fs::remove_file(&delay_file)?;
    wait::until_ok("the process works again", PATIENCE, || request(&mut server.client))?;
    server.stop()
}

#[test]
fn a_leader_whose_disk_hangs_says_so_and_stops_leading() -> Result<()> {
    check_leader(i32::MAX)
}

/// Its heartbeats go on, so the others start no election.
#[test]
fn a_leader_whose_disk_is_slow_says_so_and_hands_over() -> Result<()> {
    check_leader(1100)
}

fn check_leader(sync_ms: i32) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let library = compile(folder.path(), SLOW_SYNCS)?;
    let delay_file = |name: &str| folder.path().join(format!("{name}.sync"));
    let mut cluster = Cluster::new(folder.path(), 3)?;
    let rulers = cluster.names();
    let addresses: Vec<String> = rulers.iter().map(|name| cluster.grpc(name).to_owned()).collect();
    for name in &rulers {
        let mut command = process::command(cluster.binary());
        command.args(cluster.node(name).arguments(&addresses)).args(&cluster.flags);
        command.env("LD_PRELOAD", &library).env("CHAOS_SYNC_DELAY", delay_file(name));
        cluster.launch_command(name, command)?;
    }
    cluster.start_all()?;
    let slow = wait::until_ok("a ruler leads", PATIENCE, || {
        let status = cluster.data_of("ruler-1", "/api/v1/status/cluster")?;
        status["raft"]["leader"]["name"].as_str().map(str::to_owned).context("no leader")
    })?;

    std::fs::write(delay_file(&slow), sync_ms.to_string())?;
    let store = cluster.add("store", "z1")?;
    wait::until("the leader reports its disk", PATIENCE, || {
        // Joining and leaving are writes to the Raft log.
        cluster.launch(&store)?;
        cluster.until_metric(&store, "narthex_cluster_joined", 1.0)?;
        cluster.stop(&store)?;
        Ok(cluster.text(&slow, "/-/ready")?.contains("NarthexRaftLogSlow").then_some(()))
    })?;
    let leads = |name: &String| cluster.metric(name, "narthex_ruler_raft_is_leader").is_ok_and(|found| found == [1.0]);
    wait::until("another ruler leads", PATIENCE, || Ok(rulers.iter().find(|name| **name != slow && leads(name))))?;
    cluster.until_metric(&slow, "narthex_ruler_raft_is_leader", 0.0)?;

    std::fs::remove_file(delay_file(&slow))?;
    cluster.start(&store)?;
    cluster.until_not_said(&slow, "NarthexRaftLogSlow")
}
