//! The directory of a single process starts as a node of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::fake_server::{self, Page};
use e2e::narthex::binary;
use e2e::released::{self, RecordedResponse};
use e2e::write::{self, Series};
use e2e::{api, process, wait};
use harness::{Client, now_ms};
use s3mock::{MockS3, Trouble};
use serde_json::{Value, json};

use crate::parquet::tool;
use crate::upgrade::same;

/// The machine of the single process.
const OLD: &str = "all-1";
const EMPTY: [&str; 2] = ["all-2", "all-3"];
const TIMEOUT: Duration = Duration::from_secs(20);
const PACE: Duration = Duration::from_millis(300);
/// Only the single process gets the sample, so the alert ends if a rule misses that.
const RULE: &str = "{name: g, interval: 2s, rules: [{alert: Fire, expr: 'last_over_time(fire[1h])'}]}";

/// Three machines, whose flags are those of the single process.
struct Site {
    cluster: Cluster,
    flags: Vec<String>,
}

impl Site {
    fn new(folder: &Path, more_flags: &[String]) -> Result<Site> {
        let mut cluster = Cluster::with_all_in_one_nodes(folder, 3)?;
        let rules = folder.join("rules.yml");
        std::fs::write(&rules, format!("groups: [{RULE}]\n"))?;
        cluster.config = format!("rule_files: [{rules:?}]\n");
        // Released data gets older every day.
        let mut flags = vec!["--storage.tsdb.retention.time=100y".to_owned()];
        flags.extend_from_slice(more_flags);
        for api in ["--web.enable-admin-api", "--web.enable-rules-api"].map(str::to_owned) {
            if !flags.contains(&api) {
                flags.push(api);
            }
        }
        for name in cluster.names() {
            flags.iter().for_each(|flag| cluster.flag(&name, flag.clone()));
        }
        std::fs::create_dir_all(folder.join(OLD))?;
        Ok(Site { cluster, flags })
    }

    fn launch_alone(&mut self, binary: &Path) -> Result<()> {
        let node = self.cluster.node(OLD);
        let mut command = process::command(binary);
        command
            .args(["all", "--web.enable-remote-write-receiver"])
            .args(&self.flags)
            .arg(format!("--web.listen-address={}", node.http));
        command.arg(format!("--storage.path={}", node.data.display()));
        command.arg(format!("--config.file={}", node.config_file.display()));
        self.cluster.launch_command(OLD, command)
    }

    fn start_alone(&mut self, binary: &Path) -> Result<()> {
        self.launch_alone(binary)?;
        self.cluster.until_ready(OLD)
    }

    /// The process on the old machine ends with an error, and its last line has these words.
    fn until_rejected(&mut self, words: &str) -> Result<()> {
        let code = self.cluster.until_ended(OLD)?;
        let log = self.cluster.log(OLD);
        ensure!(code != Some(0) && log.trim_end().lines().last().is_some_and(|line| line.contains(words)), "{log}");
        Ok(())
    }

    fn add_node(&mut self) -> Result<String> {
        let name = self.cluster.add_equal_node()?;
        self.flags.iter().for_each(|flag| self.cluster.flag(&name, flag.clone()));
        self.cluster.launch(&name)?;
        Ok(name)
    }

    fn client(&self, name: &str) -> Client {
        Client::new(self.cluster.http(name), TIMEOUT)
    }

    /// The cluster of the single process.
    fn predecessor(&self) -> Result<String> {
        let owner = std::fs::read_to_string(self.cluster.data(OLD).join("owner"))?;
        Ok(owner.trim().strip_prefix("all ").with_context(|| owner.clone())?.to_owned())
    }

    fn admin(&self, words: &[&str]) -> Result<()> {
        let mut command = process::command(&binary()?);
        command.arg("admin").args(words).args(["--cluster.name=c", "--timeout=4m"]);
        let output = command.arg(rig::node::control_plane_flag(self.cluster.control_plane())).output()?;
        ensure!(output.status.success(), "{words:?}: {output:?}");
        Ok(())
    }

