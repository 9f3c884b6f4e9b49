//! Runs the replication protocol under a seeded scheduler.
//!
//! A run generates a cluster, its injected failures and its load from one seed. The cluster has one or two groups of
//! one to three replicas, a spare node, two writers, two readers, a bucket, and the real state machine of the control
//! plane. Then one random event follows the other:
//!
//! - A message arrives: late, twice, out of order, or never.
//! - A WAL is synced.
//! - A process crashes and keeps a part of what it had not synced.
//! - A disk is lost, or a member is replaced.
//! - A spare becomes a learner, takes the place of its member at any moment, or is removed again.
//! - All members of a group but one lose their disks, and the group continues from that one.
//! - The network splits, or the bucket is unavailable.
//! - Time passes, differently on each clock.
//!
//! After each event the simulation checks the assertions of the protocol, with a view of all nodes. At the end the
//! failures stop and the cluster must recover: members are equal, and a complete query result has each acknowledged
//! sample once.
//!
//! The `narthex` binary never links this crate. The simulation uses no real time, files or threads.

mod check;
mod clients;
mod control;
mod data;
#[cfg(test)]
mod homes;
mod message;
mod node;
mod profile;
mod quorum_read;
mod scheduler;
mod serve;
mod store;

use replication::ProtocolRules;

use crate::scheduler::Simulation;

/// Counts of what happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub acknowledged: u64,
    pub complete_results: u64,
    /// Ranges that have a manifest.
    pub closed_ranges: u64,
    /// Ranges for which blocks were uploaded, counted for each tenant.
    pub blocks: u64,
    /// How many of these were uploaded more than once.
    pub uploaded_again: u64,
    /// Changes of members and learners.
    pub generations: u64,
    pub requests: u64,
    pub crashes: u64,
    pub lost_disks: u64,
    /// Groups that continued from one member, because the others had lost their disks.
    pub recovered: u64,
    /// Merged snapshots of peers, those that fill new members included.
    pub merges: u64,
    /// Learners that became members.
    pub handovers: u64,
    pub removed_learners: u64,
    /// Snapshots for new members whose samples had been pulled already.
    pub skipped_copies: u64,
    /// Batches that were pulled and appended to the WAL.
    pub pulled: u64,
    pub freed: u64,
    pub watermarks: u64,
    /// Batches rejected because of a seal.
    pub sealed: u64,
    /// Batches sent again with definitions.
    pub defined: u64,
    /// Queries that one replica served on behalf of a quorum.
    pub served_alone: u64,
}

/// A violation of the protocol, or of what it promises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Repeats the run.
    pub seed: u64,
    /// Events before the violation.
    pub step: usize,
    /// The violation, in words.
    pub what: String,
    /// The last events before it.
    pub events: Vec<String>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for event in &self.events {
            writeln!(f, "{event}")?;
        }
        write!(f, "seed {} after {} steps: {}", self.seed, self.step, self.what)
    }
}

/// Runs one seed. If it fails, runs it again to record the events.
pub fn run(seed: u64, rules: ProtocolRules) -> Result<Report, Failure> {
    match attempt(seed, rules, false) {
        Ok(report) => Ok(report),
        Err(failure) => Err(attempt(seed, rules, true).err().unwrap_or(failure)),
    }
}

/// The violation that this seed shows, if any. Does not record events.
pub fn finds(seed: u64, rules: ProtocolRules) -> Option<String> {
    attempt(seed, rules, false).err().map(|failure| failure.what)
}

fn attempt(seed: u64, rules: ProtocolRules, traced: bool) -> Result<Report, Failure> {
    let mut simulation = Simulation::new(seed, rules, traced);
    let steps = simulation.profile.steps;
    let mut done = 0;
    let mut outcome = Ok(());
    while done < steps && outcome.is_ok() {
        outcome = simulation.step();
        done += 1;
    }
    match outcome.and_then(|()| simulation.settle()) {
        Ok(()) => Ok(simulation.report()),
        Err(what) => {
            let events = simulation.trace.take().map(Vec::from).unwrap_or_default();
            Err(Failure { seed, step: done, what, events })
        }
    }
}

impl Report {
    pub fn add(&mut self, other: Report) {
        self.acknowledged += other.acknowledged;
        self.complete_results += other.complete_results;
        self.closed_ranges += other.closed_ranges;
        self.blocks += other.blocks;
        self.uploaded_again += other.uploaded_again;
        self.generations += other.generations;
        self.requests += other.requests;
        self.crashes += other.crashes;
        self.lost_disks += other.lost_disks;
        self.recovered += other.recovered;
        self.merges += other.merges;
        self.handovers += other.handovers;
        self.removed_learners += other.removed_learners;
        self.skipped_copies += other.skipped_copies;
        self.pulled += other.pulled;
        self.freed += other.freed;
        self.watermarks += other.watermarks;
        self.sealed += other.sealed;
        self.defined += other.defined;
        self.served_alone += other.served_alone;
    }
}

#[cfg(test)]
mod tests;
