//! Covering over gRPC.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use model::{TenantId, TimestampMs};
use proto::v1::covering_client::CoveringClient;
use proto::v1::covering_server::{self, CoveringServer};
use proto::v1::scrape_reports_client::ScrapeReportsClient;
use proto::v1::scrape_reports_server::{ScrapeReports, ScrapeReportsServer};
use proto::v1::{self, CoveredScrapers, CoveringRequest, ScrapeConfirmation, SilenceReport, SilenceReportReply};
use proto::{Channel, Dialer};
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};
use tracing::debug;

use crate::node::Covering;
use crate::transport::{CoveredPeers, CoveringTransport, JobDigests, ScraperConfirmation};
use crate::unwritten::{OldestUnwritten, OnUnwrittenReport, ReportError, UnwrittenCounts, UnwrittenReport};

/// Timeout for the start of a response. A later report would be outdated.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum message size, which is enough for 100,000 jobs.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Opens a connection for each call. Calls are rare or long, and must not queue behind other traffic.
pub struct GrpcCoveringTransport {
    /// `--cluster.name`.
    pub cluster: String,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub dialer: Dialer,
}

impl GrpcCoveringTransport {
    fn dial(&self, id: &NodeId) -> Option<(Channel, CoveringRequest)> {
        let address = self.map.borrow().node(id)?.address.clone();
        let channel = self.dialer.dial(address.as_str(), CALL_TIMEOUT).ok()?;
        Some((channel, CoveringRequest { cluster: self.cluster.clone(), node: id.to_string() }))
    }

    fn connect(&self, id: &NodeId) -> Option<(CoveringClient<Channel>, CoveringRequest)> {
        let (channel, recipient) = self.dial(id)?;
        Some((CoveringClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX), recipient))
    }
}

impl CoveringTransport for GrpcCoveringTransport {
    fn watch(&self, peer: &NodeId) -> BoxStream<'static, ScraperConfirmation> {
        let Some((mut client, recipient)) = self.connect(peer) else { return stream::empty().boxed() };
        let open = async move {
            let Ok(response) = client.watch(recipient).await else { return stream::empty().boxed() };
            let messages = response.into_inner();
            let confirmations = messages.scan(JobDigests::default(), |jobs, message| {
                let confirmation = message.ok().map(|message| decode(message, jobs));
                futures::future::ready(confirmation)
            });
            confirmations.boxed()
        };
        open.flatten_stream().boxed()
    }

    fn report_silence(
        &self,
        recipient: &NodeId,
        silent: &NodeId,
        last: &ScraperConfirmation,
    ) -> BoxFuture<'static, ()> {
        let connected = self.connect(recipient);
        let silent_node = silent.to_string();
        let last_confirmation = Some(encode(last, &mut None));
        Box::pin(async move {
            let Some((mut client, recipient)) = connected else { return };
            let report = SilenceReport { recipient: Some(recipient), silent_node, last_confirmation };
            if let Err(status) = client.report_silence(report).await {
                debug!(error = status.message(), "reporting a silent scraper failed");
            }
        })
    }

    fn list_covered(&self, scraper: &NodeId) -> BoxFuture<'static, CoveredPeers> {
        let connected = self.connect(scraper);
        Box::pin(async move {
            let Some((mut client, recipient)) = connected else { return CoveredPeers::new() };
            let listed = client.list_covered(recipient).await.map(Response::into_inner).unwrap_or_default();
            let peer = |(name, at_ms): (String, i64)| Some((NodeId::new(&name)?, decode_time(at_ms)));
            listed.last_confirmation_ms.into_iter().filter_map(peer).collect()
        })
    }

    fn count_unwritten(&self, scraper: &NodeId) -> BoxFuture<'static, Option<UnwrittenCounts>> {
        let connected = self.connect(scraper);
        Box::pin(async move {
            let (mut client, recipient) = connected?;
            let counts = client.count_unwritten(recipient).await.ok()?.into_inner().by_tenant;
            Some(counts.into_iter().filter_map(|(name, count)| Some((TenantId::new(&name)?, count))).collect())
        })
    }

    fn report_unwritten(
        &self,
        ruler: &NodeId,
        scraper: &NodeId,
        report: UnwrittenReport,
    ) -> BoxFuture<'static, Result<(), ReportError>> {
        let dialed = self.dial(ruler);
        let report = encode_report(scraper, report);
        Box::pin(async move {
            let (channel, recipient) = dialed.ok_or(ReportError)?;
            let report = v1::UnwrittenReport { recipient: Some(recipient), ..report };
            match ScrapeReportsClient::new(channel).report_unwritten(report).await {
                Err(status) if status.code() != Code::Unimplemented => Err(ReportError),
                Ok(_) | Err(_) => Ok(()),
            }
        })
    }
}

