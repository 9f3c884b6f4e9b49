//! Applies rules to label sets.

use std::collections::BTreeMap;

use config::RelabelAction;
use md5::{Digest, Md5};
use model::{Labels, LabelsBuilder};

use crate::case;
use crate::rule::{Rule, has_variable};

/// The result for a label set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// The set is kept, with the changes made by the rules.
    Keep,
    /// The set is dropped.
    Drop,
}

/// Applies `rules` in order to the labels in `builder`. If a rule drops the set, `builder` keeps its current state. A
/// rule can create a label with an empty name (`labelmap` with an empty replacement), so callers must check names.
pub fn process(rules: &[Rule], builder: &mut LabelsBuilder) -> Verdict {
    match dropping_rule(rules, builder) {
        Some(_) => Verdict::Drop,
        None => Verdict::Keep,
    }
}

/// Applies `rules` as [`process`] does. Returns the index of the rule that drops the labels, if one does.
pub fn dropping_rule(rules: &[Rule], builder: &mut LabelsBuilder) -> Option<usize> {
    let mut work =
        Work { builder, value: String::new(), changed: BTreeMap::new(), set_count: 0, tracks_changes: false };
    work.tracks_changes = rules.iter().any(|rule| rule.action == RelabelAction::LabelMap);
    rules.iter().position(|rule| work.apply(rule) == Verdict::Drop)
}

/// Returns the labels after `rules`, or `None` if the set is dropped.
pub fn relabel(rules: &[Rule], labels: &Labels) -> Option<Labels> {
    if rules.is_empty() {
        return Some(labels.clone());
    }
    let mut builder = LabelsBuilder::from_labels(labels);
    match process(rules, &mut builder) {
        Verdict::Keep => Some(builder.build()),
        Verdict::Drop => None,
    }
}

struct Work<'b> {
    builder: &'b mut LabelsBuilder,
    /// The joined values of the source labels.
    value: String,
    /// Names set by rules, with their order. `labelmap` visits them last, and if several names become one, the last wins.
    changed: BTreeMap<String, usize>,
    set_count: usize,
    /// Whether a rule needs `changed`.
    tracks_changes: bool,
}

impl Work<'_> {
    fn apply(&mut self, rule: &Rule) -> Verdict {
        rule.join_sources(|name| self.builder.get(name), &mut self.value);
        let drop = match rule.action {
            RelabelAction::Keep => !rule.regex.is_match(&self.value),
            RelabelAction::Drop => rule.regex.is_match(&self.value),
            RelabelAction::KeepEqual => self.builder.get(&rule.target) != self.value,
            RelabelAction::DropEqual => self.builder.get(&rule.target) == self.value,
            RelabelAction::Replace | RelabelAction::HashMod | RelabelAction::Lowercase | RelabelAction::Uppercase => {
                self.set_target(rule);
                false
            }
            RelabelAction::LabelMap => {
                self.map_labels(rule);
                false
            }
            RelabelAction::LabelDrop => {
                self.delete_labels(|name| rule.regex.is_match(name));
                false
            }
            RelabelAction::LabelKeep => {
                self.delete_labels(|name| !rule.regex.is_match(name));
                false
            }
        };
        if drop { Verdict::Drop } else { Verdict::Keep }
    }

    fn set_target(&mut self, rule: &Rule) {
        match rule.action {
            RelabelAction::HashMod => {
                let remainder = last_half_of_md5(&self.value) % rule.modulus;
                self.set(&rule.target, &remainder.to_string());
            }
            RelabelAction::Lowercase => self.set(&rule.target, &case::to_lower(&self.value)),
            RelabelAction::Uppercase => self.set(&rule.target, &case::to_upper(&self.value)),
            _ => self.replace(rule),
        }
    }

    fn replace(&mut self, rule: &Rule) {
        let target_is_fixed = !has_variable(&rule.target);
        if target_is_fixed && rule.regex.matches_all() && !has_variable(&rule.replacement) {
            return self.set(&rule.target, &rule.replacement);
        }
        let Some(captures) = rule.regex.captures(&self.value) else { return };
        let mut value = String::new();
        captures.expand(&rule.replacement, &mut value);
        if target_is_fixed {
            return self.set(&rule.target, &value);
        }
        let mut target = String::new();
        captures.expand(&rule.target, &mut target);
        if rule.scheme.allows_label_name(&target) {
            self.set(&target, &value);
        }
    }

    fn map_labels(&mut self, rule: &Rule) {
        let is_old = |name: &str| !self.changed.contains_key(name);
        let matching = self.builder.iter().filter(|(name, _)| rule.regex.is_match(name) && is_old(name));
        let mut mapped: Vec<(String, String)> = matching.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
        let mut changed = Vec::from_iter(self.changed.iter().filter(|(name, _)| rule.regex.is_match(name)));
        changed.sort_unstable_by_key(|(_, order)| **order);
        for (name, _) in changed {
            mapped.push((name.clone(), self.builder.get(name).to_owned()));
        }
        for (name, value) in mapped {
            self.set(&rule.regex.replace_all(&name, &rule.replacement), &value);
        }
    }

    fn delete_labels(&mut self, goes: impl Fn(&str) -> bool) {
        let names: Vec<String> =
            self.builder.iter().map(|(name, _)| name).filter(|n| goes(n)).map(str::to_owned).collect();
        for name in names {
            self.set(&name, "");
        }
    }

    /// Sets a label. An empty value deletes it.
    fn set(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            self.changed.remove(name);
        } else if self.tracks_changes {
            self.changed.entry(name.to_owned()).or_insert(self.set_count);
            self.set_count += 1;
        }
        self.builder.set(name, value);
    }
}

/// The last eight bytes of the MD5 of `text`, as a big-endian number.
fn last_half_of_md5(text: &str) -> u64 {
    let digest = Md5::digest(text.as_bytes());
    digest.iter().skip(8).fold(0, |n, &byte| n << 8 | u64::from(byte))
}

#[cfg(test)]
mod tests;
