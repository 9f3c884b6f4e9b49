//! Tests corrupt messages, and fragments at their limits.

use std::sync::Arc;

use bytes::Bytes;
use cluster::GenerationNumber;
use futures::{FutureExt, Stream, StreamExt};
use harness::Random;
use model::{SeriesId, TimestampMs};
use replication::alone::Voucher;
use replication::replica::{ListReply, PushReply, SealReply};
use replication::{BatchKey, PositionContent};
use role_api::{FetchRequest, IndexEntry, ManifestReply};
use storage::{SeriesBatch, WantedLabels};

use super::support::{
    batch, comparable, exemplars, group_of_a, held, label_request, metadata, replica, select_request, series,
};
use crate::fuzzing::{fuzz_messages, fuzz_requests, fuzz_responses};
use crate::message_stream::{SeriesMessages, SeriesReader, StreamMessage, messages, read, series_messages};
use crate::record::{PushResponse, encode};

/// Collects a stream that is always ready.
fn all_of(messages: impl Stream<Item = Bytes>) -> Vec<Bytes> {
    messages.collect().now_or_never().unwrap()
}

/// A message of each type.
fn seeds() -> Vec<Bytes> {
    let (_, entry) = group_of_a("x:1");
    let select = select_request();
    let key = BatchKey { writer: 1, seq: 2 };
    let items = vec![
        (1, PositionContent::Batch { key, bounds: Some((TimestampMs(1), TimestampMs(2))) }),
        (2, PositionContent::Merged { of: replica("b", 1), position: 3 }),
    ];
    let range = select.range;
    let entries = vec![
        IndexEntry { block: 1, origin: Some((cluster::GroupId(1), TimestampMs(5))), range, unreadable: None },
        IndexEntry { block: 2, origin: None, range, unreadable: Some("why".into()) },
    ];
    let mut seeds = vec![
        encode(&(replica("a", 1), entry.clone(), 7u64)),
        encode(&(entry.clone(), TimestampMs(7))),
        encode(&(entry.clone(), select.clone())),
        encode(&(entry.clone(), label_request())),
        encode(&(select.tenant.clone(), range, vec![select.matchers.clone(), Vec::new()])),
        encode(&(vec![1u128, 2], select)),
        encode(&FetchRequest { group: entry.id(), positions: vec![1, 2, 3], define: vec![SeriesId(1)] }),
        encode(&PushResponse::SendEntry),
        encode(&PushResponse::Replied(PushReply::Ok(GenerationNumber(3)))),
        encode(&PushResponse::Replied(PushReply::Need(vec![SeriesId(1), SeriesId(2)]))),
        encode(&PushResponse::Replied(PushReply::Stale(entry.clone()))),
        encode(&ListReply::Listed { to: 9, items }),
        encode(&SealReply::Stale(entry.clone())),
        encode(&held()),
        encode(&Voucher {
            reply: held(),
            holds: Some(vec![PositionContent::Merged { of: replica("b", 1), position: 3 }]),
            page: None,
        }),
        encode(&ManifestReply { start: TimestampMs(1), blocks: vec![1, 2], hole: false }),
        Bytes::from(entry.encode()),
    ];
    let batches = vec![batch(1, 20).bytes().clone(), batch(2, 3).bytes().clone()];
    seeds.extend(all_of(messages(&held(), batches)));
    seeds.extend(all_of(messages(&true, vec![exemplars(4)])));
    seeds.extend(all_of(messages(&true, metadata())));
    seeds.extend(all_of(messages(&true, entries)));
    let given = futures::stream::iter([Ok(series(1, &[&[10, 20], &[], &[30]]))]).boxed();
    seeds.extend(all_of(series_messages(&held(), given, WantedLabels::All)));
    seeds
}

#[test]
fn decoding_corrupt_messages_never_panics() {
    let seeds = seeds();
    let mut random = Random::new(1);
    for round in 0..20_000 {
        let mut bytes = seeds[round % seeds.len()].to_vec();
        // The first rounds use unchanged seeds.
        for _ in 0..(if round < seeds.len() { 0 } else { 1 + random.below(3) }) {
            let at = random.index(bytes.len());
            match random.below(4) {
                0 => bytes[at] = random.bits() as u8,
                1 => bytes[at] ^= 1 << random.below(8),
                2 => bytes.insert(at, random.bits() as u8),
                _ => bytes.truncate(at.max(1)),
            }
        }
        fuzz_requests(&bytes);
        fuzz_responses(&bytes);
        fuzz_messages(&bytes);
    }
}

