//! Decides which requests may wait for others. Waiting must not slow down a sender with a backlog.

use std::pin::pin;

use axum::extract::Request;
use futures::FutureExt;
use model::DurationMs;
use server::{Client, Pause};
use writer::{HOLD_TIME_MAX, Urgency, Writer};

use crate::tenancy::BACKLOG_AGE;

/// Who has sent a request, and how long after the last answer.
pub(crate) struct Sender {
    pub(crate) client: Client,
    pause: Pause,
}

impl Sender {
    pub(crate) fn of(request: &Request) -> Sender {
        let pause = request.extensions().get().copied().unwrap_or_default();
        Sender { client: Client::of(request.headers(), request.extensions()), pause }
    }

    /// `lag` is the age of the request's first sample. A sender has time for a wait that is shorter than its pause.
    pub(crate) fn urgency(&self, lag: Option<DurationMs>) -> Urgency {
        if self.pause.0 < HOLD_TIME_MAX || lag >= Some(BACKLOG_AGE) { Urgency::Urgent } else { Urgency::CanWait }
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
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_current_samples_after_a_pause_can_wait() {
        for (pause_ms, lag_s, expected) in
            [(1000, 10, Urgency::CanWait), (110, 10, Urgency::Urgent), (1000, 300, Urgency::Urgent)]
        {
            let mut request = Request::default();
            request.extensions_mut().insert(Pause(Duration::from_millis(pause_ms)));
            assert_eq!(Sender::of(&request).urgency(Some(DurationMs::secs(lag_s))), expected);
        }
    }
}
