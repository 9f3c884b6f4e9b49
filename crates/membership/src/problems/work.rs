//! Compares what nodes have loaded and scrape. Each target and rule has one owner, so a difference between nodes leaves work
//! undone, and only the leader sees it.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterMap, NodeId, Role, Roles, live_scrapers, names};
use health::{ListedProblem, Problem, ProblemName, Severity};
use model::{DurationMs, TimestampMs};
use proto::v1::{JobTargets, NodeSummary, Work};

const FILES_DIFFER: ProblemName = ProblemName::ConfigurationDiffers;

/// A configuration change reaches all nodes within this time, unless it is left half done.
const ROLLOUT_TIME: DurationMs = DurationMs::mins(1);

/// Limits of the lists in a heartbeat, and of the names in them. They keep it below the limit of messages.
const JOBS_MAX: usize = 400;
const FILES_MAX: usize = 64;
const TENANTS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;
/// Maximum number of summaries in the reply to a heartbeat. Nodes with rule groups come first: others may send their
/// alerts.
const SUMMARIES_MAX: usize = 64;
/// Maximum number of files or scrapers that a description names.
const NAMED_MAX: usize = 8;

/// Shortens the lists of a report to their limits.
pub(crate) fn clipped(mut work: Work) -> Work {
    work.jobs.retain(|job| job.job.len() <= NAME_BYTES_MAX);
    work.jobs.truncate(JOBS_MAX);
    work.files.retain(|file| file.name.len() <= NAME_BYTES_MAX);
    work.files.truncate(FILES_MAX);
    work.summary.get_or_insert_default().undelivered_tenants.truncate(TENANTS_MAX);
    work
}

/// The last report of each node.
#[derive(Default)]
pub(super) struct WorkReports {
    pub(super) nodes: BTreeMap<NodeId, Work>,
    /// The current shortfall of each job that has one.
    pub(super) shortfalls: BTreeMap<String, ScrapeShortfall>,
}

/// A time in which scrapers have known more targets of a job than they scraped together. Their reports differ in age, so
/// with churn that is normal. Targets are only missing if the fewest known exceed the most scraped.
#[derive(Clone, Copy)]
pub(super) struct ScrapeShortfall {
    since: TimestampMs,
    known_min: u32,
    scraped_max: u32,
}

impl WorkReports {
    /// The summaries of rulers and all-in-one nodes that are up.
    pub(super) fn summaries(&self, map: &ClusterMap) -> Vec<NodeSummary> {
        let is_ruler = |id: &NodeId| map.node(id).is_some_and(|node| node.roles.contains(Role::Ruler));
        let rulers = self.nodes.iter().filter(|(id, _)| map.is_node_up(id) && is_ruler(id));
        let mut summaries = Vec::from_iter(
            rulers.map(|(id, work)| NodeSummary { node: id.to_string(), ..work.summary.clone().unwrap_or_default() }),
        );
        summaries.sort_by_key(|summary| summary.rule_groups == 0);
        summaries.truncate(SUMMARIES_MAX);
        summaries
    }

    pub(super) fn problems(&mut self, map: &ClusterMap, now: TimestampMs) -> Vec<Problem> {
        let kinds = Role::ALL.map(|role| (Roles::one(role), role.as_str()));
        let kinds = kinds.into_iter().chain([(Roles::ALL, "")]);
        let mut problems =
            Vec::from_iter(kinds.filter_map(|(roles, subject)| self.differing_files(map, roles, subject)));
        problems.extend(self.unscraped(map, now));
        problems
    }

    fn differing_files(&self, map: &ClusterMap, roles: Roles, subject: &str) -> Option<Problem> {
        let mut versions = BTreeMap::<u64, Vec<&NodeId>>::new();
        for (id, work) in &self.nodes {
            let digest = work.summary.as_ref().map_or(0, |summary| summary.files_digest);
            if digest != 0 && map.is_node_up(id) && map.node(id).is_some_and(|node| node.roles == roles) {
                versions.entry(digest).or_default().push(id);
            }
        }
        if versions.len() < 2 {
            return self.differing_paths(versions.values().next()?, subject);
        }
        let mut versions = Vec::from_iter(versions.into_values());
        versions.sort();
        let lists = Vec::from_iter(versions.iter().map(|nodes| &self.nodes[nodes[0]].files));
        let differing =
            lists.iter().flat_map(|list| *list).filter(|file| lists.iter().any(|list| !list.contains(file)));
        let differing = BTreeSet::from_iter(differing.map(|file| file.name.as_str()));
        let files = Vec::from_iter(differing.into_iter().take(NAMED_MAX)).join(", ");
        let files = if files.is_empty() { "their files" } else { &files };
        let nodes = Vec::from_iter(versions.iter().map(|nodes| names(nodes.iter().copied()))).join(", and another on ");
        let description = format!("Nodes have loaded different versions of {files}: one on {nodes}.");
        let advice =
            "Give them the same files, and reload one of them. Until then, new targets and rules may be left out.";
        Some(Problem::info(FILES_DIFFER, subject, description, advice))
    }

