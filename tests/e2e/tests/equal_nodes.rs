//! `narthex all` as a node of a cluster, with every role.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::write::{self, Series};
use e2e::{peer, process, wait};
use harness::{Client, free_address, now_ms};
use rig::node::control_plane_flag;

use crate::clock::set_ahead;
use crate::cluster_tls::{Authority, write_files};

pub(crate) const NODES: [&str; 3] = ["all-1", "all-2", "all-3"];
pub(crate) const TARGETS: usize = 24;
pub(crate) const COUNT: &str = "sum(count_over_time(written[1h]))";

pub(crate) fn sample(number: usize) -> [Series; 1] {
    [Series::new("written", &[("n", &number.to_string())]).with_sample(now_ms(), 1.0)]
}

pub(crate) fn admin(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let mut command = process::command(cluster.binary());
    command.arg("admin").args(words).args(["--cluster.name=c", &control_plane_flag(cluster.control_plane())]);
    let output = command.output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Replaces the flag `name`, or removes it.
fn set_flag(arguments: &mut Vec<String>, name: &str, value: Option<&str>) {
    arguments.retain(|argument| !argument.starts_with(&format!("{name}=")));
    arguments.extend(value.map(|value| format!("{name}={value}")));
}

/// Three nodes with targets and an alert that always fires.
pub(crate) fn monitoring(folder: &Path) -> Result<(Cluster, Alertmanager)> {
    let target =
        fake_server::start(|_| Page { status: "200 OK", content_type: "text/plain", body: b"x 1\n".to_vec() })?;
    let targets =
        Vec::from_iter((0..TARGETS).map(|i| format!("{{targets: ['{target}'], labels: {{instance: '{i}'}}}}")));
    let (alertmanager, address) = Alertmanager::start()?;
    let rules = folder.join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]")?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder, 3)?;
    cluster.config = format!(
        "global: {{scrape_interval: 2s, evaluation_interval: 2s}}\nrule_files: [{rules:?}]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n\
         scrape_configs: [{{job_name: j, static_configs: [{}]}}]\n",
        targets.join(", ")
    );
    Ok((cluster, alertmanager))
}

/// Waits until all targets are scraped from now on.
pub(crate) fn until_scraped(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.until_number(name, &format!("count(timestamp(x) > {})", now_ms() / 1000 + 1), TARGETS as f64)
}

fn alert_starts(alertmanager: &Alertmanager) -> usize {
    alertmanager.alerts().keys().filter(|(labels, _)| labels.contains("Always")).count()
}

fn check_one_page_of_metrics(cluster: &Cluster, name: &str) -> Result<()> {
    let page = cluster.text(name, "/metrics")?;
    let mut families = BTreeSet::new();
    for line in page.lines().filter(|line| line.starts_with("# TYPE ")) {
        ensure!(families.insert(line), "{line} is there twice");
    }
    for role in ["ingester", "store", "compactor", "distributor", "querier", "ruler"] {
        ensure!(page.contains(&format!("\nnarthex_{role}_")), "no metric of the {role}");
    }
    Ok(())
}

