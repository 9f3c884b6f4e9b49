//! Carries reports about HA pairs to the leader, and its replies back.
//!
//! They are not part of heartbeats: 2,000 pairs do not fit into one, and a failover should not wait for the next.

use cluster::{MapVersion, PairKey, PairName};
use futures::future::BoxFuture;
use ha_pairs::{DISCARDED_SITES_MAX, OwnerProgress, PairReport, REPLICAS_MAX, ReplicaReport, SitesReport};
use model::{DurationMs, TenantId, TimestampMs};
use proto::{SMALL_BYTES_MAX, v1};
use tonic::Status;

use crate::caller::{CallError, SlowLeader};
use crate::presence::{RESPONSE_TIMEOUT, Reporter};
use crate::wire;

/// Maximum size of the reports in one call. The rest of the message identifies the node.
const CALL_BYTES_MAX: usize = SMALL_BYTES_MAX - 4096;
/// Maximum size of a pair or a replica in a message, excluding its names.
const FIELD_BYTES_MAX: usize = 104;

impl Reporter {
    /// Sends reports, in as many calls as they need.
    #[inline(never)]
    pub fn report_pairs<'a>(
        &'a self,
        reports: &'a [PairReport],
    ) -> BoxFuture<'a, Result<Vec<OwnerProgress>, CallError>> {
        Box::pin(async move {
            let mut owners = Vec::new();
            for reports in calls(reports) {
                let request = v1::ReportPairsRequest {
                    cluster: self.identity.cluster.clone(),
                    node: Some(wire::node_message(&self.identity.sender())),
                    pairs: reports.iter().map(encode_report).collect(),
                };
                let reply = self.caller.call_within(RESPONSE_TIMEOUT, SlowLeader::Skip, |mut client| {
                    let request = request.clone();
                    async move { client.report_pairs(request).await }
                });
                owners.extend(decode_reply(reply.await?));
            }
            Ok(owners)
        })
    }
}

/// Divides reports, so that neither a request nor its reply is too long.
fn calls(reports: &[PairReport]) -> impl Iterator<Item = &[PairReport]> {
    let bytes_max = |report: &PairReport| {
        let replicas = report.replicas.iter().map(|replica| replica.name.as_str().len() + FIELD_BYTES_MAX);
        let key = report.key.tenant.as_str().len() + report.key.cluster.as_str().len();
        let sites = (report.sites.of_owner.len() + report.sites.of_standbys.len()).max(DISCARDED_SITES_MAX);
        key + FIELD_BYTES_MAX + sites * size_of::<u64>() + replicas.sum::<usize>().max(PairName::BYTES_MAX)
    };
    let mut rest = reports;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |report: &&PairReport| {
            bytes += bytes_max(report);
            bytes <= CALL_BYTES_MAX
        };
        let count = rest.iter().take_while(fits).count();
        rest.split_off(..count.max(1))
    })
}

fn encode_report(report: &PairReport) -> v1::PairReport {
    let replica = |replica: &ReplicaReport| v1::PairReplicaReport {
        name: replica.name.to_string(),
        progress_ms: replica.progress.0,
        newest_ms: replica.newest.0,
        lead_ms: replica.lead.0,
        pending_since_ms: replica.pending_since.map(|at| at.0),
        held_until_ms: replica.held_until.map(|at| at.0),
        waiting_since_ms: replica.waiting_since.map(|at| at.0),
        stalled_ms: replica.stalled.0,
        silent_ms: replica.silent.0,
    };
    v1::PairReport {
        tenant: report.key.tenant.as_str().to_owned(),
        cluster: report.key.cluster.to_string(),
        timeout_ms: report.timeout.0,
        paused_version: report.paused.map(|version| version.0),
        replicas: report.replicas.iter().map(replica).collect(),
        site_labels: report.sites.label_names,
        owner_sites: report.sites.of_owner.clone(),
        standby_sites: report.sites.of_standbys.clone(),
    }
}

