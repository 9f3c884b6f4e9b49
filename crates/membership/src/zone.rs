//! Chooses the zone of a restarted node that takes its zone from a Kubernetes label.

use std::time::Duration;

use cluster::Zone;

/// How long an unreachable API server may delay a restart.
const LABEL_TIMEOUT: Duration = Duration::from_secs(5);

/// The zone in the `label`, or the `recorded` zone if the label cannot be read in time.
pub async fn corrected_zone<E: std::fmt::Display>(
    recorded: &Zone,
    label: impl Future<Output = Result<Zone, E>>,
) -> Zone {
    // Cancel-safe because the request only reads.
    let error = match tokio::time::timeout(LABEL_TIMEOUT, label).await {
        Ok(Ok(zone)) => return zone,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(%error, zone = %recorded, "cannot read the zone label; keeping the recorded zone");
    recorded.clone()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_readable_label_replaces_the_recorded_zone() {
        let [recorded, label] = ["a", "b"].map(|name| Zone::new(name).unwrap());
        assert_eq!(corrected_zone::<&str>(&recorded, ready(Ok(label.clone()))).await, label);
        assert_eq!(corrected_zone(&recorded, ready(Err("no label"))).await, recorded);
        assert_eq!(corrected_zone::<&str>(&recorded, pending()).await, recorded);
    }
}