    fn write_and_delete(&self, default_tenant: &str) -> Result<()> {
        self.cluster.write(OLD, &[Series::new("deleted", &[]).with_sample(now_ms() - 1000, 1.0)])?;
        let mut client = self.client(OLD).with_header("X-Scope-OrgID", default_tenant);
        client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "deleted")])?.success("delete").map(drop)
    }

    /// The files of the single process, with hashes.
    fn old_files(&self) -> Result<BTreeMap<PathBuf, u64>> {
        let mut files = BTreeMap::new();
        let mut pending = vec![self.cluster.data(OLD)];
        while let Some(path) = pending.pop() {
            // It holds no data, and each start releases it.
            if path.ends_with("data/ballast") {
                continue;
            }
            if path.is_file() {
                files.insert(path.clone(), xxhash_rust::xxh64::xxh64(&std::fs::read(&path)?, 0));
            } else if !path.ends_with("data/node") {
                for entry in std::fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            }
        }
        Ok(files)
    }
}

fn other_bucket(folder: &Path) -> String {
    format!("type: FILESYSTEM\nconfig: {{directory: {:?}}}\n", folder.join("other"))
}

/// Makes the rule fire, from the file and from a stored group. Returns the start of each alert.
fn raise_alerts(client: &mut Client, count: usize) -> Result<Vec<String>> {
    client.request("POST", "/config/v1/rules/own", &[], RULE.as_bytes())?.success("store a group")?;
    write::push(client, &[Series::new("fire", &[]).with_sample(now_ms(), 1.0)])?;
    alert_starts(client, count)
}

/// Waits until so many groups have the alert, and have evaluated it once more.
fn alert_starts(client: &mut Client, count: usize) -> Result<Vec<String>> {
    let mut first = None;
    wait::until_ok("the alerts fire", PATIENCE, || {
        std::thread::sleep(PACE);
        let data = api::get(client, "/api/v1/rules")?;
        let rules = data["groups"].as_array().into_iter().flatten().map(|group| &group["rules"][0]);
        let is_firing = |rule: &&Value| rule["name"] == "Fire" && rule["state"] == "firing" && rule["health"] == "ok";
        let firing: Vec<&Value> = rules.filter(is_firing).collect();
        ensure!(firing.len() == count, "{data}");
        let evaluated: BTreeSet<String> = firing.iter().map(|rule| rule["lastEvaluation"].to_string()).collect();
        ensure!(first.get_or_insert(evaluated.clone()).is_disjoint(&evaluated), "not evaluated again: {data}");
        let mut starts: Vec<String> = firing.iter().map(|rule| rule["alerts"][0]["activeAt"].to_string()).collect();
        starts.sort();
        Ok(starts)
    })
}

/// Compares a released version's recorded responses about samples and stored rule groups.
fn check_recorded(client: &mut Client, responses: &[RecordedResponse]) -> Result<()> {
    let is_kept = |request: &str| !request.contains("exemplars") && !request.contains("metadata");
    for RecordedResponse { request, headers, response } in
        responses.iter().filter(|responded| is_kept(&responded.request))
    {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let body = client.request("GET", request, &headers, &[])?.success(request)?.body;
        let is_same = match response {
            // The test has added a namespace.
            Value::String(text) => String::from_utf8_lossy(&body).contains(text),
            _ => same(&serde_json::from_slice(&body)?, response),
        };
        ensure!(
            is_same,
            "{request} {headers:?}\n  now:      {}\n  released: {response}",
            String::from_utf8_lossy(&body)
        );
    }
    Ok(())
}

/// Writes and reads at each of its addresses in turn, whether it runs or not.
struct Ledger {
    state: Arc<Mutex<LedgerState>>,
    thread: JoinHandle<Result<()>>,
}

#[derive(Default)]
struct LedgerState {
    addresses: Vec<String>,
    /// The addresses that have acknowledged a sample and then given a complete response.
    served: BTreeSet<String>,
}

impl Ledger {
    fn start(site: &Site) -> Ledger {
        let addresses = site.cluster.names().iter().map(|name| site.cluster.http(name).to_owned()).collect();
        let state = Arc::new(Mutex::new(LedgerState { addresses, ..LedgerState::default() }));
        let shared = Arc::downgrade(&state);
        let thread = std::thread::spawn(move || {
            let mut acknowledged = BTreeSet::new();
            for turn in 0.. {
                std::thread::sleep(PACE);
                let Some(state) = shared.upgrade() else { break };
                let addresses = state.lock().expect("no holder panics").addresses.clone();
                let address = &addresses[turn % addresses.len()];
                if take_turn(&mut Client::new(address, TIMEOUT), &mut acknowledged).with_context(|| address.clone())? {
                    state.lock().expect("no holder panics").served.insert(address.clone());
                }
            }
            Ok(())
        });
        Ledger { state, thread }
    }

