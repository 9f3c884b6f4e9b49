//! Performs the rounds of a schedule: injects each fault, heals it, and waits until the cluster has recovered.

use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::now_ms;
use rig::node::zone_in_turn;
use rig::process::{Process, Signal};
use s3mock::Trouble;

use super::check::{alerts, control_plane, status};
use super::history::{Fault, Recorder, time_of_day};
use super::nodes::Nodes;
use super::schedule::{Kind, Link, OF_LINKS, Role, Step};
use super::surroundings::Surroundings;
use super::{Run, formats, homes, tenants};
use crate::proxy::Mode;

const TICK: Duration = Duration::from_millis(100);
const WATCH_INTERVAL_MS: i64 = 1000;

pub(super) struct Nemesis<'a, 'run> {
    run: &'a Run,
    nodes: &'a mut Nodes<'run>,
    surroundings: &'a Surroundings,
    recorder: &'a Recorder,
    /// The members of each group at the start of the round.
    groups: Vec<Vec<String>>,
    /// The `narthex admin` of the round.
    admin: Option<Process>,
    /// The round in which the compactor was last restarted for its format.
    format_round: usize,
}

/// A fault that has not been healed.
struct Active {
    step: Step,
    /// Its position in the history.
    index: usize,
    next_look_ms: i64,
}

impl<'a, 'run> Nemesis<'a, 'run> {
    pub(super) fn new(
        run: &'a Run,
        nodes: &'a mut Nodes<'run>,
        surroundings: &'a Surroundings,
        recorder: &'a Recorder,
    ) -> Self {
        Nemesis { run, nodes, surroundings, recorder, groups: Vec::new(), admin: None, format_round: 0 }
    }

    /// Every second round runs with a broken file of tenants.
    pub(super) fn reload_tenants(&mut self, round: usize) -> Result<()> {
        let is_broken = round % 2 == 1;
        self.log(if is_broken { "reload a broken file of tenants" } else { "reload the file of tenants" })?;
        self.recorder.lock().broken_reloads += usize::from(is_broken);
        if !is_broken {
            homes::advance(self.nodes);
        }
        self.nodes.reload_tenants(if is_broken { tenants::broken_file } else { tenants::file })
    }

    pub(super) fn upgrade(&mut self) -> Result<()> {
        self.log("upgrade the nodes of the earlier program")?;
        self.nodes.upgrade()?;
        self.log("the new features are enabled")
    }

    pub(super) fn perform(&mut self, round: usize, steps: &[Step]) -> Result<()> {
        self.nodes.wait_for("the groups", |nodes| nodes.groups().map(|groups| self.groups = groups).map(|()| true))?;
        // A fault that comes alone may need a cluster in which all else works.
        if steps.len() > 1 {
            formats::alternate(self.nodes, self.recorder, round, &mut self.format_round)?;
        }
        let began_ms = now_ms();
        let first = self.recorder.lock().faults.len();
        let mut waiting = steps.to_vec();
        let mut active = Vec::new();
        while !waiting.is_empty() || !active.is_empty() {
            for step in waiting.extract_if(.., |step| now_ms() >= began_ms + step.delay_ms) {
                // A process that exits loses its counters. During a fault, a node may not respond.
                if active.is_empty() {
                    self.nodes.record_counters();
                }
                active.push(self.begin(step)?);
            }
            for over in Vec::from_iter(active.extract_if(.., |active| self.is_over(active))) {
                self.end(&over)?;
            }
            self.nodes.supervise()?;
            std::thread::sleep(TICK);
        }
        let faults = self.recorder.lock().faults[first..].to_vec();
        faults.iter().try_for_each(|fault| self.await_membership(fault))?;
        self.nodes.wait_until_recovered()?;
        self.nodes.record_counters();
        formats::count_reads(&self.surroundings.s3, self.recorder);
        self.log("recovered")
    }

