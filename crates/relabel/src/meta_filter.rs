//! Drops discovered targets without copying their labels. In Kubernetes, each job drops nearly all pods.

use config::RelabelAction;

use crate::Rule;

/// The `keep` and `drop` rules that read only `__meta_` labels which no earlier rule changes.
pub struct MetaFilter<'r> {
    rules: Vec<&'r Rule>,
    /// The joined values of the source labels.
    value: String,
}

impl<'r> MetaFilter<'r> {
    pub fn new(all: &'r [Rule]) -> MetaFilter<'r> {
        /// Later rules are left out, because each is compared with all before it.
        const RULES_MAX: usize = 64;
        let mut rules = Vec::new();
        for (index, rule) in all.iter().enumerate().take(RULES_MAX) {
            let is_unchanged =
                |name: &String| name.starts_with("__meta_") && !all[..index].iter().any(|rule| rule.may_change(name));
            if matches!(rule.action, RelabelAction::Keep | RelabelAction::Drop)
                && rule.source_labels.iter().all(is_unchanged)
            {
                rules.push(rule);
            }
        }
        // A `keep` rule usually drops more targets.
        rules.sort_by_key(|rule| rule.action == RelabelAction::Drop);
        MetaFilter { rules, value: String::new() }
    }

    /// True only if all rules together drop the target. `get` returns the value of a label.
    pub fn drops<'l>(&mut self, get: impl Fn(&str) -> &'l str) -> bool {
        self.rules.iter().any(|rule| {
            rule.join_sources(&get, &mut self.value);
            rule.regex.is_match(&self.value) == (rule.action == RelabelAction::Drop)
        })
    }
}
