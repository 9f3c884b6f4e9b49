//! Probes the bucket of a role that writes, and lists what it lacks as problems.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures::future::BoxFuture;
use health::{Problem, Registry};
use tokio::sync::watch;
use tracing::warn;

use crate::{Bucket, Defect, Error, Writers};

const NAME: &str = "NarthexBucketUnfit";
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl Bucket {
    /// Probes until the bucket has all that its writers need.
    #[inline(never)]
    pub fn report_defects(self, health: Registry) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Nodes that start together must not delete each other's object.
            let name = RandomState::new().hash_one(());
            let (listed, shown) = watch::channel(Vec::<Problem>::new());
            health.add_source(move || shown.borrow().clone());
            loop {
                // An unreachable bucket has a problem of its own.
                if let Ok(defects) = self.lasting_defects(name).await {
                    let problems: Vec<Problem> = defects.iter().map(|defect| problem(defect, self.writers)).collect();
                    let before = listed.send_replace(problems.clone());
                    for new in problems.iter().filter(|new| before.iter().all(|old| old.subject != new.subject)) {
                        warn!(problem = new.description, "the probe of the bucket found a defect");
                    }
                    if problems.iter().all(|problem| problem.severity == health::Severity::Info) {
                        return;
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        })
    }

    /// Probes again if a request has failed. The client repeats no conditional write, so one lost connection fails it.
    pub(crate) async fn lasting_defects(&self, name: u64) -> Result<Vec<Defect>, crate::Error> {
        let defects = self.defects(name).await?;
        let has_failed = defects.iter().any(|defect| matches!(defect, Defect::Request(_)));
        if has_failed { self.defects(name).await } else { Ok(defects) }
    }
}

fn problem(defect: &Defect, writers: Writers) -> Problem {
    const CONDITIONS: &str = "conditional writes";
    const OTHER_STORE: &str = "Use a store that has them, or a single process.";
    let text = format!("The bucket {}.", storage::chain(defect));
    match (defect, writers) {
        (Defect::RefusesConditions | Defect::IgnoresConditions, Writers::One) => {
            Problem::info(NAME, CONDITIONS, text, "A single process works without them. A cluster would not.")
        }
        (Defect::RefusesConditions, Writers::Several) => {
            Problem::critical(NAME, CONDITIONS, text + " No range can be closed.", OTHER_STORE)
        }
        (Defect::IgnoresConditions, Writers::Several) => {
            Problem::critical(NAME, CONDITIONS, text + " Replicas can overwrite each other's manifests.", OTHER_STORE)
        }
        (Defect::Unlisted, _) => Problem::warning(NAME, "listings", text, "Use a store with consistent listings."),
        (Defect::Request(e), _) => {
            let action = if let Error::Store { action, .. } = e { action } else { "requests" };
            Problem::warning(NAME, action, text, "Allow Narthex to put, get, list and delete objects.")
        }
    }
}

#[cfg(test)]
mod tests {
    use health::Severity;

    use super::*;

    #[test]
    fn only_a_cluster_needs_conditional_writes() {
        for defect in [Defect::RefusesConditions, Defect::IgnoresConditions] {
            assert_eq!(problem(&defect, Writers::One).severity, Severity::Info);
            assert_eq!(problem(&defect, Writers::Several).severity, Severity::Critical);
        }
    }
}
