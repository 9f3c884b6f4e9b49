//! Finds the series that satisfy matchers. Semantics: `PostingsForMatchers` of `tsdb/querier.go`. An absent label
//! counts as an empty one.

use model::{MatchOp, Matcher};

use super::table::{ListRange, Values};
use super::{Block, sets};
use crate::cursor::{Cursor, split_crc};
use crate::source::OpenFile;
use crate::{BlockCorruption, CRC_BYTES, ReadError};

/// Postings lists are read together if at most this many bytes are between them.
const GAP_BYTES: u64 = 1 << 12;

/// Maximum size of a read, unless a single list is larger.
const READ_BYTES: u64 = 1 << 22;

/// Series that may satisfy the matchers.
pub(super) struct Candidates<'a> {
    /// Sorted.
    pub(super) series: Vec<u32>,
    /// Matchers that must still be checked for each series, because reading their postings lists would have cost more.
    pub(super) unchecked: Vec<&'a Matcher>,
}

/// The label values that a matcher selects or, if it matches the empty value, excludes.
enum WantedValues<'a> {
    One(&'a str),
    Few(&'a [String]),
    /// All values with this prefix that the matcher selects or excludes.
    Scan(&'a str),
}

/// A matcher with the postings lists that it needs.
struct Condition<'a> {
    matcher: &'a Matcher,
    wanted: WantedValues<'a>,
    /// Whether the matcher matches the empty value. Series with one of the values are then excluded.
    excludes: bool,
}

/// Approximate costs in nanoseconds: checking the labels of a series, checking a label value in the table, and reading
/// a byte of a postings list. Only their ratios matter.
const SERIES_COST: u64 = 200;
const VALUE_COST: u64 = 100;
const LIST_BYTE_COST: u64 = 1;

/// A remote index is read in windows, so scattered series cost this many times as much against a postings list.
const REMOTE_SERIES_FACTOR: u64 = 10;

/// Size of a series in a postings list.
const REF_BYTES: u64 = 4;

impl WantedValues<'_> {
    /// The number of lookups in the table. A scan counts as more than any.
    fn count(&self) -> usize {
        match self {
            WantedValues::One(_) => 1,
            WantedValues::Few(values) => values.len(),
            WantedValues::Scan(_) => usize::MAX,
        }
    }
}

