//! Follows a call until its response is read, for the slow query log and for traces.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Frame;
use request_id::trace;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tracing::Span;

use crate::channel::lock;

tokio::task_local! {
    static TIMES: CallTimes;
}

/// The calls of one request, by the address of their node. Clones share them.
#[derive(Clone, Default)]
pub struct CallTimes(Arc<Mutex<BTreeMap<Arc<str>, NodeTime>>>);

#[derive(Clone, Copy, Default)]
pub struct NodeTime {
    pub calls: u64,
    /// The sum over all calls. The time in which the caller does not read a response is left out.
    pub waited: Duration,
}

impl CallTimes {
    /// Records the calls that `work` makes in its own task.
    pub fn record<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        TIMES.scope(self, work)
    }

    /// The time of each node, slowest first. Includes only calls that have ended or were cancelled.
    pub fn slowest_first(&self) -> Vec<(Arc<str>, NodeTime)> {
        let mut nodes = Vec::from_iter(lock(&self.0).clone());
        nodes.sort_by_key(|(_, time)| std::cmp::Reverse(time.waited));
        nodes
    }
}

/// A call, and then the body of its response.
pub(crate) struct ObservedCall {
    address: Arc<str>,
    times: Option<CallTimes>,
    span: Span,
    waited: Duration,
    waits_since: Option<Instant>,
    body: Body,
}

impl ObservedCall {
    /// Adds the trace of `parent` to the request. `None` if the call is neither timed nor traced.
    pub(crate) fn begin(request: &mut Request<Body>, parent: &Span, address: &Arc<str>) -> Option<ObservedCall> {
        let times = TIMES.try_with(CallTimes::clone).ok();
        let span = match trace::call(parent, request.uri().path(), address) {
            Some((span, header)) => {
                request.headers_mut().insert(trace::HEADER, HeaderValue::from_str(&header).ok()?);
                span
            }
            None if times.is_some() => Span::none(),
            None => return None,
        };
        let waits_since = Some(Instant::now());
        Some(ObservedCall {
            address: address.clone(),
            times,
            span,
            waited: Duration::ZERO,
            waits_since,
            body: Body::empty(),
        })
    }

    pub(crate) fn follow<E>(mut self, response: Result<Response<Body>, E>) -> Result<Response<Body>, E> {
        self.end_wait();
        let response = response.inspect_err(|_| trace::fail(&self.span))?;
        if is_error(response.headers()) {
            trace::fail(&self.span);
        }
        Ok(response.map(|body| {
            self.body = body;
            Body::new(self)
        }))
    }

    fn end_wait(&mut self) {
        if let Some(since) = self.waits_since.take() {
            self.waited += since.elapsed();
        }
    }
}

fn is_error(headers: &HeaderMap) -> bool {
    headers.get("grpc-status").is_some_and(|code| code != "0")
}

impl hyper::body::Body for ObservedCall {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            self.waits_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };
        self.end_wait();
        match &frame {
            Some(Ok(frame)) if !frame.trailers_ref().is_some_and(is_error) => {}
            Some(_) => trace::fail(&self.span),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for ObservedCall {
    fn drop(&mut self) {
        self.end_wait();
        if let Some(times) = &self.times {
            let mut nodes = lock(&times.0);
            let time = nodes.entry(self.address.clone()).or_default();
            time.calls += 1;
            time.waited += self.waited;
        }
    }
}
