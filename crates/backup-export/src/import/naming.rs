//! Which labels the series of an origin get in the server.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::str::FromStr;

use model::{DurationMs, Labels, LabelsBuilder, METRIC_NAME, Matcher, TimeRange};
use relabel::Rule;
use sample_transfer::RawSeries;

use crate::import::Error;
use crate::import::run::ImportOrigin;
use crate::intake::{Indexed, IntakeBatch, IntakeBlockBuilder, hash, named};

/// The external labels by which Narthex, Mimir, Thanos and the Prometheus Operator usually tell replicas apart.
const REPLICA_LABELS: [&str; 6] =
    ["__replica__", "replica", "prometheus_replica", "receive_replica", "rule_replica", "thanos_ruler_replica"];
/// Maximum number of series that are searched for in all of the server's data, with one request each.
const PROBES_MAX: usize = 16;

/// `--label=NAME=VALUE`. An empty value removes the label.
#[derive(Clone, Debug)]
pub struct LabelFlag {
    name: String,
    value: String,
}

/// What happens to external labels if the server has none of the series. Both variants keep the series as queries of
/// their source show them.
#[derive(Clone, Copy)]
pub(crate) enum Unmatched {
    Remove,
    /// Keeps all external labels except the replica labels.
    Keep,
}

pub(crate) struct Naming {
    pub(crate) external: Labels,
    /// Labels to add. As with external labels, a series' own value wins.
    added: Labels,
    /// Names of labels to remove from the series themselves.
    removed: Vec<String>,
    /// The external labels that no flag names.
    undecided: Labels,
    /// Relabeling rules, which are applied last.
    rules: Vec<Rule>,
}

/// Finds the naming under which the server has most series. Remote write adds the external labels and relabels, and the
/// server removes the replica label of a pair. A server that scrapes the targets itself has none of them.
pub(crate) struct Votes {
    /// The namings to compare. A tie goes to the later one. The last three have no rules, and add none, most and all of
    /// the external labels.
    candidates: Vec<Candidate>,
    /// The metric names that any candidate gives.
    pub(crate) names: BTreeSet<String>,
    /// The series with the lowest hashes, which are spread over metrics and targets.
    probes: BTreeMap<u128, Labels>,
    unmatched: Unmatched,
}

struct Candidate {
    naming: Naming,
    /// The hashes of the label sets that this naming gives the series.
    keys: HashSet<u128>,
    votes: u64,
    example: Option<Labels>,
}

impl FromStr for LabelFlag {
    type Err = Error;

    fn from_str(text: &str) -> Result<LabelFlag, Error> {
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty() && *name != METRIC_NAME);
        let (name, value) = pair.ok_or(Error::LabelFlag)?;
        // Thanos writes this flag with quotes, and so do our messages.
        let value = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
        Ok(LabelFlag { name: name.to_owned(), value: value.to_owned() })
    }
}

impl LabelFlag {
    pub(crate) fn added(flags: &[LabelFlag]) -> Labels {
        Naming::new(&Labels::empty(), &Labels::empty(), flags).added
    }
}

impl Naming {
    fn new(external: &Labels, kept: &Labels, flags: &[LabelFlag]) -> Naming {
        let mut added = LabelsBuilder::from_labels(kept);
        let mut removed = Vec::new();
        for LabelFlag { name, value } in flags {
            added.set(name, value);
            if value.is_empty() && external.get(name).is_none() {
                removed.push(name.clone());
            }
        }
        let undecided = external.retain(|name| flags.iter().all(|flag| flag.name != name));
        Naming { external: external.clone(), added: added.build(), removed, undecided, rules: Vec::new() }
    }

    /// The labels that name the origin, and that its series do not get although no flag says so. Empty if the user has
    /// given the origin another label.
    pub(crate) fn lost(&self) -> Labels {
        if self.added.is_empty() { without_replica(&self.undecided) } else { Labels::empty() }
    }

    /// Whether the series get all labels of their origin but a replica label.
    pub(crate) fn joins_replicas(&self) -> bool {
        let dropped = self.external.retain(|name| self.added.get(name).is_none());
        !dropped.is_empty() && without_replica(&dropped).is_empty()
    }

    /// Whether the series of two origins become the same, and these are no replicas.
    pub(crate) fn mixes_with(&self, other: &Naming) -> bool {
        let are_replicas = without_replica(&self.external) == without_replica(&other.external);
        self.added == other.added && !are_replicas
    }

    /// The flags that repeat this choice, each after a space.
    pub(crate) fn flags(&self) -> String {
        label_flags(&self.undecided, &self.added)
    }

    pub(crate) fn describe(&self) -> Option<String> {
        let dropped = self.external.retain(|name| self.added.get(name).is_none());
        let added = &self.added;
        match (added.is_empty(), dropped.is_empty()) {
            _ if !self.rules.is_empty() => {
                Some(format!("the series get the labels {added}, then the source's write_relabel_configs"))
            }
            (true, true) => None,
            (true, false) => Some(format!("the external labels {dropped} are removed; --label=NAME=VALUE keeps one")),
            (false, true) => Some(format!("the series get the labels {added}")),
            (false, false) => Some(format!("the series get the labels {added}, and not {dropped}")),
        }
    }

