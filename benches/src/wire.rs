//! The requests of the generator. They are encoded once; only values, timestamps and the suffix of `pod` change.

use rig::write::{ReusableRequest, Slot, encode_labels};

use crate::fleet::{Fleet, Generation, POD_SUFFIX_BYTES};

/// A request that is sent repeatedly with new samples of the same series.
#[derive(Debug)]
pub struct Batch {
    request: ReusableRequest,
    series: Vec<BatchSeries>,
    samples_per_series: usize,
}

#[derive(Debug)]
struct BatchSeries {
    target: usize,
    template: usize,
    stream: u64,
    generation: Generation,
    slot: Slot,
    /// The bytes from the start of the suffix to the end of the labels.
    suffix_from_end: usize,
}

impl Batch {
    /// `members` are targets and indices of templates.
    pub fn new(fleet: &Fleet, members: &[(usize, usize)], samples_per_series: usize, at_ms: i64) -> Batch {
        Batch::with_labels(fleet, members, &[], samples_per_series, at_ms)
    }

    /// As [`Batch::new`], and each series also has `labels`.
    pub fn with_labels(
        fleet: &Fleet,
        members: &[(usize, usize)],
        labels: &[(&'static str, &str)],
        samples_per_series: usize,
        at_ms: i64,
    ) -> Batch {
        let mut batch = Batch {
            request: ReusableRequest::default(),
            series: Vec::with_capacity(members.len()),
            samples_per_series,
        };
        for &(target, template) in members {
            batch.push_series(fleet, target, template, labels, at_ms);
        }
        batch
    }

    pub fn samples(&self) -> usize {
        self.series.len() * self.samples_per_series
    }

    /// It has samples after [`Batch::fill`].
    pub fn request(&self) -> &ReusableRequest {
        &self.request
    }

    /// Replaces the samples. With several steps, `at_ms` must be a multiple of [`crate::fleet::GENERATION_GRID_MS`].
    pub fn fill(&mut self, fleet: &Fleet, at_ms: i64, step_ms: i64) {
        for series in &mut self.series {
            let template = &fleet.templates()[series.template];
            let generation = fleet.generation(series.target, template.pod, at_ms);
            if generation != series.generation {
                series.generation = generation;
                let suffix = fleet.pod_suffix(series.target, template.pod, generation);
                self.request.patch_labels(series.slot, series.suffix_from_end, &suffix);
            }
            for index in 0..self.samples_per_series {
                let sample_ms = at_ms + index as i64 * step_ms;
                let value = fleet.value(template, series.stream, generation, sample_ms);
                self.request.set_sample(series.slot, index, fleet.scraped_ms(series.target, sample_ms), value);
            }
        }
    }

    fn push_series(
        &mut self,
        fleet: &Fleet,
        target: usize,
        template_index: usize,
        more: &[(&'static str, &str)],
        at_ms: i64,
    ) {
        let template = &fleet.templates()[template_index];
        let generation = fleet.generation(target, template.pod, at_ms);
        let mut all = fleet.labels(target, template, generation);
        all.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        all.sort_unstable();
        let pod = all.iter().position(|(name, _)| *name == "pod").expect("each series of the fleet has a pod");
        let suffix_from_end = POD_SUFFIX_BYTES + encode_labels(&all[pod + 1..]).len();
        let slot = self.request.push_series(&encode_labels(&all), self.samples_per_series);
        let stream = fleet.stream(target, template);
        self.series.push(BatchSeries { target, template: template_index, stream, generation, slot, suffix_from_end });
    }
}

#[cfg(test)]
mod tests;
