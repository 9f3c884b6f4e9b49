//! Reports a bucket that does not respond. A role's own work uses the bucket rarely, and waits for minutes if the
//! bucket hangs.

use std::time::Duration;

use health::{Problem, ProblemName, ProblemRegistry};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use ulid::Ulid;

use crate::Bucket;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long one response counts for all roles of the process. Each request costs money.
const RESPONSE_TTL: Duration = Duration::from_secs(14);
const TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(15);

impl Bucket {
    /// Requests one object every few seconds, forever. `consequence` completes "The bucket cannot be used, so …".
    pub async fn watch(self, consequence: &'static str, health: ProblemRegistry) {
        let request = || async {
            let probe = async {
                self.has(Ulid::nil()).await?;
                self.check_folder().await
            };
            let response = match &self.binding {
                Some(binding) => binding.probe_unless_recent(RESPONSE_TTL, probe).await,
                None => probe.await,
            };
            response.map_err(|e| storage::chain(&e))
        };
        // Applies the leader's announcements sooner than a role's own work would. The binding reports its own problem.
        let follow = async {
            loop {
                sleep(INTERVAL).await;
                drop(self.ensure_binding().await);
            }
        };
        tokio::join!(probe(request, consequence, &health), follow);
    }
}

struct LastBucketResponse {
    at: Instant,
    /// The error of a request after the last response.
    error: Option<String>,
    /// When a request first failed after the last response. Silence alone proves nothing, because the process may have
    /// been paused.
    failed_at: Option<Instant>,
}

async fn probe<F: Future<Output = Result<(), String>>>(
    request: impl Fn() -> F,
    consequence: &'static str,
    health: &ProblemRegistry,
) {
    let (last, shown) = watch::channel(LastBucketResponse { at: Instant::now(), error: None, failed_at: None });
    health.add_source(move || {
        let last = shown.borrow();
        let error = last.error.as_deref().unwrap_or("no response");
        let description = format!("The bucket cannot be used, so {consequence}: {error}.");
        let advice = "Check the object store, its credentials and the network.";
        let keeps_failing = last.failed_at.is_some_and(|at| at.elapsed() >= INTERVAL);
        (keeps_failing && last.at.elapsed() > SILENCE_MAX)
            .then(|| Problem::warning(ProblemName::BucketUnreachable, "", description, advice))
    });
    loop {
        let result = timeout(TIMEOUT, request()).await;
        if !matches!(result, Ok(Ok(()))) {
            last.send_modify(|last| last.failed_at = last.failed_at.or(Some(Instant::now())));
        }
        match result {
            Ok(Ok(())) => {
                last.send_modify(|last| *last = LastBucketResponse { at: Instant::now(), error: None, failed_at: None })
            }
            Ok(Err(error)) => last.send_modify(|last| last.error = Some(error)),
            Err(_) => continue,
        }
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_that_hangs_is_a_problem_until_it_answers() {
        let health = ProblemRegistry::default();
        let began = Instant::now();
        let request = || async move {
            if (20..60).contains(&began.elapsed().as_secs()) { std::future::pending().await } else { Ok(()) }
        };
        let check = async {
            for (second, count) in [(19, 0), (36, 1), (59, 1), (71, 0)] {
                tokio::time::sleep_until(began + Duration::from_secs(second)).await;
                assert_eq!(health.own(TimestampMs(0)).len(), count, "after {second} s");
            }
        };
        tokio::select! {
            () = probe(request, "nothing is read", &health) => unreachable!("it does not end"),
            () = check => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_process_does_not_blame_the_bucket() {
        let health = ProblemRegistry::default();
        let mut probing = std::pin::pin!(probe(|| async { Ok(()) }, "nothing is read", &health));
        assert!(timeout(Duration::from_secs(1), &mut probing).await.is_err());
        sleep(Duration::from_secs(60)).await;
        assert_eq!(health.own(TimestampMs(0)), []);
    }
}
