//! Finds the group of a row.

use hashbrown::HashMap;
use model::{Labels, METRIC_NAME};

use crate::node::Groups;
use crate::row::{Key, METADATA_LABELS};

/// A group: its labels, and the key by which it is found.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) labels: Labels,
    id: Box<[u8]>,
}

/// Maps rows to groups. It only allocates for a new group.
#[derive(Debug)]
pub(crate) struct Grouper {
    without: bool,
    /// The names of `by`, or all names that `without` removes. Sorted.
    names: Vec<String>,
    /// The same for rows whose metric name was dropped.
    names_if_dropped: Vec<String>,
    delayed: bool,
    index: HashMap<Box<[u8]>, usize>,
    groups: Vec<Group>,
    scratch: Vec<u8>,
}

fn put(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(&u32::try_from(text.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

/// Appends the labels that `names` selects, or excludes if `without`, such that equal labels give equal bytes.
/// `names` must be sorted.
#[inline]
pub(crate) fn put_labels(out: &mut Vec<u8>, labels: &Labels, without: bool, names: &[String]) {
    if !without && names.is_empty() {
        return;
    }
    let mut rest = names.iter().peekable();
    for label in labels {
        // Most names differ in the first byte, which saves a call of `memcmp`.
        let first = label.name.as_bytes().first();
        while rest.next_if(|name| name.as_bytes().first() <= first && name.as_str() < label.name).is_some() {}
        let listed = rest.next_if(|name| name.as_bytes().first() == first && name.as_str() == label.name).is_some();
        if listed != without {
            put(out, label.name);
            put(out, label.value);
        }
        if !without && rest.peek().is_none() {
            break;
        }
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
            index: HashMap::new(),
            groups: Vec::new(),
            scratch: Vec::new(),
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
        let names = self.names_for(key);
        if self.without { key.labels.without(names) } else { key.labels.only(names) }
    }

    /// The number of a row's group. Groups are numbered in the order in which they appear.
    pub(crate) fn find(&mut self, key: &Key) -> usize {
        #[cfg(test)]
        crate::work::note(|work| work.group_keys += 1);
        let mut id = std::mem::take(&mut self.scratch);
        id.clear();
        put_labels(&mut id, &key.labels, self.without, self.names_for(key));
        let at = match self.index.get(id.as_slice()) {
            Some(at) => *at,
            None => {
                let labels = self.labels(key);
                self.insert(Group { labels, id: id.as_slice().into() })
            }
        };
        self.scratch = id;
        at
    }

    fn insert(&mut self, group: Group) -> usize {
        let at = self.groups.len();
        self.index.insert(group.id.clone(), at);
        self.groups.push(group);
        at
    }

    /// The number of a group that another grouper found.
    pub(crate) fn adopt(&mut self, group: Group) -> usize {
        match self.index.get(&group.id) {
            Some(at) => *at,
            None => self.insert(group),
        }
    }

    /// The number of the group with these labels.
    pub(crate) fn adopt_labels(&mut self, labels: Labels) -> usize {
        let mut id = Vec::new();
        put_labels(&mut id, &labels, true, &[]);
        self.adopt(Group { labels, id: id.into() })
    }

    pub(crate) fn into_groups(self) -> Vec<Group> {
        self.groups
    }
}
