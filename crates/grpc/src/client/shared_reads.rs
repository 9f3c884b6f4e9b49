//! Sends the small reads for one replica in rounds, with one call for each round.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::ClusterMap;
use futures::FutureExt;
use model::Matcher;
use replication::GroupEntry;
use role_api::{ChangesReply, ChangesRequest, ReadScope, ReadScopeKind, RequestRounds, RoundLimits, RpcError};
use storage::SelectRequest;

use super::NodeLink;
use super::member::client;
use crate::{MESSAGE_BYTES_MAX, SELECTIONS_MAX, narrowed_by};

/// How long a round waits for the response to the previous round, if the cluster has several groups.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Larger matchers get a call of their own. A round must fit a message, and the replica compiles all its patterns first.
const MATCHER_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2 / SELECTIONS_MAX;

/// A response for each request.
type Responses<R> = Result<Arc<Vec<R>>, RpcError>;

/// Rules have rounds of their own, so that no dashboard delays them.
#[derive(Default)]
pub(super) struct SharedReads {
    of_requests: ReadRounds,
    of_rules: ReadRounds,
}

#[derive(Default)]
struct ReadRounds {
    selections: RequestRounds<GroupEntry, SelectRequest, Responses<Vec<Bytes>>>,
    changes: RequestRounds<GroupEntry, ChangesRequest, Responses<Option<ChangesReply>>>,
}

/// With one group, a read takes few calls, and only reads that begin together share one.
pub(super) fn round_limits(map: &ClusterMap) -> RoundLimits {
    let wait_max = if map.groups_with_samples().nth(1).is_some() { WAIT_MAX } else { Duration::ZERO };
    RoundLimits { wait_max, requests_max: SELECTIONS_MAX }
}

impl SharedReads {
    /// The messages of the response. Empty if the selection needs a call of its own.
    pub(super) async fn select(
        &self,
        link: Arc<NodeLink>,
        limits: RoundLimits,
        entry: GroupEntry,
        request: SelectRequest,
    ) -> Result<Vec<Bytes>, RpcError> {
        if request.matchers.iter().chain(&request.narrowed_by).map(Matcher::memory).sum::<usize>() > MATCHER_BYTES_MAX {
            return Ok(Vec::new());
        }
        let send = |entry, requests| select_many(link, entry, requests).boxed();
        let (responses, at) = self.rounds().selections.join(entry, request, limits, send).await;
        Ok(responses?.get(at).cloned().unwrap_or_default())
    }

    /// `None` if the request needs a call of its own.
    pub(super) async fn changes(
        &self,
        link: Arc<NodeLink>,
        limits: RoundLimits,
        entry: GroupEntry,
        request: ChangesRequest,
    ) -> Result<Option<ChangesReply>, RpcError> {
        let send = |entry, requests| changes_many(link, entry, requests).boxed();
        let (responses, at) = self.rounds().changes.join(entry, request, limits, send).await;
        Ok(responses?.get(at).cloned().flatten())
    }

    fn rounds(&self) -> &ReadRounds {
        match ReadScope::current().map(|scope| scope.reads) {
            Some(ReadScopeKind::OfRuleGroup) => &self.of_rules,
            Some(ReadScopeKind::OfRequest) | None => &self.of_requests,
        }
    }
}

async fn select_many(link: Arc<NodeLink>, entry: GroupEntry, requests: Vec<SelectRequest>) -> Responses<Vec<Bytes>> {
    let timeout = requests.iter().map(|request| link.time_for(request)).max().unwrap_or_default();
    let fields = narrowed_by::encode_request_fields(&requests);
    let request = link.framed_with(&(entry, requests), fields, timeout);
    link.unary(timeout, client(&link).select_many(request)).await.map(Arc::new)
}

async fn changes_many(
    link: Arc<NodeLink>,
    entry: GroupEntry,
    requests: Vec<ChangesRequest>,
) -> Responses<Option<ChangesReply>> {
    let timeout = link.limits.short_timeout;
    let fields = crate::cuts::request_fields(requests.iter().map(|request| request.cut));
    let request = link.framed_with(&(entry, requests), fields, timeout);
    link.unary(timeout, client(&link).changes_many(request)).await.map(Arc::new)
}
