//! Queries label names and values.

use std::collections::BTreeSet;

use model::Matcher;

use super::postings::Candidates;
use super::table::{ListRange, Values};
use super::{Block, SeriesRef, sets};
use crate::source::with_refetch;
use crate::{BlockCorruption, ReadError};

/// Up to this many series per value, reading the labels of the series is cheaper than reading the postings list of each
/// value.
const SERIES_PER_VALUE: usize = 8;

impl Block {
    /// Label names of the series that satisfy one of the sets of matchers, sorted. Without sets, those of all series.
    pub fn label_names(&self, matcher_sets: &[Vec<Matcher>]) -> Result<Vec<String>, ReadError> {
        with_refetch(&*self.source, || self.read_label_names(matcher_sets))
    }

    fn read_label_names(&self, matcher_sets: &[Vec<Matcher>]) -> Result<Vec<String>, ReadError> {
        if matcher_sets.is_empty() {
            return Ok(self.table.names().map(str::to_owned).collect());
        }
        let mut numbers = BTreeSet::new();
        for matchers in matcher_sets {
            let candidates = self.candidates(matchers)?;
            self.visit_series(&candidates.series, &mut |entry| {
                if entry.matches(&candidates.unchecked)? {
                    entry.names(&mut |number| {
                        numbers.insert(number);
                    })?;
                }
                Ok(())
            })?;
        }
        let text = |number: u64| {
            let text = usize::try_from(number).ok().and_then(|n| self.symbols.get(n));
            text.map(str::to_owned).ok_or_else(|| self.index.corrupt(self.toc.series, BlockCorruption::Symbol(number)))
        };
        let names: BTreeSet<String> = numbers.into_iter().map(text).collect::<Result<_, _>>()?;
        Ok(names.into_iter().collect())
    }

    /// Values of the label `name` of the series that satisfy one of the sets of matchers, sorted. Without sets, those
    /// of all series.
    pub fn label_values(&self, name: &str, matcher_sets: &[Vec<Matcher>]) -> Result<Vec<String>, ReadError> {
        self.first_label_values(name, matcher_sets, None)
    }

    /// The first `limit` of [`Block::label_values`].
    pub fn first_label_values(
        &self,
        name: &str,
        matcher_sets: &[Vec<Matcher>],
        limit: Option<usize>,
    ) -> Result<Vec<String>, ReadError> {
        with_refetch(&*self.source, || self.read_label_values(name, matcher_sets, limit.unwrap_or(usize::MAX)))
    }

    fn read_label_values(
        &self,
        name: &str,
        matcher_sets: &[Vec<Matcher>],
        limit: usize,
    ) -> Result<Vec<String>, ReadError> {
        let mut values = BTreeSet::new();
        if name.is_empty() {
            return Ok(Vec::new());
        }
        if matcher_sets.is_empty() {
            self.values_of(name, &[], limit, &mut values)?;
        }
        for matchers in matcher_sets {
            self.values_of(name, matchers, limit, &mut values)?;
        }
        Ok(values.into_iter().take(limit).collect())
    }

    /// Adds at least the first `limit` values.
    fn values_of(
        &self,
        name: &str,
        matchers: &[Matcher],
        limit: usize,
        values: &mut BTreeSet<String>,
    ) -> Result<(), ReadError> {
        let (value_count, list_bytes) = self.table.extent(name);
        if value_count == 0 {
            return Ok(());
        }
        let own = |value: &str| matchers.iter().filter(|m| m.name() == name).all(|m| m.matches(value));
        let wanted = Values { prefix: "", wanted: &own };
        if matchers.iter().all(|m| m.name() == name) {
            return self.table.scan_first(&self.index, name, &own, limit, &mut |value| {
                values.insert(value.to_owned());
            });
        }
        let candidates = self.candidates(matchers)?;
        let lists_cost = (value_count * SERIES_PER_VALUE) as u64 + self.list_cost_in_series(list_bytes);
        if candidates.series.len() as u64 <= lists_cost {
            return self.values_of_series(name, &candidates, values);
        }
        let mut lists: Vec<(String, ListRange)> = Vec::new();
        self.table.scan(&self.index, name, &wanted, &mut |value, list| lists.push((value.to_owned(), list)))?;
        let series: Vec<u32> = if candidates.unchecked.is_empty() {
            candidates.series
        } else {
            self.postings(matchers)?.into_iter().map(|SeriesRef(series)| series).collect()
        };
        let mut left = limit;
        for (value, list) in lists {
            if left > 0 && (values.contains(&value) || sets::intersects(&series, &self.union(vec![list])?)) {
                left -= 1;
                values.insert(value);
            }
        }
        Ok(())
    }

    fn values_of_series(
        &self,
        name: &str,
        candidates: &Candidates<'_>,
        values: &mut BTreeSet<String>,
    ) -> Result<(), ReadError> {
        self.visit_series(&candidates.series, &mut |entry| {
            if entry.matches(&candidates.unchecked)? {
                let value = entry.value(name)?;
                if !value.is_empty() && !values.contains(value) {
                    values.insert(value.to_owned());
                }
            }
            Ok(())
        })
    }
}
