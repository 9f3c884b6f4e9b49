//! What an upload would do to the stored series.

use std::fmt;

use model::{Labels, date};
use sample_transfer::RawSeries;

use super::compare::{ComparisonCounts, compare};
use super::twins::{self, Twin};
use super::{EachSeries, Error, Indexed, IntakeBatch, Options};

const EXAMPLES_MAX: usize = 3;

#[derive(Default)]
pub(crate) struct IntakePlan {
    pub(crate) counts: ComparisonCounts,
    /// A series of the source that the server has too.
    pub(crate) continued: Option<Labels>,
    twins: Vec<Twin>,
    interleaved: Vec<String>,
}

impl IntakePlan {
    /// Fails if there are twins or interleaved samples that the options do not allow.
    pub(crate) fn check(&self, options: &Options) -> Result<(), Error> {
        if let Some(first) = self.twins.first().filter(|_| !options.allows_twins) {
            let examples = self.twins.iter().map(|twin| format!("{} is stored as {}", twin.offered, twin.stored));
            return Err(Error::Twins { examples: examples.collect(), flags: first.flags() });
        }
        if !self.interleaved.is_empty() && !options.fills_gaps {
            return Err(Error::Interleaved(self.interleaved.clone()));
        }
        Ok(())
    }

    /// Returns the counts of each block.
    pub(super) fn add(
        &mut self,
        batch: &IntakeBatch,
        stored: &IntakeBatch,
        chosen: &Labels,
    ) -> Result<Vec<ComparisonCounts>, Error> {
        self.twins.extend(twins::find(batch, stored, chosen, EXAMPLES_MAX - self.twins.len())?);
        batch.blocks.iter().map(|block| self.add_block(block, batch, stored, &mut |_| Ok(()))).collect()
    }

    /// `block` is one of `batch`.
    pub(super) fn add_block(
        &mut self,
        block: &Indexed,
        batch: &IntakeBatch,
        stored: &IntakeBatch,
        on_missing: &mut EachSeries<'_>,
    ) -> Result<ComparisonCounts, Error> {
        let mut counts = ComparisonCounts::default();
        for reference in block.block.postings(&[])? {
            let (labels, offered) = block.block.read_series(reference)?;
            let found = stored.chunks(&labels)?;
            let mut origin = Vec::new();
            if !found.is_empty() {
                origin = batch.chunks(&labels)?;
                self.continued.get_or_insert_with(|| labels.clone());
            }
            let compared = compare(offered, &origin, &found, batch.range)?;
            if let Some(at) = compared.first_interleaved.filter(|_| self.interleaved.len() < EXAMPLES_MAX) {
                self.interleaved.push(format!("{labels} at {}", date::format(at)));
            }
            counts.add(compared.counts);
            on_missing(RawSeries { labels, chunks: compared.missing })?;
        }
        self.counts.add(counts);
        Ok(counts)
    }
}

impl fmt::Display for IntakePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ComparisonCounts { missing, held, other_value, interleaved } = self.counts;
        if self.continued.is_none() {
            return write!(f, "plan: the server has none of the series at these times");
        }
        write!(f, "plan: at the times that both have, {missing} samples are new, {held} are there, ")?;
        write!(f, "{other_value} have another value there, and {interleaved} lie between stored ones")
    }
}
