//! Label sets, packed into one allocation: the length as uvarint and the bytes of each name and value, sorted by
//! name.
//!
//! `SeriesId` is a hash over this text, so no unpacking is needed to identify a series.
#![expect(unsafe_code, reason = "`&str` from bytes that came from `&str`; checking again costs two thirds of a decode")]

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::quote::Quoted;
use crate::varint::put_uvarint;

/// The label with the metric name.
pub const METRIC_NAME: &str = "__name__";

/// A label of a series or target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label<'a> {
    /// The name. Never empty within [`Labels`].
    pub name: &'a str,
    /// The value. Never empty within [`Labels`].
    pub value: &'a str,
}

/// A set of labels, sorted by name, with unique names and without empty values. Clones share memory.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Labels(Arc<[u8]>);

/// Borrowed packed labels, in the layout described at the top of this module.
#[derive(Clone, Copy)]
pub struct PackedLabels<'a>(&'a [u8]);

/// Reads a varint that [`put_uvarint`] wrote. Returns it and the rest of the bytes. Returns `None` if it is
/// incomplete, too large, or longer than necessary, because equal labels must have equal bytes.
fn take_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut n: u64 = 0;
    for (i, b) in bytes.iter().enumerate().take(5) {
        n |= u64::from(b & 0x7f) << (7 * i);
        if b & 0x80 == 0 {
            let longer_than_needed = i > 0 && *b == 0;
            return if longer_than_needed { None } else { Some((usize::try_from(n).ok()?, &bytes[i + 1..])) };
        }
    }
    None
}

/// Reads a text with its length.
pub(crate) fn take_text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    // Most lengths take one byte.
    let (n, rest) = match bytes {
        [n @ ..0x80, rest @ ..] => (usize::from(*n), rest),
        _ => take_length(bytes)?,
    };
    rest.split_at_checked(n)
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_uvarint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

impl<'a> PackedLabels<'a> {
    /// Checks that `bytes` are packed labels: sorted, unique, with non-empty values in UTF-8, and nothing after them.
    pub fn check(bytes: &'a [u8]) -> Option<PackedLabels<'a>> {
        let mut rest = bytes;
        let mut last: Option<&[u8]> = None;
        // One check of all bytes instead of two per label. Queries of a cluster check the labels of each series.
        let is_ascii = bytes.is_ascii();
        while !rest.is_empty() {
            let (name, after_name) = take_text(rest)?;
            let (value, after) = take_text(after_name)?;
            // Names are not empty, and usually differ in the first byte.
            let in_order = last.is_none_or(|l| l.first() < name.first() || l < name);
            if !in_order || name.is_empty() || value.is_empty() {
                return None;
            }
            if !is_ascii && (std::str::from_utf8(name).is_err() || std::str::from_utf8(value).is_err()) {
                return None;
            }
            last = Some(name);
            rest = after;
        }
        Some(PackedLabels(bytes))
    }

    /// Creates packed labels from bytes that [`PackedLabels::check`] accepted before, such as those in a checked
    /// batch.
    pub fn trusted(bytes: &'a [u8]) -> PackedLabels<'a> {
        debug_assert!(PackedLabels::check(bytes).is_some());
        PackedLabels(bytes)
    }

    /// The value of a label in bytes that are not checked yet.
    #[inline]
    pub fn find_value(mut bytes: &'a [u8], name: &str) -> Option<&'a [u8]> {
        loop {
            let (found, rest) = take_text(bytes)?;
            let (value, rest) = take_text(rest)?;
            if found == name.as_bytes() {
                return Some(value);
            }
            bytes = rest;
        }
    }

    /// The packed bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Iterates over labels in the order of names.
    pub fn iter(self) -> LabelsIter<'a> {
        LabelsIter(self.0)
    }

    /// Returns each label as a set of its own. Their bytes, joined, are those of the whole set.
    pub fn split(self) -> impl Iterator<Item = PackedLabels<'a>> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let (_, after) = take_text(take_text(rest)?.1)?;
            let (label, after) = rest.split_at(rest.len() - after.len());
            rest = after;
            Some(PackedLabels(label))
        })
    }

    /// Copies them into an owned set.
    pub fn to_labels(self) -> Labels {
        Labels(self.0.into())
    }
}

impl Labels {
    /// An empty set.
    pub fn empty() -> Labels {
        Labels(Arc::new([]))
    }