#[test]
fn lists_longer_than_the_message_fail_without_allocation() {
    // A list that claims four billion series ids.
    let bytes = Bytes::from_static(&[1, 0, 4, 0xff, 0xff, 0xff, 0xff, 0, 0]);
    assert!(crate::record::decode::<PushResponse>(&bytes).is_err());
}

fn fragments_of(series: SeriesBatch) -> SeriesMessages {
    SeriesMessages::new(series, 0, Arc::new(WantedLabels::All))
}

/// Joins the series of several fragments.
fn read_fragments(fragments: &[Bytes]) -> SeriesBatch {
    let mut reader = SeriesReader::default();
    let read = fragments.iter().flat_map(|fragment| match read(fragment) {
        Ok(StreamMessage::Series(from)) => reader.fragment(from).unwrap(),
        _ => panic!("a fragment of series"),
    });
    read.collect()
}

#[test]
fn later_series_have_only_the_requested_labels() {
    let given = series(1, &[&[1], &[100_000; 4], &[2], &[]]);
    let all: Vec<String> = given[0].labels.iter().map(|label| label.name.to_owned()).collect();
    let names = all[..1].to_vec();
    for before in 0..4 {
        let wanted = Arc::new(WantedLabels::Named { names: names.clone(), whole: 2 });
        let fragments: Vec<Bytes> = SeriesMessages::new(given.clone(), before, wanted).collect();
        for (at, (read, given)) in read_fragments(&fragments).iter().zip(&given).enumerate() {
            let expected = if before + at < 2 { given.labels.clone() } else { given.labels.only(&names) };
            assert_eq!((read.id, &read.labels, &read.chunks), (given.id, &expected, &given.chunks));
        }
    }
}

/// Checks the number of fragments for these series, and the joined result.
fn check_fragments(chunk_bytes: &[&[usize]], fragments_expected: std::ops::RangeInclusive<usize>) {
    let given = series(1, chunk_bytes);
    let fragments: Vec<Bytes> = fragments_of(given.clone()).collect();
    assert!(fragments_expected.contains(&fragments.len()), "{} fragments", fragments.len());
    let mut reader = SeriesReader::default();
    let mut all = Vec::new();
    for fragment in &fragments {
        let Ok(StreamMessage::Series(from)) = read(fragment) else { panic!("a fragment of series") };
        all.extend(reader.fragment(from).unwrap());
    }
    reader.end(given.len() as u64).unwrap();
    assert!(reader.end(given.len() as u64 + 1).is_err(), "a series is missing");
    assert_eq!(comparable(&all), comparable(&given));
}

#[test]
fn long_series_continue_in_the_next_fragment() {
    check_fragments(&[], 0..=0);
    check_fragments(&[&[]], 1..=1);
    check_fragments(&[&[10, 20], &[30], &[]], 1..=1);
    check_fragments(&[&[100_000; 5], &[1]], 2..=3);
    check_fragments(&[&[1], &[600_000], &[1]], 2..=3);
    check_fragments(&[&[600_000, 600_000, 600_000]], 3..=3);
    check_fragments(&[&[261_000], &[261_000]], 2..=2);
    check_fragments(&vec![&[][..]; 20_000], 3..=8);
}

#[test]
fn split_series_must_continue_with_the_same_id() {
    let fragments: Vec<Bytes> = fragments_of(series(1, &[&[200_000; 4]])).collect();
    assert!(fragments.len() > 1);
    let other: Vec<Bytes> = fragments_of(series(2, &[&[10]])).collect();
    let mut reader = SeriesReader::default();
    let Ok(StreamMessage::Series(from)) = read(&fragments[0]) else { panic!("a fragment of series") };
    assert!(reader.fragment(from).unwrap().is_empty(), "what goes on is held back");
    assert!(reader.end(1).is_err());
    let Ok(StreamMessage::Series(from)) = read(&other[0]) else { panic!("a fragment of series") };
    assert!(reader.fragment(from).is_err());
    // The same for series in the wrong order.
    let mut reader = SeriesReader::default();
    let Ok(StreamMessage::Series(from)) = read(&other[0]) else { panic!("a fragment of series") };
    reader.fragment(from).unwrap();
    let Ok(StreamMessage::Series(from)) = read(&fragments[0]) else { panic!("a fragment of series") };
    assert!(reader.fragment(from).is_err());
}

#[test]
fn equal_entries_have_equal_names() {
    let (_, one) = group_of_a("x:1");
    let (_, two) = group_of_a("y:1");
    assert!(!Arc::ptr_eq(&one, &two));
    assert_eq!(crate::entries::NamedEntry::from_entry(&one).name, crate::entries::NamedEntry::from_entry(&two).name);
}
