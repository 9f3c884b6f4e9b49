//! Divides a selector for a server that has no shards.

use model::{METRIC_NAME, MatchOp, Matcher, TimeRange, is_legacy_label_name};

use super::victoria::MARGIN;
use crate::Connection;
use crate::api::{hints, match_query, range_query};

/// Bounds the length of a request, and how often a selector is divided.
const MATCHERS_MAX: usize = 64;
/// Maximum number of labels whose values are requested for one division.
const LABELS_MAX: usize = 200;

/// Two selectors that add a pattern and its negation. So each series matches one, whatever the server has listed.
pub(super) fn split_selector(
    connection: &Connection,
    matchers: &[Matcher],
    range: TimeRange,
) -> Option<[Vec<Matcher>; 2]> {
    if matchers.len() >= MATCHERS_MAX {
        return None;
    }
    // The series that exceed the limit may all lie in the margin of a request.
    let range = TimeRange::new(range.mint - MARGIN, range.maxt + MARGIN);
    let list = |path: &str| {
        let all = format!("/api/v1/{path}?{}", range_query(range));
        let matching = hints(connection, &format!("{all}&{}", match_query(matchers)));
        // A series limit may reject the list request too.
        if matching.is_empty() { hints(connection, &all) } else { matching }
    };
    let mut names = list("labels");
    names.retain(|name| is_legacy_label_name(name));
    names.sort_by_key(|name| (name != METRIC_NAME, name != "instance"));
    names.iter().take(LABELS_MAX).find_map(|name| {
        let mut values = list(&format!("label/{name}/values"));
        values.retain(|value| matchers.iter().all(|matcher| matcher.name() != name || matcher.matches(value)));
        let pattern = upper_half(values)?;
        let half = |op| Some([matchers, &[Matcher::new(name, op, &pattern).ok()?]].concat());
        Some([half(MatchOp::NotRegex)?, half(MatchOp::Regex)?])
    })
}

/// A pattern for the median and all texts that sort after it. Its length does not depend on the number of values.
fn upper_half(mut values: Vec<String>) -> Option<String> {
    values.sort_unstable();
    values.dedup();
    let middle = values.len() / 2;
    let before = &values[middle.checked_sub(1)?];
    let median = &values[middle];
    let shared = before.chars().zip(median.chars()).take_while(|(a, b)| a == b).count();
    let prefix = Vec::from_iter(median.chars().take(shared + 1).map(u32::from));
    let prepend = |rest, code: &u32| format!(r"(?:[^\x00-\x{{{code:x}}}].*|\x{{{code:x}}}{rest})");
    Some(prefix.iter().rev().fold(".*".to_owned(), prepend))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_matches_the_upper_half() {
        let sorted = ["a", "a(", "a.b", "a.bc", "a.c", "b", "é", "é|"];
        for values in (2..=sorted.len()).flat_map(|count| sorted.windows(count)) {
            let pattern = upper_half(values.iter().rev().map(ToString::to_string).collect()).unwrap();
            let matcher = Matcher::new("l", MatchOp::Regex, &pattern).unwrap();
            let matching = Vec::from_iter(values.iter().copied().filter(|value| matcher.matches(value)));
            assert_eq!(matching, values[values.len() / 2..]);
        }
        assert_eq!(upper_half(vec!["a".to_owned()]), None);
    }
}