impl<'a> Condition<'a> {
    fn new(matcher: &'a Matcher) -> Condition<'a> {
        let excludes = matcher.matches_empty();
        let (prefix, literals) = matcher.regexp().map_or(("", None), |re| (re.prefix(), re.literals()));
        let wanted = match (matcher.op(), excludes) {
            (MatchOp::Equal, false) | (MatchOp::NotEqual, true) => WantedValues::One(matcher.value()),
            (MatchOp::Regex, false) | (MatchOp::NotRegex, true) => match literals {
                Some(literals) => WantedValues::Few(literals),
                None => WantedValues::Scan(prefix),
            },
            (MatchOp::Equal | MatchOp::Regex, true) | (MatchOp::NotEqual | MatchOp::NotRegex, false) => {
                WantedValues::Scan("")
            }
        };
        Condition { matcher, wanted, excludes }
    }
}

impl Block {
    /// Finds candidates with the postings lists that are worth reading.
    pub(super) fn candidates<'a>(&self, matchers: &'a [Matcher]) -> Result<Candidates<'a>, ReadError> {
        let mut conditions: Vec<Condition<'a>> = Vec::new();
        for matcher in matchers {
            // No series has a label with an empty name. The table's entry with the empty name is the list of all
            // series.
            match (matcher.name().is_empty(), matcher.op(), matcher.value()) {
                (true, ..) if matcher.matches_empty() => {}
                (true, ..) | (_, MatchOp::NotRegex, ".*") => return Ok(Candidates::none()),
                (_, MatchOp::Regex, ".*") => {}
                _ => conditions.push(Condition::new(matcher)),
            }
        }
        // The matchers that need few lists come first. The others can then be compared with the cost of checking the
        // remaining series.
        conditions.sort_by_key(|c| (c.excludes, c.wanted.count()));
        let mut series: Option<Vec<u32>> = None;
        if let Some((at, lists)) = self.most_selective(&conditions)? {
            conditions.remove(at);
            series = Some(self.union(lists)?);
        }
        let mut unchecked = Vec::new();
        for condition in conditions {
            if series.as_ref().is_some_and(Vec::is_empty) {
                return Ok(Candidates::none());
            }
            let lists = match self.lists(&condition, series.as_ref().map(|series| series.len() as u64))? {
                Some(lists) => lists,
                None => {
                    unchecked.push(condition.matcher);
                    continue;
                }
            };
            series = Some(match (series, condition.excludes) {
                (None, false) => self.union(lists)?,
                (None, true) => {
                    let mut all = self.all_series()?;
                    sets::subtract(&mut all, &self.union(lists)?);
                    all
                }
                (Some(mut series), false) => {
                    sets::intersect(&mut series, &self.union(lists)?);
                    series
                }
                (Some(mut series), true) => {
                    sets::subtract(&mut series, &self.union(lists)?);
                    series
                }
            });
        }
        let series = match series {
            Some(series) => series,
            None => self.all_series()?,
        };
        Ok(Candidates { series, unchecked })
    }

    /// Returns the index of the condition with the shortest postings lists, and those lists. Reads only the table.
    fn most_selective(&self, conditions: &[Condition<'_>]) -> Result<Option<(usize, Vec<ListRange>)>, ReadError> {
        let mut best: Option<(usize, Vec<ListRange>)> = None;
        let mut best_bytes = None;
        for (at, condition) in conditions.iter().enumerate().filter(|(_, condition)| !condition.excludes) {
            let Some(lists) = self.lists(condition, best_bytes.map(|bytes| bytes / REF_BYTES))? else { continue };
            if lists.is_empty() {
                return Ok(Some((at, lists)));
            }
            let bytes = bytes_of(&lists);
            if best_bytes.is_none_or(|best| bytes < best) {
                best = Some((at, lists));
                best_bytes = Some(bytes);
            }
        }
        Ok(best)
    }

    /// The postings lists of the condition; `None` if checking each of `series_count` series is cheaper.
    fn lists(&self, condition: &Condition<'_>, series_count: Option<u64>) -> Result<Option<Vec<ListRange>>, ReadError> {
        let cheaper_alone = |value_count: usize, list_bytes: u64| {
            let cost = value_count as u64 * VALUE_COST / SERIES_COST + self.list_cost_in_series(list_bytes);
            series_count.is_some_and(|count| count < cost)
        };
        let name = condition.matcher.name();
        let mut lists = Vec::new();
        match condition.wanted {
            WantedValues::One(value) => lists.extend(self.table.find(&self.index, name, value)?),
            WantedValues::Few(values) => {
                if cheaper_alone(values.len(), 0) {
                    return Ok(None);
                }
                for value in values {
                    lists.extend(self.table.find(&self.index, name, value)?);
                }
            }
            WantedValues::Scan(prefix) => {
                let (values, bytes) = self.table.extent(name);
                let share = if prefix.is_empty() { 1 } else { 8 };
                // Otherwise only the scan shows how long the lists are.
                let wants_all = matches!(condition.matcher.value(), "" | ".+");
                if cheaper_alone(values / share, if wants_all { bytes } else { 0 }) {
                    return Ok(None);
                }
                let wanted = |value: &str| condition.matcher.matches(value) != condition.excludes;
                self.table
                    .scan(&self.index, name, &Values { prefix, wanted: &wanted }, &mut |_, list| lists.push(list))?;
            }
        }
        Ok((!cheaper_alone(0, bytes_of(&lists))).then_some(lists))
    }

    /// The number of series that can be checked at the cost of reading this many bytes of postings lists.
    pub(super) fn list_cost_in_series(&self, bytes: u64) -> u64 {
        let factor = if self.index.is_mapped() { 1 } else { REMOTE_SERIES_FACTOR };
        bytes / (factor * SERIES_COST / LIST_BYTE_COST)
    }

    pub(super) fn all_series(&self) -> Result<Vec<u32>, ReadError> {
        match self.table.find(&self.index, "", "")? {
            Some(list) => self.union(vec![list]),
            None => Ok(Vec::new()),
        }
    }

    /// The union of the lists, sorted.
    pub(super) fn union(&self, mut lists: Vec<ListRange>) -> Result<Vec<u32>, ReadError> {
        lists.sort_unstable_by_key(|list| list.start);
        let mut out = Vec::new();
        let mut rest = &lists[..];
        while let Some(first) = rest.first() {
            let mut end = first.end;
            let mut together = 1;
            for list in &rest[1..] {
                if list.start < end || list.start - end > GAP_BYTES || list.end.saturating_sub(first.start) > READ_BYTES
                {
                    break;
                }
                end = list.end;
                together += 1;
            }
            self.read_lists(&rest[..together], &mut out)?;
            rest = &rest[together..];
        }
        if lists.len() > 1 {
            sets::sort_and_dedup(&mut out);
        }
        Ok(out)
    }

    /// Reads adjacent lists with one read.
    fn read_lists(&self, lists: &[ListRange], out: &mut Vec<u32>) -> Result<(), ReadError> {
        let index = &self.index;
        let start = lists[0].start;
        let hint = lists[lists.len() - 1].end.min(self.toc.table);
        let bytes = index.read(start, hint.saturating_sub(start))?;
        for list in lists {
            let have = usize::try_from(list.start - start).ok().and_then(|at| bytes.get(at..)).unwrap_or_default();
            let len = match Cursor::new(have).be32() {
                Some(len) => u64::from(len),
                None => u64::from(Cursor::new(&index.read(list.start, 4)?).be32().expect("four bytes")),
            };
            let list_len = 4 + len + CRC_BYTES;
            if list.start < self.toc.postings || list.start.saturating_add(list_len) > self.toc.table {
                return Err(index.corrupt(list.start, BlockCorruption::Sections));
            }
            match usize::try_from(list_len).ok().and_then(|end| have.get(4..end)) {
                Some(list_bytes) => decode_list(index, list.start, list_bytes, out)?,
                // The hint was wrong, because the lists have another order than the table.
                None => decode_list(index, list.start, &index.read(list.start + 4, len + CRC_BYTES)?, out)?,
            }
        }
        Ok(())
    }
}

