//! A panic is injected into each named task. The process ends with that name, or the task restarts and is a problem.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::{Setup, binary};
use e2e::{api, process, wait};
use harness::{free_address, now_ms};
use s3mock::MockS3;

const INJECT: &str = "NARTHEX_PANIC_IN";
const ENDING: [&str; 5] = ["spawn(", "spawn_loop(", "spawn_owned(", "spawn_on(", "spawn_thread("];
const RESTARTING: [&str; 1] = ["survive("];

/// The tasks that only a cluster has, and those that it starts in another place than a single process.
const OF_CLUSTER: [&str; 27] = [
    "agreement on the retention",
    "announcements to rulers",
    "certificates",
    "closing ranges",
    "cluster map",
    "cluster map of the voter",
    "commits of alerts",
    "damage of the log",
    "duties of the compactor",
    "ends of imports",
    "entry of the group",
    "filling",
    "heartbeats",
    "ingester",
    "leader",
    "listing of blocks",
    "covering",
    "log of the cluster map",
    "probes",
    "pull from a peer",
    "pulls",
    "rates of tenants",
    "settled clock",
    "share of the targets",
    "turns of remote write",
    "voter admission",
    "watch of the bucket",
];
const IN_BOTH: [&str; 2] = ["closing ranges", "settled clock"];
const AT_STOP: &str = "raft-stop";
const TAKEOVER: &str = "takeover";

