//! Requests that wait for each other in a cluster of several groups.

use std::time::Duration;

use cluster::GroupId;
use futures::{FutureExt, StreamExt};
use model::{TenantId, TimeRange};
use role_api::{Barrier, ReadScope, ReadScopeKind};
use tokio::time::{Instant, sleep, timeout};

use super::support::{Fixture, Mode, NOW, Samples};
use crate::Limits;
use crate::Urgency::{self, CanWait, Urgent};

/// The time of arrival in ms, the tenant, the number of series, and the urgency.
type Request = (u64, &'static str, u32, Urgency);

/// Returns the time of the acknowledgement in ms.
async fn write(fixture: &Fixture, (arrival_ms, tenant, series, urgency): Request) -> u128 {
    let began = Instant::now();
    sleep(Duration::from_millis(arrival_ms)).await;
    let samples = Samples((0..series).map(|n| (n, NOW.0 + arrival_ms as i64)).collect());
    let outcome = fixture.writer.write_from(None, urgency, &TenantId::new(tenant).unwrap(), &samples, NOW).await;
    assert_eq!(outcome.unwrap().stored_samples, u64::from(series));
    began.elapsed().as_millis()
}

async fn check(groups: u32, requests: &[Request], acknowledged_ms: &[u128], records: usize) {
    let fixture = Fixture::new(groups, 3, Limits::default());
    fixture.nodes.set(2, Mode::Stopped);
    let writes = futures::stream::iter(requests).map(|request| write(&fixture, *request));
    assert_eq!(writes.buffered(9).collect::<Vec<_>>().await, acknowledged_ms, "{requests:?}");
    assert_eq!(fixture.nodes.node(0).lock().unwrap().log.len(), records, "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_wait_20_ms_for_each_further_group_and_those_of_a_tenant_become_one_record() {
    let requests = [(0, "a", 200, CanWait), (10, "b", 200, CanWait), (30, "a", 200, CanWait)];
    check(1, &requests, &[0, 10, 30], 3).await;
    check(2, &requests, &[20, 20, 50], 3).await;
    check(4, &requests, &[60, 60, 60], 2).await;
    check(16, &requests, &[200, 200, 200], 2).await;
}

#[tokio::test(start_paused = true)]
async fn an_urgent_request_and_enough_samples_end_the_wait() {
    check(16, &[(0, "a", 200, CanWait), (10, "a", 200, Urgent), (11, "a", 200, Urgent)], &[10, 10, 11], 3).await;
    check(4, &[(0, "a", 2500, CanWait), (10, "b", 2500, CanWait)], &[10, 10], 2).await;
}

#[tokio::test(start_paused = true)]
async fn no_request_waits_during_a_shortage() {
    let fixture = Fixture::new(16, 3, Limits::default());
    let shortage = async {
        sleep(Duration::from_millis(10)).await;
        let _shortage = fixture.writer.shortage();
        sleep(Duration::from_millis(20)).await;
    };
    let at = |arrival_ms| write(&fixture, (arrival_ms, "a", 200, CanWait));
    assert_eq!(tokio::join!(at(0), at(20), at(300), shortage), (10, 20, 500, ()));
}

#[tokio::test(start_paused = true)]
async fn a_held_request_that_is_cancelled_leaves_nothing() {
    let fixture = Fixture::new(16, 3, Limits::default());
    timeout(Duration::from_millis(10), write(&fixture, (0, "a", 200, CanWait))).await.unwrap_err();
    assert_eq!(fixture.writer.stats().in_flight_bytes, 0);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.nodes.node(0).lock().unwrap().calls, 0);
}

#[tokio::test(start_paused = true)]
async fn a_barrier_outlives_a_write_only_if_its_replica_has_acknowledged_it() {
    let fixture = Fixture::new(2, 3, Limits::default());
    // The first member of group 0, and the last of group 1.
    [0, 5].into_iter().for_each(|node| fixture.nodes.set(node, Mode::Slow(Duration::from_secs(1))));
    let rules = async {
        let scope = ReadScope::current().unwrap();
        for group in [GroupId(0), GroupId(1)] {
            let entry = fixture.plane.entry(group);
            let replica = entry.newest().members[0].replica.clone();
            let vouched = std::future::ready(None).boxed().shared();
            let barrier =
                Barrier { replica, entry, range: TimeRange::new(NOW, NOW), requested_at: Instant::now(), vouched };
            scope.barriers.lock().by_group.insert(group, barrier);
        }
        write(&fixture, (0, "a", 200, Urgent)).await;
        ReadScope::include_write();
        assert!(scope.barriers.lock().by_group.keys().eq(&[GroupId(1)]));
        ReadScope::include_write();
        assert!(scope.barriers.lock().by_group.is_empty(), "no writer has reported this write");
    };
    ReadScope::run(ReadScopeKind::OfRuleGroup, rules).await;
}

#[tokio::test(start_paused = true)]
async fn a_home_of_one_group_waits_for_no_request_and_no_other_group() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    fixture.plane.set_home(&TenantId::new("a").unwrap(), &[1]);
    fixture.publish();
    (0..3).for_each(|n| fixture.nodes.set(n, Mode::Stopped));
    assert_eq!(write(&fixture, (10, "a", 200, CanWait)).await, 10);
}
