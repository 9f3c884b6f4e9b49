//! Counts the work of reads. It must depend on the size of the result, and not on the size of the head.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use model::{DurationMs, MatchOp};
use storage::SelectError;

use super::*;
use crate::{Selection, work};

/// The selected series are a part of these.
const RELATED: u32 = 64;

/// Unrelated series have the labels and values of the related ones, but another name and other pods.
fn series(n: u32) -> Labels {
    let name = if n < RELATED { "up" } else { "other" };
    let pod = format!("{}-{n}", if n < RELATED { "web" } else { "db" });
    let namespace = format!("n{}", n % 2);
    let container = ["", "app", "proxy"][n as usize % 3];
    let pairs = [("container", container), ("job", "kubelet"), ("namespace", &namespace), ("pod", &pod)];
    Labels::from_pairs([("__name__", name)].into_iter().chain(pairs)).unwrap()
}

fn head_with(unrelated: u32) -> Arc<Head> {
    let (head, _) = open(&SimDisk::new());
    let all: Vec<Labels> = (0..RELATED + unrelated).map(series).collect();
    for (position, part) in (1..).zip(all.chunks(5000)) {
        apply(&head, position, &batch_of(&part.iter().map(|labels| (labels, 10, 1.0)).collect::<Vec<_>>()));
    }
    head
}

/// Both have so many unrelated series that no search reads a list or the values of them all.
static HEADS: LazyLock<[Arc<Head>; 2]> = LazyLock::new(|| [6_000, 60_000].map(head_with));

fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher::new(name, op, value).unwrap()
}

fn values(head: &Head, name: &str, matchers: &[Matcher]) -> Vec<String> {
    let query = LabelQuery { tenant: tenant(), range: ALL_TIME, matcher_sets: vec![matchers.to_vec()], limit: None };
    head.label_values(name, &query).unwrap()
}

/// A matcher that only related series satisfy, among any others.
fn selectors() -> impl Strategy<Value = Vec<Matcher>> {
    use proptest::sample::select;
    let selective = select(vec![
        Matcher::equal("__name__", "up"),
        matcher("__name__", MatchOp::Regex, "u.*"),
        matcher("pod", MatchOp::Regex, "web-1"),
        matcher("pod", MatchOp::Regex, "web-1|web-2|web-5"),
    ]);
    let other = (
        select(vec!["container", "job", "namespace", "pod", "absent"]),
        select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]),
        select(vec!["", "kubelet", "n1", "app|proxy", "app|", ".*", ".+", "[a-n].*"]),
    );
    let other = other.prop_map(|(name, op, value)| matcher(name, op, value));
    // A pattern on the name comes first, because patterns are tried in the order of the selector.
    (selective, proptest::collection::vec(other, 0..4)).prop_map(|(first, rest)| [vec![first], rest].concat())
}

proptest! {
    #[test]
    fn ten_times_as_many_unrelated_series_add_no_work(matchers in selectors()) {
        let [few, many] = HEADS.each_ref().map(|head| work::measure(|| read(head, matchers.clone(), ALL_TIME)));
        prop_assert_eq!(few.0, many.0);
        prop_assert!(many.1.visits <= few.1.visits, "{:?} against {:?}", many.1, few.1);

        // Which series are probed first depends on the head, so only the bound is the same.
        for name in ["namespace", "pod"] {
            let [few, many] = HEADS.each_ref().map(|head| work::measure(|| values(head, name, &matchers)));
            prop_assert_eq!(few.0, many.0);
            prop_assert!(many.1.visits <= 16 * RELATED as usize, "{name}: {:?}", many.1);
        }
    }
}

#[test]
fn the_values_of_many_series_cost_what_the_values_cost() {
    // Building the head counts as work too.
    let head = &HEADS[1];
    let (found, work) = work::measure(|| values(head, "namespace", &[Matcher::equal("job", "kubelet")]));
    assert_eq!(found, ["n0", "n1"]);
    // Each of 16 partitions looks at the job and at both values. The first also looks at a series of each.
    assert_eq!(work.visits, 16 * 3 + 2);
}

