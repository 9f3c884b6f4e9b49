//! Removes samples from a batch: those of sealed time ranges, or of series that the replicas have no capacity for.

use std::collections::HashSet;

use batch::{Batch, BatchBuilder, BatchHeader, SectionColumn};
use model::{SeriesId, TimestampMs};

/// The result of a split.
#[derive(Debug)]
pub(crate) struct SplitRemainder {
    /// The remaining batch under its new header, and the series that it defines; `None` if nothing remains.
    pub(crate) batch: Option<(Vec<u8>, Vec<SeriesId>)>,
    /// Samples that were removed.
    pub(crate) sample_count: u64,
    /// How many of the removed samples were histograms.
    pub(crate) histogram_count: u64,
}

/// Removes samples and exemplars before `sealed_before` or of `limited` series, and definitions that are no longer needed. Metadata has no
/// time and stays.
pub(crate) fn split(
    batch: &Batch,
    sealed_before: TimestampMs,
    limited: &HashSet<SeriesId>,
    next_header: impl FnOnce() -> BatchHeader,
) -> SplitRemainder {
    let mut splitter = Splitter {
        builder: BatchBuilder::new(),
        sealed_before: sealed_before.0,
        used: HashSet::new(),
        removed: RemovedCounts::default(),
    };
    splitter.take_samples(batch, limited);
    let defined = splitter.take_definitions(batch);
    if splitter.builder.is_empty() {
        return SplitRemainder {
            batch: None,
            sample_count: splitter.removed.samples,
            histogram_count: splitter.removed.histograms,
        };
    }
    let mut bytes = Vec::with_capacity(splitter.builder.byte_len_max());
    splitter.builder.finish(next_header(), batch.tenant(), &mut bytes);
    SplitRemainder {
        batch: Some((bytes, defined)),
        sample_count: splitter.removed.samples,
        histogram_count: splitter.removed.histograms,
    }
}

struct Splitter {
    builder: BatchBuilder,
    sealed_before: i64,
    used: HashSet<SeriesId>,
    removed: RemovedCounts,
}

/// Counts of removed samples; histograms are samples, too.
#[derive(Default)]
struct RemovedCounts {
    samples: u64,
    histograms: u64,
}

impl Splitter {
    fn take_samples(&mut self, batch: &Batch, limited: &HashSet<SeriesId>) {
        let Splitter { builder, sealed_before, used, removed } = self;
        let sealed_before = *sealed_before;
        for section in batch.sections() {
            let partition = section.partition;
            for column in section.columns() {
                match column {
                    SectionColumn::Definitions(_) => {}
                    SectionColumn::Floats(floats) => floats.for_each_run(|id, samples| {
                        for (at, value) in samples {
                            if at < sealed_before || limited.contains(&id) {
                                removed.samples += 1;
                            } else {
                                used.insert(id);
                                builder.push(partition, id, at, value);
                            }
                        }
                    }),
                    SectionColumn::Histograms(histograms) => {
                        for h in histograms {
                            if h.timestamp < sealed_before || limited.contains(&h.id) {
                                removed.samples += 1;
                                removed.histograms += 1;
                            } else {
                                used.insert(h.id);
                                builder.value(partition, h.id, h.timestamp, &h.value);
                            }
                        }
                    }
                    SectionColumn::Exemplars(exemplars) => {
                        for e in exemplars.filter(|e| e.timestamp >= sealed_before && !limited.contains(&e.id)) {
                            used.insert(e.id);
                            builder.exemplar(partition, e.id, e.timestamp, e.value, &e.labels.to_labels());
                        }
                    }
                    SectionColumn::Metadata(entries) => {
                        entries.for_each(|m| builder.metadata(partition, &m.name, &m.metadata));
                    }
                }
            }
        }
    }

    fn take_definitions(&mut self, batch: &Batch) -> Vec<SeriesId> {
        let mut defined = Vec::new();
        for section in batch.sections() {
            for column in section.columns() {
                let SectionColumn::Definitions(definitions) = column else { continue };
                for d in definitions.filter(|d| self.used.contains(&d.id)) {
                    self.builder.define(section.partition, d.id, d.labels.as_bytes());
                    defined.push(d.id);
                }
            }
        }
        defined
    }
}

