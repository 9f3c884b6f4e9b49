//! Which lists of `retention_by_series` are in force. This module does no I/O: [`crate::series_expiry`] keeps the lists
//! in the bucket.
//!
//! A list is in force from the moment it is seen until a day after it was replaced, and a series is kept as long as any
//! list requires. So a longer retention takes effect at once and a shorter one after a day, whatever change has caused
//! it.
//!
//! A stored list ends with the retention of the other series. So lowering the retention of the process is a change of
//! the list.

use std::collections::BTreeSet;

use bucket::{EarlierList, RetentionEntry, RetentionLists, SeriesRetentions};
use config::tenants::SeriesRetention;
use model::TenantId;
use tenants::TenantsFile;

use crate::CompactorPolicy;
use crate::retention::{Ages, RetentionTimes, SHORTENING_DELAY};

/// Maximum number of earlier lists per tenant. Beyond it, all series are kept forever until the last of these lists
/// ends.
const EARLIER_MAX: usize = 16;

/// Computes the lists that follow `before` if `file` is in force. `with_blocks` are the tenants that have blocks that
/// can expire.
pub(crate) fn follow(
    before: &SeriesRetentions,
    file: &TenantsFile,
    policy: &CompactorPolicy,
    ages: &Ages,
    with_blocks: &BTreeSet<&str>,
    times: RetentionTimes,
) -> SeriesRetentions {
    let mut names: BTreeSet<&str> = before.tenants.keys().map(String::as_str).collect();
    names.insert(TenantId::ANONYMOUS);
    names.extend(file.tenants.keys().filter(|id| file.retention_by_series(id).is_some()).map(TenantId::as_str));
    let mut after = SeriesRetentions::default();
    for name in names {
        let wanted = match TenantId::new(name).and_then(|tenant| file.retention_by_series(&tenant)) {
            None => for_all(0),
            Some([]) => Vec::new(),
            Some(list) if policy.expires_series => {
                let of_others =
                    policy.retention_of_tenant(file, name).map_or(0, |retention| retention.0.unsigned_abs());
                [stored_entries(list), for_all(of_others)].concat()
            }
            // This way, the one-day grace period begins when the feature is enabled.
            Some(list) => {
                let of_tenant = ages.retention(name, policy).map_or(0, |retention| retention.0.unsigned_abs());
                let all = stored_entries(list).into_iter().map(|entry| entry.retention_ms).chain([of_tenant]);
                for_all(all.max_by_key(|ms| (*ms == 0, *ms)).unwrap_or(0))
            }
        };
        let mut lists = before.tenants.get(name).cloned().unwrap_or_default();
        if lists.current.is_empty() && !wanted.is_empty() && with_blocks.contains(name) {
            // Nothing records the retention before the first list. The same restart may have lowered it.
            lists.current = for_all(0);
        }
        let lists = next(lists, wanted, times);
        if lists != RetentionLists::default() {
            after.tenants.insert(name.to_owned(), lists);
        }
    }
    after
}

/// The lists to assume if the stored ones are corrupt: each tenant may have kept all series forever.
pub(crate) fn unknown(file: &TenantsFile) -> SeriesRetentions {
    let lists = RetentionLists { current: for_all(0), earlier: Vec::new() };
    let names = file.tenants.keys().map(TenantId::as_str).chain([TenantId::ANONYMOUS]);
    SeriesRetentions { tenants: names.map(|name| (name.to_owned(), lists.clone())).collect() }
}

fn stored_entries(list: &[SeriesRetention]) -> Vec<RetentionEntry> {
    let stored = |entry: &SeriesRetention| RetentionEntry {
        selector: entry.selector.clone(),
        retention_ms: entry.retention.0.unsigned_abs(),
    };
    list.iter().map(stored).collect()
}

pub(crate) fn for_all(retention_ms: u64) -> Vec<RetentionEntry> {
    vec![RetentionEntry { selector: String::new(), retention_ms }]
}

fn next(before: RetentionLists, wanted: Vec<RetentionEntry>, times: RetentionTimes) -> RetentionLists {
    let RetentionLists { current, mut earlier } = before;
    let if_replaced_now = (times.latest + times.grace).0;
    earlier.push(EarlierList { entries: current, until: if_replaced_now });
    earlier.retain(|list| list.entries != wanted && times.settled.0 < list.until);
    for list in &mut earlier {
        // A time that is much later was written by a clock that was ahead.
        if list.until > if_replaced_now + SHORTENING_DELAY.0 {
            list.until = if_replaced_now;
        }
    }
    if earlier.len() > EARLIER_MAX {
        let until = earlier.iter().map(|list| list.until).fold(if_replaced_now, i64::max);
        earlier = vec![EarlierList { entries: for_all(0), until }];
    }
    RetentionLists { current: wanted, earlier }
}

#[cfg(test)]
mod tests {
    use model::{DurationMs, TimestampMs};

    use super::*;

    fn at(hour: i64) -> RetentionTimes {
        let now = TimestampMs(0) + DurationMs::hours(hour);
        RetentionTimes { settled: now, latest: now, grace: SHORTENING_DELAY }
    }

    /// The retention of each earlier list, and the hour at which it ends.
    fn earlier(lists: &RetentionLists) -> Vec<(u64, i64)> {
        lists.earlier.iter().map(|list| (list.entries[0].retention_ms, list.until / DurationMs::hours(1).0)).collect()
    }

    #[test]
    fn each_list_holds_for_a_day_after_it_was_last_replaced() {
        let mut lists = RetentionLists { current: for_all(1), earlier: Vec::new() };
        for (hour, wanted, expected) in [
            (0, 1, vec![]),
            (1, 2, vec![(1, 25)]),
            (2, 3, vec![(1, 25), (2, 26)]),
            (3, 1, vec![(2, 26), (3, 27)]),
            (4, 3, vec![(2, 26), (1, 28)]),
            (27, 3, vec![(1, 28)]),
            (28, 3, vec![]),
            (1000, 4, vec![(3, 1024)]),
            // The clock was ahead.
            (30, 4, vec![(3, 54)]),
        ] {
            lists = next(lists, for_all(wanted), at(hour));
            assert_eq!(earlier(&lists), expected, "{hour}");
        }
    }

    #[test]
    fn too_many_changes_keep_everything_for_a_day() {
        let mut lists = RetentionLists::default();
        for wanted in 1..=17 {
            lists = next(lists, for_all(wanted), at(0));
        }
        assert_eq!(earlier(&lists), [(0, 24)]);
    }
}
