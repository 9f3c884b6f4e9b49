//! Flags of a voter of the control plane.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use cluster::{ClusterMap, LeaseTimes};

use super::{duration, duration_text};

/// The minimum of `--cluster.move-after`. Nodes get a new cluster map within milliseconds while they reach a ruler.
const MOVE_AFTER_MIN: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
pub(crate) struct VoterFlags {
    /// Number of ingesters that store each sample. Read only when the cluster is bootstrapped.
    #[arg(long = "cluster.replication-factor", value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(crate) replication_factor: u8,
    /// Number of series partitions (shards): a power of two, about five for each ingester group that the cluster will
    /// ever have. Read only when the cluster is bootstrapped.
    #[arg(long = "cluster.partitions", value_name = "N", default_value_t = 64, value_parser = partition_count)]
    pub(crate) partition_count: u32,
    /// Number of ingesters to wait for before assigning partitions. Read only when the cluster is bootstrapped.
    #[arg(long = "cluster.bootstrap-ingesters", value_name = "N", default_value_t = 3)]
    pub(crate) bootstrap_ingesters: u32,
    /// Rollback window: how long all nodes must run a new version before they write data that older versions cannot
    /// read.
    #[arg(long = "cluster.downgrade-window", value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub(crate) downgrade_window: Duration,
    /// Time without a heartbeat after which an ingester is declared lost and replaced by a spare. Raise it before long
    /// maintenance.
    #[arg(long = "cluster.replace-after", value_name = "DURATION", default_value = "5m", value_parser = duration)]
    pub(crate) replace_after: Duration,
    /// Time without a write quorum after which other ingester groups take the writes of a group. 0s disables group failover.
    #[arg(long = "cluster.failover-after", value_name = "DURATION", default_value = "20s", value_parser = duration)]
    pub(crate) failover_after: Duration,
    /// Delay before partitions move to another group, so that all nodes learn of the move. Must exceed the clock skew
    /// between nodes.
    #[arg(long = "cluster.move-after", value_name = "DURATION", default_value = "2m", value_parser = duration)]
    pub(crate) move_after: Duration,
}

impl VoterFlags {
    pub(crate) fn lease_times(&self) -> LeaseTimes {
        let failover_after = Some(self.failover_after).filter(|after| !after.is_zero());
        LeaseTimes { lost_after: self.replace_after, failover_after, ..LeaseTimes::default() }
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if self.bootstrap_ingesters < u32::from(self.replication_factor) {
            bail!("--cluster.bootstrap-ingesters must be at least --cluster.replication-factor");
        }
        let lease_times = self.lease_times();
        if lease_times.lost_after < lease_times.lease {
            bail!(
                "--cluster.replace-after must be at least {}: until then, a node may only be slow",
                duration_text(lease_times.lease)
            );
        }
        if lease_times.failover_after.is_some_and(|after| after < lease_times.lease) {
            bail!(
                "--cluster.failover-after must be 0s or at least {}: until then, a node may only be slow",
                duration_text(lease_times.lease)
            );
        }
        if self.move_after < MOVE_AFTER_MIN {
            bail!(
                "--cluster.move-after must be at least {}: nodes need time to learn it",
                duration_text(MOVE_AFTER_MIN)
            );
        }
        Ok(())
    }
}

fn partition_count(text: &str) -> anyhow::Result<u32> {
    match text.parse::<u32>() {
        Ok(count) if count.is_power_of_two() && count <= ClusterMap::PARTITIONS_MAX => Ok(count),
        _ => bail!("expected a power of two up to {}", ClusterMap::PARTITIONS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_a_power_of_two_that_the_map_allows() {
        let parsed = ["1", "1024", "4096", "0", "200", "8192", "many"].map(|text| partition_count(text).ok());
        assert_eq!(parsed, [Some(1), Some(1024), Some(4096), None, None, None, None]);
    }
}