#[test]
fn three_nodes_do_all_work_and_a_rolling_restart_fails_no_write() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut cluster, alertmanager) = monitoring(folder.path())?;
    cluster.start_all()?;
    until_scraped(&cluster, "all-1")?;
    wait::until("the alert fires", PATIENCE, || Ok((alert_starts(&alertmanager) > 0).then_some(())))?;
    cluster.until_logged("all-1", &["the retention of this node is for ever"])?;
    check_one_page_of_metrics(&cluster, "all-2")?;
    let status = admin(&cluster, &["status"])?;
    // A problem above the table can have an address too, such as a pull from a peer that did not know its group yet.
    let (_, nodes) = status.split_once("CONFIGURATION ").with_context(|| format!("no table of nodes in {status}"))?;
    ensure!(NODES.iter().all(|name| nodes.matches(cluster.grpc(name)).count() == 1), "{status}");
    let targets = cluster.data_of("all-3", "/api/v1/targets")?;
    ensure!(targets["activeTargets"].as_array().map(Vec::len) == Some(TARGETS), "{targets}");

    let mut written = 0;
    for (name, other) in NODES.into_iter().zip(["all-2", "all-3", "all-1"]) {
        NODES.iter().try_for_each(|name| cluster.until_repaired(name))?;
        let mut client = Client::new(cluster.http(other), PATIENCE);
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| {
                while !is_done.load(Ordering::SeqCst) {
                    let status = write::post(&mut client, &write::body(&sample(written)))?;
                    ensure!(status == 204, "status {status} from {other} while {name} restarts");
                    written += 1;
                    std::thread::sleep(Duration::from_millis(50));
                }
                Ok(())
            });
            let restarted = cluster.stop(name).and_then(|()| {
                // The others have its targets without waiting for its lease.
                let nodes = cluster.data_of(other, "/api/v1/status/cluster")?["nodes"].take();
                let node =
                    nodes.as_array().into_iter().flatten().find(|node| node["name"] == name).context("no node")?;
                ensure!(!node["roles"].to_string().contains("scraper"), "{node}");
                cluster.start(name)?;
                cluster.until_repaired(name)
            });
            is_done.store(true, Ordering::SeqCst);
            restarted.and(writing.join().expect("the writer does not panic"))
        })?;
    }
    NODES.iter().try_for_each(|name| cluster.until_number(name, COUNT, written as f64))?;
    until_scraped(&cluster, "all-2")?;
    ensure!(alert_starts(&alertmanager) == 1, "{:?}", alertmanager.alerts());
    Ok(())
}

#[test]
fn queries_on_all_nodes_starve_neither_raft_nor_heartbeats() -> Result<()> {
    const CLIENTS: usize = 150;
    const HEAVY: &str = "sum(max_over_time(vector(time())[30d:1s]))";
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push(format!("--query.max-concurrency={CLIENTS}"));
    cluster.start_all()?;
    cluster.write("all-1", &Vec::from_iter((0..200).flat_map(sample)))?;
    // Each of its selectors is so little work that it is done on the thread that serves the request.
    let many = Vec::from_iter((1..=200).map(|n| format!("count(written{{n!=\"{n}\"}})"))).join(" + ");
    let state = |name| {
        let version = cluster.data_of(name, "/api/v1/status/cluster")?["version"].as_u64().context("no version")?;
        anyhow::Ok((cluster.metric(name, "narthex_ruler_raft_term")?, version))
    };
    let before = wait::until("a map that stays", PATIENCE, || {
        let before = state("all-1")?;
        std::thread::sleep(Duration::from_secs(1));
        Ok((state("all-1")? == before).then_some(before))
    })?;
    // Only the time of the queries counts.
    let logged_bytes = NODES.map(|name| cluster.log(name).len());
    // Longer than an election, and than a lease.
    let end = Instant::now() + Duration::from_secs(12);
    std::thread::scope(|scope| {
        for (number, name) in (0..CLIENTS).flat_map(|number| NODES.map(|name| (number, name))) {
            let address = cluster.http(name).to_owned();
            let query = if number % 50 == 0 { HEAVY } else { &many };
            scope.spawn(move || {
                while let Some(left) = end.checked_duration_since(Instant::now()) {
                    // Queries may be rejected or late.
                    drop(Client::new(&address, left).post_form("/api/v1/query", &[("query", query)]));
                }
            });
        }
        while Instant::now() < end {
            std::thread::sleep(Duration::from_secs(1));
            cluster.write("all-2", &sample(0))?;
        }
        anyhow::Ok(())
    })?;
    for (name, from) in NODES.into_iter().zip(logged_bytes) {
        let log = cluster.log(name);
        ensure!(!log[from..].contains("no ruler responds"), "{name} has missed the leader: {}", &log[from..]);
        ensure!(!log.contains("pending-accept"), "{name} has closed a connection for cancelled calls");
    }
    let after = state("all-1")?;
    ensure!(after == before, "the term and the version of the map were {before:?}, and are {after:?}");
    Ok(())
}