    /// Waits until a node takes samples and returns all of them. Fails if any response so far was wrong.
    fn until_served_by(self, site: &Site, name: &str) -> Result<Ledger> {
        let address = site.cluster.http(name).to_owned();
        let mut state = self.state.lock().expect("no holder panics");
        state.served.clear();
        if !state.addresses.contains(&address) {
            state.addresses.push(address.clone());
        }
        drop(state);
        let is_decided =
            || self.thread.is_finished() || self.state.lock().expect("no holder panics").served.contains(&address);
        wait::until(&format!("{name} serves"), PATIENCE, || Ok(is_decided().then_some(())))
            .with_context(|| site.cluster.text(name, "/-/ready").unwrap_or_else(|_| site.cluster.log(name)))?;
        if self.thread.is_finished() {
            return Err(self
                .thread
                .join()
                .expect("the ledger does not panic")
                .expect_err("it ends only with an error"));
        }
        Ok(self)
    }
}

/// Returns whether the write was acknowledged and the response had no warning.
fn take_turn(client: &mut Client, acknowledged: &mut BTreeSet<i64>) -> Result<bool> {
    let at = now_ms();
    let is_written = write::push(client, &[Series::new("ledger", &[]).with_sample(at, 1.0)]).is_ok();
    if is_written {
        acknowledged.insert(at);
    }
    let Ok(found) = api::query(client, "ledger[1h]", now_ms()) else { return Ok(false) };
    let times: BTreeSet<i64> = found.result.series().iter().flat_map(|of| &of.samples).map(|(at, _)| *at).collect();
    let lacking: Vec<_> = acknowledged.difference(&times).collect();
    ensure!(lacking.is_empty() || !found.annotations.is_empty(), "no warning, and no samples at {lacking:?}");
    if let Ok(deleted) = api::query(client, "deleted[1h]", now_ms()) {
        ensure!(deleted.result.is_empty(), "a deleted sample is back: {deleted:?}");
    }
    Ok(is_written && found.annotations.is_empty())
}

#[test]
fn samples_deletions_and_alerts_last_from_one_released_process_to_six_nodes() -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut site = Site::new(folder.path(), &[])?;
    released.unpack_data(&folder.path().join(OLD))?;
    site.start_alone(&released.binary()?)?;
    site.write_and_delete("anonymous")?;
    let starts = raise_alerts(&mut site.client(OLD), 2)?;
    let responses = released.responses()?;
    // The head of the single process spans the recorded times and the present, and lists all its labels for both.
    let mut without_labels = responses.clone();
    without_labels.retain(|responded| !responded.request.starts_with("/api/v1/label"));
    let check = |ledger: Ledger, site: &Site, name: &str, stage: &str| -> Result<Ledger> {
        let ledger = ledger.until_served_by(site, name).with_context(|| stage.to_owned())?;
        let found = alert_starts(&mut site.client(name), 2).with_context(|| stage.to_owned())?;
        ensure!(found == starts, "{stage}: the alerts started at {found:?}, not at {starts:?}");
        let responses = if name == OLD { &without_labels } else { &responses };
        check_recorded(&mut site.client(name), responses).with_context(|| stage.to_owned())?;
        Ok(ledger)
    };
    let ledger = check(Ledger::start(&site), &site, OLD, "released")?;

    site.cluster.stop(OLD)?;
    site.start_alone(&binary()?)?;
    let ledger = check(ledger, &site, OLD, "upgraded")?;

    for name in site.cluster.names() {
        site.cluster.flag(&name, "--cluster.replace-after=10s".to_owned());
    }
    EMPTY.iter().try_for_each(|name| site.cluster.launch(name))?;
    let ledger = ledger.until_served_by(&site, OLD)?;
    site.cluster.stop(OLD)?;
    site.cluster.start(OLD)?;
    let ledger = check(ledger, &site, EMPTY[0], "three nodes")?;
    site.cluster
        .until_says(OLD, "You can delete its directories there: raft, log, chunks, alerts, cut, merging, bucket.")?;
    site.cluster.until_repaired(OLD)?;

    site.cluster.kill(OLD)?;
    std::fs::remove_dir_all(site.cluster.data(OLD))?;
    let ledger = check(ledger, &site, EMPTY[1], "without the first machine")?;

    let fourth = site.add_node()?;
    site.cluster.until_logged(&fourth, &["listening for gRPC"])?;
    site.admin(&["add-voter", site.cluster.grpc(&fourth)])?;
    site.admin(&["remove-voter", OLD])?;
    site.cluster.until_repaired(&fourth)?;
    let ledger = check(ledger, &site, &fourth, "replaced")?;

    let further = [site.add_node()?, site.add_node()?, site.add_node()?];
    further.iter().try_for_each(|name| site.cluster.until_repaired(name))?;
    wait::until_ok("a second group", PATIENCE, || {
        let status = site.cluster.data_of(&fourth, "/api/v1/status/cluster")?;
        ensure!(status["groups"].as_array().is_some_and(|groups| groups.len() == 2), "{status}");
        Ok(())
    })?;
    let ledger = check(ledger, &site, &further[2], "six nodes")?;

    let querier = site.cluster.add("querier", "z1")?;
    site.cluster.start(&querier)?;
    check(ledger, &site, &querier, "a separate querier").map(drop)
}

