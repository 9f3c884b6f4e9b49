//! Numbers of samples by their kind.

use std::ops::{AddAssign, Sub};

use model::SampleValue;
use remote_write::{SentItem, SentValue};

/// Numbers of samples, native histograms and exemplars.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemCounts {
    /// Number of float samples.
    pub samples: u64,
    pub histograms: u64,
    pub exemplars: u64,
}

impl ItemCounts {
    pub const SAMPLE: ItemCounts = ItemCounts { samples: 1, histograms: 0, exemplars: 0 };
    pub const HISTOGRAM: ItemCounts = ItemCounts { samples: 0, histograms: 1, exemplars: 0 };
    pub const EXEMPLAR: ItemCounts = ItemCounts { samples: 0, histograms: 0, exemplars: 1 };

    pub(crate) fn from_item(item: &SentItem) -> ItemCounts {
        match &item.value {
            SentValue::Sample(SampleValue::Float(_)) => ItemCounts::SAMPLE,
            SentValue::Sample(_) => ItemCounts::HISTOGRAM,
            SentValue::Exemplar { .. } => ItemCounts::EXEMPLAR,
        }
    }

    pub(crate) fn from_items(items: &[SentItem]) -> ItemCounts {
        let mut counts = ItemCounts::default();
        items.iter().for_each(|item| counts += ItemCounts::from_item(item));
        counts
    }

    pub fn total(self) -> u64 {
        self.samples + self.histograms + self.exemplars
    }
}

impl AddAssign for ItemCounts {
    fn add_assign(&mut self, other: ItemCounts) {
        self.samples += other.samples;
        self.histograms += other.histograms;
        self.exemplars += other.exemplars;
    }
}

impl Sub for ItemCounts {
    type Output = ItemCounts;

    /// Subtracts each number, but not below zero.
    fn sub(self, other: ItemCounts) -> ItemCounts {
        ItemCounts {
            samples: self.samples.saturating_sub(other.samples),
            histograms: self.histograms.saturating_sub(other.histograms),
            exemplars: self.exemplars.saturating_sub(other.exemplars),
        }
    }
}
