//! Reports problems with an ingester's WAL, peers and bucket.

use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterMap;
use health::{Problem, ProblemName, ProblemRegistry};

use crate::{BucketStatus, Ingester};

/// A range that takes longer to cut and upload is a problem. Five minutes later it is the turn of the next member.
const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(10 * 60);

impl Ingester {
    /// Reports problems for a WAL that accepts no samples, corrupt chunks and slow uploads. `wal_bytes_max` is the
    /// limit of the WAL, if it has one.
    pub(crate) fn report_to(self: &Arc<Ingester>, health: &ProblemRegistry, wal_bytes_max: Option<u64>) {
        self.health.get_or_init(|| health.clone());
        let ingester = Arc::downgrade(self);
        health.add_source(move || {
            let wait = Some(ingester.upgrade()?.uploading.age()).filter(|wait| *wait >= UPLOAD_WAIT_MAX)?;
            let description =
                format!("Samples stay in memory: a range has waited for its upload for {}m.", wait.as_secs() / 60);
            Some(Problem::warning(
                ProblemName::UploadSlow,
                "",
                description,
                "Check the object store, the network and the disk.",
            ))
        });
        if self.recovery().wal_was_emptied {
            let description =
                "The WAL directory log/ was emptied: samples that are neither in blocks nor in a snapshot are lost.";
            let advice = "Find out what deleted its files. The directory holds samples, not log output.";
            let problem = Problem::warning(ProblemName::SamplesLost, "log", description, advice);
            health.report(problem, process::clock::now(), model::DurationMs::hours(24));
        }
        let ingester = Arc::downgrade(self);
        health.add_source(move || ingester.upgrade()?.shortened_window_problem());
        let head = Arc::downgrade(self.head());
        health.add_source(move || {
            let range = head.upgrade()?.skipped_range()?;
            let description = format!("A file in chunks/ is corrupt: queries and rules miss some samples {range}.");
            let advice = "Check the disk. Do not delete the file, which has other samples too.";
            Some(Problem::warning(ProblemName::SamplesLost, "head", description, advice))
        });
        let ingester = Arc::downgrade(self);
        health.add_source(move || {
            let status = ingester.upgrade()?.status();
            let (reason, advice) = if let Some(error) = status.wal_failure {
                (error, "If the disk is full, free some space. If it hangs, check its volume. After a failed fsync, \
                     restart the process.")
            } else {
                let max = wal_bytes_max.filter(|max| status.wal_bytes > *max)?;
                let advice =
                    "Restore the group's ingesters and the remote_write destinations that WAL truncation is waiting \
                     for.";
                (format!("it has reached its limit of {max} bytes"), advice)
            };
            Some(Problem::critical(ProblemName::LogFailing, "", format!("The WAL accepts no samples: {reason}."), advice))
        });
    }

    /// Peers that are up, and from which this ingester gets nothing. The cluster map shows those that are down.
    pub(crate) fn unreachable_peers(&self, map: &ClusterMap) -> Vec<Problem> {
        let group = self.entry().id();
        let problems = self.status().peers.into_iter().filter_map(|(peer, status)| {
            let node = &peer.node;
            let failure = status.failure.filter(|_| cluster::is_up(map, &peer))?;
            let description =
                format!("Group {group} may not survive a failure: replication from {node} fails: {failure}.");
            let advice = failure.advice;
            Some(
                Problem::warning(
                    ProblemName::GroupNotRepaired,
                    format!("group {group} from {node}"),
                    description,
                    advice,
                )
                .about_group(group.0)
                .about_node(node.as_str()),
            )
        });
        problems.collect()
    }
}

impl BucketStatus {
    /// Reports a problem while the bucket cannot be used.
    pub fn report_to(&self, health: &ProblemRegistry) {
        let status = self.clone();
        health.add_source(move || {
            let description = format!("Samples stay in memory: {}.", status.message()?);
            let advice = "Check the object store, its credentials and the network.";
            Some(Problem::warning(ProblemName::BucketUnreachable, "", description, advice))
        });
    }
}
