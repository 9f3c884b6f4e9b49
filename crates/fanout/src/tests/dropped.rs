//! Replicas that still hold a range that they have dropped.

use storage::{SkeletonUse, StepWindows};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_query_that_takes_skeletons_reads_a_dropped_range_from_blocks_alone() {
    for (skeletons, reads_replicas) in [(SkeletonUse::Summary, false), (SkeletonUse::Never, true)] {
        let fake = plain(|fake_cluster| {
            fake_cluster.close(GroupId(0));
            fake_cluster.groups.get_mut(&GroupId(0)).unwrap().members.values_mut().for_each(|one| one.dropped = 1);
            fake_cluster.returns_dropped = true;
            // So samples of the range can come only from replicas.
            fake_cluster.blocks.values_mut().for_each(|block| block.held.clear());
        });
        let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
        let samples = WantedSamples::Windows(StepWindows::new(NOW, 1, 1, NOW - BASE, skeletons).unwrap());
        let (found, missing) = read(&cluster, SelectRequest { samples, ..request(span(BASE, NOW)) }).await.unwrap();
        assert_eq!(missing, Vec::<String>::new());
        let is_read = |time: i64| time >= start_of(1).0 || reads_replicas;
        let acked = fake.fake_cluster.lock().groups[&GroupId(0)].acked.clone();
        assert!(acked.values().flatten().any(|time| *time < start_of(1).0));
        for (id, times) in acked {
            let expected = BTreeSet::from_iter(times.into_iter().filter(|time| is_read(*time)));
            assert!(found[&id].is_superset(&expected) && found[&id].iter().all(|time| is_read(*time)), "{id}");
        }
    }
}
