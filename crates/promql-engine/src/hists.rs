//! The histograms of a column, which are kept apart from its floats. A column without histograms has no table for them.

use std::sync::Arc;

use model::FloatHistogram;

use super::column::{any_present, count_present, is_absent};
use super::limits::column_cost;

/// The histograms of a column by step. The float of the same step is absent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hists(Option<Box<[Option<Arc<FloatHistogram>>]>>);

/// An empty value to borrow.
pub(crate) static NO_HISTS: Hists = Hists(None);

/// As Prometheus: the number of samples that a histogram counts for.
pub(crate) fn weight(h: &FloatHistogram) -> usize {
    (h.size_bytes() + 8) / 16
}

impl Hists {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(crate) fn get(&self, i: usize) -> Option<&Arc<FloatHistogram>> {
        self.0.as_ref()?.get(i)?.as_ref()
    }

    /// Sets the histogram of step `i` of `n`.
    pub(crate) fn set(&mut self, i: usize, n: usize, h: Arc<FloatHistogram>) {
        self.0.get_or_insert_with(|| vec![None; n].into())[i] = Some(h);
    }

    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }

    /// Removes the histograms of steps for which `keep` returns false.
    pub(crate) fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        self.replace(|i, h| keep(i).then(|| Arc::clone(h)));
    }

    /// Replaces each histogram by the result of `f`.
    pub(crate) fn replace(&mut self, mut f: impl FnMut(usize, &Arc<FloatHistogram>) -> Option<Arc<FloatHistogram>>) {
        let Some(table) = &mut self.0 else { return };
        for (i, slot) in table.iter_mut().enumerate() {
            if let Some(h) = slot {
                *slot = f(i, h);
            }
        }
        if table.iter().all(Option::is_none) {
            self.0 = None;
        }
    }

    /// All histograms, with the index of their step.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &Arc<FloatHistogram>)> + '_ {
        let all = self.0.iter().flat_map(|table| table.iter());
        all.enumerate().filter_map(|(i, h)| Some((i, h.as_ref()?)))
    }

    /// Number of samples that the histograms count for.
    pub(crate) fn weight(&self) -> usize {
        self.iter().map(|(_, h)| weight(h)).sum()
    }
}

/// A borrowed column.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) values: &'a [f64],
    pub(crate) hists: &'a Hists,
}

impl View<'_> {
    /// Whether there is a value at step `i`.
    #[inline(always)]
    pub(crate) fn has(&self, i: usize) -> bool {
        !is_absent(self.values[i]) || self.hists.get(i).is_some()
    }

    pub(crate) fn any(&self) -> bool {
        any_present(self.values) || !self.hists.is_empty()
    }

    /// Number of samples, with histograms counted by weight.
    pub(crate) fn weight(&self) -> usize {
        count_present(self.values) + self.hists.weight()
    }

    /// Cost in the sample budget if the column is kept.
    pub(crate) fn cost(&self) -> usize {
        column_cost(self.weight(), self.values.len())
    }

    /// Number of samples that the last step counts for.
    pub(crate) fn last_weight(&self) -> usize {
        let Some(last) = self.values.len().checked_sub(1) else { return 0 };
        match self.hists.get(last) {
            Some(h) => weight(h),
            None => usize::from(!is_absent(self.values[last])),
        }
    }
}
