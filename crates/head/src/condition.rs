//! The matchers of one selection, prepared once for the indexes of all partitions.

use foldhash::HashMap;
use model::{METRIC_NAME, MatchOp, Matcher};

use crate::work;

/// Maximum memory for the cached match results of all patterns of a selection. Further values are tested each time.
const VERDICTS_BYTES_MAX: usize = 64 << 10;
/// Memory of a cached match result besides the bytes of its value.
const VERDICT_BYTES: usize = 48;

pub(crate) struct Condition<'a> {
    pub(crate) matcher: &'a Matcher,
    pub(crate) matches_empty: bool,
    /// Whether the pattern matches the values tested so far. Series and partitions mostly have the same values.
    verdicts: HashMap<Box<str>, bool>,
    /// Memory that is left for verdicts.
    spare_bytes: usize,
}

impl<'a> Condition<'a> {
    /// Orders the conditions by the number of values that they require. The others come last. Among equals the metric
    /// name comes first, because it usually has the fewest series.
    pub(crate) fn all(matchers: &'a [Matcher]) -> Vec<Condition<'a>> {
        let new = |matcher: &'a Matcher| Condition {
            matcher,
            matches_empty: matcher.matches_empty(),
            verdicts: HashMap::default(),
            spare_bytes: VERDICTS_BYTES_MAX / matchers.len(),
        };
        let accepts_all = |m: &Matcher| m.op() == MatchOp::Regex && m.regexp().is_some_and(|re| re.matches_all());
        let mut all: Vec<Condition<'a>> = matchers.iter().filter(|m| !accepts_all(m)).map(new).collect();
        let count = |condition: &Condition<'_>| condition.required().map_or(usize::MAX, |values| values.len());
        all.sort_by_key(|condition| (count(condition), condition.matcher.name() != METRIC_NAME));
        all
    }

    /// The values of which a series must have one, if they are known.
    pub(crate) fn required(&self) -> Option<impl ExactSizeIterator<Item = &'a str> + use<'a>> {
        let matcher = self.matcher;
        let literals = match matcher.op() {
            _ if self.matches_empty => return None,
            MatchOp::Equal => None,
            MatchOp::Regex => Some(matcher.regexp()?.literals()?),
            MatchOp::NotEqual | MatchOp::NotRegex => return None,
        };
        let count = literals.map_or(1, <[String]>::len);
        Some((0..count).map(move |at| literals.map_or(matcher.value(), |literals| literals[at].as_str())))
    }

    pub(crate) fn accepts(&mut self, value: &str) -> bool {
        if self.matcher.regexp().is_none_or(|re| re.literals().is_some()) {
            return self.matcher.matches(value);
        }
        if let Some(verdict) = self.verdicts.get(value) {
            return *verdict;
        }
        work::note(|work| work.pattern_runs += 1);
        let verdict = self.matcher.matches(value);
        if let Some(left) = self.spare_bytes.checked_sub(VERDICT_BYTES + value.len()) {
            self.spare_bytes = left;
            self.verdicts.insert(value.into(), verdict);
        }
        verdict
    }
}
