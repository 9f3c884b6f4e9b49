//! At one cut, all replicas show the same scrapes, whether these were pushed to them or pulled.

use std::collections::BTreeMap;

use harness::Random;
use model::TimestampMs;
use replication::replica::PushReply;
use role_api::Member;
use storage::{SelectRequest, WriteCut};

use super::test_group::*;

const TARGETS: u32 = 3;
const SERIES_PER_TARGET: u32 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn each_quorum_shows_a_scrape_whole_from_its_time_and_not_before() {
    for seed in harness::seeds(5) {
        let mut random = Random::new(seed);
        let mut group = TestGroup::new();
        let mut visible = BTreeMap::new();
        for round in 0..10 {
            let at = NOW + 2000 * round;
            let mut hidden = Vec::new();
            for target in 0..TARGETS {
                let series = target * SERIES_PER_TARGET..(target + 1) * SERIES_PER_TARGET;
                let scrape = Vec::from_iter(series.map(|n| (n, at, 1.0)));
                let visible_from = at + random.between(1, 1000);
                let batch = group.batch(true, &scrape).with_visible_from(Some(TimestampMs(visible_from)));
                let replies = group.push(&two_of_three(&mut random), &batch).await;
                assert!(replies.iter().all(|reply| matches!(reply, PushReply::Ok(_))), "{replies:?}");
                hidden.push((visible_from, scrape));
                if random.one_in(2) {
                    group.pull_once(random.index(3)).await;
                }
            }
            hidden.sort_by_key(|(visible_from, _)| *visible_from);
            for scrapes in hidden.chunk_by(|a, b| a.0 == b.0) {
                let visible_from = scrapes[0].0;
                assert_eq!(read(&group, &mut random, visible_from - 1).await, visible, "seed {seed}, round {round}");
                let shown = scrapes.iter().flat_map(|(_, scrape)| scrape);
                visible.extend(shown.map(|(n, at, value)| ((n.to_string(), *at), f64::to_bits(*value))));
                assert_eq!(read(&group, &mut random, visible_from).await, visible, "seed {seed}, round {round}");
            }
        }
    }
}

/// The samples of two replicas at a cut.
async fn read(group: &TestGroup, random: &mut Random, cut_ms: i64) -> BTreeMap<(String, i64), u64> {
    let mut found = BTreeMap::new();
    for n in two_of_three(random) {
        let request = SelectRequest { cut: Some(WriteCut::Time(TimestampMs(cut_ms))), ..everything() };
        found.extend(samples(group.node(n).select(group.entry.clone(), request).await.unwrap()).await);
    }
    found
}
