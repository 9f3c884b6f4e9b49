//! Entry points for fuzzing: batches from other nodes and from the WAL.

use model::{Metadata, PartitionId, SeriesId, TenantId};

use crate::{Batch, BatchBuilder, BatchHeader, CompactBatch, DefinedSeries, SectionColumn, ShortIdBytes};

/// Fuzzes the compact form. Its checksum is verified after all of it is decoded, and `fuzz_batch` covers the rest.
pub fn fuzz_compact(bytes: &[u8]) {
    if let Ok(mut compact) = CompactBatch::read(bytes) {
        drop(compact.complete_numbers(|number| Some(SeriesId(number.into()))));
    }
    if let Ok(batch) = Batch::from_message(bytes.to_vec().into(), None) {
        assert_eq!(batch.bytes().len(), Batch::plain_len(bytes));
        check_compact_forms(&batch);
    }
}

/// Seeds for [`fuzz_compact`]. The streams of a small batch are not compressed, so mutations reach their fields.
pub fn compact_seeds() -> Vec<(&'static str, Vec<u8>)> {
    let batch = |count: u32| {
        let mut builder = BatchBuilder::new();
        builder.metadata(PartitionId(1), "up", &Metadata::default());
        for n in 0..count {
            let value = [1.0, 0.25, 1e9, f64::NAN, f64::from(n) * 99.0][n as usize % 5];
            builder.push(PartitionId(n % 3), SeriesId(u128::from(n / 4)), i64::from(n / 7 % 3) * 1000, value);
        }
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: 2, seq: 3 }, &TenantId::anonymous(), &mut bytes);
        Batch::parse(bytes.into()).expect("we built it")
    };
    let message = |count, bytes| batch(count).to_message(bytes, &mut DefinedSeries::default()).to_vec();
    let numbers = batch(30).float_ids().into_iter().map(|id| (id, u32::try_from(id.0).ok().filter(|n| n % 3 > 0)));
    vec![
        ("full_ids", message(30, ShortIdBytes::FULL)),
        ("short_ids", message(30, ShortIdBytes::MIN)),
        ("compressed", message(300, ShortIdBytes::MIN)),
        ("numbers", batch(30).to_numbered(numbers).expect("it is shorter")),
    ]
}

/// Fuzzes batches. An accepted batch must be readable, have the same content after another encoding, and twice that
/// content when it is joined with itself.
pub fn fuzz_batch(bytes: &[u8]) {
    let Ok(batch) = Batch::parse(bytes.to_vec().into()) else { return };
    check_compact_forms(&batch);
    let samples = walk(&batch);
    assert_eq!(samples.len(), batch.sample_count());
    let times = || samples.iter().map(|s| s.3);
    assert_eq!(times().min().zip(times().max()), batch.time_bounds());
    let mut builder = BatchBuilder::new();
    for section in batch.sections() {
        for column in section.columns() {
            match column {
                SectionColumn::Definitions(all) => {
                    all.for_each(|d| builder.define(section.partition, d.id, d.labels.as_bytes()));
                }
                SectionColumn::Floats(floats) => floats.for_each_run(|id, samples| {
                    samples.for_each(|(t, v)| builder.push(section.partition, id, t, v));
                }),
                SectionColumn::Histograms(all) => all.for_each(|h| {
                    builder.value(section.partition, h.id, h.timestamp, &h.value);
                }),
                SectionColumn::Exemplars(all) => all.for_each(|e| {
                    let labels = e.labels.to_labels();
                    builder.exemplar(section.partition, e.id, e.timestamp, e.value, &labels);
                }),
                SectionColumn::Metadata(all) => {
                    all.for_each(|m| builder.metadata(section.partition, &m.name, &m.metadata));
                }
            }
        }
    }
    let mut again = Vec::new();
    builder.finish(batch.header(), batch.tenant(), &mut again);
    // A batch has several valid encodings, and the new one may be longer.
    if again.len() <= crate::BATCH_BYTES_MAX {
        let again = Batch::parse(again.into()).expect("we built it");
        assert_eq!((again.header(), again.tenant()), (batch.header(), batch.tenant()));
        assert_eq!(walk(&again), samples);
    }
    let mut twice = Vec::new();
    Batch::join(batch.header(), &[batch.clone(), batch.clone()], &mut twice);
    assert!(twice.len() <= 2 * batch.joined_bytes_max());
    if twice.len() <= crate::BATCH_BYTES_MAX {
        let twice = Batch::parse(twice.into()).expect("we joined it");
        assert_eq!(twice.sections().len(), batch.sections().len());
        assert_eq!(walk(&twice), samples.iter().flat_map(|one| [one.clone(), one.clone()]).collect::<Vec<_>>());
    }
}

fn check_compact_forms(batch: &Batch) {
    let message = batch.to_message(ShortIdBytes::FULL, &mut DefinedSeries::default());
    assert_eq!(Batch::from_message(message, None).expect("we encoded it").bytes(), batch.bytes());
    let ids = batch.float_ids();
    let numbers = (0..).map(|number| Some(number).filter(|number| number % 5 > 0));
    if let Some(numbered) = batch.to_numbered(ids.iter().copied().zip(numbers)) {
        let mut compact = CompactBatch::read(&numbered).expect("we encoded it");
        let expanded = compact.complete_numbers(|number| Some(ids[number as usize]));
        assert_eq!(expanded.expect("we encoded it").bytes(), batch.bytes());
    }
}

/// Reads everything. Returns all samples in an order that does not depend on sections.
fn walk(batch: &Batch) -> Vec<(String, u32, u128, i64, u64)> {
    let mut samples = Vec::new();
    for section in batch.sections() {
        for column in section.columns() {
            match column {
                SectionColumn::Definitions(all) => {
                    all.for_each(|d| assert!(d.labels.to_labels().iter().count() < 1 << 20))
                }
                SectionColumn::Floats(floats) => {
                    assert_eq!(floats.ids().count(), floats.run_count());
                    floats.for_each_run(|id, run| {
                        let of = |(t, v): (i64, f64)| {
                            (section.tenant.to_string(), section.partition.0, id.0, t, v.to_bits())
                        };
                        samples.extend(run.map(of));
                    });
                }
                SectionColumn::Histograms(all) => samples.extend(all.map(|h| {
                    let hash = xxhash_rust::xxh3::xxh3_64(format!("{:?}", h.value).as_bytes());
                    (section.tenant.to_string(), section.partition.0, h.id.0, h.timestamp, hash)
                })),
                SectionColumn::Exemplars(all) => drop(all.map(|e| e.labels.to_labels()).collect::<Vec<_>>()),
                SectionColumn::Metadata(all) => drop(all.collect::<Vec<_>>()),
            }
        }
    }
    samples.sort_unstable();
    samples
}
