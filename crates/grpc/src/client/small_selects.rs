//! Sends small selections that begin at the same time in one call.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use replication::Entry;
use role_api::Unanswered;
use storage::SelectRequest;
use tonic::Code;

use super::Link;
use super::member::client;
use crate::SELECTIONS_MAX;

/// For each selection the messages of its response. One without messages needs a call of its own.
type Responses = Result<Arc<Vec<Vec<Bytes>>>, Unanswered>;

/// Taken when the call is sent.
type Requests = Arc<Mutex<Option<Vec<SelectRequest>>>>;

/// The call to one replica that is not sent yet. It is locked before its requests.
#[derive(Default)]
pub(super) struct SmallSelects(Mutex<Option<PendingCall>>);

struct PendingCall {
    entry: Entry,
    requests: Requests,
    responses: WeakShared<BoxFuture<'static, Responses>>,
}

impl SmallSelects {
    /// The messages of the response. Empty if the selection needs a call of its own: it has no other beside it, it is
    /// large, or the replica has an older version.
    pub(super) async fn send(
        &self,
        link: &Arc<Link>,
        entry: &Entry,
        request: &SelectRequest,
    ) -> Result<Vec<Bytes>, Unanswered> {
        let (responses, at) = self.add(link, entry, request);
        // Meanwhile the task begins its other selections. The first poll of the responses sends the call.
        tokio::task::yield_now().await;
        Ok(responses.await?.get(at).cloned().unwrap_or_default())
    }

    fn add(
        &self,
        link: &Arc<Link>,
        entry: &Entry,
        request: &SelectRequest,
    ) -> (Shared<BoxFuture<'static, Responses>>, usize) {
        let mut pending = self.0.lock();
        if let Some(call) = pending.as_ref().filter(|call| call.entry == *entry)
            && let Some(requests) = call.requests.lock().as_mut().filter(|requests| requests.len() < SELECTIONS_MAX)
            && let Some(responses) = call.responses.upgrade()
        {
            requests.push(request.clone());
            return (responses, requests.len() - 1);
        }
        let requests = Arc::new(Mutex::new(Some(vec![request.clone()])));
        let responses = call(link.clone(), entry.clone(), requests.clone()).boxed().shared();
        *pending = responses.downgrade().map(|responses| PendingCall { entry: entry.clone(), requests, responses });
        (responses, 0)
    }
}

async fn call(link: Arc<Link>, entry: Entry, requests: Requests) -> Responses {
    let Some(requests) = requests.lock().take().filter(|requests| requests.len() > 1) else {
        return Ok(Arc::default());
    };
    let timeout = requests.iter().map(|request| link.time_for(request)).max().unwrap_or_default();
    let request = link.framed(&(entry, requests), timeout);
    let mut is_unknown = false;
    let call = async {
        let response = client(&link).select_many(request).await;
        is_unknown = response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
        response
    };
    let responses = link.unary(timeout, call).await;
    if is_unknown { Ok(Arc::default()) } else { responses.map(Arc::new) }
}
