//! Restores alerts from their series `ALERTS_FOR_STATE`, if their state was not stored.

use model::{Labels, TimestampMs};
use promql::{parse_expr, quoted};
use promql_engine::Value;
use rules::{ForState, TimeNs};
use tokio::time::Instant;
use tracing::warn;

use super::GroupLoop;
use crate::runner::RunnerShared;
use crate::{Storage, StorageError};

impl GroupLoop {
    /// Restores alerts from their series from before the start.
    pub(super) async fn restore(&mut self, now: TimeNs) {
        let started = Instant::now();
        let grace_period = self.shared.settings.for_grace_period;
        for rule in self.group.rules_to_restore(grace_period) {
            let name = self.group.definition().rules[rule].name.clone();
            match self.shared.states_before(&*self.storage, &name, now.to_ms()).await {
                Ok(before) => {
                    let changes = self.group.restore(rule, &before, now, grace_period);
                    self.store(changes).await;
                }
                Err(error) => warn!(rule = name, error = error.to_string(), "restoring alerts failed; they begin anew"),
            }
        }
        self.group.end_restoring();
        self.metrics.last_restore_duration.set(started.elapsed().as_secs_f64());
        self.publish();
    }
}

impl RunnerShared {
    /// Reads the series `ALERTS_FOR_STATE` of an alerting rule at `now`.
    async fn states_before(
        &self,
        storage: &dyn Storage,
        alert: &str,
        now: TimestampMs,
    ) -> Result<Vec<ForState>, StorageError> {
        let selector = format!("ALERTS_FOR_STATE{{alertname={}}}", quoted(alert.as_bytes()));
        let since = self.newest(storage, &selector, now).await?;
        let at = self.newest(storage, &format!("timestamp({selector})"), now).await?;
        let states = since.into_iter().filter_map(|(labels, active_since)| {
            let (_, seconds) = at.iter().find(|(other, _)| *other == labels)?;
            #[expect(clippy::cast_possible_truncation, reason = "the time of a sample")]
            Some(ForState { labels, at: TimestampMs((seconds * 1000.0).round() as i64), active_since })
        });
        Ok(states.collect())
    }

    /// Returns the newest values within `for_outage_tolerance`, with labels without the metric name.
    async fn newest(
        &self,
        storage: &dyn Storage,
        text: &str,
        now: TimestampMs,
    ) -> Result<Vec<(Labels, f64)>, StorageError> {
        let expr = parse_expr(text, &self.settings.parse).map_err(|e| StorageError::Failed(e.to_string()))?;
        let value = storage.query(&expr, &text.into(), now, Some(self.settings.for_outage_tolerance)).await?;
        let Value::Vector { samples, .. } = value else { return Ok(Vec::new()) };
        Ok(samples.into_iter().map(|sample| (sample.labels.without_metric_name(), sample.value)).collect())
    }
}
