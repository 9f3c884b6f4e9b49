//! Reports series that two senders write, or one sender whose clock has stepped back. Samples are accepted in any
//! order, so no sender gets an error for them.

use std::time::Duration;

use health::{Problem, ProblemName};
use model::{DurationMs, Labels, TenantId};

use crate::Ingester;

const INTERVAL: Duration = Duration::from_mins(1);
/// How long a problem stays listed. It spans several rounds, because each round examines only some series.
const LISTED_FOR: DurationMs = DurationMs::mins(10);

impl Ingester {
    /// Periodically reports series with mixed senders. Never returns.
    pub(crate) async fn watch_senders(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(health) = self.health.get() else { continue };
            let head = self.head().clone();
            let now = process::clock::now();
            let mixed = tokio::task::spawn_blocking(move || head.mixed_series(now, rand::random())).await;
            for (tenant, labels) in mixed.unwrap_or_default() {
                health.report(problem(&tenant, &labels), now, LISTED_FOR);
            }
        }
    }
}

/// Builds one problem for each job, because two senders usually mix all its metrics.
fn problem(tenant: &TenantId, labels: &Labels) -> Problem {
    let of_job = labels.get("job").map(|job| format!(" of job {job}")).unwrap_or_default();
    let of_tenant = if tenant.is_anonymous() { String::new() } else { format!(" of tenant {tenant}") };
    let subject = format!("senders{of_job}{of_tenant}");
    let description = format!(
        "Two {subject} write the same series, or a sender's clock has stepped back. Values jump, as in {labels}."
    );
    let advice = "Give each sender its own external_labels, or each target its own instance. Keep clocks synchronised.";
    Problem::warning(ProblemName::SeriesMixed, subject, description, advice)
}
