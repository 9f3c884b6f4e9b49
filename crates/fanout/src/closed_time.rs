//! Finds the time that a group without a quorum is known to have in blocks, so that results for it need no warning.
//!
//! A group closes its ranges oldest first. So a block proves that the blocks of all earlier ranges were in the bucket when it
//! was cut, and a listing that began later has them.

use model::{DurationMs, TimeRange, TimestampMs};
use replication::range::end_of;
use replication::reader::GroupReader;
use role_api::{IndexEntry, TenantBlockIndex};
use ulid::Ulid;

use crate::cluster::FanoutState;
use crate::request::FanoutRequest;
use crate::stores::StoreClients;

/// Allowance for clock skew. A block's name has the time of its cut, by the clock of an ingester.
const CLOCK_SKEW_MAX: DurationMs = DurationMs::mins(1);

/// Raises the watermarks of `readers`, whose groups have no quorum. `index` is the listing that the query reads.
pub(crate) async fn skip_closed_time<Q: FanoutRequest>(
    shared: &FanoutState,
    clients: &StoreClients,
    request: &Q,
    index: &TenantBlockIndex,
    readers: Vec<&mut GroupReader>,
) {
    if readers.is_empty() || !shared.is_recent(index) {
        return;
    }
    let age = DurationMs(i64::try_from(index.age.as_millis()).expect("a recent listing"));
    // The listing was fetched while the query waited for the replicas.
    let wait_max = DurationMs(i64::try_from(shared.timing.give_up_after.as_millis()).expect("a short timeout"));
    let cut_before = (shared.clock)() - age - wait_max - CLOCK_SKEW_MAX;
    // The blocks of the query's own time may be merged, and a merged block names no group.
    let later =
        clients.fresh_index(shared, request.tenant(), TimeRange::new(request.range().maxt, TimestampMs::MAX)).await;
    let later = later.unwrap_or_default();
    for reader in readers {
        let group = reader.entry().id();
        let closed_start = |entry: &IndexEntry| {
            let cut_at = TimestampMs(Ulid(entry.block).timestamp_ms().cast_signed());
            entry.origin.filter(|(of, _)| *of == group && cut_at < cut_before).map(|(_, start)| start)
        };
        // The upload of a later block may have ended after the query's listing.
        let ends = index.entries.iter().filter_map(closed_start).map(end_of);
        if let Some(before) = ends.chain(later.entries.iter().filter_map(closed_start)).max() {
            reader.raise_watermark(before);
        }
    }
}