#[test]
fn a_takeover_of_tenants_can_be_killed_at_each_step_and_changes_no_old_file() -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let old = folder.path().join(OLD);
    std::fs::create_dir(&old)?;
    let recorded = released.unpack_further("tenants", &old)?.context("the newest version has data of tenants")?;
    let tenants = std::fs::read_to_string(old.join("tenants.yml"))?;
    std::fs::write(old.join("tenants.yml"), format!("{tenants}\n{}\n", e2e::operator::ENTRY))?;
    let mut site = Site::new(folder.path(), &recorded.flags)?;
    let s3 = MockS3::start()?;
    site.cluster.bucket_config = s3.config("");
    site.start_alone(&binary()?)?;
    site.write_and_delete("main")?;
    let of_tenant = |site: &Site, name| site.client(name).with_header("X-Scope-OrgID", "team-a");
    let starts = [raise_alerts(&mut site.client(OLD), 2)?, raise_alerts(&mut of_tenant(&site, OLD), 1)?];
    let own = format!("closed/{}/", site.predecessor()?);
    EMPTY.iter().try_for_each(|name| site.cluster.launch(name))?;
    let ledger = Ledger::start(&site).until_served_by(&site, OLD)?;
    site.cluster.kill(OLD)?;
    let killed = now_ms();
    let files = site.old_files()?;

    let kill_when = |site: &mut Site, step: &str, is_reached: &dyn Fn(&Site) -> bool| -> Result<()> {
        site.cluster.launch(OLD)?;
        wait::until(step, PATIENCE, || site.cluster.ensure_running().map(|()| is_reached(site).then_some(())))
            .with_context(|| site.cluster.log(OLD))?;
        site.cluster.kill(OLD)?;
        site.launch_alone(&binary()?)?;
        site.until_rejected("belongs to `narthex all --cluster.control-plane`").with_context(|| step.to_owned())
    };
    let node = site.cluster.data(OLD).join("node");
    for file in ["incarnation", "takeover/blocks"] {
        kill_when(&mut site, file, &|_| node.join(file).exists())?;
    }
    // The bucket does not respond to the first write of: a file of an old block, its end, a manifest, the state, the
    // end of a block of recent samples, and the adoption, which comes after all commands.
    for step in
        ["/index", "/meta.json", &format!("{own}0/"), &format!("{own}state.json"), "/meta.json", "adoption.json"]
    {
        let is_reached = Arc::new(AtomicBool::new(false));
        let reached = is_reached.clone();
        let part = step.to_owned();
        s3.doom(Trouble::Stall, 1, move |request| {
            request.method == "PUT" && request.key.contains(&part) && !reached.swap(true, Ordering::SeqCst)
        });
        kill_when(&mut site, step, &|_| is_reached.load(Ordering::SeqCst))?;
    }
    let stopped_ms = now_ms() - killed;
    kill_when(&mut site, "the record", &|_| node.join("takeover.json").exists())?;

    site.cluster.start(OLD)?;
    let ledger = ledger.until_served_by(&site, EMPTY[0])?;
    let found = [alert_starts(&mut site.client(OLD), 2)?, alert_starts(&mut of_tenant(&site, OLD), 1)?];
    ensure!(found == starts, "the alerts started at {found:?}, not at {starts:?}");
    // The first evaluation of the cluster can have a time that is one interval before its start.
    let made_up = format!("ALERTS[{}ms]", stopped_ms - 2000);
    let made_up = api::query(&mut site.client(OLD), &made_up, killed + stopped_ms - 2000)?;
    ensure!(made_up.result.is_empty(), "rules were evaluated for the time without scrapes: {made_up:?}");
    check_recorded(&mut site.client(EMPTY[1]), &recorded.responses)?;
    let page = site.cluster.until_says(OLD, "You can delete its directories")?;
    ensure!(!page.contains("NarthexClusterNotAdopted"), "{page}");
    ensure!(site.old_files()? == files, "files of the single process have changed");

    site.cluster.stop(OLD)?;
    for name in ["raft", "log", "chunks", "alerts", "cut", "merging", "bucket"] {
        std::fs::remove_dir_all(site.cluster.data(OLD).join(name))?;
    }
    site.cluster.start(OLD)?;
    site.cluster.until_not_said(OLD, "NarthexTakeover")?;
    ledger.until_served_by(&site, OLD).map(drop)
}