#[test]
fn a_further_node_works_at_once_and_replaces_a_lost_machine_and_a_single_role_joins() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut cluster, alertmanager) = monitoring(folder.path())?;
    cluster.flags.push("--cluster.replace-after=10s".to_owned());
    cluster.start_all()?;
    cluster.write("all-1", &sample(0))?;
    wait::until("the alert fires", PATIENCE, || Ok((alert_starts(&alertmanager) > 0).then_some(())))?;
    let fourth = cluster.add_equal_node()?;
    cluster.start(&fourth)?;
    cluster.until_says(&fourth, "this node has no vote")?;
    cluster.until_says(&fourth, "a member of no group")?;
    ensure!(!cluster.text(&fourth, "/metrics")?.contains("narthex_ruler_raft_has_leader"), "our alert would fire");
    cluster.write(&fourth, &sample(1))?;
    cluster.until_number(&fourth, COUNT, 2.0)?;
    wait::until("it scrapes", PATIENCE, || {
        Ok((cluster.metric(&fourth, "prometheus_target_scrape_pool_targets")?[0] > 0.0).then_some(()))
    })?;

    cluster.kill("all-1")?;
    std::fs::remove_dir_all(cluster.data("all-1"))?;
    cluster.until_repaired(&fourth)?;
    let dead_voter = "The node all-1 is down, but is still a Raft voter";
    let page = cluster.until_says(&fourth, dead_voter)?;
    ensure!(!page.contains("The ruler all-1"), "{page}");
    // The spare has the samples already, and the second run finds everything done.
    (0..2).try_for_each(|_| admin(&cluster, &["replace", "all-1", &fourth]).map(drop))?;
    let status = admin(&cluster, &["status"])?;
    let (_, tables) = status.split_once("GROUP  NODE").with_context(|| status.clone())?;
    ensure!(!tables.contains(cluster.grpc("all-1")), "a replaced machine is listed: {status}");
    cluster.until_not_said(&fourth, dead_voter)?;
    cluster.until_says(&fourth, "of 1 rule groups")?;
    // The new node has a vote and all samples, so the cluster survives the next loss.
    cluster.kill("all-2")?;
    let querier = cluster.add("querier", "z1")?;
    cluster.start(&querier)?;
    cluster.until_metric(&querier, "narthex_cluster_joined", 1.0)?;
    cluster.write(&querier, &sample(2))?;
    cluster.until_number(&querier, COUNT, 3.0)?;
    until_scraped(&cluster, &querier)?;
    cluster.until_number(&querier, &format!("count(timestamp(ALERTS) > {})", now_ms() / 1000 + 1), 1.0)?;
    ensure!(alert_starts(&alertmanager) == 1, "{:?}", alertmanager.alerts());
    Ok(())
}

#[test]
fn a_node_that_runs_on_without_its_vote_is_repaired_and_lists_no_old_rules() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push("--web.enable-rules-api".to_owned());
    cluster.start_all()?;
    // Queriers query the first ruler by name.
    admin(&cluster, &["remove-voter", "all-1"])?;
    cluster.until_says("all-1", "\nrepaired\nthis node has no vote")?;
    let group = b"{name: later, rules: [{record: r, expr: vector(1)}]}";
    wait::until_ok("the group is stored and listed", PATIENCE, || {
        let mut client = Client::new(cluster.http("all-1"), PATIENCE);
        client.request("POST", "/config/v1/rules/n", &[], group)?.success("store")?;
        ensure!(cluster.text("all-2", "/config/v1/rules")?.contains("later"));
        Ok(())
    })?;
    admin(&cluster, &["add-voter", cluster.grpc("all-1")])?;
    cluster.until_says("all-1", "of 1 rule groups").map(drop)
}

#[test]
fn the_roles_of_an_idle_node_share_one_probe_of_the_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let s3 = s3mock::MockS3::start()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.bucket_config = s3.config("");
    cluster.start_all()?;
    s3.take_requests();
    let began = Instant::now();
    std::thread::sleep(Duration::from_secs(16));
    let probes = s3.take_requests().iter().filter(|request| request.key.ends_with("000000/meta.json")).count() as u64;
    ensure!(probes <= 3 * (1 + began.elapsed().as_secs() / 14), "{probes} probes");
    Ok(())
}