fn request(matcher: Matcher, range: TimeRange) -> SelectRequest {
    SelectRequest {
        tenant: tenant(),
        range,
        matchers: vec![matcher],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

#[test]
fn a_reader_that_stops_early_sorts_only_the_first_partition() {
    let head = &HEADS[0];
    let request = request(matcher("job", MatchOp::Regex, ".+"), ALL_TIME);
    let ((first, mut rest), work) = work::measure(|| {
        let mut selection = head.select(&request, Order::Id).unwrap();
        (selection.next_batch().unwrap().unwrap(), selection)
    });
    let expected = sorted_ids(0..RELATED + 6000);
    assert_eq!(work.sorted_series, expected.iter().filter(|id| id.partition(16).0 == 0).count());

    let all = first.into_iter().chain(std::iter::from_fn(|| rest.next_batch().unwrap()).flatten());
    assert_eq!(Vec::from_iter(all.map(|series| series.id)), expected);
}

fn listing(series_max: usize) -> SelectRequest {
    let request = request(matcher("job", MatchOp::Regex, ".+"), ALL_TIME);
    SelectRequest { samples: WantedSamples::None, series_max, ..request }
}

fn remaining_ids(selection: &mut Selection) -> Result<Vec<SeriesId>, SelectError> {
    let mut ids = Vec::new();
    while let Some(batch) = selection.next_batch()? {
        ids.extend(batch.iter().map(|series| series.id));
    }
    Ok(ids)
}

fn sorted_ids(numbers: std::ops::Range<u32>) -> Vec<SeriesId> {
    let id = |n| SeriesId::compute(&tenant(), &series(n), &mut Vec::new());
    Vec::from_iter(BTreeSet::from_iter(numbers.map(id)))
}

/// More series than the cache of matches keeps for a selector.
const UNCACHED: u32 = 72_000;

#[test]
fn a_large_listing_searches_partitions_as_it_is_read() {
    let head = head_with(UNCACHED - RELATED);
    let list = |request: &SelectRequest| remaining_ids(&mut head.select(request, Order::Id)?);
    let (_, work) = work::measure(|| head.select(&listing(usize::MAX), Order::Id).unwrap().next_batch().unwrap());
    assert!(work.visits < UNCACHED as usize / 15, "{work:?}");

    let all = sorted_ids(0..UNCACHED);
    assert_eq!(list(&listing(all.len())).unwrap(), all);
    assert!(matches!(list(&listing(all.len() - 1)), Err(SelectError::TooManySeries { .. })));

    // Garbage collection gives the series new numbers between two searches.
    let kept: Vec<Labels> = (4000..12_000).map(series).collect();
    apply(&head, 99, &batch_of(&kept.iter().map(|labels| (labels, 2 * HOUR.0, 1.0)).collect::<Vec<_>>()));
    let mut selection = head.select(&listing(usize::MAX), Order::Id).unwrap();
    assert_eq!(selection.series_count(), None);
    assert_eq!([0, 1].map(|_| head.collect_garbage(TimestampMs(HOUR.0))), [0, all.len() - kept.len()]);
    assert_eq!(remaining_ids(&mut selection).unwrap(), sorted_ids(4000..12_000));
}

#[test]
fn a_large_listing_of_a_shard_has_only_that_shard() {
    let head = head_with(2 * UNCACHED - RELATED);
    let shard = Shard { index: 1, count: 2 };
    let mut selection = head.select(&SelectRequest { shard, ..listing(usize::MAX) }, Order::Id).unwrap();
    assert_eq!(selection.series_count(), None);
    let mut expected = sorted_ids(0..2 * UNCACHED);
    expected.retain(|id| shard.contains(*id));
    assert_eq!(remaining_ids(&mut selection).unwrap(), expected);
}

#[test]
fn a_smaller_listing_is_searched_whole_and_cached() {
    let head = head_with(6000);
    let list = || work::measure(|| head.select(&listing(usize::MAX), Order::Id).unwrap().series_count());
    assert_eq!(list().0, Some(6064));
    assert_eq!(list().1.visits, 0);
}

#[test]
fn series_that_ended_before_the_range_are_neither_sorted_nor_listed() {
    let head = head_with(3000);
    let start = 2 * HOUR.0;
    let all = [0, 1, 2, 3].map(series);
    apply(&head, 2, &batch_of(&[(&all[0], start - 1, 1.0), (&all[1], start, 1.0), (&all[2], start + 1, 1.0)]));
    // Only a late sample of this series is in the range.
    apply(&head, 3, &batch_of(&[(&all[3], 2 * start, 1.0), (&all[3], start, 1.0)]));
    let range = TimeRange::new(TimestampMs(start), TimestampMs(start + 2));
    let (found, work) = work::measure(|| read(&head, vec![Matcher::equal("job", "kubelet")], range));
    assert_eq!(BTreeSet::from_iter(found.into_keys()), BTreeSet::from_iter(all[1..].iter().map(Labels::to_string)));
    assert_eq!(work.sorted_series, 3);
}

#[test]
fn partitions_share_what_a_pattern_matches() {
    let matchers = vec![Matcher::equal("__name__", "up"), matcher("container", MatchOp::Regex, "a[a-z]+")];
    let (found, work) = work::measure(|| read(&HEADS[0], matchers, ALL_TIME));
    assert_eq!((found.len(), work.pattern_runs), (21, 2));
}

#[test]
fn a_repeated_selector_checks_only_the_series_that_were_added() {
    let head = head_with(3000);
    let matchers = vec![Matcher::equal("namespace", "n0"), matcher("pod", MatchOp::Regex, "web-.+|db-900[0-9]")];
    let count_and_visits = || {
        let (found, work) = work::measure(|| read(&head, matchers.clone(), ALL_TIME));
        (found.len(), work.visits)
    };
    let (count, first_visits) = count_and_visits();
    assert!(count == 32 && first_visits > 1000);
    assert_eq!(count_and_visits(), (32, 0));

    let added: Vec<Labels> = (9008..9012).map(series).collect();
    apply(&head, 2, &batch_of(&added.iter().map(|labels| (labels, 2 * HOUR.0, 1.0)).collect::<Vec<_>>()));
    let (count, visits) = count_and_visits();
    assert!(count == 33 && visits <= 6, "{count}, {visits}");

    // The second round removes the old series, and gives the others new numbers.
    assert_eq!([0, 1].map(|_| head.collect_garbage(TimestampMs(HOUR.0))), [0, 3064]);
    assert_eq!(count_and_visits().0, 1);
}

const HOUR: DurationMs = DurationMs::hours(1);

#[test]
fn held_ranges_are_searched_again_only_when_a_range_begins() {
    let head = head_with(100);
    let visits = |position, t| {
        apply(&head, position, &batch_of(&[(&series(0), t, 1.0), (&series(1000 + position as u32), t, 1.0)]));
        work::measure(|| head.range_starts(TimestampMs::MIN, HOUR)).1.visits
    };
    assert_eq!([visits(2, 20), visits(3, 30), visits(4, 5)], [165, 0, 0]);
    assert!(visits(5, HOUR.0) > 0);
    head.drop_before(TimestampMs(HOUR.0));
    let (starts, work) = work::measure(|| head.range_starts(TimestampMs(HOUR.0), HOUR));
    assert_eq!((starts, work.visits), ([TimestampMs(HOUR.0)].into(), 0));
}

#[test]
fn chunk_references_are_counted_by_range_without_visiting_series_again() {
    let (head, _) = open(&SimDisk::new());
    let up = labels("up", 0);
    let count = || {
        let (bytes, work) = work::measure(|| head.chunk_reference_bytes(HOUR));
        (Vec::from_iter(bytes.into_iter().map(|(start, bytes)| (start.0 / HOUR.0, bytes))), work.visits)
    };
    apply(&head, 1, &batch_of(&[0, 1, 2].map(|half_hours| (&up, half_hours * HOUR.0 / 2, 1.0))));
    assert_eq!(count(), (vec![(0, 32)], 1));
    apply(&head, 2, &batch_of(&[(&up, 2 * HOUR.0, 1.0)]));
    // These late samples fill one chunk.
    apply(&head, 3, &batch_of(&Vec::from_iter((1..=64).map(|t| (&up, t, 1.0)))));
    assert_eq!(count(), (vec![(0, 48), (1, 16)], 0));
    head.drop_before(TimestampMs(HOUR.0));
    assert_eq!(count(), (vec![(1, 16)], 0));
    head.drop_before(TimestampMs(HOUR.0 + 1));
    assert_eq!(count(), (vec![], 1));
}

proptest! {
    /// Each step appends a sample, or collects garbage, or empties a series, and may then request the ranges.
    #[test]
    fn held_ranges_are_those_of_the_samples(
        steps in proptest::collection::vec((0u8..8, 0u32..3, -4i64..12, proptest::option::of(0usize..4)), 1..40),
    ) {
        let (head, _) = open(&SimDisk::new());
        let mut samples: Vec<(u32, i64)> = Vec::new();
        for (position, (kind, instance, half_hours, requested)) in (1..).zip(steps) {
            let t = half_hours * HOUR.0 / 2;
            match kind {
                0 => {
                    head.collect_garbage(TimestampMs(t));
                    samples.retain(|sample| sample.1 >= t);
                }
                1 => {
                    head.empty_series(&tenant(), &[Matcher::equal("instance", &instance.to_string())], ALL_TIME);
                    samples.retain(|sample| sample.0 != instance);
                }
                _ => {
                    apply(&head, position, &batch_of(&[(&labels("up", instance), t, 1.0)]));
                    samples.push((instance, t));
                }
            }
            if let Some(from) = requested.map(|requested| [i64::MIN, i64::MIN, i64::MIN, HOUR.0][requested]) {
                let times = samples.iter().map(|sample| sample.1).filter(|t| *t >= from);
                let expected: BTreeSet<_> = times.map(|t| TimestampMs(t - t.rem_euclid(HOUR.0))).collect();
                prop_assert_eq!(head.range_starts(TimestampMs(from), HOUR), expected);
            }
        }
    }
}

#[test]
fn only_the_first_series_have_labels_that_nobody_wants() {
    let names = vec!["absent".to_owned(), "container".to_owned(), "pod".to_owned()];
    let select = |labels| {
        let request = SelectRequest { labels, ..request(Matcher::equal("namespace", "n1"), ALL_TIME) };
        let mut selection = HEADS[0].select(&request, Order::Id).unwrap();
        let series = std::iter::from_fn(|| selection.next_batch().unwrap()).flatten();
        series.map(|series| series.labels).collect::<Vec<_>>()
    };
    let mut expected = select(WantedLabels::All);
    expected[100..].iter_mut().for_each(|labels| *labels = labels.only(&names));
    assert_eq!(select(WantedLabels::Named { names, whole: 100 }), expected);
}
