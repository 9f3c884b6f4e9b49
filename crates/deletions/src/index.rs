//! Finds the deletions of a series.

use std::collections::{BTreeMap, HashMap};

use model::{Labels, MatchOp, Matcher, TimeRange};

use crate::DeletedRange;

/// A longer list of values is not indexed, because each query builds its own index.
const INDEXED_VALUES_MAX: usize = 32;

/// Deletions, each indexed by a label that it requires, so that a series is compared with only a few of a thousand.
#[derive(Default)]
pub struct DeletedSeries {
    all: Vec<DeletedRange>,
    /// Positions in `all`, by name and value.
    by_label: BTreeMap<String, HashMap<String, Vec<usize>>>,
    unindexed: Vec<usize>,
}

impl DeletedSeries {
    /// The time ranges in which samples of a series were deleted.
    pub fn ranges(&self, labels: &Labels) -> Vec<TimeRange> {
        self.candidates(labels).filter(|deleted| deleted.matches(labels)).map(|deleted| deleted.range).collect()
    }

    fn candidates(&self, labels: &Labels) -> impl Iterator<Item = &DeletedRange> {
        let indexed =
            self.by_label.iter().filter_map(|(name, values)| values.get(labels.get(name).unwrap_or_default()));
        indexed.flatten().chain(&self.unindexed).map(|at| &self.all[*at])
    }
}

/// The distinct values that a matcher accepts, if they are few.
fn accepted_values(matcher: &Matcher) -> Option<Vec<&str>> {
    match matcher.op() {
        MatchOp::Equal => Some(vec![matcher.value()]),
        MatchOp::Regex => {
            let values = matcher.regexp()?.literals().filter(|values| values.len() <= INDEXED_VALUES_MAX)?;
            Some(values.iter().map(String::as_str).collect())
        }
        MatchOp::NotEqual | MatchOp::NotRegex => None,
    }
}

/// The labels that a deletion requires, each with the values that it accepts.
fn required_labels(deleted: &DeletedRange) -> impl Iterator<Item = (&str, Vec<&str>)> {
    deleted.matchers.iter().filter_map(|matcher| Some((matcher.name(), accepted_values(matcher)?)))
}

impl<'a> FromIterator<&'a DeletedRange> for DeletedSeries {
    fn from_iter<T: IntoIterator<Item = &'a DeletedRange>>(deletions: T) -> DeletedSeries {
        let deletions = Vec::from_iter(deletions);
        let mut uses: HashMap<(&str, &str), usize> = HashMap::new();
        for (name, values) in deletions.iter().flat_map(|deleted| required_labels(deleted)) {
            values.into_iter().for_each(|value| *uses.entry((name, value)).or_default() += 1);
        }
        let mut index = DeletedSeries::default();
        for (at, deleted) in deletions.into_iter().enumerate() {
            index.all.push(deleted.clone());
            // Of `m{pod="a"}` and `m{pod="b"}`, the pod tells them apart. Most series lack most labels, so an empty
            // value comes last.
            let rarest = required_labels(deleted).min_by_key(|(name, values)| {
                (values.contains(&""), values.iter().map(|value| uses[&(*name, *value)]).max())
            });
            match rarest {
                Some((name, values)) => {
                    let by_value = index.by_label.entry(name.to_owned()).or_default();
                    values.into_iter().for_each(|value| by_value.entry(value.to_owned()).or_default().push(at));
                }
                None => index.unindexed.push(at),
            }
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use model::{TenantId, TimestampMs};

    use super::*;

    fn deletions(selectors: impl Iterator<Item = String>) -> Vec<DeletedRange> {
        let deletion = |(at, selector): (i64, String)| DeletedRange {
            id: 0,
            tenant: TenantId::anonymous(),
            matchers: promql::parse_stored_selector(&selector).unwrap().into(),
            range: TimeRange::new(TimestampMs(at), TimestampMs(at + 1)),
            requested: None,
        };
        (0..).zip(selectors).map(deletion).collect()
    }

    #[test]
    fn the_index_finds_the_deletions_that_a_scan_finds() {
        let tests = ["='x'", "='y'", "=''", "!='x'", "=~'x|y|x'", "=~'x|'", "=~'x.*'", "=~'(?i)X'", "!~'y|z'"];
        let pairs = tests.iter().flat_map(|a| tests.map(|b| format!("a{a},b{b}")));
        let all = deletions(pairs.flat_map(|pair| ["='m'", "=~'.+'"].map(|name| format!("{{__name__{name},{pair}}}"))));
        let values = ["", "x", "y", "xx"];
        for deleted in all.chunks(1).chain(all.chunks(7)).chain([&all[..]]) {
            let index = DeletedSeries::from_iter(deleted);
            for (a, b) in values.iter().flat_map(|a| values.map(|b| (*a, b))) {
                for name in ["m", "n"] {
                    let labels = Labels::from_pairs([("__name__", name), ("a", a), ("b", b)]).unwrap();
                    let mut found = index.ranges(&labels);
                    found.sort_by_key(|range| range.mint);
                    let scanned = deleted.iter().filter(|one| one.matches(&labels)).map(|one| one.range);
                    assert_eq!(found, Vec::from_iter(scanned), "{labels}");
                }
            }
        }
    }

    #[test]
    fn a_series_is_compared_with_one_of_500_deletions() {
        for form in ["{pod='#'}", "m{pod='#'}", "m{job='j',pod=~'#|old-#',absent=''}", "{__name__='m#',job='j'}"] {
            let index = DeletedSeries::from_iter(&deletions((0..500).map(|n| form.replace('#', &n.to_string()))));
            let name = if form.contains("m#") { "m7" } else { "m" };
            let labels = Labels::from_pairs([("__name__", name), ("job", "j"), ("pod", "7")]).unwrap();
            assert_eq!((index.candidates(&labels).count(), index.ranges(&labels).len()), (1, 1), "{form}");
        }
    }
}
