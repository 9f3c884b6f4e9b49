//! Staleness markers and start zeros are right only in order: before a later sample, a marker cuts a hole and a zero is a
//! counter reset. So the writer asks the replicas which of them are late, and leaves those out.
//!
//! It asks before the write, so all replicas get the same batch. If a later sample arrives in between, the result is that
//! of a marker which came just before it.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use cluster::{ClusterMap, Group};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::{SeriesId, TenantId, TimestampMs};
use role_api::Members;
use tokio::time::{Instant, timeout_at};

use crate::routing::Routing;

/// After this time the write goes on, with the responses so far.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps a call far below the limit of a message.
const CALL_SAMPLES_MAX: usize = 50_000;

pub(crate) type SampleTime = (SeriesId, TimestampMs);
pub(crate) type LateSamples = HashSet<SampleTime>;

/// Those of `samples` whose series has a later sample.
pub(crate) async fn find(
    map: &ClusterMap,
    members: &dyn Members,
    routing: &Routing,
    tenant: &TenantId,
    samples: &[SampleTime],
) -> LateSamples {
    let mut by_group = BTreeMap::<_, Vec<SampleTime>>::new();
    for (id, at) in samples {
        let partition = id.partition(routing.partition_count);
        // The series may have moved since.
        let [then, newest] = [at.0, i64::MAX].map(|time| routing.slot(partition, time));
        for slot in std::iter::once(then).chain((newest != then).then_some(newest)) {
            by_group.entry(routing.groups()[slot]).or_default().push((*id, *at));
        }
    }
    let of_groups = by_group.iter().filter_map(|(group, samples)| Some((map.group(*group)?, samples)));
    let parts = of_groups.flat_map(|(group, samples)| samples.chunks(CALL_SAMPLES_MAX).map(move |part| (group, part)));
    let calls = FuturesUnordered::from_iter(parts.map(|(group, part)| find_in(group, members, tenant, part)));
    calls.concat().await.into_iter().collect()
}

/// Waits for a majority, of which one replica has each acknowledged sample, while a majority can still respond.
async fn find_in(group: &Group, members: &dyn Members, tenant: &TenantId, samples: &[SampleTime]) -> Vec<SampleTime> {
    let all = &group.newest().members;
    let reachable =
        all.iter().filter(|one| !members.is_dead(&one.replica)).filter_map(|one| members.member(&one.replica));
    let mut calls =
        FuturesUnordered::from_iter(reachable.map(|one| one.has_later_samples(tenant.clone(), samples.to_vec())));
    let deadline = Instant::now() + TIMEOUT;
    let mut late = Vec::new();
    let mut responses = 0;
    // Cancel-safe because the calls change nothing.
    while responses <= all.len() / 2
        && responses + calls.len() > all.len() / 2
        && let Ok(Some(response)) = timeout_at(deadline, calls.next()).await
    {
        let Ok(has_later) = response else { continue };
        late.extend(samples.iter().zip(has_later).filter(|(_, is_late)| *is_late).map(|(sample, _)| *sample));
        responses += 1;
    }
    late
}
