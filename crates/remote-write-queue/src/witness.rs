//! Finds out whether a store keeps the valid samples of a request that it answers with 400. Then splitting such a
//! request gains nothing.
//!
//! Mimir and Cortex do, and are known by their messages. Other stores are tested with a *witness*: the newest accepted
//! sample of a series. It is sent again right before a request with a newer sample of that series, and once more if
//! that request is refused. If the store takes the witness before but not after, it has kept the newer sample.

use std::time::Duration;

use remote_write::SentValue;

use crate::shard::{OpenRequest, QueueEntry};

/// Tests in a row that must agree, because another sender of the series can falsify one.
const TESTS_MIN: u32 = 2;
/// How long their result counts. Another store may take over the URL.
const RESULT_LASTS: Duration = Duration::from_secs(3600);
/// A witness that is this much older than other samples is replaced, because its series may have ended.
const WITNESS_AGE_MS_MAX: i64 = 5 * 60_000;

/// The results of the tests of a store.
#[derive(Default)]
pub(crate) struct StoreTests {
    kept_in_a_row: u32,
    keeps_until: Duration,
}

impl StoreTests {
    pub(crate) fn keeps_valid_samples(&self, now: Duration) -> bool {
        now < self.keeps_until
    }

    /// `has_kept` says whether the store refused the witness after the request.
    pub(crate) fn record(&mut self, now: Duration, has_kept: bool) {
        self.kept_in_a_row = if has_kept { self.kept_in_a_row + 1 } else { 0 };
        if self.kept_in_a_row >= TESTS_MIN {
            *self = StoreTests { kept_in_a_row: 0, keeps_until: now + RESULT_LASTS };
        }
    }
}

/// Updates the witness with a part of a split request that the store has accepted.
pub(crate) fn choose(witness: &mut Option<QueueEntry>, accepted: &OpenRequest) {
    for (tag, item) in accepted.tags.iter().zip(accepted.items.iter()) {
        let replaces =
            |old: &QueueEntry| old.tag.key == tag.key || tag.at.saturating_sub(old.tag.at) > WITNESS_AGE_MS_MAX;
        if matches!(item.value, SentValue::Sample(_)) && witness.as_ref().is_none_or(replaces) {
            *witness = Some(QueueEntry { tag: *tag, item: item.clone() });
        }
    }
}