#[test]
fn nodes_stay_ready_and_take_writes_without_the_bucket_and_without_a_majority_of_voters() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    let keys = "access_key: a, secret_key: b, insecure: true, region: r";
    cluster.bucket_config = format!("type: S3\nconfig: {{bucket: b, endpoint: '{}', {keys}}}", free_address()?);
    cluster.start_all()?;
    // The voters are then all-1 and all-2, so the loss of one ends the majority and leaves the group its quorum.
    admin(&cluster, &["remove-voter", "all-3"])?;
    cluster.kill("all-1")?;
    for name in ["all-2", "all-3"] {
        cluster.until_says(name, "NarthexNoLeader")?;
        let page = cluster.until_says(name, "NarthexBucketUnreachable")?;
        ensure!(cluster.get(name, "/-/ready")?.status == 200 && !page.contains("\nrepaired\n"), "{page}");
        cluster.write(name, &sample(0))?;
    }
    Ok(())
}

#[test]
fn the_longest_retention_holds_and_another_bucket_is_named_with_a_node_that_has_the_right_one() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push("--web.enable-lifecycle".to_owned());
    cluster.flag("all-1", "--storage.tsdb.retention.time=3d".to_owned());
    cluster.flag("all-2", "--storage.tsdb.retention.time=15d".to_owned());
    cluster.start_all()?;
    let retention = |time: &str| format!("storage: {{tsdb: {{retention: {{time: {time}}}}}}}");
    std::fs::write(cluster.config_file("all-3"), retention("1d"))?;
    let rejected = cluster.post("all-3", "/-/reload").err().context("a retention of one day is accepted")?;
    ensure!(rejected.to_string().contains("less than 2d"), "{rejected}");
    std::fs::write(cluster.config_file("all-3"), retention("40d"))?;
    cluster.post("all-3", "/-/reload")?;
    let differing = "different retentions: 15d on all-2; 3d on all-1; 40d on all-3. The longest applies: 40d.";
    cluster.until_says("all-1", differing)?;
    // That may be the report of all-3 itself, which records its retention some seconds later.
    let status = cluster.data_of("all-1", "/api/v1/status/cluster")?;
    let record = format!("closed/{}/nodes/all-3.json", status["cluster"].as_str().context("no cluster id")?);
    wait::until_ok("all-3 has recorded 40 days", PATIENCE, || {
        let text = std::fs::read_to_string(cluster.bucket().join(&record))?;
        ensure!(text.contains("3456000000"), "{text}");
        Ok(())
    })?;
    cluster.kill("all-3")?;
    cluster.stop("all-1")?;
    cluster.start("all-1")?;
    cluster.until_says("all-1", differing)?;

    let other = folder.path().join("other");
    std::fs::create_dir(&other)?;
    cluster.bucket_config = format!("type: FILESYSTEM\nconfig: {{directory: {other:?}}}\n");
    let fourth = cluster.add_equal_node()?;
    cluster.start(&fourth)?;
    cluster.until_says("all-1", "NarthexWrongBucket on all-4")?;
    cluster.until_says("all-1", "this cluster's blocks, which node all-")?;
    Ok(())
}