#[test]
fn a_backlog_another_bucket_or_an_old_copy_rejects_the_takeover_and_a_backup_continues_after_it() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let is_up = Arc::new(AtomicBool::new(false));
    let received = Arc::new(Mutex::new(Vec::new()));
    let destination = fake_server::listen({
        let is_up = is_up.clone();
        let received = received.clone();
        move |_, body| {
            let is_up = is_up.load(Ordering::SeqCst);
            if is_up {
                received.lock().expect("no holder panics").extend(write::decode(body).unwrap_or_default());
            }
            Page {
                status: if is_up { "200 OK" } else { "503 Unavailable" },
                content_type: "text/plain",
                body: Vec::new(),
            }
        }
    })?;
    let flags = ["--web.enable-backup-api", "--storage.remote.flush-deadline=3s"].map(str::to_owned);
    let mut site = Site::new(folder.path(), &flags)?;
    site.cluster.config +=
        &format!("remote_write: [{{url: 'http://{destination}/', queue_config: {{batch_send_deadline: 100ms}}}}]\n");
    site.flags.push(format!("--objstore.config-file={}", site.cluster.node(OLD).bucket_file.display()));
    let backup = format!("backup --url=http://{} backup", site.cluster.http(OLD));
    let owed = |name| Series::new(name, &[]).with_sample(now_ms(), 1.0);
    site.start_alone(&binary()?)?;
    let first = owed("first");
    site.cluster.write(OLD, std::slice::from_ref(&first))?;
    wait::until_ok("a backup", PATIENCE, || tool(folder.path(), &backup))?;
    site.cluster.kill(OLD)?;

    site.cluster.launch(OLD)?;
    site.cluster.until_logged(OLD, &["taking over"])?;
    ensure!(site.cluster.get(OLD, "/-/healthy")?.status == 200, "a probe would end the takeover");
    site.until_rejected(&format!("remote_write has samples left for http://{destination}/, which took none for 3s"))?;
    site.start_alone(&binary()?)?;
    let second = owed("second");
    site.cluster.write(OLD, std::slice::from_ref(&second))?;
    site.cluster.kill(OLD)?;

    is_up.store(true, Ordering::SeqCst);
    let right = std::mem::replace(&mut site.cluster.bucket_config, other_bucket(folder.path()));
    site.cluster.launch(OLD)?;
    site.until_rejected("lacks the cluster's mark")?;
    site.cluster.bucket_config = right;

    let state = site.cluster.bucket().join(format!("closed/{}/state.json", site.predecessor()?));
    let written = std::fs::read(&state)?;
    let mut later: Value = serde_json::from_slice(&written)?;
    later["versions"]["rules"] = 1000.into();
    std::fs::write(&state, later.to_string())?;
    site.cluster.launch(OLD)?;
    site.until_rejected("the directory is older than the state in the bucket")?;
    std::fs::write(&state, written)?;
    received.lock().expect("no holder panics").clear();

    site.cluster.start_all()?;
    ensure!(
        [first, second].iter().all(|series| received.lock().expect("no holder panics").contains(series)),
        "{received:?}"
    );
    site.cluster.until_number(EMPTY[0], "first + second", 2.0)?;
    let [_, warnings] = wait::until_ok("a backup of the successor", PATIENCE, || tool(folder.path(), &backup))?;
    ensure!(!warnings.contains("lacks"), "{warnings}");
    let manifest = std::fs::read_to_string(folder.path().join("backup/anonymous/backup.json"))?;
    let status = site.cluster.data_of(OLD, "/api/v1/status/cluster")?;
    ensure!(serde_json::from_str::<Value>(&manifest)?["cluster"] == status["cluster"], "{manifest}");
    Ok(())
}

