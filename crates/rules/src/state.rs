//! The stored state of alerts, and the encoding of its changes.
//!
//! ```text
//! changes = count u32 · change*
//! change  = rule u128 · labels text · kind u8 · [active, fired, keep firing, resolved i64 · value f64 · annotations]
//! ```
//!
//! All numbers are little-endian. A text is its length as u32 and its bytes. Labels are a text with packed
//! `model::Labels`. Annotations are their number, followed by two texts each. A missing time is the smallest i64.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use model::{Labels, PackedLabels};
use rule_status::{Alert, AlertState, TimeNs};
use xxhash_rust::xxh3::Xxh3;

use crate::alerting::Alerts;
use crate::definition::GroupDefinition;
use crate::group::RuleGroupState;

/// Identifies an alerting rule in all processes: a hash of tenant, file, group, name, labels, and the number of earlier rules
/// in the group with the same name and labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RuleKey(pub u128);

/// A change of an alert.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertChange {
    pub rule: RuleKey,
    pub labels: Labels,
    /// The new state. `None` if the alert was deleted.
    pub alert: Option<Alert>,
}

/// The stored alerts of all rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertStates {
    rules: HashMap<RuleKey, Alerts>,
}

/// The bytes are not valid changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are no changes of alerts")]
pub struct BadChanges;

impl GroupDefinition {
    /// The key of the rule with this index.
    pub fn rule_key(&self, rule: usize) -> RuleKey {
        let definition = &self.rules[rule];
        let before = self.rules[..rule].iter().filter(|other| definition.continues(other)).count();
        let mut hash = Xxh3::new();
        let mut add = |text: &str| {
            hash.update(&text.len().to_le_bytes());
            hash.update(text.as_bytes());
        };
        [&self.file, &self.name, &definition.name].into_iter().for_each(|text| add(text));
        for (name, value) in &definition.labels {
            add(name);
            add(value);
        }
        hash.update(&before.to_le_bytes());
        let key = hash.digest128();
        RuleKey(if self.tenant.is_anonymous() { key } else { self.hash_in_tenant(&key.to_le_bytes()) })
    }

    /// The key under which the gaps of the group's rules are stored, as alerts. No rule has it.
    pub fn gaps_key(&self) -> RuleKey {
        RuleKey(self.hash_in_tenant(&self.id().to_le_bytes()))
    }

    /// The keys under which the state of the group is stored. State under other keys is deleted.
    pub fn stored_keys(&self) -> impl Iterator<Item = RuleKey> + '_ {
        (0..self.rules.len()).map(|rule| self.rule_key(rule)).chain([self.gaps_key()])
    }
}

impl RuleGroupState {
    /// The alerts of all rules.
    pub fn states(&self) -> AlertStates {
        let key = |rule| self.definition().rule_key(rule);
        let rules = self.rules.iter().enumerate().filter(|(_, rule)| !rule.alerts.is_empty());
        AlertStates { rules: rules.map(|(i, rule)| (key(i), rule.alerts.clone())).collect() }
    }
}

impl AlertChange {
    /// The changes from `old` to `new`, without values that every evaluation expands again.
    pub fn between(rule: RuleKey, old: &Alerts, new: &Alerts) -> Vec<AlertChange> {
        let changed = new.values().filter(|alert| old.get(&alert.labels).is_none_or(|old| !old.stands_like(alert)));
        let changed = changed.map(|alert| (&alert.labels, Some(alert.clone())));
        let removed = old.keys().filter(|labels| !new.contains_key(labels)).map(|labels| (labels, None));
        changed.chain(removed).map(|(labels, alert)| AlertChange { rule, labels: labels.clone(), alert }).collect()
    }