#[test]
fn nodes_that_differ_name_both_sides_and_found_the_cluster_only_when_they_agree() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    let mut tls = Vec::new();
    for name in ["right", "wrong"] {
        std::fs::create_dir(folder.path().join(name))?;
        write_files(&folder.path().join(name), &Authority::new()?)?;
        tls.push(folder.path().join(name).join("grpc.yml").display().to_string());
    }
    cluster.flags.push(format!("--grpc.config.file={}", tls[0]));
    let [first, second, third] = NODES.map(|name| cluster.grpc(name).to_owned());
    let closed = free_address()?;
    cluster.launch("all-1")?;
    cluster.launch("all-2")?;
    let mistakes = [
        ("--cluster.control-plane", &third, format!("={first},{second},{third}, but all-3 at {third} has {third}:")),
        ("--cluster.node-id", &"all-1".to_owned(), format!("has the same name as the node at {third}")),
        ("--grpc.advertise-address", &closed, format!("{third} (all-3 has --grpc.advertise-address={closed}: ")),
        ("--grpc.config.file", &tls[1], format!("{third} (invalid peer certificate")),
    ];
    for (flag, value, message) in mistakes {
        cluster.launch_changed("all-3", |arguments| set_flag(arguments, flag, Some(value)))?;
        let page = cluster.until_says("all-1", &message)?;
        ensure!(page.contains(&format!("this node, all-1 at {first},")), "{page}");
        cluster.until_says("all-3", &format!("this node, {}", if flag.ends_with("id") { "all-1" } else { "all-3" }))?;
        for name in NODES {
            let status = cluster.data_of(name, "/api/v1/status/cluster")?;
            ensure!(status["raft"]["voters"] == serde_json::json!([]), "{flag}: {status}");
            ensure!(cluster.get(name, "/-/ready")?.status == 503, "{flag}: {name} is ready");
        }
        cluster.stop("all-3")?;
    }
    cluster.start_all()?;

    // A further node with a wrong certificate, or with the name of a member.
    let fourth = cluster.add_equal_node()?;
    cluster.launch_changed(&fourth, |arguments| set_flag(arguments, "--grpc.config.file", Some(&tls[1])))?;
    cluster.until_says(&fourth, &format!("{first} (invalid peer certificate"))?;
    cluster.stop(&fourth)?;
    cluster.rename(&fourth, "all-2");
    // A machine with the same host name finds the same address in the list.
    cluster.launch_changed(&fourth, |arguments| set_flag(arguments, "--grpc.advertise-address", Some(&second)))?;
    cluster.until_says(&fourth, &format!("all-2 is in use by the node at {second} with another data directory"))?;
    cluster.stop(&fourth)?;
    cluster.launch(&fourth)?;
    ensure!(cluster.until_ended(&fourth)? == Some(1), "{}", cluster.log(&fourth));
    let own = format!("This node is all-2 at {}", cluster.grpc(&fourth));
    cluster.until_logged(&fourth, &[&format!("in use by the node at {second}"), &own])?;
    NODES.iter().try_for_each(|name| cluster.until_repaired(name))
}

#[test]
fn name_and_zone_are_those_of_the_host_and_stay_with_the_directory_and_a_bucket_is_needed() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 1)?;
    cluster.flags.extend(["--cluster.replication-factor=1", "--cluster.bootstrap-ingesters=1"].map(str::to_owned));
    cluster.launch_changed("all-1", |arguments| set_flag(arguments, "--objstore.config-file", None))?;
    ensure!(cluster.until_ended("all-1")? == Some(1), "it runs without a bucket");
    cluster.until_logged("all-1", &["needs a bucket that all nodes share", "--objstore.config-file"])?;

    let start_unnamed = |cluster: &mut Cluster| {
        let flags = ["--cluster.node-id", "--cluster.zone", "--grpc.listen-address"];
        cluster.launch_changed("all-1", |arguments| flags.iter().for_each(|flag| set_flag(arguments, flag, None)))?;
        cluster.until_metric("all-1", "narthex_cluster_joined", 1.0)?;
        cluster.until_ready("all-1")?;
        let nodes = cluster.data_of("all-1", "/api/v1/status/cluster")?["nodes"].take();
        let host = cluster.data_of("all-1", "/api/v1/status/runtimeinfo")?["hostname"].take();
        ensure!(nodes.as_array().map(Vec::len) == Some(1) && nodes[0]["address"] == cluster.grpc("all-1"), "{nodes}");
        cluster.stop("all-1")?;
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        anyhow::Ok((text(&nodes[0]["name"]), text(&nodes[0]["zone"]), text(&host)))
    };
    let (name, zone, host) = start_unnamed(&mut cluster)?;
    ensure!(name == host && zone == format!("host.{host}"), "{name} in {zone} on {host}");

    // As if the host had had another name at the first start.
    std::fs::remove_dir_all(cluster.data("all-1"))?;
    cluster.start("all-1")?;
    cluster.stop("all-1")?;
    let (name, zone, _) = start_unnamed(&mut cluster)?;
    ensure!(name == "all-1" && zone == "host.all-1", "{name} in {zone}");
    Ok(())
}

