//! The fuzz target.

use limits::{Budget, MemoryPurpose};
use model::{TenantId, TimestampMs};

use crate::{PeerCursor, StoredMetric, UsageQuery, UsageTable};

/// Takes the bytes for a request and for a response, which has the format of the file. What they leave in a table can
/// be sent on and reported.
pub fn fuzz_exchange(bytes: &[u8]) {
    let now = TimestampMs(1_000_000);
    let table = UsageTable::new(Budget::new(MemoryPurpose::Usage, 4 << 10), now);
    drop(table.respond(bytes));
    drop(PeerCursor::default().on_response(&table, bytes));
    UsageTable::default()
        .respond(&PeerCursor::default().request(&table))
        .expect("a node reads what another one writes");
    let uses = table.uses(&TenantId::anonymous(), UsageQuery::default(), now);
    if let Some(report) = uses.resolve(vec![("x".to_owned(), 1)], &|_| false, &|| false) {
        for mut metric in report.metrics {
            uses.advise(&mut metric, &StoredMetric::default());
        }
    }
}