    /// Creates a set from pairs in any order. Skips empty values. Returns `None` if a name is empty or occurs twice.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<Labels> {
        let mut pairs: Vec<(&str, &str)> = pairs.into_iter().filter(|(_, v)| !v.is_empty()).collect();
        pairs.sort_unstable();
        let unique = pairs.windows(2).all(|w| w[0].0 != w[1].0);
        let named = pairs.iter().all(|(n, _)| !n.is_empty());
        (unique && named).then(|| Labels::from_sorted(pairs))
    }

    /// Pairs must be sorted by name. Names must be unique, and neither names nor values may be empty.
    fn from_sorted<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Labels {
        let mut out = Vec::with_capacity(256);
        for (name, value) in pairs {
            put_text(&mut out, name);
            put_text(&mut out, value);
        }
        Labels(out.into())
    }

    /// The packed bytes, in the layout described at the top of this module.
    pub fn as_packed(&self) -> &[u8] {
        &self.0
    }

    /// Borrows the set.
    pub fn packed(&self) -> PackedLabels<'_> {
        PackedLabels(&self.0)
    }

    /// Iterates over labels in the order of names.
    pub fn iter(&self) -> LabelsIter<'_> {
        LabelsIter(&self.0)
    }

    /// Returns the value of `name`, if the label exists.
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut rest: &[u8] = &self.0;
        while !rest.is_empty() {
            let (n, after) = take_text(rest).expect("packed by our own constructor");
            let (v, after) = take_text(after).expect("packed by our own constructor");
            match compare(n, name.as_bytes()) {
                Ordering::Less => rest = after,
                Ordering::Equal => return Some(text(v)),
                Ordering::Greater => return None,
            }
        }
        None
    }

    /// Returns the metric name.
    pub fn metric_name(&self) -> Option<&str> {
        self.get(METRIC_NAME)
    }

    /// Number of labels.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the labels whose name is in `names`, which must be sorted.
    pub fn only(&self, names: &[impl AsRef<str>]) -> Labels {
        self.retain(|n| names.binary_search_by(|x| x.as_ref().cmp(n)).is_ok())
    }

    /// Appends the packed result of [`Labels::only`] to `out`. Stops after the last name.
    pub fn pack_only(&self, names: &[impl AsRef<str>], out: &mut Vec<u8>) {
        let mut names = names.iter().map(AsRef::as_ref).peekable();
        for label in self {
            while names.next_if(|name| *name < label.name).is_some() {}
            match names.peek() {
                None => return,
                Some(name) if *name == label.name => {
                    put_text(out, label.name);
                    put_text(out, label.value);
                }
                Some(_) => {}
            }
        }
    }

    /// Returns the labels whose name is not in `names`, which must be sorted.
    pub fn without(&self, names: &[impl AsRef<str>]) -> Labels {
        self.retain(|n| names.binary_search_by(|x| x.as_ref().cmp(n)).is_err())
    }

    /// Returns all labels except the metric name.
    pub fn without_metric_name(&self) -> Labels {
        self.retain(|n| n != METRIC_NAME)
    }

    /// Returns the labels for whose name `keep` returns true.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) -> Labels {
        let mut out = Vec::with_capacity(self.0.len());
        for l in self.iter().filter(|l| keep(l.name)) {
            put_text(&mut out, l.name);
            put_text(&mut out, l.value);
        }
        Labels(out.into())
    }
}

/// Packs sorted labels without an allocation per set.
#[derive(Debug, Default)]
pub struct LabelsWriter {
    packed: Vec<u8>,
    /// Position of the last name.
    last_name: Range<usize>,
}

impl LabelsWriter {
    /// Starts another set.
    pub fn clear(&mut self) {
        self.packed.clear();
        self.last_name = 0..0;
    }

    /// Appends a label, or skips it if its value is empty. Returns false and appends nothing if the name does not
    /// come after the last one.
    pub fn push(&mut self, name: &str, value: &str) -> bool {
        // The first name is compared with the empty text.
        if compare(&self.packed[self.last_name.clone()], name.as_bytes()).is_ge() {
            return false;
        }
        if !value.is_empty() {
            put_text(&mut self.packed, name);
            self.last_name = self.packed.len() - name.len()..self.packed.len();
            put_text(&mut self.packed, value);
        }
        true
    }

    /// The packed bytes, in the layout described at the top of this module.
    pub fn as_packed(&self) -> &[u8] {
        &self.packed
    }

    /// Returns the set.
    pub fn to_labels(&self) -> Labels {
        Labels(self.packed.as_slice().into())
    }
}

