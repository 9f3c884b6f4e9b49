//! Selects the samples of WAL batches that are sent, and gives them the labels that the destination gets.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash, Hasher};

use batch::{Batch, SectionColumn};
use config::{RemoteWriteConfig, RemoteWriteMessage};
use foldhash::fast::FixedState;
use model::{Labels, LabelsBuilder, SampleValue, SeriesId, TenantId};
use relabel::{Rule, Verdict};
use remote_write::{SentItem, SentValue};

use crate::{ItemCounts, QueuedItem};

/// Series without samples for this time are forgotten, at the latest after twice as long. Their labels are looked up
/// again when they return. The head forgets series after a longer time.
const FORGET_AFTER_MS: i64 = 2 * 3_600_000;

/// Settings of a [`SampleSelector`].
#[derive(Clone, Debug)]
pub struct SelectorSettings {
    external_labels: Labels,
    rules: Vec<Rule>,
    sends_exemplars: bool,
    sends_histograms: bool,
    message: RemoteWriteMessage,
}

impl SelectorSettings {
    /// The error is a message for the user.
    pub fn new(config: &RemoteWriteConfig, external_labels: &Labels) -> Result<SelectorSettings, String> {
        Ok(SelectorSettings {
            external_labels: external_labels.clone(),
            rules: relabel::compile(&config.write_relabel_configs)?,
            sends_exemplars: config.send_exemplars,
            sends_histograms: config.send_native_histograms,
            message: config.message,
        })
    }

    /// The labels that the destination gets; `None` if a rule drops the series. Labels of the series win over external
    /// ones.
    fn relabel(&self, labels: &Labels) -> Option<Labels> {
        if self.external_labels.is_empty() && self.rules.is_empty() {
            return Some(labels.clone());
        }
        let mut builder = LabelsBuilder::from_labels(labels);
        for external in &self.external_labels {
            if builder.get(external.name).is_empty() {
                builder.set(external.name, external.value);
            }
        }
        if relabel::process(&self.rules, &mut builder) == Verdict::Drop {
            return None;
        }
        // A rule can create a label without a name, which no destination accepts.
        builder.del("");
        Some(builder.build())
    }
}

/// Samples that are not sent, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DroppedCounts {
    /// Samples whose series a relabelling rule drops.
    pub by_rules: ItemCounts,
    /// Samples of series whose labels are no longer known.
    pub unknown_series: ItemCounts,
    /// Histograms with custom buckets, which remote write 1.0 cannot express.
    pub custom_buckets: ItemCounts,
}

/// The result for a batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SelectedItems {
    pub items: Vec<QueuedItem>,
    /// Everything in the batch, sent or not.
    pub read: ItemCounts,
    pub dropped: DroppedCounts,
}

/// A series whose labels are known.
struct Series {
    /// `None` if a rule drops the series.
    labels: Option<Labels>,
    /// See [`rank_of`].
    rank: u128,
    /// A hash of the last exemplar. Targets repeat exemplars until there is a new one.
    exemplar: Option<u64>,
}

type SeriesMap = HashMap<SeriesId, Series, FixedState>;

pub struct SampleSelector {
    selection: SelectorSettings,
    /// Series with samples since the last rotation.
    series: SeriesMap,
    /// Series with samples only before the last rotation.
    older: SeriesMap,
    /// The newest timestamp at the last rotation, in ms.
    rotated_at: i64,
}

impl SampleSelector {
    pub fn new(selection: SelectorSettings) -> SampleSelector {
        SampleSelector { selection, series: SeriesMap::default(), older: SeriesMap::default(), rotated_at: i64::MIN }
    }

    /// Selects the items of a batch that are sent. `definitions` returns the labels of series that the batch does not
    /// define, as far as they are known. Only the default tenant has samples to send.
    pub fn select(
        &mut self,
        batch: &Batch,
        definitions: impl Fn(&[SeriesId]) -> Vec<(SeriesId, Labels)>,
    ) -> SelectedItems {
        let mut selected = SelectedItems::default();
        if batch.tenant().as_str() != TenantId::ANONYMOUS {
            return selected;
        }
        self.rotate(batch);
        self.define(batch, definitions);
        let mut ranked = Vec::with_capacity(batch.sample_count());
        for column in batch.sections().flat_map(|section| section.columns()) {
            match column {
                SectionColumn::Floats(floats) => floats.for_each_run(|id, samples| {
                    for (timestamp, value) in samples {
                        let value = SentValue::Sample(SampleValue::Float(value));
                        self.take(id, timestamp, value, &mut selected, &mut ranked);
                    }
                }),
                SectionColumn::Histograms(histograms) => {
                    for entry in histograms {
                        let value = SentValue::Sample(entry.value);
                        self.take(entry.id, entry.timestamp, value, &mut selected, &mut ranked);
                    }
                }
                SectionColumn::Exemplars(exemplars) => {
                    for entry in exemplars {
                        let value = SentValue::Exemplar { labels: entry.labels.to_labels(), value: entry.value };
                        self.take(entry.id, entry.timestamp, value, &mut selected, &mut ranked);
                    }
                }
                SectionColumn::Definitions(_) | SectionColumn::Metadata(_) => {}
            }
        }
        // The sort is stable, so that samples of a series stay in order and exemplars follow them. It moves only the
        // keys, because items are large.
        ranked.sort_by_cached_key(|(rank, _)| *rank);
        selected.items = ranked.into_iter().map(|(_, item)| item).collect();
        selected
    }

