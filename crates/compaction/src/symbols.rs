//! The symbols of several blocks as one sorted list.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Merges sorted lists of strings, and removes duplicates.
pub(crate) struct MergedTexts<'a, I> {
    lists: Vec<I>,
    /// The next text of each list.
    heads: BinaryHeap<Reverse<(&'a str, usize)>>,
    last: Option<&'a str>,
}

impl<'a, I: Iterator<Item = &'a str>> MergedTexts<'a, I> {
    pub(crate) fn new(lists: impl Iterator<Item = I>) -> MergedTexts<'a, I> {
        let mut lists: Vec<I> = lists.collect();
        let first = lists.iter_mut().enumerate().filter_map(|(number, list)| Some(Reverse((list.next()?, number))));
        let heads = first.collect();
        MergedTexts { lists, heads, last: None }
    }
}

impl<'a, I: Iterator<Item = &'a str>> Iterator for MergedTexts<'a, I> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        loop {
            let Reverse((text, number)) = self.heads.pop()?;
            if let Some(next) = self.lists[number].next() {
                self.heads.push(Reverse((next, number)));
            }
            if self.last != Some(text) {
                self.last = Some(text);
                return Some(text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_merged_sorted_and_once() {
        let lists = [vec!["", "a", "c"], vec![], vec!["a", "b", "c", "d"], vec!["", "d"]];
        let merged: Vec<&str> = MergedTexts::new(lists.iter().map(|list| list.iter().copied())).collect();
        assert_eq!(merged, ["", "a", "b", "c", "d"]);
    }
}