/// Converts bytes that a constructor in this file took from a `&str`, with the same boundaries.
fn text(bytes: &[u8]) -> &str {
    debug_assert!(std::str::from_utf8(bytes).is_ok());
    // SAFETY: every constructor of `Labels` copies whole `&str`s or runs `PackedLabels::check`, which checks UTF-8 text by
    // text; fields are private and immutable. Exercised under Miri-clean property tests below.
    unsafe { std::str::from_utf8_unchecked(bytes) }
}

/// Iterates over a label set, sorted by name. [`Labels::iter`] creates it.
#[derive(Clone)]
pub struct LabelsIter<'a>(&'a [u8]);

impl<'a> Iterator for LabelsIter<'a> {
    type Item = Label<'a>;
    fn next(&mut self) -> Option<Label<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let (name, rest) = take_text(self.0).expect("packed by our own constructor");
        let (value, rest) = take_text(rest).expect("packed by our own constructor");
        self.0 = rest;
        Some(Label { name: text(name), value: text(value) })
    }
}

impl<'a> IntoIterator for &'a Labels {
    type Item = Label<'a>;
    type IntoIter = LabelsIter<'a>;
    fn into_iter(self) -> LabelsIter<'a> {
        self.iter()
    }
}

/// Like `a.cmp(b)`, but without a function call if the first bytes differ, which is usual for names.
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    a.first().cmp(&b.first()).then_with(|| a.cmp(b))
}

/// Length of the common prefix in bytes.
pub(crate) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    // Comparing two arrays takes one instruction. Comparing slices is a function call.
    let words_a = a.as_chunks::<8>().0;
    let words_b = b.as_chunks::<8>().0;
    let words = words_a.iter().zip(words_b).take_while(|(a, b)| a == b).count();
    let rest = a[words * 8..].iter().zip(&b[words * 8..]);
    words * 8 + rest.take_while(|(a, b)| a == b).count()
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Labels) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Labels {
    /// Compares label by label, name before value, and the shorter set first, like Prometheus' `labels.Compare`. Most
    /// compared sets start with the same labels. Their common bytes are skipped, and only the first differing text is
    /// compared.
    fn cmp(&self, other: &Labels) -> Ordering {
        let a: &[u8] = &self.0;
        let b: &[u8] = &other.0;
        let same = common_prefix(a, b);
        let mut at = 0;
        loop {
            let (Some((text_a, rest_a)), Some((text_b, _))) = (take_text(&a[at..]), take_text(&b[at..])) else {
                // One set has ended. The other may have more labels.
                return a.len().cmp(&b.len());
            };
            let end = a.len() - rest_a.len();
            if end > same {
                return text_a.cmp(text_b);
            }
            at = end;
        }
    }
}

impl Default for Labels {
    fn default() -> Labels {
        Labels::empty()
    }
}

impl fmt::Display for Labels {
    /// Prints `{name="value", …}` like Prometheus' `Labels.String`, with quotes around names with special characters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (i, l) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            write_label(f, l.name, l.value)?;
        }
        f.write_str("}")
    }
}

/// Writes `name="value"` as in the text of [`Labels`]. Also works for labels that cannot form a set.
pub fn write_label(f: &mut impl fmt::Write, name: &str, value: &str) -> fmt::Result {
    if is_legacy_label_name(name) {
        f.write_str(name)?;
    } else {
        write!(f, "{}", Quoted(name.as_bytes()))?;
    }
    write!(f, "={}", Quoted(value.as_bytes()))
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Whether `name` matches `[a-zA-Z_][a-zA-Z0-9_]*`.
pub fn is_legacy_label_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_')
        && bytes.all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Whether `name` matches `[a-zA-Z_:][a-zA-Z0-9_:]*`.
pub fn is_legacy_metric_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_' || b == b':')
        && bytes.all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b':')
}

/// Changes a label set. Later changes replace earlier ones, and empty values delete a label.
#[derive(Clone, Debug, Default)]
pub struct LabelsBuilder {
    labels: BTreeMap<String, String>,
}

impl LabelsBuilder {
    /// Starts from `labels`.
    pub fn from_labels(labels: &Labels) -> LabelsBuilder {
        LabelsBuilder { labels: labels.iter().map(|l| (l.name.to_owned(), l.value.to_owned())).collect() }
    }

