//! Decides which requests may wait for others. Waiting must not slow down a sender with a backlog.

use std::pin::pin;
use std::time::Duration;

use axum::extract::Request;
use futures::FutureExt;
use model::DurationMs;
use server::{IdleTime, RequestClient};
use writer::{HOLD_TIME_MAX, Urgency, Writer};

/// A proxy deals the requests of a busy sender to distributors in turn, so each sees the waits at the others as a pause.
/// This exceeds the waits at two others.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const _: () = assert!(PAUSE_MIN.as_millis() > 2 * HOLD_TIME_MAX.as_millis());

/// Limits how far waiting can set a sender back. At five minutes, queries would no longer find its series.
const LAG_MAX: DurationMs = DurationMs::mins(3);
/// A new connection without a pause can belong to one busy sender, or to one of many paced ones.
const NEW_CONNECTION_LAG_MAX: DurationMs = DurationMs::mins(1);

/// The client of a request, and its pause since the last response.
pub(crate) struct WriteSender {
    pub(crate) client: RequestClient,
    pause: IdleTime,
}

impl WriteSender {
    pub(crate) fn from_request(request: &Request) -> WriteSender {
        let pause = request.extensions().get().copied().unwrap_or(IdleTime::SameConnection(Duration::ZERO));
        WriteSender { client: RequestClient::from_request(request.headers(), request.extensions()), pause }
    }

    /// `lag` is the age of the request's first sample.
    pub(crate) fn urgency(&self, lag: Option<DurationMs>) -> Urgency {
        let lag_max = match self.pause {
            IdleTime::SameConnection(pause) if pause < PAUSE_MIN => return Urgency::Urgent,
            IdleTime::NewConnection(pause) if pause < PAUSE_MIN => NEW_CONNECTION_LAG_MAX,
            IdleTime::SameConnection(_) | IdleTime::NewConnection(_) => LAG_MAX,
        };
        if lag >= Some(lag_max) { Urgency::Urgent } else { Urgency::CanWait }
    }
}

/// Waits for memory or a thread. Meanwhile the writer holds no request, because held ones take both.
pub(crate) async fn acquire<T>(writer: &Writer, resource: impl Future<Output = T>) -> T {
    let mut resource = pin!(resource);
    if let Some(acquired) = resource.as_mut().now_or_never() {
        return acquired;
    }
    let _shortage = writer.shortage();
    resource.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_samples_and_busy_connections_do_not_wait() {
        let same = |ms| IdleTime::SameConnection(Duration::from_millis(ms));
        let new = |ms| IdleTime::NewConnection(Duration::from_millis(ms));
        for (pause, lag_s, expected) in [
            (same(1000), 170, Urgency::CanWait),
            (same(1000), 180, Urgency::Urgent),
            (same(450), 10, Urgency::Urgent),
            (new(1000), 170, Urgency::CanWait),
            (new(450), 50, Urgency::CanWait),
            (new(450), 60, Urgency::Urgent),
        ] {
            let mut request = Request::default();
            request.extensions_mut().insert(pause);
            assert_eq!(WriteSender::from_request(&request).urgency(Some(DurationMs::secs(lag_s))), expected);
        }
    }
}
