//! Sorts by label sets. It is optimised for many sets that start with the same labels and are scattered in memory.

use crate::Labels;
use crate::labels::{common_prefix, take_text};

/// Shorter lists are compared directly.
const COPIED_MIN: usize = 32;
/// Maximum number of bytes that are copied for sorting.
const COPIED_BYTES_MAX: usize = 32 << 20;
/// Longer sets are compared directly. Their copies would take much memory and save little time.
const KEY_BYTES_MAX: usize = 4 << 10;

/// Sorts by label sets. Equal ones keep their order.
///
/// Copies the differing parts of the sets into one buffer, in which they can be compared byte by byte.
pub fn sort_by_labels<T>(items: &mut [T], labels: impl Fn(&T) -> &Labels) {
    let copied = if items.len() < COPIED_MIN { None } else { Keys::collect(items, &labels) };
    match copied {
        Some(keys) => put_in_order(items, keys.order()),
        None => items.sort_by(|a, b| labels(a).cmp(labels(b))),
    }
}

/// The texts of label sets, each ending with a zero, so that a set sorts before those that it is a prefix of.
struct Keys {
    bytes: Vec<u8>,
    keys: Vec<Key>,
}

struct Key {
    /// The first eight bytes as a number. They usually decide.
    head: u64,
    start: usize,
    end: usize,
    index: usize,
}

impl Keys {
    /// Returns `None` if a text contains a zero, or if there is too much to copy.
    fn collect<T>(items: &[T], labels: &impl Fn(&T) -> &Labels) -> Option<Keys> {
        let first = labels(items.first()?).as_packed();
        let same = items.iter().map(|item| common_prefix(first, labels(item).as_packed())).min()?;
        // Skip texts that all sets have in common.
        let mut from = 0;
        while let Some((_, rest)) = take_text(&first[from..]).filter(|(_, rest)| first.len() - rest.len() <= same) {
            from = first.len() - rest.len();
        }
        let mut bytes = Vec::new();
        let mut keys = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let start = bytes.len();
            let mut rest = &labels(item).as_packed()[from..];
            while let Some((text, after)) = take_text(rest) {
                if text.contains(&0) {
                    return None;
                }
                bytes.extend_from_slice(text);
                bytes.push(0);
                rest = after;
            }
            if bytes.len() > COPIED_BYTES_MAX || bytes.len() - start > KEY_BYTES_MAX {
                return None;
            }
            let mut head = [0; 8];
            let known = (bytes.len() - start).min(8);
            head[..known].copy_from_slice(&bytes[start..start + known]);
            keys.push(Key { head: u64::from_be_bytes(head), start, end: bytes.len(), index });
        }
        Some(Keys { bytes, keys })
    }

    /// The original index of each item in sorted order.
    fn order(mut self) -> Vec<usize> {
        let text = |key: &Key| &self.bytes[key.start..key.end];
        self.keys.sort_unstable_by(|a, b| {
            a.head.cmp(&b.head).then_with(|| text(a).cmp(text(b))).then_with(|| a.index.cmp(&b.index))
        });
        self.keys.iter().map(|key| key.index).collect()
    }
}

/// Moves each item once. The item at `order[i]` moves to position `i`.
fn put_in_order<T>(items: &mut [T], mut order: Vec<usize>) {
    for first in 0..items.len() {
        let mut at = first;
        loop {
            let from = std::mem::replace(&mut order[at], at);
            if from == first || from == at {
                break;
            }
            items.swap(at, from);
            at = from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sorting_copied_keys_gives_the_same_order(
            prefix in "[ab]{1,9}",
            sets in proptest::collection::vec(
                proptest::collection::btree_map("[bc]{1,2}", "[ab]{1,9}|a{126,130}b?", 0..4), 0..120,
            ),
            has_zeros in proptest::bool::weighted(0.1),
        ) {
            let of_map = |(n, map): (usize, &std::collections::BTreeMap<String, String>)| {
                let zero = has_zeros.then_some(("z", "a\0b"));
                let pairs = map.iter().map(|(n, v)| (n.as_str(), v.as_str()));
                (Labels::from_pairs(pairs.chain([("a", prefix.as_str())]).chain(zero)).unwrap(), n)
            };
            let mut items: Vec<(Labels, usize)> = sets.iter().enumerate().map(of_map).collect();
            let mut expected = items.clone();
            expected.sort_by(|a, b| a.0.cmp(&b.0));
            sort_by_labels(&mut items, |item| &item.0);
            prop_assert_eq!(items, expected);
        }
    }
}
