//! The control plane, which is the real state machine, and the faults.

use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Feature, GroupId, Incarnation, Learner, RecoveryMode,
    Replica as ReplicaId, Role, Roles, Zone,
};
use model::{DurationMs, PartitionId, TimeRange, TimestampMs};
use replication::fill::Filler;
use replication::range::end_of;
use replication::{ProtocolRule, live_members};

use crate::check::Checked;
use crate::data::PARTITIONS;
use crate::message::{Endpoint, Message};
use crate::node::Node;
use crate::scheduler::{Simulation, entry_of, event};

impl Simulation {
    pub(crate) fn create_cluster(&mut self) {
        let factor = self.profile.replication_factor;
        self.decide(&ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count: PARTITIONS,
            replication_factor: factor,
            bootstrap_ingesters: u32::from(factor),
        });
        for feature in [Feature::MemberReplacement, Feature::Learners] {
            self.decide(&ClusterCommand::EnableFeature { feature, seen: self.control.map().version() });
        }
        let members = self.profile.groups as usize * usize::from(factor);
        for index in 0..members + self.profile.spares {
            let zone =
                if index < members { index % usize::from(factor) } else { self.random.index(usize::from(factor)) };
            let skew = self.profile.skew_s * 1000;
            let skew = self.random.between(-skew, skew + 1);
            self.nodes.push(Node::new(index, zone, skew));
            self.join(index);
        }
        for group in 0..self.profile.groups {
            let first = group as usize * usize::from(factor);
            let members = self.nodes[first..first + usize::from(factor)].iter().map(|node| node.id.clone()).collect();
            self.decide(&ClusterCommand::CreateGroup { group: GroupId(group), members });
        }
        let groups = self.profile.groups;
        let owners = (0..PARTITIONS).map(|p| (PartitionId(p), GroupId(p % groups))).collect();
        self.decide(&ClusterCommand::PlacePartitions { owners });
        for index in 0..members {
            for entry in self.entries.clone().into_values() {
                if let Some(effects) = self.nodes[index].create_directory(&entry, &self.setup) {
                    let founded = self.carry_out(index, effects, None).and_then(|()| self.sync_all(index));
                    assert_eq!(founded, Ok(()), "a founding member begins");
                }
            }
        }
    }

    fn decide(&mut self, command: &ClusterCommand) -> bool {
        let outcome = self.control.apply(self.control.applied() + 1, command);
        event!(self, "control plane: {command}: {outcome:?}");
        let groups = self.control.map().groups().iter();
        self.entries = groups.map(|group| (group.id(), entry_of(group))).collect();
        matches!(outcome, ClusterCommandOutcome::Changed(_))
    }

    fn join(&mut self, index: usize) {
        let node = &self.nodes[index];
        let zone = Zone::new(&format!("z{}", node.zone)).expect("a short name");
        let address = Address::new("host:1").expect("an address");
        let id = node.id.clone();
        let roles = Roles::one(Role::Ingester);
        self.decide(&ClusterCommand::Join { node: id.node, roles, zone, address, incarnation: id.incarnation });
    }

    /// The control plane acts once.
    pub(crate) fn control_turn(&mut self) -> Checked {
        match self.random.below(6) {
            0 => self.replace_lost(),
            1 => {
                self.end_learning();
                self.take_reports()
            }
            2 => {
                self.wipe_former_members();
                Ok(())
            }
            _ => {
                self.pass_on_the_map();
                Ok(())
            }
        }
    }

    pub(crate) fn control_round(&mut self) -> Checked {
        self.replace_lost()?;
        self.end_learning();
        self.take_reports()?;
        self.wipe_former_members();
        for entry in self.entries.clone().into_values() {
            for node in 0..self.nodes.len() {
                let id = self.nodes[node].id.clone();
                self.send(Endpoint::Store, Endpoint::Replica(id), Message::Map { entry: entry.clone() });
            }
            for w in 0..self.writers.len() {
                self.send(Endpoint::Store, Endpoint::Writer(w), Message::Map { entry: entry.clone() });
            }
            for r in 0..self.readers.len() {
                self.send(Endpoint::Store, Endpoint::Reader(r), Message::Map { entry: entry.clone() });
            }
        }
        Ok(())
    }

    /// Sends a newer entry to a random client, or to a member of the group.
    fn pass_on_the_map(&mut self) {
        let groups: Vec<_> = self.entries.values().cloned().collect();
        let entry = groups[self.random.index(groups.len())].clone();
        let mut live = live_members(&entry);
        live.extend(entry.learner().map(|learner| learner.replica.clone()));
        let to = match self.random.below(6) {
            0 => Endpoint::Writer(self.random.index(self.writers.len())),
            1 | 2 => Endpoint::Reader(self.random.index(self.readers.len())),
            _ => Endpoint::Replica(live[self.random.index(live.len())].clone()),
        };
        self.send(Endpoint::Store, to, Message::Map { entry });
    }

    fn group_of_node(&self, id: &ReplicaId) -> Option<GroupId> {
        self.control.map().group_of(&id.node).map(cluster::Group::id)
    }

    /// Replaces members that have lost their disk, with their new directory or with a spare.
    fn replace_lost(&mut self) -> Checked {
        for index in 0..self.nodes.len() {
            let Some(old) = self.nodes[index].lost.clone() else { continue };
            self.join(index);
            let Some(group) = self.group_of_node(&old) else {
                self.nodes[index].lost = None;
                continue;
            };
            let entry = self.entries[&group].clone();
            if entry.newest().position(&old).is_none() {
                self.nodes[index].lost = None;
                continue;
            }
            // A learner that is there for the lost member goes on.
            if entry.learner().is_some_and(|learner| learner.leaving == old) {
                continue;
            }
            let spare = self.spare_for(index);
            let joining = spare.filter(|_| self.random.permille(300)).unwrap_or(index);
            let joining = self.nodes[joining].id.clone();
            let seen = entry.newest().number;
            if self.decide(&ClusterCommand::ReplaceMember { group, seen, leaving: old, joining }) {
                self.nodes[index].lost = None;
                self.check_later(group);
            }
        }
        Ok(())
    }

    /// Lets learners take the place of their members, or removes them. The protocol must be safe whenever that happens,
    /// so some take it before they have caught up.
    fn end_learning(&mut self) {
        for entry in self.entries.clone().into_values() {
            let Some(Learner { replica: joining, leaving }) = entry.learner().cloned() else { continue };
            let group = entry.id();
            let seen = entry.newest().number;
            let Some(index) = self.index_of(&joining).filter(|_| !self.random.permille(60)) else {
                self.decide(&ClusterCommand::SetLearner { group, seen, learner: None });
                self.counted.removed_learners += 1;
                continue;
            };
            let has_copied = self.nodes[index].process.as_ref().is_some_and(|p| !p.replica.durable().covers.is_empty());
            if self.random.permille(if has_copied { 600 } else { 100 })
                && self.decide(&ClusterCommand::ReplaceMember { group, seen, leaving, joining })
            {
                self.counted.handovers += 1;
                self.check_later(group);
            }
        }
    }

    /// A node in the same zone that is in no group and holds nothing.
    fn spare_for(&self, index: usize) -> Option<usize> {
        let zone = self.nodes[index].zone;
        let free = |node: &Node| node.up && node.process.is_none() && node.zone == zone && node.lost.is_none();
        (0..self.nodes.len())
            .find(|i| *i != index && free(&self.nodes[*i]) && self.group_of_node(&self.nodes[*i].id).is_none())
    }

    fn take_reports(&mut self) -> Checked {
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let Some(process) = node.process.as_ref().filter(|_| node.up) else { continue };
            let Some(seen) = Filler::report(&process.replica) else { continue };
            let group = process.replica.durable().entry.id();
            let replica = node.id.clone();
            if self.decide(&ClusterCommand::ReportFilled { group, seen, replica }) {
                self.check_later(group);
            }
        }
        Ok(())
    }

    /// Wipes replicas that are in no generation that counts.
    fn wipe_former_members(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            let gone = node.process.is_some()
                && node.lost.is_none()
                && self
                    .group_of_node(&node.id)
                    .is_none_or(|group| !replication::takes_part(&self.entries[&group], &node.id));
            if gone {
                event!(self, "{} has left and is wiped", self.nodes[index].id);
                self.wipe(index);
                self.join(index);
            }
        }
    }

    fn wipe(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let old = node.id.clone();
        node.disk = Default::default();
        node.process = None;
        node.epoch += 1;
        node.id.incarnation = Incarnation(node.id.incarnation.0 + 1);
        self.ledger.forget_replica(&old);
    }

    pub(crate) fn start_node(&mut self, index: usize) {
        self.nodes[index].up = true;
    }

    /// Something breaks or is repaired.
    pub(crate) fn fault(&mut self) -> Checked {
        let faults = self.profile.faults;
        let index = self.random.index(self.nodes.len());
        match self.random.weighted(&faults) {
            0 => self.crash(index),
            1 => {
                (0..self.nodes.len()).for_each(|i| self.start_node(i));
                event!(self, "all nodes are up");
                Ok(())
            }
            2 => self.lose_disk(index),
            3 => {
                let sites = self.random.bits() & self.random.bits();
                self.cut_off = sites;
                event!(self, "partition {sites:b}");
                Ok(())
            }
            4 => {
                self.cut_off = 0;
                event!(self, "no partition");
                Ok(())
            }
            5 => {
                self.store_is_up = !self.store_is_up;
                event!(self, "bucket is up: {}", self.store_is_up);
                Ok(())
            }
            6 => self.lose_majority(index),
            _ => self.drain(index),
        }
    }

    /// All members of a group but one lose their disks. An operator lets the group continue from that one.
    fn lose_majority(&mut self, index: usize) -> Checked {
        let survivor = self.nodes[index].id.clone();
        let Some(group) = self.group_of_node(&survivor) else { return Ok(()) };
        let entry = self.entries[&group].clone();
        let record = entry.generations().iter().rev().find_map(|g| Some(&g.members[g.position(&survivor)?]));
        let node = &self.nodes[index];
        let Some(process) = node.process.as_ref().filter(|_| node.up && record.is_some_and(|member| member.filled))
        else {
            return Ok(());
        };
        // Without their new incarnations, the lost members would vote with what they do not have.
        if entry.newest().members.len() < 3 || !self.enforces(ProtocolRule::NewDiskNewIncarnation) {
            return Ok(());
        }
        // Other members may have closed a range that the survivor still has as open.
        let state = process.replica.durable();
        let closed = state.dropped.keys().next_back().map_or(TimestampMs(0), |start| end_of(*start));
        let hole = TimeRange::new(closed.max(state.watermark), self.now + DurationMs::mins(10));
        let others: Vec<ReplicaId> = live_members(&entry).into_iter().filter(|id| *id != survivor).collect();
        for id in others {
            let Some(other) = self.nodes.iter().position(|node| node.id.node == id.node) else { continue };
            if self.nodes[other].id == id {
                event!(self, "{id} loses its disk");
                self.wipe(other);
                self.nodes[other].lost = Some(id);
            }
            self.nodes[other].up = true;
            self.join(other);
        }
        self.ledger.opens_hole(group, hole);
        let command = cluster::recover_group(self.control.map(), &survivor.node, hole, RecoveryMode::Forced);
        let command = command.map_err(|why| format!("group {group} cannot continue from {survivor}: {why}"))?;
        if !self.decide(&command) {
            return Err(format!("the control plane refuses: {command}"));
        }
        self.counted.recovered += 1;
        self.check_later(group);
        Ok(())
    }

    /// The process ends. Of the unsynced records, a prefix is left.
    fn crash(&mut self, index: usize) -> Checked {
        let node = &mut self.nodes[index];
        let unsynced = node.disk.log.iter().filter(|l| l.position > node.disk.synced).count();
        let torn = if unsynced == 0 { 0 } else { self.random.index(unsynced + 1) };
        let node = &mut self.nodes[index];
        let kept = node.disk.log.len() - unsynced + torn;
        for logged in &node.disk.log[node.disk.log.len() - unsynced..kept] {
            self.ledger.log_grew(&node.id, logged);
        }
        node.disk.log.truncate(kept);
        node.disk.synced = node.disk.log.last().map_or(node.disk.synced, |l| l.position.max(node.disk.synced));
        node.reopen(&self.setup);
        self.counted.crashes += 1;
        node.up = self.random.permille(500);
        event!(self, "{} crashes; {torn} of {unsynced} unsynced records are left", self.nodes[index].id);
        if let Some(process) = &self.nodes[index].process {
            let group = process.replica.durable().entry.id();
            self.check_later(group);
        }
        self.check_node(index)
    }

    /// A node loses its disk, unless that breaks the conditions under which the protocol keeps data.
    fn lose_disk(&mut self, index: usize) -> Checked {
        let id = self.nodes[index].id.clone();
        let Some(group) = self.group_of_node(&id) else { return Ok(()) };
        let entry = self.entries[&group].clone();
        if entry.is_learner(&id) {
            event!(self, "the learner {id} loses its disk");
            self.wipe(index);
            self.join(index);
            return Ok(());
        }
        if entry.newest().members.len() == 1 || !replication::is_live(&entry, &id) {
            return Ok(());
        }
        let lives = |member: &cluster::Member| member.replica != id && self.index_of(&member.replica).is_some();
        // In each generation that counts, enough members must be left to know what was acknowledged.
        let is_survived = entry.generations().iter().all(|generation| {
            let left = generation.members.iter().filter(|m| lives(m));
            if generation.members.len() == 2 { left.filter(|m| m.filled).count() > 0 } else { left.count() > 1 }
        });
        // At this number of generations the control plane waits for a filled member. That one must not be lost.
        let can_be_replaced = entry.generations().len() < cluster::Group::GENERATIONS_MAX;
        if !is_survived || !can_be_replaced || self.nodes[index].lost.is_some() {
            return Ok(());
        }
        event!(self, "{id} loses its disk");
        self.counted.lost_disks += 1;
        let had = self.nodes[index].process.is_some();
        self.wipe(index);
        if self.enforces(ProtocolRule::NewDiskNewIncarnation) {
            self.nodes[index].lost = Some(id);
        } else {
            self.nodes[index].id = id;
        }
        self.nodes[index].up = true;
        if had {
            self.check_later(group);
        }
        Ok(())
    }

    /// Replaces a healthy member with a spare, at once or by way of a learner.
    fn drain(&mut self, index: usize) -> Checked {
        let id = self.nodes[index].id.clone();
        let (Some(group), Some(spare)) = (self.group_of_node(&id), self.spare_for(index)) else { return Ok(()) };
        let entry = self.entries[&group].clone();
        if entry.newest().position(&id).is_none() || self.nodes[index].lost.is_some() {
            return Ok(());
        }
        let joining = self.nodes[spare].id.clone();
        let seen = entry.newest().number;
        if entry.newest().all_filled() && self.random.permille(600) {
            self.decide(&ClusterCommand::SetLearner {
                group,
                seen,
                learner: Some(Learner { replica: joining, leaving: id }),
            });
        } else {
            self.decide(&ClusterCommand::ReplaceMember { group, seen, leaving: id, joining });
        }
        Ok(())
    }
}
