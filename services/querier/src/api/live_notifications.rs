//! The endpoint `notifications/live`: the notifications of the process, and then their changes, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::response::{empty, with_type};
use super::status::put_notification;
use super::status_routes::plain_route;
use super::{Api, GET};
use crate::{Lifecycle, Notification, Readiness, StatusSource};

/// Each subscriber holds a connection of the listener. The value is Prometheus' default.
pub(super) const SUBSCRIBERS_MAX: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this time without events, a comment is sent. It keeps proxies from closing the connection, and finds dead
/// clients.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(super) fn routes(api: &Arc<Api>) -> Router {
    Router::new().route("/api/v1/notifications/live", plain_route(api, GET, subscribe))
}

fn subscribe(api: &Api, request: &Request) -> Response {
    let mut response = match api.subscribers.clone().try_acquire_owned() {
        // This status tells a browser not to reconnect.
        Err(_) => empty(StatusCode::NO_CONTENT),
        Ok(permit) => {
            let subscription = Subscription {
                status: api.sources.status.clone(),
                lifecycle: api.sources.lifecycle.clone(),
                active: Vec::new(),
                _permit: permit,
            };
            let events = futures::stream::unfold(subscription, |mut subscription| async move {
                Some((Ok::<_, Infallible>(subscription.next().await?), subscription))
            });
            with_type(StatusCode::OK, "text/event-stream", Body::from_stream(events))
        }
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    api.set_cors(&mut response, request.headers().get(header::ORIGIN));
    response
}

struct Subscription {
    status: Arc<dyn StatusSource>,
    lifecycle: Arc<dyn Lifecycle>,
    /// The notifications that the client knows.
    active: Vec<Notification>,
    _permit: OwnedSemaphorePermit,
}

impl Subscription {
    /// The next piece of the response. `None` when the process stops, because the listener waits for open responses.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let start = Instant::now();
        while self.lifecycle.readiness() != Readiness::Stopping {
            let events = self.changes();
            if !events.is_empty() {
                return Some(events);
            }
            if start.elapsed() >= SILENCE_MAX {
                return Some(b":\n\n".to_vec());
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// An event for each notification that has ended or begun. As in Prometheus, the text identifies a notification.
    fn changes(&mut self) -> Vec<u8> {
        let before = std::mem::replace(&mut self.active, self.status.notifications());
        let lacks = |list: &[Notification], one: &Notification| list.iter().all(|other| other.text != one.text);
        let ended = before.iter().filter(|one| lacks(&self.active, one));
        let ended = ended.map(|one| Notification { active: false, ..one.clone() });
        let begun = self.active.iter().filter(|one| lacks(&before, one)).cloned();
        let mut events = Vec::new();
        for notification in ended.chain(begun) {
            events.extend_from_slice(b"data: ");
            put_notification(&mut events, &notification);
            events.extend_from_slice(b"\n\n");
        }
        events
    }
}
