//! Groups of targets.

use std::collections::BTreeMap;

use model::Labels;

const ADDRESS: &str = "__address__";

/// Targets with common labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoveredGroup {
    /// The origin of the group: an index, `file:index`, `URL:index` or `pod/namespace/name`.
    pub source: String,
    /// Labels that only one target has: `__address__` and others. They take precedence over those of the group.
    pub targets: Vec<Labels>,
    /// Labels of all targets in the group, including those that start with `__meta_`.
    pub labels: BTreeMap<String, String>,
}

impl DiscoveredGroup {
    /// Estimated memory.
    pub(crate) fn bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 64;
        let targets = self.targets.iter().map(|target| target.as_packed().len());
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len());
        size_of::<DiscoveredGroup>()
            + self.source.len()
            + targets.chain(labels).map(|bytes| bytes + ENTRY_BYTES).sum::<usize>()
    }
}

/// The targets of an origin that has one group.
#[derive(Debug, PartialEq)]
pub(crate) struct OriginTargets {
    pub(crate) origin: String,
    pub(crate) targets: Vec<Labels>,
}

/// The groups of an origin, such as a file, a URL or a pod. None if the origin no longer exists.
pub(crate) struct OriginGroups {
    pub(crate) origin: String,
    pub(crate) groups: Vec<DiscoveredGroup>,
}

impl From<OriginTargets> for OriginGroups {
    fn from(OriginTargets { origin, targets }: OriginTargets) -> OriginGroups {
        let group = DiscoveredGroup { source: origin.clone(), targets, ..DiscoveredGroup::default() };
        OriginGroups { origin, groups: if group.targets.is_empty() { Vec::new() } else { vec![group] } }
    }
}

/// The labels of a target that is only an address.
pub fn target(address: &str) -> Labels {
    Labels::from_pairs([(ADDRESS, address)]).expect("one label has a unique name")
}

/// Converts parsed groups, and adds the label `meta` to each.
pub(crate) fn groups_of(
    origin: &str,
    parsed: Vec<config::TargetGroup>,
    meta: Option<(&str, &str)>,
) -> Vec<DiscoveredGroup> {
    let groups = parsed.into_iter().enumerate().map(|(i, group)| {
        let mut labels = group.labels;
        if let Some((name, value)) = meta {
            labels.insert(name.to_owned(), value.to_owned());
        }
        let source = if origin.is_empty() { i.to_string() } else { format!("{origin}:{i}") };
        DiscoveredGroup { source, targets: group.targets.iter().map(|address| target(address)).collect(), labels }
    });
    groups.collect()
}
