//! `absent` and `scalar`, whose results depend on the number of rows with a value. Neither allocates before the first
//! row.

use crate::column::{ABSENT, NORMAL_NAN, is_absent};
use crate::error::QueryError;
use crate::hists::View;
use crate::limits::{Tally, column_cost};
use crate::row::{Key, Row};
use crate::wire::{Reader, TaskError, Writer};

/// Returns `1` at steps at which no row has a value.
#[derive(Debug)]
pub(crate) struct Absence {
    n: usize,
    /// Empty before the first row.
    seen: Vec<bool>,
}

impl Absence {
    pub(crate) fn new(n: usize) -> Absence {
        Absence { n, seen: Vec::new() }
    }

    /// Cost in the sample budget after the first row.
    fn cost(&self) -> usize {
        column_cost(0, self.n / size_of::<f64>())
    }

    pub(crate) fn add(&mut self, column: View<'_>, tally: &mut Tally<'_>) -> Result<(), QueryError> {
        if self.seen.is_empty() {
            tally.hold(self.cost())?;
            self.seen.resize(self.n, false);
        }
        for (s, v) in self.seen.iter_mut().zip(column.values) {
            *s |= !is_absent(*v);
        }
        column.hists.iter().for_each(|(i, _)| self.seen[i] = true);
        Ok(())
    }

    pub(crate) fn merge(&mut self, other: Absence, tally: &mut Tally<'_>) {
        if self.seen.is_empty() {
            self.seen = other.seen;
        } else if !other.seen.is_empty() {
            tally.release(self.cost());
            self.seen.iter_mut().zip(other.seen).for_each(|(a, b)| *a |= b);
        }
    }

    pub(crate) fn put(&self, out: &mut Writer) {
        out.flags(&self.seen);
    }

    pub(crate) fn get(&mut self, from: &mut Reader<'_>, tally: &mut Tally<'_>) -> Result<(), TaskError> {
        self.seen = from.flags(self.n)?;
        Ok(tally.hold(if self.seen.is_empty() { 0 } else { self.cost() })?)
    }

    pub(crate) fn finish(mut self, key: Key) -> Vec<Row> {
        self.seen.resize(self.n, false);
        if self.seen.iter().all(|s| *s) {
            return Vec::new();
        }
        let values = self.seen.iter().map(|s| if *s { ABSENT } else { 1.0 }).collect();
        vec![Row::from_floats(key, values)]
    }
}

/// Returns the value of the only row, or NaN if there is none or several.
#[derive(Debug)]
pub(crate) struct Single {
    n: usize,
    /// For each step, the newest value and the number of values. Empty before the first row.
    values: Vec<(f64, u32)>,
}

impl Single {
    pub(crate) fn new(n: usize) -> Single {
        Single { n, values: Vec::new() }
    }

    /// Cost in the sample budget after the first row.
    fn cost(&self) -> usize {
        column_cost(0, 2 * self.n)
    }

    pub(crate) fn add(&mut self, column: &[f64], tally: &mut Tally<'_>) -> Result<(), QueryError> {
        if self.values.is_empty() {
            tally.hold(self.cost())?;
            self.values.resize(self.n, (NORMAL_NAN, 0));
        }
        for ((value, count), v) in self.values.iter_mut().zip(column).filter(|(_, v)| !is_absent(**v)) {
            (*value, *count) = (*v, count.saturating_add(1));
        }
        Ok(())
    }

    pub(crate) fn merge(&mut self, other: Single, tally: &mut Tally<'_>) {
        if self.values.is_empty() {
            self.values = other.values;
            return;
        }
        if !other.values.is_empty() {
            tally.release(self.cost());
        }
        for ((value, count), (v, n)) in self.values.iter_mut().zip(other.values).filter(|(_, (_, n))| *n > 0) {
            (*value, *count) = (v, count.saturating_add(n));
        }
    }

    pub(crate) fn put(&self, out: &mut Writer) {
        out.list(&self.values, |out, (value, count)| {
            out.f64(*value);
            // Only the counts none, one and several are distinguished.
            out.u8((*count).min(2) as u8);
        });
    }

    pub(crate) fn get(&mut self, from: &mut Reader<'_>, tally: &mut Tally<'_>) -> Result<(), TaskError> {
        self.values = from.list(|from| Ok((from.f64()?, u32::from(from.u8()?))))?;
        match self.values.len() {
            0 => Ok(()),
            n if n == self.n => Ok(tally.hold(self.cost())?),
            _ => Err(TaskError::Malformed("number of steps")),
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Row> {
        self.values.resize(self.n, (NORMAL_NAN, 0));
        let values = self.values.iter().map(|(v, count)| if *count == 1 { *v } else { NORMAL_NAN }).collect();
        vec![Row::from_floats(Key::new(model::Labels::empty()), values)]
    }
}