    /// Returns a problem if `nodes`, which have the same files, load their rule files from different paths.
    fn differing_paths(&self, nodes: &[&NodeId], subject: &str) -> Option<Problem> {
        let digest = |id: &NodeId| self.nodes[id].rule_paths_digest;
        let known = Vec::from_iter(nodes.iter().copied().filter(|id| digest(id) != 0));
        let (same, others): (Vec<&NodeId>, Vec<&NodeId>) = known.iter().partition(|id| digest(id) == digest(known[0]));
        if others.is_empty() {
            return None;
        }
        let description = format!(
            "The rule files have different paths on {} than on {}, so their groups are evaluated more than once.",
            names(others.into_iter()),
            names(same.into_iter())
        );
        let advice = "Start all nodes with the same --config.file, or use absolute paths in rule_files.";
        Some(Problem::info(FILES_DIFFER, subject, description, advice))
    }

    fn unscraped(&mut self, map: &ClusterMap, now: TimestampMs) -> Vec<Problem> {
        let before = std::mem::take(&mut self.shortfalls);
        let scrapers = live_scrapers(map).map(|id| Some((id, &self.nodes.get(id)?.jobs)));
        let Some(scrapers) = scrapers.collect::<Option<Vec<_>>>() else { return Vec::new() };
        let cut_at = scrapers.iter().filter_map(|(_, jobs)| jobs.get(JOBS_MAX - 1)).map(|job| &job.job).min();
        let mut by_job = BTreeMap::<&String, BTreeMap<&NodeId, &JobTargets>>::new();
        for (id, jobs) in &scrapers {
            for job in jobs.iter().filter(|job| cut_at.is_none_or(|last| job.job <= *last)) {
                by_job.entry(&job.job).or_default().insert(id, job);
            }
        }
        let mut problems = Vec::new();
        for (name, reports) in by_job {
            let known = reports.values().map(|job| job.known).max().unwrap_or(0);
            let scraped = reports.values().fold(0, |sum: u32, job| sum.saturating_add(job.scraped));
            let Some(shortfall) = ScrapeShortfall::next(before.get(name), known, scraped, now) else { continue };
            self.shortfalls.insert(name.clone(), shortfall);
            let refresh_ms = reports.values().map(|job| job.refresh_ms).max().unwrap_or(0);
            if now - shortfall.since >= ROLLOUT_TIME.max(DurationMs(refresh_ms.saturating_mul(2))) {
                let mut counts =
                    Vec::from_iter(scrapers.iter().map(|(id, _)| (reports.get(id).map_or(0, |job| job.known), id)));
                counts.sort();
                let counts =
                    Vec::from_iter(counts.iter().take(NAMED_MAX).map(|(known, id)| format!("{id} knows {known}")));
                let missing = known - scraped;
                let description =
                    format!("No node scrapes {missing} of the {known} targets of job {name}: {}.", counts.join(", "));
                let advice = "Give the nodes the same files, and check service discovery on those with fewer targets.";
                problems.push(Problem::warning(ProblemName::TargetsUnscraped, name.as_str(), description, advice));
            }
        }
        problems
    }
}

impl ScrapeShortfall {
    /// Continues or starts a shortfall with new counts. `None` if all targets are scraped.
    fn next(before: Option<&ScrapeShortfall>, known: u32, scraped: u32, now: TimestampMs) -> Option<ScrapeShortfall> {
        let continued = before.map(|before| ScrapeShortfall {
            since: before.since.min(now),
            known_min: before.known_min.min(known),
            scraped_max: before.scraped_max.max(scraped),
        });
        let new = ScrapeShortfall { since: now, known_min: known, scraped_max: scraped };
        continued.into_iter().chain([new]).find(|shortfall| shortfall.known_min > shortfall.scraped_max)
    }
}

/// Files differ during each rollout. Only a difference that lasts is a warning.
pub(super) fn raise_lasting(list: &mut [ListedProblem], now: TimestampMs) {
    for listed in list.iter_mut().filter(|listed| listed.problem.name == FILES_DIFFER) {
        if now - listed.since >= ROLLOUT_TIME {
            listed.problem.severity = Severity::Warning;
        }
    }
}
