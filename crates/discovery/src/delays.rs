//! How long discovery waits.

use std::time::Duration;

/// Delays that protect servers and scrapers.
#[derive(Clone, Copy, Debug)]
pub struct DiscoveryDelays {
    /// Minimum time between two changes of Kubernetes targets or monitoring objects. Each wakes all jobs that use
    /// them. Source: `updatert` of `discovery/manager.go`.
    pub change_interval_min: Duration,
    /// The first and the longest delay after errors of an API server.
    pub kubernetes_retry_min: Duration,
    pub kubernetes_retry_max: Duration,
    /// How long a node retries the lookup of its zone while the API server fails.
    pub zone_timeout: Duration,
    pub consul_retry: Duration,
    /// The first delay after a REST API has returned a transient error without `Retry-After`.
    pub rest_retry_min: Duration,
    /// The first delay after a refresh has failed, if the refresh interval is longer.
    pub refresh_retry_min: Duration,
    /// How often all znodes are read again. ZooKeeper sends no event for one that an ACL has hidden.
    pub zookeeper_resync: Duration,
}

impl Default for DiscoveryDelays {
    fn default() -> DiscoveryDelays {
        DiscoveryDelays {
            change_interval_min: Duration::from_secs(5),
            kubernetes_retry_min: Duration::from_millis(500),
            kubernetes_retry_max: Duration::from_secs(30),
            zone_timeout: Duration::from_secs(60),
            consul_retry: Duration::from_secs(15),
            rest_retry_min: Duration::from_secs(1),
            refresh_retry_min: Duration::from_secs(10),
            zookeeper_resync: Duration::from_secs(60),
        }
    }
}
