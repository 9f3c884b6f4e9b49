//! Lets reads share a round of calls. A read joins only a round that is not sent yet: an earlier one may miss what was
//! acknowledged before the read arrived.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::time::timeout;

/// The newest round of requests `Q` with the response `A`. Only requests with equal keys share a round.
pub struct RequestRounds<K, Q, A>(Mutex<Option<Round<K, Q, A>>>);

/// When a round is sent.
#[derive(Clone, Copy, Debug)]
pub struct RoundLimits {
    /// How long a round waits for the response to the previous round.
    pub wait_max: Duration,
    /// Maximum number of requests in a round. A further request begins another round.
    pub requests_max: usize,
}

struct Round<K, Q, A> {
    response: WeakShared<BoxFuture<'static, A>>,
    /// Taken when the round is sent. Locked after the newest round.
    unsent: Arc<Mutex<Option<(K, Vec<Q>)>>>,
}

impl<K, Q, A> Default for RequestRounds<K, Q, A> {
    fn default() -> RequestRounds<K, Q, A> {
        RequestRounds(Mutex::new(None))
    }
}

impl<K: PartialEq + Send + 'static, Q: Send + 'static, A: Clone + Send + Sync + 'static> RequestRounds<K, Q, A> {
    /// Adds `request` to a round that is not sent yet. Returns the round's response, and the position of `request` in
    /// it. The round is dropped with its last read.
    pub async fn join(
        &self,
        key: K,
        request: Q,
        limits: RoundLimits,
        send: impl FnOnce(K, Vec<Q>) -> BoxFuture<'static, A> + Send + 'static,
    ) -> (A, usize) {
        let (response, position) = self.add(key, request, limits, send);
        // Meanwhile the task begins its other reads. The first poll of the response starts the round.
        tokio::task::yield_now().await;
        (response.await, position)
    }

    fn add(
        &self,
        key: K,
        request: Q,
        limits: RoundLimits,
        send: impl FnOnce(K, Vec<Q>) -> BoxFuture<'static, A> + Send + 'static,
    ) -> (Shared<BoxFuture<'static, A>>, usize) {
        let mut newest = self.0.lock();
        let mut open = None;
        if let Some(round) = &*newest
            && let Some(response) = round.response.upgrade()
        {
            match &mut *round.unsent.lock() {
                Some((known, requests)) if *known == key && requests.len() < limits.requests_max => {
                    requests.push(request);
                    return (response, requests.len() - 1);
                }
                // A round behind an unsent one would wait for two responses.
                Some(_) => {}
                None => open = (!limits.wait_max.is_zero()).then_some(response),
            }
        }
        let unsent = Arc::new(Mutex::new(Some((key, vec![request]))));
        let own = unsent.clone();
        let round = async move {
            if let Some(open) = open {
                // Cancel-safe because other reads keep that round going.
                timeout(limits.wait_max, open).await.ok();
            }
            let (key, requests) = own.lock().take().expect("a round is sent once");
            send(key, requests).await
        };
        let response = round.boxed().shared();
        *newest = response.downgrade().map(|response| Round { response, unsent });
        (response, 0)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Each read has a key and a time of arrival. `expected` has the time at which its round is sent, and its position.
    async fn check(response_ms: u64, reads: &[(u8, u64)], expected: &[(u128, usize)]) {
        let rounds = RequestRounds::default();
        let began = Instant::now();
        let send = move |_, _| {
            let sent_ms = began.elapsed().as_millis();
            sleep(Duration::from_millis(response_ms)).map(move |()| sent_ms).boxed()
        };
        let read = async |(key, arrival_ms)| {
            sleep(Duration::from_millis(arrival_ms)).await;
            rounds.join(key, (), RoundLimits { wait_max: Duration::from_millis(50), requests_max: 2 }, send).await
        };
        let responses: Vec<_> = futures::stream::iter(reads.iter().copied()).map(read).buffered(9).collect().await;
        assert_eq!(responses, expected, "{reads:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn reads_share_only_a_round_that_is_sent_after_they_arrived() {
        check(10, &[(1, 0), (1, 1), (1, 2), (1, 11)], &[(0, 0), (10, 0), (10, 1), (20, 0)]).await;
        check(10, &[(1, 0), (1, 1), (2, 2)], &[(0, 0), (10, 0), (2, 0)]).await;
        check(10, &[(1, 0), (1, 1), (1, 2), (1, 3)], &[(0, 0), (10, 0), (10, 1), (3, 0)]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_delays_the_next_round_only_up_to_the_limit() {
        check(1000, &[(1, 0), (1, 1), (1, 30)], &[(0, 0), (51, 0), (51, 1)]).await;
    }
}