    fn begin(&mut self, step: Step) -> Result<Active> {
        let (nodes, peers) = self.choose(step);
        let fault = Fault { kind: step.kind, nodes, peers, began_ms: now_ms(), ended_ms: i64::MAX };
        let detail = match step.link {
            Some(link) => format!(" {} {}", if link.is_mutual { "<->" } else { "->" }, fault.peers.join(" ")),
            None if step.kind == Kind::ShiftClock => format!(" by {} s", step.shift_s),
            None => String::new(),
        };
        self.log(&format!("begin {:?} {}{detail}", step.kind, fault.nodes.join(" ")))?;
        self.inject(step, &fault)?;
        let mut history = self.recorder.lock();
        history.faults.push(fault);
        Ok(Active { step, index: history.faults.len() - 1, next_look_ms: now_ms() + step.length_ms })
    }

    /// The nodes that a step hits, and the other members of their group.
    fn choose(&self, step: Step) -> (Vec<String>, Vec<String>) {
        if let Some(link) = step.link {
            return self.choose_ends(step, link);
        }
        let count = match step.kind {
            Kind::Resize | Kind::BucketAway | Kind::BucketSlow | Kind::BucketFlaky | Kind::ReceiverAway => {
                return Default::default();
            }
            Kind::RulersApart | Kind::RulersDown => return (self.nodes.names(Role::Ruler), Vec::new()),
            Kind::Outage | Kind::LongOutage => 2,
            _ => 1,
        };
        // A group that is being drained may own nothing that the rules read.
        let group = if step.kind == Kind::LongOutage { 0 } else { step.choice % self.groups.len() };
        let mut names =
            if step.role == Role::Ingester { self.groups[group].clone() } else { self.nodes.names(step.role) };
        let first = step.choice / 2 % names.len();
        names.rotate_left(first);
        let others = names.split_off(count);
        (names, if step.role == Role::Ingester { others } else { Vec::new() })
    }

    /// A node that has work, and the nodes that it cannot call.
    fn choose_ends(&self, step: Step, link: Link) -> (Vec<String>, Vec<String>) {
        // Spares and a group that is being drained may get no calls.
        let of_role = |role| if role == Role::Ingester { self.groups[0].clone() } else { self.nodes.names(role) };
        let work = match step.role {
            Role::Ruler if step.kind == Kind::CutLeader => Some("narthex_ruler_raft_is_leader"),
            Role::Ruler if link.callee != Role::Ruler => Some("prometheus_rule_group_rules"),
            Role::Scraper => Some("prometheus_target_scrape_pool_targets"),
            _ => None,
        };
        let mut names = of_role(step.role);
        let first = step.choice % names.len();
        names.rotate_left(first);
        let busy = work.and_then(|metric| names.iter().find(|name| self.nodes.has_positive(name, metric)));
        let node = busy.unwrap_or(&names[0]).clone();
        let mut peers = match step.kind {
            Kind::CutLeader => Role::COUNTS[1..].iter().flat_map(|(role, _)| self.nodes.names(*role)).collect(),
            _ => of_role(link.callee),
        };
        peers.retain(|peer| *peer != node);
        if step.kind == Kind::CutLink {
            peers = vec![peers.swap_remove(link.choice % peers.len())];
        }
        (vec![node], peers)
    }