#[cfg(test)]
mod tests {
    use model::{Histogram, Labels, Metadata, PartitionId, SampleValue, TenantId};

    use super::*;

    fn header(seq: u64) -> BatchHeader {
        BatchHeader { group: 3, generation: 1, writer: 9, seq }
    }

    fn packed(n: u32) -> (SeriesId, Labels) {
        let labels = Labels::from_pairs([("__name__", "m"), ("n", &n.to_string())]).unwrap();
        (SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new()), labels)
    }

    fn in_words(batch: &Batch) -> Vec<String> {
        let name = |id: SeriesId| (0..9).find(|n| packed(*n).0 == id).unwrap();
        let mut words = Vec::new();
        for column in batch.sections().flat_map(|s| s.columns()) {
            match column {
                SectionColumn::Definitions(d) => words.extend(d.map(|d| format!("define {}", name(d.id)))),
                SectionColumn::Floats(f) => {
                    f.for_each_run(|id, s| words.extend(s.map(|(t, v)| format!("{} {v}@{t}", name(id)))));
                }
                SectionColumn::Histograms(h) => {
                    words.extend(h.map(|h| format!("{} histogram@{}", name(h.id), h.timestamp)))
                }
                SectionColumn::Exemplars(e) => {
                    words.extend(e.map(|e| format!("{} exemplar@{}", name(e.id), e.timestamp)))
                }
                SectionColumn::Metadata(m) => words.extend(m.map(|m| format!("metadata {}", m.name))),
            }
        }
        words
    }

    fn batch(with_metadata: bool) -> Batch {
        let tenant = TenantId::anonymous();
        let place = PartitionId(0);
        let mut builder = BatchBuilder::new();
        for n in 0..5 {
            let (id, labels) = packed(n);
            builder.define(place, id, labels.as_packed());
        }
        let id = |n| packed(n).0;
        for (n, at) in [(0, 5), (0, 10), (0, 20), (1, 9)] {
            builder.push(place, id(n), at, 1.0);
        }
        for (n, at) in [(2, 9), (2, 11), (3, 1)] {
            let histogram = SampleValue::Histogram(Box::<Histogram>::default());
            builder.value(place, id(n), at, &histogram);
        }
        for (n, at) in [(4, 10), (4, 9)] {
            builder.exemplar(place, id(n), at, 1.0, &Labels::default());
        }
        if with_metadata {
            builder.metadata(place, "m", &Metadata::default());
        }
        let mut bytes = Vec::new();
        builder.finish(header(1), &tenant, &mut bytes);
        Batch::parse(bytes.into()).unwrap()
    }

    #[test]
    fn a_split_keeps_later_samples_and_their_definitions() {
        let rest = split(&batch(true), TimestampMs(10), &HashSet::new(), || header(2));
        let (bytes, defined) = rest.batch.unwrap();
        let rest_batch = Batch::parse(bytes.into()).unwrap();
        assert_eq!((rest_batch.header(), rest.sample_count, rest.histogram_count), (header(2), 4, 2));
        let words = "define 0|define 2|define 4|0 1@10|0 1@20|2 histogram@11|4 exemplar@10|metadata m";
        assert_eq!(in_words(&rest_batch).join("|"), words);
        assert_eq!(defined, [0, 2, 4].map(|n| packed(n).0));
        let rest = split(&batch(true), TimestampMs(100), &HashSet::new(), || header(2));
        let rest_batch = Batch::parse(rest.batch.unwrap().0.into()).unwrap();
        assert_eq!((in_words(&rest_batch).join("|"), rest.sample_count), ("metadata m".to_owned(), 7));
        let rest = split(&batch(false), TimestampMs(100), &HashSet::new(), || unreachable!());
        assert!(rest.batch.is_none());
        assert_eq!((rest.sample_count, rest.histogram_count), (7, 3));
    }
}
