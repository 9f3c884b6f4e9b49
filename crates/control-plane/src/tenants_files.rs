//! Finds nodes whose tenants file differs, by the checksums in their heartbeats. Only the leader gets those.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{ClusterMap, Feature, NodeId, NodeState, TenantsReport};
use health::{Problem, ProblemName, ProblemRegistry};
use parking_lot::Mutex;

/// A report counts for three heartbeats.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of names in the description.
const NAMES_MAX: usize = 16;

/// The last report of each node, with its time.
#[derive(Default)]
pub(crate) struct TenantsFiles(Mutex<BTreeMap<NodeId, (Instant, TenantsReport)>>);

impl TenantsFiles {
    pub(crate) fn reporting_to(health: &ProblemRegistry) -> Arc<TenantsFiles> {
        let files = Arc::new(TenantsFiles::default());
        let reported = files.clone();
        health.add_source(move || reported.problem(Instant::now()));
        files
    }

    pub(crate) fn record(&self, node: &NodeId, report: TenantsReport) {
        self.0.lock().insert(node.clone(), (Instant::now(), report));
    }

    pub(crate) fn reply(&self, map: &ClusterMap) -> proto::v1::TenantsFiles {
        self.summarize(map.nodes().filter(|(_, node)| node.state == NodeState::Up).map(|(id, _)| id))
    }

    fn summarize<'a>(&self, nodes: impl Iterator<Item = &'a NodeId>) -> proto::v1::TenantsFiles {
        let reports = self.0.lock();
        let mut files = proto::v1::TenantsFiles { is_complete: true, ..Default::default() };
        for node in nodes {
            let Some((_, report)) = reports.get(node).filter(|(at, _)| at.elapsed() <= REPORT_AGE_MAX) else {
                files.is_complete = false;
                continue;
            };
            files.are_enabled |= report.wanted.contains(Feature::Tenants);
            if report.checksum != 0 && files.checksums.len() < 2 && !files.checksums.contains(&report.checksum) {
                files.checksums.push(report.checksum);
            }
        }
        files
    }

    fn problem(&self, now: Instant) -> Option<Problem> {
        let mut nodes = self.0.lock();
        nodes.retain(|_, (at, _)| now.saturating_duration_since(*at) <= REPORT_AGE_MAX);
        let mut by_file = BTreeMap::<u64, Vec<&str>>::new();
        for (node, (_, report)) in nodes.iter().filter(|(_, (_, report))| report.checksum != 0) {
            by_file.entry(report.checksum).or_default().push(node.as_str());
        }
        let mut by_file: Vec<_> = by_file.into_values().collect();
        by_file.sort_by_key(Vec::len);
        let usual = by_file.pop()?;
        let others = by_file.concat();
        let more = if others.len() > NAMES_MAX { " and more" } else { "" };
        let names = others[..others.len().min(NAMES_MAX)].join(", ");
        let description = format!("The active tenants file at {names}{more} differs from that at {}.", usual[0]);
        let advice = "Give all nodes the same --tenants.file.";
        (!others.is_empty()).then(|| Problem::warning(ProblemName::TenantsFileDiffers, "", description, advice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_learn_whether_files_differ_and_whether_one_enables_tenants() {
        let files = TenantsFiles::default();
        let nodes = ["a", "b", "c"].map(|name| NodeId::new(name).unwrap());
        let reply = || {
            let reply = files.summarize(nodes.iter());
            (reply.checksums, reply.are_enabled, reply.is_complete)
        };
        let off = TenantsReport { checksum: 1, ..TenantsReport::default() };
        files.record(&nodes[0], off);
        files.record(&nodes[1], TenantsReport::default());
        assert_eq!(reply(), (vec![1], false, false));
        files.record(&nodes[2], TenantsReport { checksum: 2, wanted: cluster::Features::ON_DEMAND });
        assert_eq!(reply(), (vec![1, 2], true, true));
        files.record(&nodes[2], off);
        assert_eq!(reply(), (vec![1], false, true));
    }

    #[test]
    fn the_minority_is_named_while_it_reports() {
        let files = TenantsFiles::default();
        let record = |name, checksum| {
            files.record(&NodeId::new(name).unwrap(), TenantsReport { checksum, ..Default::default() })
        };
        [("a", 1), ("b", 2), ("c", 2), ("d", 0)].into_iter().for_each(|(name, checksum)| record(name, checksum));
        let description = files.problem(Instant::now()).unwrap().description;
        assert_eq!(description, "The active tenants file at a differs from that at b.");
        record("a", 2);
        assert_eq!(files.problem(Instant::now()), None);
        record("a", 3);
        assert_eq!(files.problem(Instant::now() + REPORT_AGE_MAX * 2), None);
    }
}