    /// Returns the current value of `name`, or an empty text.
    pub fn get(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Sets the label `name`. An empty value deletes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut LabelsBuilder {
        if value.is_empty() {
            return self.del(name);
        }
        self.labels.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Deletes the label `name`, if it exists.
    pub fn del(&mut self, name: &str) -> &mut LabelsBuilder {
        self.labels.remove(name);
        self
    }

    /// Iterates over the current labels, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(|(n, v)| (n.as_str(), v.as_str()))
    }

    /// Returns the label set.
    pub fn build(&self) -> Labels {
        Labels::from_sorted(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().copied()).unwrap()
    }

    #[test]
    fn labels_are_sorted_unique_and_without_empty_values() {
        assert_eq!(labels(&[("b", "2"), ("a", "1"), ("c", "")]).to_string(), r#"{a="1", b="2"}"#);
        assert_eq!(Labels::from_pairs([("a", "1"), ("a", "2")]), None);
        assert_eq!(Labels::from_pairs([("", "1")]), None);
    }

    #[test]
    fn order_is_label_by_label() {
        let in_order = [
            labels(&[]),
            labels(&[("a", "1")]),
            labels(&[("a", "1"), ("b", "2")]),
            labels(&[("a", "10")]),
            labels(&[("a", "2")]),
            labels(&[("aa", "1")]),
            labels(&[("b", "1")]),
        ];
        assert!(in_order.is_sorted());
    }

    #[test]
    fn invalid_packed_labels_are_rejected() {
        for bad in [&[1][..], &[1, b'a'], &[1, b'a', 0], &[0, 1, b'v'], &[1, 0xff, 1, b'v'], &[0xff; 12]] {
            assert!(PackedLabels::check(bad).is_none(), "{bad:?}");
        }
        assert!(PackedLabels::check(&[1, b'b', 1, b'v', 1, b'a', 1, b'v']).is_none(), "not sorted");
        assert!(PackedLabels::check(&[0x81, 0, b'a', 1, b'v']).is_none(), "a length in more bytes than it needs");
    }

    #[test]
    fn builder_sets_and_deletes() {
        let mut b = LabelsBuilder::from_labels(&labels(&[("a", "1"), ("b", "2")]));
        b.set("c", "3").set("a", "").set("b", "4");
        assert_eq!(b.build(), labels(&[("b", "4"), ("c", "3")]));
    }

    proptest! {
        #[test]
        fn labels_survive_packing(map in proptest::collection::btree_map("\\PC{1,200}", "\\PC{1,200}", 0..8)) {
            let l = Labels::from_pairs(map.iter().map(|(n, v)| (n.as_str(), v.as_str()))).unwrap();
            let back: Vec<_> = l.iter().map(|l| (l.name.to_owned(), l.value.to_owned())).collect();
            let expected: Vec<_> = map.clone().into_iter().collect();
            prop_assert_eq!(back, expected);
            prop_assert_eq!(PackedLabels::check(l.as_packed()).unwrap().to_labels(), l.clone());
            let mut writer = LabelsWriter::default();
            for (n, v) in &map {
                prop_assert!(writer.push(n, "") && writer.push(n, v) && !writer.push(n, v) && !writer.push("", v));
            }
            prop_assert_eq!(writer.to_labels(), l.clone());
            for (n, v) in &map {
                prop_assert_eq!(l.get(n), Some(v.as_str()));
            }
            let every_other: Vec<&String> = map.keys().step_by(2).collect();
            let mut packed = Vec::new();
            l.pack_only(&every_other, &mut packed);
            let only = l.only(&every_other);
            prop_assert_eq!(only.as_packed(), &packed[..]);
        }

        #[test]
        fn order_equals_that_of_single_labels(
            sets in proptest::collection::vec(
                proptest::collection::btree_map("[ab]{1,2}", "[ab]{1,9}|a{126,130}b?", 0..5), 2..9,
            ),
        ) {
            let of_map = |map: &std::collections::BTreeMap<String, String>| {
                Labels::from_pairs(map.iter().map(|(n, v)| (n.as_str(), v.as_str()))).unwrap()
            };
            let sets: Vec<Labels> = sets.iter().map(of_map).collect();
            for (a, b) in sets.iter().flat_map(|a| sets.iter().map(move |b| (a, b))) {
                prop_assert_eq!(a.cmp(b), a.iter().cmp(b.iter()), "{} {}", a, b);
            }
        }

        #[test]
        fn checking_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            if let Some(p) = PackedLabels::check(&bytes) {
                let labels = p.to_labels();
                prop_assert_eq!(labels.as_packed(), &bytes[..]);
            }
        }
    }
}
