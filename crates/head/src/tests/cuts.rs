use storage::WriteCut;

use super::*;
use crate::series::CHUNK_SAMPLES_MAX;

/// The newest timestamp of each series.
fn newest_at(head: &Arc<Head>, cut: Option<WriteCut>, samples: WantedSamples) -> Vec<i64> {
    let request = SelectRequest {
        tenant: tenant(),
        range: ALL_TIME,
        matchers: up(),
        shard: Shard::ALL,
        samples,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut,
    };
    let mut selection = head.select(&request, Order::Labels).unwrap();
    let times = |chunk: &storage::Chunk| {
        let mut decoder = XorDecoder::new(&chunk.data).unwrap();
        std::iter::from_fn(|| decoder.next().unwrap()).map(|(t, _)| t).max()
    };
    let all = std::iter::from_fn(|| selection.next_batch().unwrap()).flatten();
    all.map(|series| series.chunks.iter().filter_map(times).max().unwrap()).collect()
}

#[test]
fn a_cut_hides_the_next_scrape_whole_also_if_it_starts_a_chunk_or_a_series() {
    let (head, _) = open(&SimDisk::new());
    let series = [labels("up", 1), labels("up", 2)];
    apply(&head, 1, &scrape(&tenant(), &series[..1], 1));
    apply(&head, 2, &scrape(&tenant(), &series, 2));
    assert_eq!(newest_at(&head, Some(WriteCut::Position(1)), WantedSamples::All), [1]);
    for position in 3..u64::from(CHUNK_SAMPLES_MAX) + 5 {
        let at = position as i64;
        apply(&head, position, &scrape(&tenant(), &series, at));
        for samples in [WantedSamples::All, WantedSamples::Newest] {
            assert_eq!(newest_at(&head, Some(WriteCut::Position(position - 1)), samples), [at - 1; 2]);
            assert_eq!(newest_at(&head, Some(WriteCut::Position(position)), samples), [at; 2]);
            assert_eq!(newest_at(&head, None, samples), [at; 2]);
        }
    }
}

#[test]
fn a_repeated_or_late_sample_hides_no_sample_from_before_the_cut() {
    let (head, _) = open(&SimDisk::new());
    for (position, at) in [(1, 10), (2, 10), (3, 5)] {
        apply(&head, position, &scrape(&tenant(), &[labels("up", 1)], at));
        assert_eq!(newest_at(&head, Some(WriteCut::Position(1)), WantedSamples::All), [10]);
    }
}

#[test]
fn a_time_hides_only_the_batches_that_are_visible_later_in_whatever_order_they_came() {
    let (head, _) = open(&SimDisk::new());
    let all = [1, 2, 3, 4].map(|instance| labels("up", instance));
    apply(&head, 1, &scrape(&tenant(), &all, 1));
    for ((position, series), visible_from) in (2..).zip(all).zip([Some(30), None, Some(10), Some(20)]) {
        apply(&head, position, &scrape(&tenant(), &[series], 2).with_visible_from(visible_from.map(TimestampMs)));
    }
    for (time, expected, first_hidden) in
        [(9, [1, 2, 1, 1], Some(2)), (10, [1, 2, 2, 1], Some(2)), (29, [1, 2, 2, 2], Some(2)), (30, [2; 4], None)]
    {
        let time = TimestampMs(time);
        assert_eq!(newest_at(&head, Some(WriteCut::Time(time)), WantedSamples::All), expected, "{time:?}");
        assert_eq!(head.first_hidden(time), first_hidden);
    }
}

#[test]
fn a_second_value_for_a_hidden_sample_is_hidden_too() {
    let (head, _) = open(&SimDisk::new());
    for (position, at, value) in [(1, 10, 1.0), (2, 20, 1.0), (3, 20, 2.0)] {
        apply(&head, position, &batch_of(&[(&labels("up", 1), at, value)]));
    }
    for samples in [WantedSamples::All, WantedSamples::Newest] {
        assert_eq!(newest_at(&head, Some(WriteCut::Position(1)), samples), [10]);
        assert_eq!(newest_at(&head, Some(WriteCut::Position(2)), samples), [20]);
    }
}
