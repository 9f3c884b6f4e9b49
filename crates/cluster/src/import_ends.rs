//! The end time of each tenant's imported blocks. No ingester has their samples.
//!
//! Recent queries do not depend on stores, unless an imported block reaches into their time. Only stores see such a
//! block, so they record its end here, and heartbeats and the streams of the map spread it to all nodes. Queries then
//! know that they lack data even if no store is left. Ends only grow, so copies merge in any order, and a new leader gets
//! them from the other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use model::{TenantId, TimestampMs};
use xxhash_rust::xxh3::xxh3_64;

/// Bounds the size of a heartbeat. Beyond it, the earliest end moves to [`ALL_TENANTS`]. A query can then fail that lacks
/// nothing, but not the reverse.
const ENDS_MAX: usize = 256;
/// The key of the end that applies to every tenant.
const ALL_TENANTS: u32 = 0;

/// A node's copy: milliseconds by a hash of the tenant. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ImportEnds(Arc<Mutex<BTreeMap<u32, i64>>>);

impl ImportEnds {
    pub fn record(&self, tenant: &str, end: TimestampMs) {
        self.merge([(key(tenant), end.0)]);
    }

    pub fn of(&self, tenant: &TenantId) -> Option<TimestampMs> {
        let ends = self.ends();
        ends.get(&key(tenant.as_str())).max(ends.get(&ALL_TENANTS)).copied().map(TimestampMs)
    }

    pub fn to_message<M: FromIterator<(u32, i64)>>(&self) -> M {
        self.ends().iter().map(|(key, end)| (*key, *end)).collect()
    }

    /// Adds the copy of another node.
    pub fn merge(&self, message: impl IntoIterator<Item = (u32, i64)>) {
        let mut ends = self.ends();
        for (key, end) in message {
            if Some(&end) <= ends.get(&key).max(ends.get(&ALL_TENANTS)) {
                continue;
            }
            ends.insert(key, end);
            if ends.len() > ENDS_MAX {
                let earliest = ends.range(ALL_TENANTS + 1..).map(|(_, end)| *end).min().expect("it has many ends");
                let of_all = ends.get(&ALL_TENANTS).map_or(earliest, |end| earliest.max(*end));
                ends.retain(|_, end| *end > of_all);
                ends.insert(ALL_TENANTS, of_all);
            }
        }
    }

    fn ends(&self) -> MutexGuard<'_, BTreeMap<u32, i64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(tenant: &str) -> u32 {
    xxh3_64(tenant.as_bytes()) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(ends: &ImportEnds, tenant: &str) -> Option<i64> {
        ends.of(&TenantId::new(tenant).unwrap()).map(|end| end.0)
    }

    #[test]
    fn merged_copies_have_the_latest_end_of_each_tenant() {
        let [one, other] = <[ImportEnds; 2]>::default();
        one.record("a", TimestampMs(20));
        other.record("a", TimestampMs(10));
        other.record("b", TimestampMs(30));
        one.merge(other.to_message::<Vec<_>>());
        assert_eq!(["a", "b", "c"].map(|tenant| end(&one, tenant)), [Some(20), Some(30), None]);
    }

    #[test]
    fn with_too_many_tenants_no_end_gets_earlier_and_the_latest_stay_exact() {
        let [one, other] = <[ImportEnds; 2]>::default();
        for n in 0..1000 {
            one.record(&format!("t{n}"), TimestampMs(n * 7 % 1000));
        }
        let message = one.to_message::<Vec<_>>();
        assert!(message.len() <= ENDS_MAX + 1);
        other.merge(message);
        for n in 0..1000 {
            let found = end(&other, &format!("t{n}")).unwrap();
            assert!((n * 7 % 1000..=(n * 7 % 1000).max(750)).contains(&found), "t{n}: {found}");
        }
    }
}