#[test]
fn nodes_in_one_zone_form_a_group_when_two_of_them_restart_in_other_zones() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    NODES.iter().for_each(|name| cluster.move_to(name, "host.a"));
    cluster.launch_all()?;
    cluster.until_says(NODES[2], "ingesters are up in 1 zones")?;
    for (name, zone) in [(NODES[0], "host.b"), (NODES[1], "host.c")] {
        cluster.stop(name)?;
        cluster.move_to(name, zone);
        cluster.launch(name)?;
    }
    cluster.start_all()?;
    cluster.write(NODES[2], &sample(0))?;
    cluster.until_number(NODES[0], COUNT, 1.0)
}

#[test]
fn a_node_whose_clock_jumps_ahead_scrapes_by_the_time_of_the_others() -> Result<()> {
    let Some(library) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let (mut cluster, _alertmanager) = monitoring(folder.path())?;
    let clock = folder.path().join("clock-offset");
    set_ahead(&clock, 0)?;
    let mut command = process::command(cluster.binary());
    command.args(cluster.node("all-3").arguments(cluster.control_plane())).args(&cluster.flags);
    command.env("LD_PRELOAD", &library).env("FAKETIME_TIMESTAMP_FILE", &clock);
    command.env("FAKETIME_NO_CACHE", "1").env("DONT_FAKE_MONOTONIC", "1");
    cluster.launch_command("all-3", command)?;
    cluster.launch("all-1")?;
    cluster.launch("all-2")?;
    NODES.iter().try_for_each(|name| cluster.until_repaired(name))?;
    until_scraped(&cluster, "all-1")?;

    // This shows that the leader has compared the clocks. Before that, a node has only its own.
    set_ahead(&clock, -60)?;
    cluster.until_says("all-1", "behind those of the other nodes")?;
    set_ahead(&clock, 6 * 3600)?;
    cluster.until_says("all-1", "ahead of those of the other nodes")?;
    // A node that has just joined shares its targets with their last scraper.
    (0..3).try_for_each(|_| until_scraped(&cluster, "all-1"))?;
    cluster.until_number("all-1", "absent_over_time(x[6h] offset -7h)", 1.0)
}

#[test]
fn the_cluster_continues_from_the_one_machine_that_has_kept_its_disk() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.start_all()?;
    let [survivor, lost @ ..] = NODES;
    // So the survivor is one of the two that acknowledge.
    cluster.kill(lost[0])?;
    cluster.write(survivor, &sample(0))?;
    cluster.kill(lost[1])?;
    lost.iter().try_for_each(|name| std::fs::remove_dir_all(cluster.data(name)))?;

    cluster.launch(lost[0])?;
    let rejects = |cluster: &Cluster, name, reason: &str| {
        wait::until_ok("the command refuses", PATIENCE, || {
            let error = admin(cluster, &["recover", name]).err().context("it has succeeded")?;
            ensure!(error.to_string().contains(reason), "{error}");
            Ok(())
        })
    };
    rejects(&cluster, survivor, &format!("{} does not respond", cluster.grpc(lost[1])))?;
    cluster.launch(lost[1])?;
    cluster.until_says(survivor, "run `narthex admin recover NODE`")?;
    rejects(&cluster, lost[1], "all-3 is empty, but all-1 has kept its disk")?;
    admin(&cluster, &["recover", survivor, "--timeout=4m"])?;
    cluster.ensure_running()?;
    NODES.iter().try_for_each(|name| cluster.until_repaired(name))?;
    let repeated = admin(&cluster, &["recover", survivor])?;
    ensure!(repeated.contains("nothing is left to recover"), "{repeated}");
    cluster.write(lost[0], &sample(1))?;
    let found = cluster.query(lost[1], COUNT)?;
    ensure!(found.result.series().iter().map(|one| one.samples[0].1).eq([2.0]), "{found:?}");
    Ok(())
}