#[test]
fn a_takeover_waits_for_a_shared_bucket_and_is_repeated_after_the_single_process_has_run_again() -> Result<()> {
    let Some(released) = released::newest() else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut site = Site::new(folder.path(), &[])?;
    let sample = |name| [Series::new(name, &[]).with_sample(now_ms(), 1.0)];
    let earlier = released.binary()?;
    site.start_alone(&earlier)?;
    site.cluster.stop(OLD)?;
    site.start_alone(&binary()?)?;
    let started = now_ms();
    site.cluster.write(OLD, &sample("first"))?;
    site.cluster.stop(OLD)?;
    // A cluster that was lost before the process began.
    let lost = "a".repeat(32);
    let state = json!({ "cluster": lost, "since": started - 600_000, "written": started - 300_000, "groups": [0] });
    std::fs::create_dir_all(site.cluster.bucket().join("closed").join(&lost))?;
    std::fs::write(site.cluster.bucket().join(format!("closed/{lost}/state.json")), state.to_string())?;

    EMPTY.iter().try_for_each(|name| site.cluster.launch(name))?;
    let right = std::mem::replace(&mut site.cluster.bucket_config, other_bucket(folder.path()));
    site.cluster.launch(OLD)?;
    let page = site.cluster.until_says(OLD, "the bucket of all-1 has nothing from all-2, all-3")?;
    ensure!(page.contains("is not ready") && !page.contains("You can delete"), "{page}");
    site.cluster.stop(OLD)?;
    site.cluster.bucket_config = right;
    site.cluster.start(OLD)?;
    site.cluster.until_says(OLD, "You can delete its directories")?;
    let hole = wait::until_ok("the hole of the lost cluster", PATIENCE, || {
        let status = site.cluster.data_of(EMPTY[0], "/api/v1/status/cluster")?;
        status["holes"][0]["maxt"].as_i64().with_context(|| status.to_string())
    })?;
    ensure!(hole <= started, "the hole ends {} ms after the start of the process", hole - started);

    site.cluster.stop(OLD)?;
    let (node, aside) = (site.cluster.data(OLD).join("node"), folder.path().join("aside"));
    std::fs::rename(&node, &aside)?;
    site.start_alone(&binary()?)?;
    site.cluster.write(OLD, &sample("second"))?;
    site.cluster.stop(OLD)?;
    std::fs::rename(aside, node)?;
    site.cluster.start(OLD)?;
    let page = site.cluster.until_says(OLD, "NarthexTakeover")?;
    ensure!(page.contains("Keep its directories"), "{page}");
    site.cluster.stop(OLD)?;
    std::fs::remove_file(site.cluster.data(OLD).join("node/takeover.json"))?;
    site.cluster.start(OLD)?;
    site.cluster.until_says(OLD, "You can delete its directories")?;
    wait::until_ok("the samples of both runs", PATIENCE, || {
        let found = site.cluster.query(EMPTY[0], "last_over_time(first[1h]) + last_over_time(second[1h])")?;
        ensure!(found.result.number() == Some(2.0), "{found:?}");
        Ok(())
    })
}

#[test]
fn a_takeover_names_what_a_cluster_does_differently_before_it_begins() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut site = Site::new(folder.path(), &[])?;
    site.start_alone(&binary()?)?;
    site.cluster.stop(OLD)?;
    let files = site.old_files()?;
    let retention = site.cluster.config.clone() + "storage: {tsdb: {retention: {time: 1d}}}\n";
    let config = std::mem::replace(&mut site.cluster.config, retention);
    site.cluster.launch(OLD)?;
    site.until_rejected("the takeover has not begun")?;
    ensure!(site.cluster.log(OLD).contains("is less than 2d"), "{}", site.cluster.log(OLD));
    ensure!(!site.cluster.data(OLD).join("node").exists() && site.old_files()? == files);

    site.cluster.config = config;
    site.cluster.launch(OLD)?;
    site.cluster.until_logged(OLD, &["a cluster always merges its blocks", "Thanos"])
}