    /// Appends the encoded changes to `out`.
    pub fn encode_all<'a>(changes: impl ExactSizeIterator<Item = &'a AlertChange>, out: &mut Vec<u8>) {
        put_len(out, changes.len());
        changes.for_each(|change| change.encode(out));
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.rule.0.to_le_bytes());
        put_bytes(out, self.labels.as_packed());
        let Some(alert) = &self.alert else {
            out.push(REMOVED);
            return;
        };
        out.push(match alert.state {
            AlertState::Inactive => 1,
            AlertState::Pending => 2,
            AlertState::Firing => 3,
        });
        let times = [Some(alert.active_at), alert.fired_at, alert.keep_firing_since, alert.resolved_at];
        for time in times {
            out.extend_from_slice(&time.map_or(NEVER, |time| time.0).to_le_bytes());
        }
        out.extend_from_slice(&alert.value.to_bits().to_le_bytes());
        put_len(out, alert.annotations.len());
        for (name, text) in alert.annotations.iter() {
            put_bytes(out, name.as_bytes());
            put_bytes(out, text.as_bytes());
        }
    }

    /// The change as an entry of a table: a key that identifies the alert, and its encoded state. `None` if the alert was
    /// deleted.
    pub fn to_entry(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut key = Vec::new();
        self.encode(&mut key);
        let state = key.split_off(size_of::<u128>() + size_of::<u32>() + self.labels.as_packed().len());
        (key, self.alert.is_some().then_some(state))
    }

    /// Decodes an entry with a state.
    pub fn from_entry(key: &[u8], state: &[u8]) -> Result<AlertChange, BadChanges> {
        let bytes = [key, state].concat();
        let mut input = Input(&bytes);
        AlertChange::decode(&mut input).filter(|_| input.0.is_empty()).ok_or(BadChanges)
    }

    /// Decodes the output of [`AlertChange::encode_all`].
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<AlertChange>, BadChanges> {
        let mut input = Input(bytes);
        let count = input.len().ok_or(BadChanges)?;
        let changes: Option<Vec<AlertChange>> = (0..count).map(|_| AlertChange::decode(&mut input)).collect();
        changes.filter(|_| input.0.is_empty()).ok_or(BadChanges)
    }

    fn decode(input: &mut Input<'_>) -> Option<AlertChange> {
        let rule = RuleKey(u128::from_le_bytes(input.array()?));
        let labels = PackedLabels::check(input.bytes()?)?.to_labels();
        let [kind] = input.array()?;
        let state = match kind {
            REMOVED => return Some(AlertChange { rule, labels, alert: None }),
            1 => AlertState::Inactive,
            2 => AlertState::Pending,
            3 => AlertState::Firing,
            _ => return None,
        };
        let mut time =
            || input.array().map(|bytes| Some(i64::from_le_bytes(bytes)).filter(|t| *t != NEVER).map(TimeNs));
        let active_at = time()??;
        let fired_at = time()?;
        let keep_firing_since = time()?;
        let resolved_at = time()?;
        let value = f64::from_bits(u64::from_le_bytes(input.array()?));
        let mut annotations = BTreeMap::new();
        for _ in 0..input.len()? {
            annotations.insert(input.text()?, input.text()?);
        }
        let alert = Alert {
            labels: labels.clone(),
            annotations: Arc::new(annotations),
            value,
            state,
            active_at,
            fired_at,
            keep_firing_since,
            resolved_at,
            last_sent_at: None,
            delivery: Default::default(),
            held_because: None,
        };
        Some(AlertChange { rule, labels, alert: Some(alert) })
    }
}

impl AlertStates {
    /// Applies a change.
    pub fn apply(&mut self, change: AlertChange) {
        match change.alert {
            Some(alert) => drop(self.rules.entry(change.rule).or_default().insert(change.labels, alert)),
            None => {
                let Some(alerts) = self.rules.get_mut(&change.rule) else { return };
                alerts.remove(&change.labels);
                if alerts.is_empty() {
                    self.rules.remove(&change.rule);
                }
            }
        }
    }

    /// Deletes the alerts of rules that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(RuleKey) -> bool) {
        self.rules.retain(|rule, _| exists(*rule));
    }

    /// The changes that delete the alerts of all rules that `definition` does not have.
    pub fn deletions(&self, definition: &GroupDefinition) -> Vec<AlertChange> {
        let kept: HashSet<RuleKey> = definition.stored_keys().collect();
        let removed = self.rules.iter().filter(|(key, _)| !kept.contains(key));
        removed.flat_map(|(key, alerts)| AlertChange::between(*key, alerts, &Alerts::new())).collect()
    }

    /// Number of alerts.
    pub fn len(&self) -> usize {
        self.rules.values().map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Changes that create this state from an empty one.
    pub fn changes(&self) -> impl Iterator<Item = AlertChange> + '_ {
        self.rules.iter().flat_map(|(rule, alerts)| {
            let all = alerts.values();
            all.map(|alert| AlertChange { rule: *rule, labels: alert.labels.clone(), alert: Some(alert.clone()) })
        })
    }

    pub fn for_rule(&self, rule: RuleKey) -> Option<&Alerts> {
        self.rules.get(&rule)
    }
}

const REMOVED: u8 = 0;
const NEVER: i64 = i64::MIN;

fn put_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&u32::try_from(len).expect("texts and lists are bounded far below").to_le_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Decodes bytes from front to back.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn len(&mut self) -> Option<usize> {
        usize::try_from(u32::from_le_bytes(self.array()?)).ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.len()?;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }
}