pub fn decode_pair_reports(messages: Vec<v1::PairReport>) -> Result<Vec<PairReport>, Status> {
    let replica = |message: v1::PairReplicaReport| {
        Some(ReplicaReport {
            name: PairName::new(&message.name)?,
            progress: TimestampMs(message.progress_ms),
            newest: TimestampMs(message.newest_ms),
            lead: DurationMs(message.lead_ms),
            pending_since: message.pending_since_ms.map(TimestampMs),
            held_until: message.held_until_ms.map(TimestampMs),
            waiting_since: message.waiting_since_ms.map(TimestampMs),
            stalled: DurationMs(message.stalled_ms),
            silent: DurationMs(message.silent_ms),
        })
    };
    let report = |message: v1::PairReport| {
        Some(PairReport {
            key: decode_key(&message.tenant, &message.cluster)?,
            timeout: DurationMs(message.timeout_ms),
            paused: message.paused_version.map(MapVersion),
            replicas: message.replicas.into_iter().take(REPLICAS_MAX).map(replica).collect::<Option<_>>()?,
            sites: SitesReport {
                label_names: message.site_labels,
                of_owner: message.owner_sites,
                of_standbys: message.standby_sites,
            },
        })
    };
    let reports: Option<_> = messages.into_iter().map(report).collect();
    reports.ok_or_else(|| Status::invalid_argument("a report has an invalid name of a tenant, pair or replica"))
}

pub fn encode_pairs_reply(owners: Vec<OwnerProgress>) -> v1::ReportPairsReply {
    let encode = |OwnerProgress { key, owner, progress, discarded_sites, has_up }| v1::PairOwnerProgress {
        tenant: key.tenant.as_str().to_owned(),
        cluster: key.cluster.to_string(),
        owner: owner.to_string(),
        progress_ms: progress.0,
        discarded_sites,
        has_up,
    };
    v1::ReportPairsReply { owners: owners.into_iter().map(encode).collect() }
}

fn decode_reply(reply: v1::ReportPairsReply) -> impl Iterator<Item = OwnerProgress> {
    reply.owners.into_iter().filter_map(|message| {
        let key = decode_key(&message.tenant, &message.cluster)?;
        let owner = PairName::new(&message.owner)?;
        Some(OwnerProgress {
            key,
            owner,
            progress: TimestampMs(message.progress_ms),
            discarded_sites: message.discarded_sites,
            has_up: message.has_up,
        })
    })
}

fn decode_key(tenant: &str, cluster: &str) -> Option<PairKey> {
    Some(PairKey { tenant: TenantId::new(tenant)?, cluster: PairName::new(cluster)? })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn the_largest_reports_read_back_and_fit_into_calls() {
        let name = PairName::new(&"n".repeat(PairName::BYTES_MAX)).unwrap();
        let key = PairKey { tenant: TenantId::new(&"t".repeat(TenantId::BYTES_MAX)).unwrap(), cluster: name.clone() };
        let replica = ReplicaReport {
            name: name.clone(),
            progress: TimestampMs(-1),
            newest: TimestampMs(-2),
            lead: DurationMs(-3),
            pending_since: Some(TimestampMs(-4)),
            held_until: Some(TimestampMs(-5)),
            waiting_since: Some(TimestampMs(-3)),
            stalled: DurationMs(-5),
            silent: DurationMs(-6),
        };
        let owner = OwnerProgress {
            key: key.clone(),
            owner: name,
            progress: TimestampMs(-8),
            discarded_sites: vec![1; DISCARDED_SITES_MAX],
            has_up: Some(false),
        };
        for (replicas, sites) in [(Vec::new(), 0), (vec![replica; REPLICAS_MAX], ha_pairs::SITES_MAX)] {
            let sites = SitesReport { label_names: 1, of_owner: vec![2; sites], of_standbys: vec![3; sites] };
            let report =
                PairReport { key: key.clone(), timeout: DurationMs(-7), paused: Some(MapVersion(9)), replicas, sites };
            let reports = vec![report; 2000];
            assert_eq!(calls(&reports).map(<[_]>::len).sum::<usize>(), 2000);
            for reports in calls(&reports) {
                let pairs = reports.iter().map(encode_report).collect();
                let request = v1::ReportPairsRequest { pairs, ..Default::default() };
                let reply = encode_pairs_reply(vec![owner.clone(); reports.len()]);
                assert!(request.encoded_len().max(reply.encoded_len()) <= CALL_BYTES_MAX);
                assert_eq!(decode_pair_reports(request.pairs).unwrap(), reports);
                assert_eq!(decode_reply(reply).last().as_ref(), Some(&owner));
            }
        }
    }
}