    fn inject(&mut self, step: Step, fault: &Fault) -> Result<()> {
        let Surroundings { s3, bucket_proxy, .. } = self.surroundings;
        let name = fault.nodes.first().map_or("", String::as_str);
        match step.kind {
            Kind::Kill | Kind::Outage | Kind::LongOutage | Kind::RulersDown => {
                fault.nodes.iter().try_for_each(|name| self.nodes.kill(name))?;
            }
            Kind::Stop => self.nodes.stop(name)?,
            Kind::Pause => self.nodes.signal(name, Signal::Stop)?,
            Kind::Wipe => self.nodes.wipe(name)?,
            Kind::Lose => self.nodes.lose(name)?,
            Kind::CutOff => self.nodes.cut_off(name),
            Kind::FillDisk => self.nodes.limit_file_size(name, "1")?,
            Kind::ShiftClock => self.nodes.shift_clock(name, step.shift_s)?,
            Kind::Drain => self.nodes.add_spare(name)?,
            Kind::Resize if self.groups.len() == 1 => {
                (1..=3).try_for_each(|number| self.nodes.add(Role::Ingester, zone_in_turn(number), &[]).map(drop))?;
            }
            Kind::Resize => {}
            Kind::RulersApart => fault.nodes.iter().for_each(|name| self.nodes.cut(name, &fault.nodes)),
            Kind::CutLink | Kind::CutRole | Kind::CutLeader => {
                self.nodes.cut(name, &fault.peers);
                if step.link.is_some_and(|link| link.is_mutual) {
                    fault.peers.iter().for_each(|peer| self.nodes.cut(peer, &fault.nodes));
                }
            }
            Kind::HangDisk => self.nodes.delay_syncs(name, i32::MAX)?,
            // A leader hands over at one second.
            Kind::SlowDisk => self.nodes.delay_syncs(name, if step.role == Role::Ruler { 1200 } else { 250 })?,
            Kind::DelayLinks => self.nodes.delay_links(name),
            Kind::BucketSlow => bucket_proxy.set(Mode::Delay),
            Kind::CutBucket => bucket_proxy.cut_off(name),
            Kind::BucketAway => bucket_proxy.set(Mode::Refuse),
            Kind::BucketFlaky => {
                s3.doom(Trouble::LoseResponse, 2, |request| request.method != "GET");
                s3.doom(Trouble::SlowDown, 5, |_| true);
            }
            Kind::ReceiverAway => self.surroundings.take_receiver_away(),
        }
        Ok(())
    }

    /// A fault lasts as long as its step says, and then until the checkers have seen what they expect of it. So a slow
    /// machine makes a run longer, not wrong.
    fn is_over(&mut self, active: &mut Active) -> bool {
        let fault = self.recorder.lock().faults[active.index].clone();
        // An error shows again when the run waits for the result.
        self.operate(&fault).ok();
        if now_ms() < active.next_look_ms {
            return false;
        }
        active.next_look_ms = now_ms() + WATCH_INTERVAL_MS;
        if status::is_watched(&fault) {
            let witnesses = if OF_LINKS.contains(&fault.kind) { &fault.nodes } else { &fault.peers };
            for name in witnesses.iter().chain(&self.nodes.names(Role::Querier)) {
                let page = self.nodes.readiness(name).map(|(_, page)| page);
                self.recorder.lock().readiness.extend(page);
            }
        }
        let history = self.recorder.lock();
        let is_seen = status::concealed(&history, &fault).is_none()
            && control_plane::stalled(&history, &fault).is_none()
            && alerts::is_reported(&history, &fault);
        is_seen || u128::from(now_ms().abs_diff(fault.began_ms)) > self.run.patience.as_millis()
    }

