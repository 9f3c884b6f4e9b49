//! Probes the bucket of a role that writes, and reports missing capabilities as problems.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures::future::BoxFuture;
use health::{Problem, ProblemName, ProblemRegistry};
use tokio::sync::watch;
use tracing::warn;

use crate::{Bucket, Defect, Error};

const NAME: ProblemName = ProblemName::BucketUnfit;
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl Bucket {
    /// Probes the bucket and reports its defects, until it supports everything that writers need.
    #[inline(never)]
    pub fn report_defects(self, health: ProblemRegistry) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Nodes that start together must not delete each other's object.
            let name = RandomState::new().hash_one(());
            let (listed, shown) = watch::channel(Vec::<Problem>::new());
            health.add_source(move || shown.borrow().clone());
            loop {
                // An unreachable bucket is reported as a separate problem.
                if let Ok(defects) = self.lasting_defects(name).await {
                    let problems: Vec<Problem> = defects.iter().map(problem).collect();
                    let before = listed.send_replace(problems.clone());
                    for new in problems.iter().filter(|new| before.iter().all(|old| old.subject != new.subject)) {
                        warn!(problem = new.description, "the probe of the bucket found a defect");
                    }
                    if problems.is_empty() {
                        return;
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        })
    }

    /// Probes the bucket, and probes again if a request failed. The client does not retry conditional writes, so one
    /// lost connection fails a probe.
    pub(crate) async fn lasting_defects(&self, name: u64) -> Result<Vec<Defect>, crate::Error> {
        let defects = self.defects(name).await?;
        let has_failed = defects.iter().any(|defect| matches!(defect, Defect::Request(_)));
        if has_failed { self.defects(name).await } else { Ok(defects) }
    }
}

fn problem(defect: &Defect) -> Problem {
    let text = format!("The bucket {}.", storage::chain(defect));
    match defect {
        Defect::Unlisted => {
            Problem::warning(NAME, "listings", text, "Use an object store with strongly consistent listings.")
        }
        Defect::Request(e) => {
            let action = if let Error::Store { action, .. } = e { action } else { "requests" };
            Problem::warning(NAME, action, text, "Allow Narthex to put, get, list and delete objects.")
        }
    }
}