    /// Writes the blocks anew, unless no label changes.
    pub(crate) fn apply(&self, batch: IntakeBatch, scratch: &Path) -> Result<IntakeBatch, Error> {
        if self.added.is_empty() && self.removed.is_empty() && self.rules.is_empty() {
            return Ok(batch);
        }
        let mut blocks = Vec::new();
        for Indexed { block, part, .. } in batch.blocks {
            let mut builder = IntakeBlockBuilder::new(scratch)?;
            let mut times: HashMap<u128, Vec<TimeRange>> = HashMap::new();
            for reference in block.postings(&[])? {
                let (labels, chunks) = block.read_series(reference)?;
                let Some((first, last)) = chunks.first().zip(chunks.last()) else { continue };
                let own = TimeRange::new(first.mint, last.maxt + DurationMs(1));
                let labels = self.rename(&labels);
                let others = times.entry(hash(&labels)).or_insert_with(|| Vec::with_capacity(1));
                if others.iter().any(|other| other.overlaps(&own)) {
                    return Err(Error::SameLabels(labels));
                }
                others.push(own);
                builder.add(RawSeries { labels, chunks })?;
            }
            let Some(written) = builder.finish()? else { continue };
            let mut new = Indexed::open(written)?;
            new.part.meta = named(part.meta.with_files_of(&new.part.meta), part.meta.ulid.0 ^ new.fingerprint);
            blocks.push(new);
        }
        Ok(IntakeBatch { range: batch.range, blocks })
    }

    fn rename(&self, labels: &Labels) -> Labels {
        let mut renamed = LabelsBuilder::from_labels(labels);
        for name in &self.removed {
            renamed.del(name);
        }
        for label in &self.added {
            if renamed.get(label.name).is_empty() {
                renamed.set(label.name, label.value);
            }
        }
        let renamed = renamed.build();
        relabel::relabel(&self.rules, &renamed).unwrap_or(renamed)
    }
}

impl Votes {
    pub(crate) fn new(origin: &ImportOrigin<'_>, flags: &[LabelFlag]) -> Votes {
        let external = &origin.external;
        let forms = [Labels::empty(), without_replica(external), external.clone()];
        let candidate = |kept: &Labels, rules: &[Rule]| Candidate {
            naming: Naming { rules: rules.to_vec(), ..Naming::new(external, kept, flags) },
            keys: HashSet::new(),
            votes: 0,
            example: None,
        };
        let mut candidates = Vec::new();
        for rules in &origin.write_rules {
            candidates.extend(forms[1..].iter().map(|kept| candidate(kept, rules)));
        }
        candidates.extend(forms.iter().map(|kept| candidate(kept, &[])));
        Votes { candidates, names: BTreeSet::new(), probes: BTreeMap::new(), unmatched: origin.unmatched }
    }

    /// Makes the series of `batch` those that [`Votes::count`] looks for.
    pub(crate) fn offer(&mut self, batch: &IntakeBatch) -> Result<(), Error> {
        Ok(batch.each_series(&mut |labels| {
            for candidate in &mut self.candidates {
                let renamed = candidate.naming.rename(&labels);
                candidate.keys.insert(hash(&renamed));
                self.names.insert(renamed.metric_name().unwrap_or_default().to_owned());
            }
            self.probes.insert(hash(&labels), labels);
            if self.probes.len() > PROBES_MAX {
                self.probes.pop_last();
            }
            Ok(())
        })?)
    }

    pub(crate) fn count(&mut self, stored: &Labels) {
        let key = hash(stored);
        for candidate in self.candidates.iter_mut().filter(|candidate| candidate.keys.contains(&key)) {
            candidate.votes += 1;
            candidate.example.get_or_insert_with(|| stored.clone());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.candidates.iter().all(|candidate| candidate.votes == 0)
    }

    /// Selectors for some of the offered series, with any external labels.
    pub(crate) fn probes(&self) -> Vec<Vec<Matcher>> {
        let selector =
            |labels: &Labels| Vec::from_iter(labels.iter().map(|label| Matcher::equal(label.name, label.value)));
        self.probes.values().map(selector).collect()
    }

    /// Returns the winning naming, with an example of a stored series that it continues.
    pub(crate) fn winner(self) -> (Naming, Option<Labels>) {
        let is_empty = self.is_empty();
        let mut candidates = self.candidates.into_iter();
        let winner = match (is_empty, self.unmatched) {
            (true, Unmatched::Remove) => candidates.nth_back(2),
            (true, Unmatched::Keep) => candidates.nth_back(1),
            (false, _) => candidates.max_by_key(|candidate| candidate.votes),
        };
        let winner = winner.expect("there are at least three");
        (winner.naming, winner.example)
    }
}

/// For each of `names`, a space and the flag that gives it its value in `values`.
pub(crate) fn label_flags(names: &Labels, values: &Labels) -> String {
    let flag = |name: &str| match values.get(name) {
        Some(value) => format!(" --label={name}={value:?}"),
        None => format!(" --label={name}="),
    };
    names.iter().map(|label| flag(label.name)).collect()
}

fn without_replica(labels: &Labels) -> Labels {
    labels.retain(|name| !REPLICA_LABELS.contains(&name))
}
