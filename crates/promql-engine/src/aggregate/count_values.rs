//! `count_values`: one row per group and value.

use hashbrown::HashMap;
use model::{Labels, LabelsBuilder};
use promql::format_histogram;

use super::Grouper;
use crate::column::{ABSENT, is_absent};
use crate::error::QueryError;
use crate::format::go_f;
use crate::hists::View;
use crate::limits::{Tally, Ticker, column_cost};
use crate::node::Groups;
use crate::row::{Key, Row};
use crate::wire::{Reader, TaskError, Writer};

#[derive(Debug)]
pub(crate) struct CountValues {
    label: String,
    n: usize,
    delayed: bool,
    grouper: Grouper,
    counts: HashMap<Labels, Box<[f64]>>,
}

impl CountValues {
    /// `groups` is the clause as written. With `by`, the value label is added to it.
    pub(crate) fn new(groups: &Groups, label: &str, delayed: bool, n: usize) -> CountValues {
        let mut groups = groups.clone();
        if !groups.without {
            groups.names.push(label.to_owned());
            groups.names.sort_unstable();
        }
        let grouper = Grouper::new(&groups, delayed);
        CountValues { label: label.to_owned(), n, delayed, grouper, counts: HashMap::new() }
    }

    pub(crate) fn add(&mut self, key: &Key, column: View<'_>, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        let mut key = key.clone();
        if !self.delayed {
            key.apply_name_drop();
        }
        // Each value copies these labels, so drop those that no group has.
        let key = Key::new(self.grouper.labels(&Key::new(key.labels)));
        let mut by_value: HashMap<u64, Labels> = HashMap::new();
        for (i, v) in column.values.iter().enumerate() {
            if is_absent(*v) {
                continue;
            }
            let bits = if v.is_nan() { u64::MAX } else { v.to_bits() };
            let labels = by_value.entry(bits).or_insert_with(|| self.labels(&key, &go_f(*v))).clone();
            self.count(labels, i, tally)?;
        }
        for (i, h) in column.hists.iter() {
            // `zero_count` may be NaN after a division.
            if h.is_custom() && h.zero_count != 0.0 {
                return Err(QueryError::NoZeroBucket);
            }
            let labels = self.labels(&key, &format_histogram(h));
            self.count(labels, i, tally)?;
        }
        Ok(())
    }

    /// The labels of the group for a row with this value.
    fn labels(&self, key: &Key, value: &str) -> Labels {
        let mut with_value = LabelsBuilder::from_labels(&key.labels);
        with_value.set(&self.label, value);
        self.grouper.labels(&Key::new(with_value.build()))
    }

    fn count(&mut self, labels: Labels, i: usize, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        let n = self.n;
        let counts = match self.counts.get_mut(&labels) {
            Some(counts) => counts,
            None => {
                tally.hold(column_cost(1, n))?;
                self.counts.entry(labels).or_insert_with(|| vec![0.0; n].into())
            }
        };
        counts[i] += 1.0;
        Ok(())
    }

    /// Merges the counts of another thread.
    pub(crate) fn merge(
        &mut self,
        other: CountValues,
        tally: &mut Tally<'_>,
        ticker: &mut Ticker,
    ) -> Result<(), QueryError> {
        for (labels, counts) in other.counts {
            ticker.tick(self.n)?;
            match self.counts.get_mut(&labels) {
                Some(known) => {
                    tally.release(column_cost(1, self.n));
                    known.iter_mut().zip(counts).for_each(|(a, b)| *a += b);
                }
                None => {
                    self.counts.insert(labels, counts);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn put(&self, out: &mut Writer) {
        out.index(self.counts.len());
        for (labels, counts) in &self.counts {
            out.labels(labels);
            out.column(counts);
        }
    }

    pub(crate) fn get(&mut self, from: &mut Reader<'_>, tally: &mut Tally<'_>) -> Result<(), TaskError> {
        for _ in 0..from.length()? {
            tally.hold(column_cost(1, self.n))?;
            self.counts.insert(from.labels()?, from.column(self.n)?.into());
        }
        Ok(())
    }

    pub(crate) fn finish(self, ticker: &mut Ticker) -> Result<Vec<Row>, QueryError> {
        let mut rows = Vec::with_capacity(self.counts.len());
        for (labels, mut counts) in self.counts {
            ticker.tick(self.n)?;
            counts.iter_mut().for_each(|n| *n = if *n == 0.0 { ABSENT } else { *n });
            rows.push(Row::from_floats(Key::new(labels), counts));
        }
        Ok(rows)
    }
}
