//! Lets reads share a round of calls to peers. A read joins only a round that is not sent yet: an earlier one may miss
//! what was acknowledged before the read arrived.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use model::TimeRange;
use parking_lot::Mutex;
use tokio::time::timeout;

/// A round waits at most this long for the one before it, so that a distant or hanging peer delays no read twice.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The newest round. Only reads with equal keys share one. Its lock is taken before that of [`Round::unsent`].
pub(crate) struct Rounds<K, T>(Mutex<Option<Round<K, T>>>);

struct Round<K, T> {
    answer: WeakShared<BoxFuture<'static, T>>,
    /// The key and the time range of its reads, until it is sent.
    unsent: Arc<Mutex<Option<(K, TimeRange)>>>,
}

impl<K, T> Default for Rounds<K, T> {
    fn default() -> Rounds<K, T> {
        Rounds(Mutex::new(None))
    }
}

impl<K: PartialEq + Send + 'static, T: Clone + Send + Sync + 'static> Rounds<K, T> {
    /// The answer of a round that is sent after this call, for a range that includes `range`. If no round is in progress,
    /// `send` runs at once. The round is dropped with its last read.
    pub(super) fn join<F: Future<Output = T> + Send>(
        &self,
        key: K,
        range: TimeRange,
        send: impl FnOnce(K, TimeRange) -> F + Send + 'static,
    ) -> Shared<BoxFuture<'static, T>> {
        let mut newest = self.0.lock();
        let before = newest.as_ref().and_then(|round| round.answer.upgrade());
        if let (Some(answer), Some(round)) = (&before, &*newest)
            && let Some((_, wanted)) = round.unsent.lock().as_mut().filter(|(known, _)| *known == key)
        {
            *wanted = TimeRange::new(wanted.mint.min(range.mint), wanted.maxt.max(range.maxt));
            return answer.clone();
        }
        let unsent = Arc::new(Mutex::new(Some((key, range))));
        let own = unsent.clone();
        let round = async move {
            if let Some(before) = before {
                // Cancel-safe because other reads keep that round going.
                timeout(WAIT_MAX, before).await.ok();
            }
            let (key, range) = own.lock().take().expect("a round is sent once");
            send(key, range).await
        };
        let answer = round.boxed().shared();
        *newest = answer.downgrade().map(|answer| Round { answer, unsent });
        answer
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_share_only_a_round_that_is_sent_after_they_arrived() {
        // The key, the second that is read, and the time of arrival.
        const READS: [(u8, i64, u64); 5] = [(1, 0, 0), (1, 5, 1), (1, 7, 2), (1, 9, 10), (2, 3, 11)];
        let rounds = Rounds::default();
        let began = Instant::now();
        let send = move |_, range: TimeRange| async move {
            let sent_ms = began.elapsed().as_millis();
            sleep(Duration::from_millis(50)).await;
            (sent_ms, range.mint.0, range.maxt.0)
        };
        let read = async |(key, at, arrival_ms)| {
            sleep(Duration::from_millis(arrival_ms)).await;
            rounds.join(key, TimeRange::new(TimestampMs(at), TimestampMs(at + 1)), send).await
        };
        let answers = futures::future::join_all(READS.map(read)).await;
        assert_eq!(answers, [(0, 0, 1), (3, 5, 8), (3, 5, 8), (12, 9, 10), (13, 3, 4)]);
    }
}
