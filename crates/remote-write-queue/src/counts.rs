//! Numbers of samples by their kind.

use std::ops::{AddAssign, Sub};

use model::SampleValue;
use remote_write::{SentItem, SentValue};

/// Numbers of samples, native histograms and exemplars.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of float samples.
    pub samples: u64,
    pub histograms: u64,
    pub exemplars: u64,
}

impl Counts {
    pub const SAMPLE: Counts = Counts { samples: 1, histograms: 0, exemplars: 0 };
    pub const HISTOGRAM: Counts = Counts { samples: 0, histograms: 1, exemplars: 0 };
    pub const EXEMPLAR: Counts = Counts { samples: 0, histograms: 0, exemplars: 1 };

    pub(crate) fn of(item: &SentItem) -> Counts {
        match &item.value {
            SentValue::Sample(SampleValue::Float(_)) => Counts::SAMPLE,
            SentValue::Sample(_) => Counts::HISTOGRAM,
            SentValue::Exemplar { .. } => Counts::EXEMPLAR,
        }
    }

    pub(crate) fn of_all(items: &[SentItem]) -> Counts {
        let mut counts = Counts::default();
        items.iter().for_each(|item| counts += Counts::of(item));
        counts
    }

    pub fn total(self) -> u64 {
        self.samples + self.histograms + self.exemplars
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.exemplars += other.exemplars;
    }
}

impl Sub for Counts {
    type Output = Counts;

    /// Subtracts each number, but not below zero.
    fn sub(self, other: Counts) -> Counts {
        Counts {
            samples: self.samples.saturating_sub(other.samples),
            histograms: self.histograms.saturating_sub(other.histograms),
            exemplars: self.exemplars.saturating_sub(other.exemplars),
        }
    }
}
