//! Selectors without a condition on the name. Only the storage knows which metrics they match.

use std::collections::HashSet;

use model::{METRIC_NAME, MatchOp, Matcher};

/// Maximum number of groups. Each costs a request to the storage.
const GROUPS_MAX: usize = 20;
/// With more selectors than this, each metric may be read in any way.
pub(crate) const UNNAMED_MAX: usize = 1000;

/// Selectors that are looked up together. Each counts for all metrics that any of them matches.
#[derive(Clone, Debug)]
pub struct UnnamedGroup {
    /// The index of each entry, with its text.
    pub(crate) selectors: Vec<(usize, String)>,
    /// The metrics that have matching series. `None` stands for all.
    pub metrics: Option<HashSet<String>>,
}

impl UnnamedGroup {
    pub(crate) fn split(selectors: &[(usize, String)]) -> Vec<UnnamedGroup> {
        let groups = selectors.chunks(selectors.len().div_ceil(GROUPS_MAX).max(1));
        groups.map(|group| UnnamedGroup { selectors: group.to_vec(), metrics: None }).collect()
    }

    /// `None` if a selector was too long to be recorded whole. Compiles patterns.
    pub fn matcher_sets(&self) -> Option<Vec<Vec<Matcher>>> {
        let mut sets = promql::parse_selectors(self.selectors.iter().map(|(_, text)| text)).ok()?;
        for set in &mut sets {
            // Only cross-tenant results have this label.
            set.retain(|matcher| matcher.name() != "__tenant_id__");
            // The storage needs a matcher that rejects the empty value.
            set.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("it has no pattern"));
        }
        Some(sets)
    }

    pub(crate) fn matches(&self, metric: &str) -> bool {
        self.metrics.as_ref().is_none_or(|metrics| metrics.contains(metric))
    }
}