    fn end(&mut self, active: &Active) -> Result<()> {
        let fault = {
            let fault = &mut self.recorder.lock().faults[active.index];
            fault.ended_ms = now_ms();
            fault.clone()
        };
        self.log(&format!("end {:?} {}", fault.kind, fault.nodes.join(" ")))?;
        let name = fault.nodes.first().map_or("", String::as_str);
        match active.step.kind {
            Kind::Kill | Kind::Stop | Kind::Wipe | Kind::Outage | Kind::LongOutage | Kind::RulersDown => {
                fault.nodes.iter().for_each(|name| self.nodes.switch_on(name));
            }
            Kind::Pause => self.nodes.signal(name, Signal::Continue)?,
            Kind::CutOff | Kind::RulersApart => fault.nodes.iter().for_each(|name| self.nodes.restore(name)),
            Kind::FillDisk => self.nodes.limit_file_size(name, "unlimited")?,
            Kind::ShiftClock => self.nodes.shift_clock(name, 0)?,
            Kind::CutLink | Kind::CutRole | Kind::CutLeader => {
                fault.nodes.iter().chain(&fault.peers).for_each(|name| self.nodes.restore(name));
            }
            Kind::CutBucket => self.surroundings.bucket_proxy.restore(name),
            Kind::HangDisk | Kind::SlowDisk => self.nodes.delay_syncs(name, 0)?,
            Kind::DelayLinks => self.nodes.restore(name),
            Kind::BucketSlow | Kind::BucketAway => self.surroundings.bucket_proxy.set(Mode::Pass),
            Kind::ReceiverAway => self.surroundings.bring_receiver_back(),
            // Not earlier: the group could be repaired before the run has looked at its status.
            Kind::Lose => self.nodes.add_spare(name)?,
            Kind::Drain | Kind::Resize | Kind::BucketFlaky => {}
        }
        Ok(())
    }

    /// Runs the `narthex admin` that a fault needs, and again if it has failed. Returns whether it has succeeded.
    fn operate(&mut self, fault: &Fault) -> Result<bool> {
        let argument = match fault.kind {
            Kind::Drain => fault.nodes[0].clone(),
            Kind::Resize if self.groups.len() > 1 => format!("--group={}", self.groups.len() - 1),
            _ => return Ok(false),
        };
        if let Some(admin) = &mut self.admin {
            if admin.ensure_running().is_ok() {
                return Ok(false);
            }
            if admin.exit(Duration::ZERO)?.success() {
                return Ok(true);
            }
        }
        self.admin = Some(self.nodes.admin(&["drain".to_owned(), argument])?);
        Ok(false)
    }

    /// Waits until the change of membership that a fault has begun is in the cluster map.
    fn await_membership(&mut self, fault: &Fault) -> Result<()> {
        let deadline = Instant::now() + self.run.patience;
        loop {
            self.nodes.supervise()?;
            match self.has_changed_membership(fault) {
                Ok(true) => break,
                _ if Instant::now() < deadline => std::thread::sleep(5 * TICK),
                result => {
                    let status = result.and_then(|_| self.nodes.cluster_status())?;
                    let waiting = &status["replacementsWaiting"];
                    bail!("{:?} {:?} does not finish; see admin.log. Waiting: {waiting}", fault.kind, fault.nodes);
                }
            }
        }
        if matches!(fault.kind, Kind::Drain | Kind::Resize) {
            self.admin = None;
        }
        if fault.kind == Kind::Drain {
            self.nodes.set_drained(&fault.nodes[0]);
        }
        if matches!(fault.kind, Kind::Drain | Kind::Lose) {
            self.nodes.pass_vote_on(&fault.nodes[0])?;
        }
        Ok(())
    }

    fn has_changed_membership(&mut self, fault: &Fault) -> Result<bool> {
        if !matches!(fault.kind, Kind::Lose | Kind::Drain | Kind::Resize) {
            return Ok(true);
        }
        let has_succeeded = self.operate(fault)?;
        let status = self.nodes.cluster_status()?;
        let groups = self.nodes.groups()?;
        Ok(match fault.kind {
            Kind::Resize if self.groups.len() == 1 => groups.len() > 1,
            // The rest takes hours: the group is empty when its samples are in blocks.
            Kind::Resize => !status["groups"][self.groups.len() - 1]["drain"].is_null(),
            _ => {
                let is_replacing = status["replacements"].as_array().is_some_and(|all| !all.is_empty());
                has_succeeded || !is_replacing && !groups.concat().contains(&fault.nodes[0])
            }
        })
    }

    /// Appends a line to `faults.txt`.
    fn log(&self, line: &str) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(self.run.folder.join("faults.txt"))?;
        writeln!(file, "{} {line}", time_of_day(now_ms())).context("write faults.txt")
    }
}
