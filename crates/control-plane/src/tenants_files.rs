//! Finds nodes whose tenants file differs, by the checksums in their heartbeats. Only the leader gets those.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::NodeId;
use health::{Problem, Registry};
use parking_lot::Mutex;

/// A report counts for three heartbeats.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// Limit of names in the description.
const NAMES_MAX: usize = 16;

/// The nodes that have a file, with the time of their report.
#[derive(Default)]
pub(crate) struct TenantsFiles(Mutex<BTreeMap<NodeId, (Instant, u64)>>);

impl TenantsFiles {
    pub(crate) fn reporting_to(health: &Registry) -> Arc<TenantsFiles> {
        let files = Arc::new(TenantsFiles::default());
        let reported = files.clone();
        health.add_source(move || reported.problem(Instant::now()));
        files
    }

    /// `checksum` is zero for a node without a file.
    pub(crate) fn record(&self, node: &NodeId, checksum: u64) {
        if checksum == 0 {
            self.0.lock().remove(node);
        } else {
            self.0.lock().insert(node.clone(), (Instant::now(), checksum));
        }
    }

    fn problem(&self, now: Instant) -> Option<Problem> {
        let mut nodes = self.0.lock();
        nodes.retain(|_, (at, _)| now.saturating_duration_since(*at) <= REPORT_AGE_MAX);
        let mut by_file = BTreeMap::<u64, Vec<&str>>::new();
        nodes.iter().for_each(|(node, (_, checksum))| by_file.entry(*checksum).or_default().push(node.as_str()));
        let mut by_file: Vec<_> = by_file.into_values().collect();
        by_file.sort_by_key(Vec::len);
        let usual = by_file.pop()?;
        let others = by_file.concat();
        let more = if others.len() > NAMES_MAX { " and more" } else { "" };
        let names = others[..others.len().min(NAMES_MAX)].join(", ");
        let description = format!("The tenants file in force at {names}{more} differs from that at {}.", usual[0]);
        let advice = "Give all nodes the same --tenants.file.";
        (!others.is_empty()).then(|| Problem::warning("NarthexTenantsFileDiffers", "", description, advice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minority_is_named_while_it_reports() {
        let files = TenantsFiles::default();
        let record = |name, checksum| files.record(&NodeId::new(name).unwrap(), checksum);
        [("a", 1), ("b", 2), ("c", 2), ("d", 0)].into_iter().for_each(|(name, checksum)| record(name, checksum));
        let description = files.problem(Instant::now()).unwrap().description;
        assert_eq!(description, "The tenants file in force at a differs from that at b.");
        record("a", 2);
        assert_eq!(files.problem(Instant::now()), None);
        record("a", 3);
        assert_eq!(files.problem(Instant::now() + REPORT_AGE_MAX * 2), None);
    }
}
