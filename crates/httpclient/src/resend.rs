//! Sends a request again if its connection ended through no fault of the request, as Go does.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::capture_connection;

use crate::connect::ReuseFlag;
use crate::pool::{Pool, StreamSlot};
use crate::upload::RequestBody;

/// How often a request is sent again that the server has not processed. The pauses add up to 5 s.
const REPEATS_MAX: u32 = 10;
/// The pause before the second repeat. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

pub(crate) async fn send(
    pool: &Pool,
    request: &Request<RequestBody>,
) -> Result<(Response<Incoming>, StreamSlot), legacy::Error> {
    let mut repeats = 0;
    loop {
        let mut request = request.clone();
        let is_get = request.method() == Method::GET;
        let connection = capture_connection(&mut request);
        let (client, slot) = pool.reserve(request.uri());
        let sent = client.request(request).await;
        let mut extras = hyper::http::Extensions::new();
        connection.connection_metadata().iter().for_each(|connected| connected.get_extras(&mut extras));
        let used = extras.remove::<ReuseFlag>().unwrap_or_default();
        match sent {
            Ok(response) => {
                used.note();
                return Ok((response, slot));
            }
            Err(error) if repeats < REPEATS_MAX && causes(&error).any(is_unprocessed) => {
                drop(slot);
                tokio::time::sleep(FIRST_PAUSE * (2u32.pow(repeats) / 2)).await;
                repeats += 1;
            }
            // A server can close an idle connection at the moment of the next request. A request that changes nothing
            // is then sent again. That ends at the latest with a new connection.
            Err(error) if is_get && used.is_noted() && causes(&error).any(is_closed) => {}
            Err(error) => return Err(error),
        }
    }
}

pub(crate) fn causes(error: &legacy::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source())
}

/// Whether the server has certainly not processed the request (RFC 9113, 8.7). A proxy such as nginx ends each HTTP/2
/// connection after a number of requests, while further ones are on their way.
fn is_unprocessed(cause: &(dyn Error + 'static)) -> bool {
    let by_server = cause.downcast_ref::<h2::Error>().filter(|e| e.is_remote()).is_some_and(|e| {
        e.reason() == Some(if e.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
    });
    // hyper cancels the requests that it has not begun to send.
    by_server || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
}

/// Whether the server closed the connection without a response.
fn is_closed(cause: &(dyn Error + 'static)) -> bool {
    let by_hyper = cause.downcast_ref::<hyper::Error>().is_some_and(|e| e.is_incomplete_message() || e.is_closed());
    let kind = cause.downcast_ref().map(io::Error::kind);
    by_hyper || matches!(kind, Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe))
}