/// The names that the product passes to these functions of `process::task`.
fn names(functions: &[&str]) -> Result<BTreeSet<String>> {
    let root = harness::checkout();
    let mut pending = vec![root.join("crates"), root.join("services")];
    let mut names = BTreeSet::new();
    while let Some(path) = pending.pop() {
        // The demo is no server.
        if path.is_dir() && !path.ends_with("crates/demo") {
            pending.extend(std::fs::read_dir(path)?.flatten().map(|entry| entry.path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for call in std::fs::read_to_string(&path)?.split("task::").skip(1) {
                let Some(arguments) = functions.iter().find_map(|function| call.strip_prefix(function)) else {
                    continue;
                };
                let name = arguments.split('"').nth(1).with_context(|| format!("{}: {call}", path.display()))?;
                names.insert(name.replace("{number}", "0"));
            }
        }
    }
    Ok(names)
}

fn has_ended_by(log: &str, task: &str) -> bool {
    log.replace('\\', "").contains(&format!("the task {task:?} has panicked, so the process ends: injected"))
}

/// Names all tasks that fail the check, not only the first.
fn check_each(tasks: &BTreeSet<String>, check: impl Fn(&str) -> Result<()>) -> Result<()> {
    let failures = Vec::from_iter(tasks.iter().filter_map(|task| Some(format!("{task}: {:#}", check(task).err()?))));
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// A single process with every part that has a task. Nothing listens at the addresses of other systems.
fn with_all_parts(folder: &Path, s3: &MockS3, task: &str) -> Result<Setup> {
    let mut setup = Setup::narthex(folder)?;
    let absent = free_address()?;
    let file = |name: &str, text: &str| {
        std::fs::write(folder.join(name), text)?;
        anyhow::Ok(folder.join(name).display().to_string())
    };
    let rules = file("rules.yml", "groups: [{name: g, rules: [{record: one, expr: vector(1)}]}]")?;
    let targets = file("targets.json", &format!(r#"[{{"targets": ["{}"]}}]"#, setup.address()))?;
    setup.config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [{rules}]
alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{absent}']}}]}}]}}
remote_write: [{{url: 'http://{absent}/'}}]
scrape_configs:
- job_name: own
  file_sd_configs: [{{files: [{targets}]}}]
- job_name: others
  http_sd_configs: [{{url: 'http://{absent}/'}}]
  nomad_sd_configs: [{{server: 'http://{absent}'}}]
  consul_sd_configs: [{{server: '{absent}', datacenter: d, services: [s]}}]
  kubernetes_sd_configs: [{{role: pod, api_server: 'http://{absent}'}}]
"
    );
    let kubeconfig = format!(
        "{{current-context: c, contexts: [{{name: c, context: {{cluster: c, user: u}}}}], users: [{{name: u, user: {{}}}}], \
         clusters: [{{name: c, cluster: {{server: 'http://{absent}'}}}}]}}"
    );
    std::fs::create_dir_all(folder.join("foreign"))?;
    file("store.yml", &format!("{{type: FILESYSTEM, config: {{directory: {}}}}}", folder.join("foreign").display()))?;
    let foreign = "buckets: [{name: other, objstore_config_file: store.yml, layout: thanos}]";
    let bucket = format!("{}prefix: {:?}", s3.config(""), task.replace(' ', "-"));
    setup.flags = vec![
        format!("--objstore.config-file={}", file("bucket.yml", &bucket)?),
        format!("--objstore.foreign-config-file={}", file("foreign.yml", foreign)?),
        format!("--tenants.file={}", file("tenants.yml", "enabled: false")?),
        format!("--kubernetes.kubeconfig={}", file("kubeconfig", &kubeconfig)?),
        format!("--thanos.listen-address={}", free_address()?),
        format!("--endpoint={absent}"),
        "--kubernetes.monitors".to_owned(),
        "--web.enable-block-upload".to_owned(),
        "--web.enable-backup-api".to_owned(),
        "--storage.remote.flush-deadline=1s".to_owned(),
    ];
    setup.environment.push((INJECT.to_owned(), task.to_owned()));
    Ok(setup)
}

#[test]
fn a_single_process_ends_with_the_name_of_a_task_that_panics() -> Result<()> {
    let s3 = MockS3::start()?;
    let mut tasks = names(&ENDING)?;
    for task in OF_CLUSTER.into_iter().filter(|task| !IN_BOTH.contains(task)).chain([TAKEOVER]) {
        ensure!(tasks.remove(task), "there is no task {task:?}");
    }
    ensure!(tasks.len() > 30, "{tasks:?}");
    check_each(&tasks, |task| {
        let folder = tempfile::tempdir()?;
        let setup = with_all_parts(folder.path(), &s3, task)?;
        let mut process = if task == AT_STOP { setup.start()?.process } else { setup.launch()? };
        if task == AT_STOP {
            process.signal(process::Signal::Term)?;
        }
        let status = process.exit(PATIENCE).with_context(|| process.log_tail())?;
        ensure!(status.code() == Some(1) && has_ended_by(&process.log(), task), "{}", process.log_tail());
        Ok(())
    })
}

#[test]
fn an_orderly_stop_logs_no_error() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Setup::narthex(folder.path())?.start()?;
    server.process.signal(process::Signal::Term)?;
    ensure!(server.process.exit(PATIENCE)?.success());
    ensure!(!server.process.log().contains("level=ERROR"), "{}", server.process.log());
    Ok(())
}

#[test]
fn a_task_that_reads_foreign_input_restarts_after_a_panic_and_is_a_problem() -> Result<()> {
    let s3 = MockS3::start()?;
    let tasks = names(&RESTARTING)?;
    ensure!(tasks.len() > 10, "{tasks:?}");
    check_each(&tasks, |task| {
        let folder = tempfile::tempdir()?;
        let mut server = with_all_parts(folder.path(), &s3, task)?.start()?;
        if task == "relabelling of targets" {
            // The job may have begun with its first targets, and then relabels only at a change.
            let targets = format!(r#"[{{"targets": ["{}"], "labels": {{"a": "b"}}}}]"#, server.setup.address());
            std::fs::write(folder.path().join("targets.json"), targets)?;
            wait::until_ok("the changed target", PATIENCE, || server.number("up{a='b'}", now_ms()))?;
        }
        wait::until_ok(&format!("{task} is listed, and targets and rules work"), PATIENCE, || {
            let problems = api::get(&mut server.client, "/api/v1/status/problems")?.to_string();
            ensure!(problems.contains("NarthexTaskRestarted") && problems.contains(task), "{problems}");
            ensure!(server.number("max(up{job='own'}) + max(one)", now_ms())? == 2.0);
            Ok(())
        })?;
        server.stop().map(drop)
    })
}

#[test]
fn a_node_of_a_cluster_ends_with_the_name_of_a_task_that_panics() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tls = folder.path().join("tls");
    ensure!(process::command(&binary()?).args(["tool", "certificate"]).arg(&tls).output()?.status.success());
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    cluster.flags.push(format!("--grpc.config.file={}", tls.join("grpc.yml").display()));
    cluster.start_all()?;
    cluster.kill("all-3")?;
    for task in OF_CLUSTER {
        check_node_ends(&mut cluster, "all-3", task)?;
    }
    cluster.environment.clear();
    cluster.start("all-3")?;
    cluster.until_repaired("all-3")
}

#[test]
fn a_node_ends_if_its_takeover_panics() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_all_in_one_nodes(folder.path(), 3)?;
    let single = Setup::narthex(&folder.path().join("all-1"))?;
    ensure!(single.data() == cluster.data("all-1"));
    single.start()?.stop()?;
    check_node_ends(&mut cluster, "all-1", TAKEOVER)
}

fn check_node_ends(cluster: &mut Cluster, node: &str, task: &str) -> Result<()> {
    cluster.environment = vec![(INJECT.to_owned(), task.to_owned())];
    cluster.launch(node)?;
    let code = cluster.until_ended(node).with_context(|| task.to_owned())?;
    ensure!(code == Some(1) && has_ended_by(&cluster.log(node), task), "{task}: {}", cluster.log(node));
    Ok(())
}