impl Candidates<'_> {
    fn none() -> Self {
        Candidates { series: Vec::new(), unchecked: Vec::new() }
    }
}

/// The size of the lists, as far as the table shows it.
fn bytes_of(lists: &[ListRange]) -> u64 {
    lists.iter().map(|list| list.end.saturating_sub(list.start)).fold(0, u64::saturating_add)
}

/// Appends the series of a list, which consists of a count, the references and a checksum.
fn decode_list(index: &OpenFile, offset: u64, bytes: &[u8], out: &mut Vec<u32>) -> Result<(), ReadError> {
    let truncated = || index.corrupt(offset, BlockCorruption::Truncated);
    let (body, crc) = split_crc(bytes).ok_or_else(truncated)?;
    index.check(offset, crc, crc32c::crc32c(body))?;
    let (count, refs) = body.split_first_chunk::<4>().ok_or_else(truncated)?;
    let (refs, odd) = refs.as_chunks::<4>();
    if refs.len() != u32::from_be_bytes(*count) as usize || !odd.is_empty() {
        return Err(index.corrupt(offset, BlockCorruption::Count));
    }
    let from = out.len();
    out.extend(refs.iter().map(|r| u32::from_be_bytes(*r)));
    if !out[from..].is_sorted_by(|a, b| a < b) {
        return Err(index.corrupt(offset, BlockCorruption::Order));
    }
    Ok(())
}
