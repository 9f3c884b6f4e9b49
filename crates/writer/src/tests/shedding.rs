//! Requests for a group that the map shows without a quorum.

use std::time::Duration;

use futures::StreamExt;
use model::TenantId;
use tokio::time::sleep;

use super::support::{Fixture, Mode, NOW, Samples};
use crate::{Limits, Urgency};

async fn is_stored(fixture: &Fixture, tenant: &str) -> bool {
    let samples = Samples((0..200).map(|n| (n, NOW.0)).collect());
    let tenant = TenantId::new(tenant).unwrap();
    fixture.writer.write_from(Some(&"sender"), Urgency::Urgent, &tenant, &samples, NOW).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn few_requests_wait_for_a_group_that_is_down_and_other_homes_go_on() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    fixture.plane.set_home(&TenantId::new("a").unwrap(), &[1]);
    fixture.publish();
    (0..2).for_each(|n| fixture.nodes.set(n, Mode::Stopped));
    (0..2).for_each(|n| fixture.plane.mark_down(n));
    let writes = futures::stream::iter(0..20).map(|_| is_stored(&fixture, "spread"));
    let check = async {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.writer.stats().open_requests, 20);
        fixture.publish();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.writer.stats().open_requests, 8);
        assert!(is_stored(&fixture, "a").await);
    };
    let (stored, ()) = tokio::join!(writes.buffer_unordered(20).collect::<Vec<_>>(), check);
    assert_eq!(stored, [false; 20]);
}

#[tokio::test(start_paused = true)]
async fn a_group_that_only_seems_down_gets_writes() {
    let mut fixture = Fixture::new(2, 3, Limits::default());
    fixture.plane.set_home(&TenantId::new("a").unwrap(), &[0]);
    (0..2).for_each(|n| fixture.plane.mark_down(n));
    fixture.publish();
    for _ in 0..20 {
        assert!(is_stored(&fixture, "a").await);
    }
}
