//! What the revision of a cluster notices.

use storage::{Revision, RevisionRequest};

use super::*;

const GROUP: GroupId = GroupId(0);

fn everything() -> TimeRange {
    span(BASE, NOW)
}

async fn revision(cluster: &Cluster, since: Option<&Revision>) -> Option<Revision> {
    let since = since.map(|earlier| earlier.marks.clone()).unwrap_or_default();
    let request = RevisionRequest { tenant: TenantId::anonymous(), range: everything(), selectors: Vec::new(), since };
    cluster.revision(&request).await
}

/// Compares a new revision with `earlier`, which it replaces.
async fn unchanged_before(cluster: &Cluster, earlier: &mut Revision) -> i64 {
    tokio::time::sleep(storage::BLOCK_LIST_SHARED_FOR).await;
    let later = revision(cluster, Some(earlier)).await.unwrap();
    let before = later.unchanged_before(earlier, everything());
    *earlier = later;
    before.0
}

fn apply(fake: &Fake, members: &[usize], at: i64) {
    let group = &mut *fake.fake_cluster.lock();
    for number in members {
        group.groups.get_mut(&GROUP).unwrap().members.get_mut(&replica(0, *number)).unwrap().applied.push(at);
    }
}

fn start() -> (Fake, Cluster, watch::Sender<Arc<ClusterMap>>) {
    let fake = fake(FakeCluster::new(1, 1, 1));
    let map = fake.fake_cluster.lock().map();
    let (cluster, _, sender) = cluster(&fake, map);
    (fake, cluster, sender)
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_one_replica_had_before_the_marks_is_noticed_when_the_others_get_it() {
    for first in 0..3 {
        let (fake, cluster, _map) = start();
        apply(&fake, &[first], NOW - HOUR);
        let mut known = revision(&cluster, None).await.unwrap();
        for _ in 0..3 {
            assert_eq!(unchanged_before(&cluster, &mut known).await, NOW, "the same replicas are asked");
        }
        apply(&fake, &[(first + 1) % 3, (first + 2) % 3], NOW - HOUR);
        assert_eq!(unchanged_before(&cluster, &mut known).await, NOW - HOUR);
        assert_eq!(unchanged_before(&cluster, &mut known).await, NOW);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_merging_and_a_new_member_count_from_the_start_of_their_samples() {
    let (fake, cluster, map) = start();
    fake.fake_cluster.lock().write(5, 50);
    let mut known = revision(&cluster, None).await.unwrap();
    fake.fake_cluster.lock().close(GROUP);
    assert_eq!(unchanged_before(&cluster, &mut known).await, BASE);
    fake.fake_cluster.lock().close(GROUP);
    assert_eq!(unchanged_before(&cluster, &mut known).await, start_of(1).0);
    fake.fake_cluster.lock().groups.get_mut(&GROUP).unwrap().members.values_mut().for_each(|m| m.dropped = 2);
    assert_eq!(unchanged_before(&cluster, &mut known).await, BASE);
    assert_eq!(unchanged_before(&cluster, &mut known).await, NOW);
    fake.fake_cluster.lock().compact(1, 2);
    assert_eq!(unchanged_before(&cluster, &mut known).await, BASE);
    fake.fake_cluster.lock().replace_last(GROUP);
    map.send_replace(fake.fake_cluster.lock().map());
    assert_eq!(unchanged_before(&cluster, &mut known).await, start_of(2).0);
}

#[tokio::test(start_paused = true)]
async fn an_import_that_a_recent_read_did_not_know_yet_counts_as_a_change() {
    let (fake, cluster, _map) = start();
    let read = async || cluster.select(request(span(NOW - HOUR, NOW))).count().await;
    read().await;
    let held = [(1, [NOW - 1].into())].into();
    let range = span(NOW - HOUR, NOW);
    fake.fake_cluster.lock().add_block(BlockState { held, origin: None, range, sources: vec![], corrupt: false });
    let mut known = revision(&cluster, None).await.unwrap();
    assert_eq!(read().await, 0, "recent reads learn of imports only every few seconds");
    assert_eq!(unchanged_before(&cluster, &mut known).await, NOW - HOUR);
}

#[tokio::test(start_paused = true)]
async fn there_is_no_revision_with_missing_data_or_released_ingesters() {
    let changes: [fn(&mut FakeCluster); 4] = [
        |fake| fake.record_hole(GROUP, span(BASE, BASE + 1)),
        |fake| fake.stores.values_mut().for_each(|store| store.fault = Fault::Fails),
        |fake| fake.groups.get_mut(&GROUP).unwrap().members.values_mut().skip(1).for_each(|m| m.fault = Fault::Fails),
        |fake| fake.groups.get_mut(&GROUP).unwrap().members.values_mut().for_each(|m| m.is_released = true),
    ];
    for change in changes {
        let (fake, cluster, map) = start();
        change(&mut fake.fake_cluster.lock());
        map.send_replace(fake.fake_cluster.lock().map());
        let began = tokio::time::Instant::now();
        assert_eq!(revision(&cluster, None).await, None);
        assert!(began.elapsed() < Duration::from_millis(100), "the query does not wait");
    }
}

#[tokio::test(start_paused = true)]
async fn validation_does_not_wait_long_for_a_silent_group() {
    let (fake, cluster, _map) = start();
    let silence = |member: &mut fake_cluster::MemberState| member.fault = Fault::NeverResponds;
    fake.fake_cluster.lock().groups.get_mut(&GROUP).unwrap().members.values_mut().for_each(silence);
    let began = tokio::time::Instant::now();
    assert_eq!((revision(&cluster, None).await, began.elapsed().as_secs()), (None, 2));
    assert_eq!(fake.live.load(Ordering::SeqCst), 0);
}
