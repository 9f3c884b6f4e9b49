//! Finds the group of a row.

use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};
use model::{Labels, METRIC_NAME, PackedLabels};

use crate::node::Groups;
use crate::row::{Key, METADATA_LABELS};

/// Sizes the buffer for the labels of a group.
const USUAL_GROUP_BYTES: usize = 256;

/// Maps rows to groups. It only allocates for a new group.
#[derive(Debug)]
pub(crate) struct Grouper {
    without: bool,
    /// The names of `by`, or all names that `without` removes. Sorted.
    names: Vec<String>,
    /// Like `names`, for rows whose metric name was dropped.
    names_if_dropped: Vec<String>,
    delayed: bool,
    /// The hash of each group's labels, and its number.
    index: HashTable<(u64, usize)>,
    hasher: DefaultHashBuilder,
    groups: Vec<Labels>,
    scratch: Vec<u8>,
}

/// Appends the packed labels that `names` selects, or excludes if `without`. `names` must be sorted.
#[inline]
pub(crate) fn put_labels(out: &mut Vec<u8>, labels: &Labels, without: bool, names: &[impl AsRef<str>]) {
    let mut names = names.iter().map(|name| name.as_ref().as_bytes()).peekable();
    let packed = labels.as_packed();
    // Adjacent labels are copied together.
    let mut wanted = 0..0;
    let mut at = 0;
    while at < packed.len() && names.peek().is_some() {
        let name = text_at(packed, at);
        let end = text_at(packed, name.end).end;
        let name = &packed[name];
        // Most names differ in the first byte, which saves a call of `memcmp`.
        let mut is_listed = false;
        while let Some(next) = names.peek().filter(|next| next.first() <= name.first() && !is_listed) {
            match if next.first() < name.first() { Ordering::Less } else { (*next).cmp(name) } {
                Ordering::Greater => break,
                order => is_listed = order.is_eq(),
            }
            names.next();
        }
        if is_listed == without {
            if !wanted.is_empty() {
                out.extend_from_slice(&packed[wanted]);
            }
            wanted = end..end;
        }
        wanted.end = end;
        at = end;
    }
    out.extend_from_slice(&packed[wanted.start..if without { packed.len() } else { wanted.end }]);
}

/// The place of the name or value whose length starts at `at` of packed labels.
#[inline]
fn text_at(packed: &[u8], mut at: usize) -> Range<usize> {
    let mut len = 0;
    let mut shift = 0;
    loop {
        len |= usize::from(packed[at] & 0x7f) << shift;
        at += 1;
        if packed[at - 1] < 0x80 {
            return at..at + len;
        }
        shift += 7;
    }
}

/// Like [`Labels::only`], or [`Labels::without`], but faster.
pub(crate) fn selected_labels(labels: &Labels, without: bool, names: &[impl AsRef<str>]) -> Labels {
    let mut packed = Vec::with_capacity(labels.as_packed().len());
    put_labels(&mut packed, labels, without, names);
    unpack(&packed, labels)
}

/// Unpacks a part of `labels`.
#[inline]
fn unpack(part: &[u8], labels: &Labels) -> Labels {
    match part {
        _ if part.len() == labels.as_packed().len() => labels.clone(),
        // Packed labels have names, but `histogram_quantiles` can make a label without one.
        [0, ..] => {
            let rest = PackedLabels::trusted(&part[text_at(part, 1).end..]);
            labels.only(&Vec::from_iter(std::iter::once("").chain(rest.iter().map(|label| label.name))))
        }
        _ => PackedLabels::trusted(part).to_labels(),
    }
}

impl Grouper {
    pub(crate) fn new(groups: &Groups, delayed: bool) -> Grouper {
        let mut names = groups.names.clone();
        let mut names_if_dropped = names.clone();
        if groups.without {
            names.push(METRIC_NAME.to_owned());
            names_if_dropped.extend(METADATA_LABELS.map(str::to_owned));
        } else {
            names_if_dropped.retain(|n| !METADATA_LABELS.contains(&n.as_str()));
        }
        for list in [&mut names, &mut names_if_dropped] {
            list.sort_unstable();
            list.dedup();
        }
        Grouper {
            without: groups.without,
            names,
            names_if_dropped,
            delayed,
            index: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
            groups: Vec::new(),
            scratch: Vec::with_capacity(USUAL_GROUP_BYTES),
        }
    }

    /// Whether all rows belong to one group, whatever their labels are.
    pub(crate) fn has_one_group(&self) -> bool {
        !self.without && self.names.is_empty()
    }

    fn names_for(&self, key: &Key) -> &[String] {
        if key.drop_name && !self.delayed { &self.names_if_dropped } else { &self.names }
    }

    /// The labels of a row's group.
    pub(crate) fn labels(&self, key: &Key) -> Labels {
        selected_labels(&key.labels, self.without, self.names_for(key))
    }

    /// The number of a row's group. Groups are numbered in the order in which they appear.
    pub(crate) fn find(&mut self, key: &Key) -> usize {
        #[cfg(test)]
        crate::work::note(|work| work.group_keys += 1);
        if self.has_one_group() && !self.groups.is_empty() {
            return 0;
        }
        let mut packed = std::mem::take(&mut self.scratch);
        packed.clear();
        put_labels(&mut packed, &key.labels, self.without, self.names_for(key));
        let at = self.find_or_add(&packed, || unpack(&packed, &key.labels));
        self.scratch = packed;
        at
    }

    /// The number of the group with these labels, which another grouper found.
    pub(crate) fn adopt(&mut self, labels: &Labels) -> usize {
        self.find_or_add(labels.as_packed(), || labels.clone())
    }

    fn find_or_add(&mut self, packed: &[u8], labels: impl FnOnce() -> Labels) -> usize {
        let hash = self.hasher.hash_one(packed);
        let is_same = |(known, at): &(u64, usize)| *known == hash && self.groups[*at].as_packed() == packed;
        if let Some((_, at)) = self.index.find(hash, is_same) {
            return *at;
        }
        let at = self.groups.len();
        self.index.insert_unique(hash, (hash, at), |(hash, _)| *hash);
        self.groups.push(labels());
        at
    }

    /// The labels of each group.
    pub(crate) fn into_groups(self) -> Vec<Labels> {
        self.groups
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, btree_set};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn selected_labels_are_those_of_the_model(
            pairs in btree_map("[abc]{1,2}", "x{1,3}|y{126,130}", 0..8),
            names in btree_set("[abc]{0,2}", 0..6),
        ) {
            let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value))).unwrap();
            let names = Vec::from_iter(names);
            for labels in [model::LabelsBuilder::from_labels(&labels).set("", "0.5").build(), labels] {
                prop_assert_eq!(selected_labels(&labels, false, &names), labels.only(&names));
                prop_assert_eq!(selected_labels(&labels, true, &names), labels.without(&names));
            }
        }
    }
}
