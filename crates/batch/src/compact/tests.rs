use model::{Labels, Metadata};
use proptest::prelude::*;

use super::*;
use crate::fuzzing::{fuzz_batch, fuzz_compact};
use crate::{BatchBuilder, BatchHeader};

const HEADER: BatchHeader = BatchHeader { group: 3, generation: 7, writer: 0xdead_beef, seq: 42 };

fn labels(n: u32) -> Labels {
    Labels::from_pairs([("__name__", "requests_total"), ("n", &n.to_string())]).unwrap()
}

fn id(n: u32) -> SeriesId {
    SeriesId::compute(&TenantId::anonymous(), &labels(n), &mut Vec::new())
}

fn batch(defined: impl IntoIterator<Item = u32>, samples: impl IntoIterator<Item = (u32, i64, f64)>) -> Batch {
    let mut builder = BatchBuilder::new();
    for n in defined {
        builder.define(id(n).partition(16), id(n), labels(n).as_packed());
        builder.exemplar(id(n).partition(16), id(n), 5, 0.5, &labels(n));
        builder.metadata(id(n).partition(16), "requests_total", &Metadata::default());
    }
    samples.into_iter().for_each(|(n, at, value)| builder.push(id(n).partition(16), id(n), at, value));
    let mut bytes = Vec::new();
    builder.finish(HEADER, &TenantId::anonymous(), &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

/// Two scrapes with zeros, counters and seconds.
fn scrapes(series: Range<u32>) -> impl Iterator<Item = (u32, i64, f64)> {
    let value = |n: u32| [0.0, 1.0, f64::from(n * 977), f64::from(n) / 1000.0][n as usize % 4];
    series.map(move |n| (n, 1_700_000_000_000 + i64::from(n / 1000) * 7, value(n)))
}

/// An index that returns the first matching series.
struct Known(Vec<SeriesId>);

impl SeriesIndex for Known {
    fn complete(&self, _: &TenantId, partition: PartitionId, bytes: ShortIdBytes, ids: &mut [SeriesId]) {
        let known = Vec::from_iter(self.0.iter().copied().filter(|id| id.partition(16) == partition));
        for id in ids {
            *id = known.iter().copied().find(|known| bytes.shorten(*known) == *id).unwrap_or(*id);
        }
    }
}

fn receive(message: &Bytes, known: Vec<SeriesId>) -> Result<Bytes, ParseError> {
    Batch::from_message(message.clone(), Some(&Known(known))).map(|batch| batch.bytes().clone())
}

fn message(batch: &Batch, bytes: ShortIdBytes) -> Bytes {
    batch.to_message(bytes, &mut DefinedSeries::default())
}

#[test]
fn a_sample_takes_five_bytes_in_a_message_and_two_with_numbers() {
    // The series 168 and 1478 have the same short id.
    let batch = batch([], scrapes(200..2200));
    let message = message(&batch, ShortIdBytes::MIN);
    assert!(receive(&message, batch.float_ids()).unwrap() == batch.bytes());
    assert_eq!([&message, batch.bytes()].map(|bytes| Batch::plain_len(bytes)), [batch.bytes().len(); 2]);
    let numbered = batch.to_numbered(batch.float_ids().into_iter().zip((500..).map(Some))).unwrap();
    assert!(message.len() < 5 * 2000 && numbered.len() < 2 * 2000, "{} and {}", message.len(), numbered.len());
}

#[test]
fn a_wrong_or_missing_series_makes_no_batch() {
    let batch = batch([], scrapes(0..100));
    let short = message(&batch, ShortIdBytes::MIN);
    let ids = batch.float_ids();
    assert_eq!(receive(&short, ids[1..].to_vec()), Err(ParseError::UnknownIds));
    let with_twin = [&[SeriesId(ids[7].0 ^ 1 << 24)], &ids[..]].concat();
    assert_eq!(receive(&short, with_twin.clone()), Err(ParseError::UnknownIds));
    assert_eq!(receive(&message(&batch, ShortIdBytes::new(4)), with_twin).as_ref(), Ok(batch.bytes()));
    assert_eq!(Batch::from_message(short, None).unwrap_err(), ParseError::UnknownIds);
    assert_eq!(Batch::from_message(message(&batch, ShortIdBytes::FULL), None).unwrap().bytes(), batch.bytes());

    let numbered = batch.to_numbered(ids.iter().copied().zip((0..).map(Some))).unwrap();
    let mut compact = CompactBatch::read(&numbered).unwrap();
    assert_eq!(compact.complete_numbers(|n| Some(ids[n as usize ^ 1])).unwrap_err(), ParseError::UnknownIds);
    assert_eq!(compact.complete_numbers(|n| Some(ids[n as usize])).unwrap().bytes(), batch.bytes());
}

#[test]
fn series_that_a_message_defines_need_no_index() {
    let batches = [batch(50..100, scrapes(0..100)), batch([], scrapes(0..100))];
    let mut defined = DefinedSeries::default();
    for batch in &batches {
        let message = batch.to_message(ShortIdBytes::MIN, &mut defined);
        assert!(message.len() < batch.bytes().len() * 2 / 3);
        assert_eq!(receive(&message, (0..50).map(id).collect()).as_ref(), Ok(batch.bytes()));
    }
}

#[test]
fn a_batch_stays_plain_if_that_is_shorter_or_it_has_a_padded_varint() {
    let one = batch([], scrapes(0..1));
    assert_eq!(message(&one, ShortIdBytes::MIN), one.bytes());
    // One section: the partition, the columns, and the length of its floats in two bytes. They end with the repeats of
    // the time and the values.
    let whole = batch([], (0..100).map(|_| (1, 0, 0.0))).bytes().to_vec();
    assert!(message(&Batch::parse(whole.clone().into()).unwrap(), ShortIdBytes::MIN).len() < 200);
    let partition = 38 + TenantId::ANONYMOUS.len() + 1;
    for (at, column_grows) in [(partition, 0), (partition + 4, 1), (whole.len() - 801, 1)] {
        let mut padded = whole.clone();
        padded[partition + 2] += column_grows;
        padded[at] |= 0x80;
        padded.insert(at + 1, 0);
        let padded = Batch::parse(padded.into()).unwrap();
        assert_eq!(message(&padded, ShortIdBytes::MIN), padded.bytes(), "at {at}");
    }
}

#[test]
fn damage_is_an_error_or_changes_nothing() {
    let batch = batch(0..5, scrapes(0..150));
    let whole = message(&batch, ShortIdBytes::FULL);
    for at in 0..whole.len() {
        assert!(Batch::from_message(whole.slice(..at), None).is_err(), "cut at {at}");
        for change in [1, 0x80, 0xff] {
            let mut corrupt = whole.to_vec();
            corrupt[at] ^= change;
            fuzz_compact(&corrupt);
            let read = Batch::from_message(corrupt.into(), None);
            assert!(read.ok().is_none_or(|read| read.bytes() == batch.bytes()), "changed at {at}");
        }
    }
}

fn value() -> impl Strategy<Value = f64> {
    let special = [-0.0, 63.0, 64.0, 63.5, -1.0, f64::INFINITY, model::stale_nan(), 2f64.powi(56), 2f64.powi(56) - 8.0];
    prop_oneof![
        any::<u64>().prop_map(f64::from_bits),
        proptest::sample::select(special.to_vec()),
        (any::<u64>(), 0..64, 0..12).prop_map(|(n, shift, digits)| (n >> shift) as f64 / 10f64.powi(digits)),
    ]
}

proptest! {
    #[test]
    fn any_batch_expands_to_its_bytes(
        defined in proptest::collection::vec(0u32..30, 0..5),
        samples in proptest::collection::vec((0u32..30, prop_oneof![0i64..3, 0i64..100_000, any::<i64>()], value()), 0..400),
        cut in 0usize..400,
    ) {
        let (first, second) = samples.split_at(cut.min(samples.len()));
        let parts = [batch(defined, first.to_vec()), batch([], second.to_vec())];
        let mut joined = Vec::new();
        Batch::join(HEADER, &parts, &mut joined);
        fuzz_batch(&joined);
        fuzz_batch(parts[0].bytes());
        let joined = Batch::parse(joined.into()).unwrap();
        prop_assert!(body::put(&joined, &mut Vec::new()).is_some());
        let message = message(&joined, ShortIdBytes::MIN);
        prop_assert_eq!(receive(&message, (0..30).map(id).collect()), Ok(joined.bytes().clone()));
    }
}
