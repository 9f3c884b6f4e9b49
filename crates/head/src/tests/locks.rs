//! Long work holds no lock that a write needs, and stays right when a write comes in between.

use model::MatchOp;

use super::*;
use crate::removal::Rebuild;
use crate::select::LOCKED_SERIES_MAX;
use crate::work;

fn write(head: &Head, instances: std::ops::Range<u32>, t: i64) {
    let series = Vec::from_iter(instances.map(|n| labels("up", n)));
    for part in series.chunks(5000) {
        apply(head, head.applied() + 1, &scrape(&tenant(), part, t));
    }
}

/// 100 series with a sample at 1, and the others with one at 2.
fn head_with(series: u32) -> Arc<Head> {
    let (head, _) = open(&SimDisk::new());
    write(&head, 0..100, 1);
    write(&head, 100..series, 2);
    head
}

fn request(matchers: Vec<Matcher>, range: TimeRange) -> SelectRequest {
    SelectRequest {
        tenant: tenant(),
        range,
        matchers,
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

fn instances(head: &Head, limit: Option<usize>) -> Vec<String> {
    head.label_values("instance", &LabelQuery { tenant: tenant(), range: ALL_TIME, matcher_sets: Vec::new(), limit })
        .unwrap()
}

#[test]
fn labels_are_searched_counted_and_rebuilt_without_a_lock() {
    let head = head_with(2000);
    let pattern = vec![Matcher::new("instance", MatchOp::Regex, ".*7").unwrap()];
    let check = |what: &str, expected: usize, walk: &dyn Fn() -> usize| {
        let (count, work) = work::measure(walk);
        assert!(count == expected && work.visits >= 1800 && work.locked_visits == 0, "{what}: {count}, {work:?}");
    };
    check("status", 2, &|| head.label_values_counted(&tenant()).len());
    check("values", 2000, &|| instances(&head, None).len());
    check("search", 200, &|| read(&head, pattern.clone(), ALL_TIME).len());
    check("deletion", 200, &|| head.empty_series(&tenant(), &pattern, ALL_TIME));
    check("removal", 200, &|| head.remove_marked(|_, _, _| {}));
}

#[test]
fn a_limit_keeps_the_first_values_and_reads_few_series() {
    let head = head_with(2000);
    let all = instances(&head, None);
    for limit in [1, 7, 1000, 2001] {
        assert_eq!(instances(&head, Some(limit)), all[..limit.min(2000)]);
    }
    let (_, work) = work::measure(|| instances(&head, Some(7)));
    assert!(work.locks < 200, "{work:?}");
}

#[test]
fn a_repeated_selector_locks_only_the_partitions_with_its_series_or_with_new_ones() {
    let head = head_with(200);
    let request = request(vec![Matcher::equal("instance", "7")], ALL_TIME);
    let select = || (head.knows_few(&request, 1), head.select(&request, Order::Id).unwrap().series_count());
    assert_eq!(select(), (false, Some(1)));
    for locks in [1, 2] {
        let (found, work) = work::measure(select);
        assert_eq!((found, work.locks), ((true, Some(1)), locks));
        write(&head, 200..201, 2);
    }
}

#[test]
fn only_the_series_of_the_range_are_sorted_for_a_block() {
    let request = request(Vec::new(), TimeRange::new(TimestampMs(0), TimestampMs(2)));
    assert_eq!(head_with(2000).select(&request, Order::Labels).unwrap().series_count(), Some(100));
}

#[test]
fn series_that_arrive_or_return_during_a_removal_are_kept() {
    let head = head_with(200);
    let mut builder = BatchBuilder::new();
    let id = SeriesId::compute(&tenant(), &labels("up", 99), &mut Vec::new());
    builder.push(id.partition(16), id, 3, 1.0);
    let mut bytes = Vec::new();
    builder.finish(HEADER, &tenant(), &mut bytes);
    let without_definition = Batch::parse(bytes.into()).unwrap();
    let refs = head.check(&without_definition).unwrap();

    head.drop_before(TimestampMs(2));
    let held = head.tenant(&tenant()).unwrap();
    let rebuilds = Vec::from_iter(held.walk().filter_map(Rebuild::prepare));
    let outdated = held.walk().find_map(Rebuild::prepare).unwrap();
    head.apply(3, &without_definition, &refs).unwrap();
    write(&head, 0..30, 3);
    write(&head, 150..300, 3);
    let expected = read(&head, up(), ALL_TIME);
    let mut removed = Vec::new();
    for rebuild in rebuilds {
        rebuild.commit(&head, &held, |_, labels| removed.push(labels.to_labels())).unwrap();
    }
    assert_eq!(outdated.commit(&head, &held, |_, _| {}), None);
    removed.sort();
    assert_eq!(removed, Vec::from_iter((30..99).map(|n| labels("up", n))));
    assert_eq!((expected.len(), head.size().series), (231, 231));
    assert_eq!(read(&head, up(), ALL_TIME), expected);
    formats::check_indexes(&head);
}

#[test]
fn batches_pass_a_large_selection_and_are_invisible_to_it() {
    let head = head_with(LOCKED_SERIES_MAX as u32 + 1);
    let expected = read(&head, up(), ALL_TIME);
    let is_elsewhere = |labels: &Labels| SeriesId::compute(&tenant(), labels, &mut Vec::new()).partition(16).0 != 8;
    let others = Vec::from_iter((0..200).map(|n| labels("up", n)).filter(is_elsewhere));
    let held = head.tenant(&tenant()).unwrap();
    std::thread::scope(|scope| {
        // The selection stops half way.
        let obstacle = held.lock(8);
        let reader = scope.spawn(|| read(&head, up(), ALL_TIME));
        let began = std::time::Instant::now();
        while !head.isolation.has_reader() {
            assert!(began.elapsed().as_secs() < 60);
            std::thread::yield_now();
        }
        for t in [3, 4] {
            apply(&head, head.applied() + 1, &scrape(&tenant(), &others, t));
        }
        drop(obstacle);
        assert!(reader.join().unwrap() == expected);
    });
    assert!(read(&head, up(), ALL_TIME) != expected);
}
