//! Sends the metadata of metric families, which has requests of its own in remote write 1.0.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use config::{MetadataConfig, RemoteWriteMessage};
use model::Metadata;
use remote_write::{compress, encode_metadata};
use remote_write_queue::{Backoff, ResponseOutcome};
use tokio::time::{Instant, sleep, sleep_until};

use crate::queue_task::EntryContext;
use crate::transport::describe;

/// Minimum of `send_interval`, for which the configuration allows zero.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Sends all metadata at the configured interval. Never returns.
pub(crate) async fn send_metadata(entry: &EntryContext) {
    let Some(config) = entry.metadata_config() else { return std::future::pending().await };
    let interval = config.send_interval.to_std().max(INTERVAL_MIN);
    let mut next = Instant::now() + interval;
    loop {
        sleep_until(next).await;
        // If a request took longer, the next interval starts late.
        next = Instant::now().max(next + interval);
        let log = entry.wal.clone();
        let Ok(families) = tokio::task::spawn_blocking(move || log.metadata()).await else { continue };
        send_all(entry, config, &families).await;
    }
}

async fn send_all(entry: &EntryContext, config: &MetadataConfig, families: &BTreeMap<String, Metadata>) {
    let families: Vec<(&str, &Metadata)> = families.iter().map(|(name, metadata)| (name.as_str(), metadata)).collect();
    for part in families.chunks(config.families_per_send_max) {
        let body = Bytes::from(compress(&encode_metadata(part.iter().copied())));
        send(entry, part.len() as u64, body).await;
    }
}

/// Sends a request until the destination accepts or rejects it.
async fn send(entry: &EntryContext, families: u64, body: Bytes) {
    let queue = &entry.config.queue;
    let mut backoff = Backoff::new(queue.backoff_min.to_std(), queue.backoff_max.to_std());
    for attempt in 0.. {
        entry.metrics.metadata.inc_by(families);
        let posted = entry.post(RemoteWriteMessage::V1, attempt, body.clone()).await;
        let outcome = posted.as_ref().map_or(ResponseOutcome::Retry(None), |response| {
            response.outcome(queue.retry_on_http_429, (entry.clock)())
        });
        match outcome {
            ResponseOutcome::Retry(requested) => {
                entry.failures.retried(&describe(&posted));
                sleep(backoff.pause(requested)).await;
                entry.metrics.metadata_retried.inc_by(families);
            }
            ResponseOutcome::Rejected => {
                entry.failures.record_metadata_rejection(&describe(&posted));
                entry.metrics.metadata_failed.inc_by(families);
                return;
            }
            ResponseOutcome::Delivered => {
                entry.failures.succeeded();
                entry.metrics.metadata_bytes.inc_by(body.len() as u64);
                return;
            }
        }
    }
}