    fn take(
        &mut self,
        id: SeriesId,
        timestamp: i64,
        value: SentValue,
        selected: &mut SelectedItems,
        ranked: &mut Vec<(u128, QueuedItem)>,
    ) {
        let is_custom = match &value {
            SentValue::Sample(SampleValue::Histogram(h)) => h.uses_custom_buckets(),
            SentValue::Sample(SampleValue::FloatHistogram(h)) => h.is_custom(),
            SentValue::Sample(SampleValue::Float(_)) | SentValue::Exemplar { .. } => false,
        };
        let (count, is_sent) = match &value {
            SentValue::Sample(SampleValue::Float(_)) => (ItemCounts::SAMPLE, true),
            SentValue::Sample(_) => (ItemCounts::HISTOGRAM, self.selection.sends_histograms),
            SentValue::Exemplar { .. } => (ItemCounts::EXEMPLAR, self.selection.sends_exemplars),
        };
        selected.read += count;
        if !is_sent {
            return;
        }
        let Some(series) = self.series.get_mut(&id) else {
            selected.dropped.unknown_series += count;
            return;
        };
        let Some(labels) = &series.labels else {
            selected.dropped.by_rules += count;
            return;
        };
        if is_custom && self.selection.message == RemoteWriteMessage::V1 {
            selected.dropped.custom_buckets += count;
            return;
        }
        if let SentValue::Exemplar { labels, value } = &value {
            let hash = exemplar_hash(labels, *value);
            if series.exemplar.replace(hash) == Some(hash) {
                return;
            }
        }
        let item = SentItem { labels: labels.clone(), timestamp, value };
        ranked.push((series.rank, QueuedItem { key: id.0 as u64, item }));
    }

    /// Forgets series that had no samples for a long time.
    fn rotate(&mut self, batch: &Batch) {
        let Some((_, newest)) = batch.time_bounds() else { return };
        if newest.saturating_sub(self.rotated_at) >= FORGET_AFTER_MS {
            self.older = std::mem::take(&mut self.series);
            self.rotated_at = newest;
        }
    }

    /// Makes all series of the batch known.
    fn define(&mut self, batch: &Batch, definitions: impl Fn(&[SeriesId]) -> Vec<(SeriesId, Labels)>) {
        let mut found = HashMap::new();
        let mut unknown = HashSet::new();
        for column in batch.sections().flat_map(|section| section.columns()) {
            match column {
                SectionColumn::Definitions(defined) => {
                    for definition in defined.filter(|definition| !self.knows(definition.id)) {
                        found.insert(definition.id, definition.labels.to_labels());
                    }
                }
                SectionColumn::Floats(floats) => unknown.extend(floats.ids().filter(|id| !self.knows(*id))),
                SectionColumn::Histograms(all) => {
                    unknown.extend(all.map(|entry| entry.id).filter(|id| !self.knows(*id)))
                }
                SectionColumn::Exemplars(all) => {
                    unknown.extend(all.map(|entry| entry.id).filter(|id| !self.knows(*id)))
                }
                SectionColumn::Metadata(_) => {}
            }
        }
        let unknown: Vec<SeriesId> = unknown.into_iter().filter(|id| !found.contains_key(id)).collect();
        if !unknown.is_empty() {
            found.extend(definitions(&unknown));
        }
        for (id, labels) in found {
            let series = Series { labels: self.selection.relabel(&labels), rank: rank_of(id, &labels), exemplar: None };
            self.series.insert(id, series);
        }
    }

    fn knows(&mut self, id: SeriesId) -> bool {
        if self.series.contains_key(&id) {
            return true;
        }
        let Some(series) = self.older.remove(&id) else { return false };
        self.series.insert(id, series);
        true
    }
}

/// The samples of a batch are sent in this order. Series whose first labels are equal are
/// next to each other, which compresses better.
fn rank_of(id: SeriesId, labels: &Labels) -> u128 {
    let hash = |text: &str| {
        text.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into())).to_be_bytes()
    };
    let mut rank = [0; 16];
    rank[..2].copy_from_slice(&hash(labels.metric_name().unwrap_or_default()));
    for (byte, label) in rank[2..12].iter_mut().zip(labels.iter().filter(|label| label.name != "__name__")) {
        *byte = hash(label.value)[1];
    }
    // The id breaks ties.
    u128::from_be_bytes(rank) | id.0 >> 96
}

fn exemplar_hash(labels: &Labels, value: f64) -> u64 {
    let mut hasher = FixedState::default().build_hasher();
    labels.as_packed().hash(&mut hasher);
    value.to_bits().hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests;