/// Serves a [`Covering`] to other nodes.
pub struct CoveringService {
    own: CoveringRequest,
    covering: Covering,
}

impl CoveringService {
    pub fn server(cluster: &str, me: &NodeId, covering: Covering) -> CoveringServer<CoveringService> {
        let own = CoveringRequest { cluster: cluster.to_owned(), node: me.to_string() };
        CoveringServer::new(CoveringService { own, covering }).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl covering_server::Covering for CoveringService {
    type WatchStream = BoxStream<'static, Result<ScrapeConfirmation, Status>>;

    async fn watch(&self, request: Request<CoveringRequest>) -> Result<Response<Self::WatchStream>, Status> {
        check_recipient(&self.own, request.get_ref())?;
        let mut sent_jobs = None;
        Ok(Response::new(self.covering.confirmations().map(move |one| Ok(encode(&one, &mut sent_jobs))).boxed()))
    }

    async fn report_silence(&self, request: Request<SilenceReport>) -> Result<Response<SilenceReportReply>, Status> {
        let SilenceReport { recipient, silent_node, last_confirmation } = request.into_inner();
        check_recipient(&self.own, &recipient.unwrap_or_default())?;
        let Some((silent, last)) = NodeId::new(&silent_node).zip(last_confirmation) else {
            return Err(Status::invalid_argument("the report lacks a valid node or a confirmation"));
        };
        self.covering.on_report(&silent, decode(last, &mut JobDigests::default()));
        Ok(Response::new(SilenceReportReply {}))
    }

    async fn list_covered(&self, request: Request<CoveringRequest>) -> Result<Response<CoveredScrapers>, Status> {
        check_recipient(&self.own, request.get_ref())?;
        let covered = self.covering.covered_peers().into_iter().map(|(peer, at)| (peer.to_string(), at.0));
        Ok(Response::new(CoveredScrapers { last_confirmation_ms: covered.collect() }))
    }

    async fn count_unwritten(
        &self,
        request: Request<CoveringRequest>,
    ) -> Result<Response<v1::UnwrittenScrapes>, Status> {
        check_recipient(&self.own, request.get_ref())?;
        let counts = self.covering.unwritten().counts().into_iter().map(|(tenant, count)| (tenant.to_string(), count));
        Ok(Response::new(v1::UnwrittenScrapes { by_tenant: counts.collect() }))
    }
}

/// Passes the reports of scrapers to a ruler.
pub struct ScrapeReportsService {
    own: CoveringRequest,
    on_report: OnUnwrittenReport,
}

impl ScrapeReportsService {
    pub fn server(cluster: &str, me: &NodeId, on_report: OnUnwrittenReport) -> ScrapeReportsServer<Self> {
        let own = CoveringRequest { cluster: cluster.to_owned(), node: me.to_string() };
        ScrapeReportsServer::new(ScrapeReportsService { own, on_report }).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl ScrapeReports for ScrapeReportsService {
    async fn report_unwritten(
        &self,
        request: Request<v1::UnwrittenReport>,
    ) -> Result<Response<v1::UnwrittenReportReply>, Status> {
        let mut report = request.into_inner();
        check_recipient(&self.own, &report.recipient.take().unwrap_or_default())?;
        let scraper = NodeId::new(&report.scraper).ok_or_else(|| Status::invalid_argument("invalid scraper name"))?;
        (self.on_report)(&scraper, decode_report(report));
        Ok(Response::new(v1::UnwrittenReportReply {}))
    }
}

/// Checks that this node is the recipient. It may have been given the address of the node that the caller means.
fn check_recipient(own: &CoveringRequest, recipient: &CoveringRequest) -> Result<(), Status> {
    if recipient == own {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("this is {} of cluster {:?}", own.node, own.cluster)))
}

fn encode_report(scraper: &NodeId, report: UnwrittenReport) -> v1::UnwrittenReport {
    let encode_oldest = |(tenant, OldestUnwritten { timestamp, age, is_draining }): (TenantId, OldestUnwritten)| {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        (tenant.to_string(), v1::OldestUnwritten { timestamp_ms: timestamp.0, age_ms, is_draining })
    };
    v1::UnwrittenReport {
        recipient: None,
        scraper: scraper.to_string(),
        process: report.process,
        sequence: report.sequence,
        oldest_by_tenant: report.oldest.into_iter().map(encode_oldest).collect(),
        dropping_tenants: report.dropping_tenants.iter().map(TenantId::to_string).collect(),
        has_uncovered_peer: report.has_uncovered_peer,
    }
}

fn decode_report(report: v1::UnwrittenReport) -> UnwrittenReport {
    let decode_oldest = |(tenant, oldest): (String, v1::OldestUnwritten)| {
        let timestamp = decode_time(oldest.timestamp_ms);
        let age = Duration::from_millis(oldest.age_ms);
        Some((TenantId::new(&tenant)?, OldestUnwritten { timestamp, age, is_draining: oldest.is_draining }))
    };
    UnwrittenReport {
        process: report.process,
        sequence: report.sequence,
        oldest: report.oldest_by_tenant.into_iter().filter_map(decode_oldest).collect(),
        dropping_tenants: report.dropping_tenants.iter().filter_map(|tenant| TenantId::new(tenant)).collect(),
        has_uncovered_peer: report.has_uncovered_peer,
    }
}

/// Encodes a confirmation. Omits the jobs if they equal `sent_jobs`, and updates `sent_jobs`.
fn encode(confirmation: &ScraperConfirmation, sent_jobs: &mut Option<JobDigests>) -> ScrapeConfirmation {
    let ScraperConfirmation { process, at, jobs } = confirmation;
    let are_new = sent_jobs.replace(jobs.clone()).as_ref() != Some(jobs);
    let jobs = are_new.then(|| v1::JobDigests { digests: jobs.iter().copied().collect() });
    ScrapeConfirmation { process: *process, time_ms: at.0, jobs }
}

/// Decodes a confirmation. `jobs` holds the jobs of the previous message, and is updated.
fn decode(message: ScrapeConfirmation, jobs: &mut JobDigests) -> ScraperConfirmation {
    if let Some(new) = message.jobs {
        *jobs = Arc::new(new.digests.into_iter().collect());
    }
    ScraperConfirmation { process: message.process, at: decode_time(message.time_ms), jobs: jobs.clone() }
}

/// Clamps a received time, so that sums and differences of times cannot overflow.
fn decode_time(at_ms: i64) -> TimestampMs {
    TimestampMs(at_ms.clamp(0, i64::MAX / 2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_map::confirmation;

    #[test]
    fn a_report_arrives_as_it_was_sent() {
        let oldest = OldestUnwritten { timestamp: TimestampMs(7), age: Duration::from_secs(3), is_draining: true };
        let report = UnwrittenReport {
            process: 1,
            sequence: 2,
            oldest: [(TenantId::anonymous(), oldest)].into(),
            dropping_tenants: [TenantId::new("shop").unwrap()].into(),
            has_uncovered_peer: true,
        };
        assert_eq!(decode_report(encode_report(&NodeId::new("a").unwrap(), report.clone())), report);
    }

    #[test]
    fn a_stream_repeats_the_jobs_only_when_they_change() {
        let without_jobs = ScraperConfirmation { jobs: JobDigests::default(), ..confirmation(1, 1000) };
        let mut sent = None;
        let mut received = JobDigests::default();
        for (one, has_jobs) in [(confirmation(1, 0), true), (confirmation(1, 500), false), (without_jobs, true)] {
            let message = encode(&one, &mut sent);
            assert_eq!(message.jobs.is_some(), has_jobs);
            assert_eq!(decode(message, &mut received), one);
        }
    }
}
