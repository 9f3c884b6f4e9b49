//! `record_usage`: stores each tenant's usage and limits as series, which [`global_view::tenant_usage`] lets it read.
//!
//! Every querier writes the same series at the same timestamps, so none has to be elected.

use std::sync::Arc;

use futures::future::BoxFuture;
use global_view::tenant_usage::{LIMIT_METRIC, SUBJECT_LABEL, USAGE_METRIC};
use model::{DurationMs, Labels, METRIC_NAME, TenantId, TimestampMs};
use storage::{Appender, SampleSource};
use tenants::TenantsFile;
use tokio::sync::watch;
use writer::Writer;

use super::Api;
use super::limits::sum_of_groups;

const INTERVAL: DurationMs = DurationMs::secs(15);

struct UsageSamples {
    at: TimestampMs,
    values: Vec<(Labels, f64)>,
}

impl Api {
    /// Records until `stopped` is true.
    pub fn record_usage(
        self: Arc<Api>,
        writer: Arc<Writer>,
        mut stopped: watch::Receiver<bool>,
    ) -> BoxFuture<'static, ()> {
        let record = async move {
            loop {
                let since_tick = process::clock::now().0.rem_euclid(INTERVAL.0);
                tokio::time::sleep(DurationMs(INTERVAL.0 - since_tick).to_std()).await;
                let file = self.evaluator.tenants().current();
                let Some(store) = file.usage_tenant.as_ref().filter(|_| file.enabled) else { continue };
                let samples = self.usage_samples(&file, store).await;
                if let Err(error) = writer.write(store, &samples, process::clock::now()).await {
                    tracing::debug!(%error, "recording the usage of tenants failed");
                }
            }
        };
        Box::pin(async move {
            tokio::select! {
                // Cancel-safe because an abandoned write only leaves a gap.
                () = record => {}
                () = process::stopped(&mut stopped) => {}
            }
        })
    }

    async fn usage_samples(&self, file: &TenantsFile, store: &TenantId) -> UsageSamples {
        // The timer may fire just before the tick.
        let at = TimestampMs((process::clock::now().0 + INTERVAL.0 / 2).div_euclid(INTERVAL.0) * INTERVAL.0);
        let (held, reports) =
            tokio::join!(self.sources.status.tenant_limits(Vec::new()), self.options.receivers.reports());
        // Without a group, the sums would be too low.
        let is_complete = held.warnings.is_empty();
        let mut values = Vec::new();
        for status in sum_of_groups(file.tenants.keys().cloned().collect(), held.value) {
            let tenant = &status.tenant;
            if tenant == store || !file.tenants.contains_key(tenant) {
                continue;
            }
            let limits = file.limits(tenant);
            let writes = reports.iter().filter_map(|(_, report)| report.as_ref().ok()?.get(tenant));
            let rate = writes.fold(0.0, |sum, writes| sum + writes.samples_per_second);
            let count = |count: u64| is_complete.then_some(count as f64);
            for (key, used, limit) in [
                ("max_series", count(status.series), limits.max_series),
                ("max_samples_per_second", Some(rate), limits.max_samples_per_second),
                ("max_exemplars", count(status.exemplars), limits.max_exemplars),
                ("max_metadata", count(status.metadata), limits.max_metadata),
            ] {
                for (metric, value) in [(USAGE_METRIC, used), (LIMIT_METRIC, limit.map(|limit| limit as f64))] {
                    let labels =
                        Labels::from_pairs([(METRIC_NAME, metric), ("limit", key), (SUBJECT_LABEL, file.name(tenant))]);
                    values.extend(labels.zip(value));
                }
            }
        }
        UsageSamples { at, values }
    }
}

impl SampleSource for UsageSamples {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (labels, value) in &self.values {
            if let Some(id) = appender.series(labels, 1) {
                appender.sample(id, self.at.0, *value);
            }
        }
        Ok(())
    }
}
