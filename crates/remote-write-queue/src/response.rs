//! What a response means for its request. Source: `storage/remote/client.go`, `stats.go` and
//! `sendWriteRequestWithBackoff` of `queue_manager.go`.

use std::time::Duration;

use model::{TimestampMs, date};

use crate::ItemCounts;

/// Maximum pause that a destination can request. Protects against a value that stops a queue forever.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Minimum pause before a retry. The configuration allows zero, which would repeat a failing request without end.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// How Prometheus' response begins if it has rejected a whole request because of one sample.
const PROMETHEUS_ERRORS: [&str; 4] =
    ["out of order sample", "out of bounds", "too old sample", "duplicate sample for timestamp"];
/// Starts the ids of Mimir's errors about the size of a request.
const MIMIR_SIZE_ERROR: &str = "err-mimir-distributor-max-write-";

/// The parts of an HTTP response that matter. Missing headers are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationResponse {
    pub status: u16,
    /// `Retry-After`
    pub retry_after: String,
    /// `X-Prometheus-Remote-Write-Samples-Written`
    pub samples_written: String,
    /// `X-Prometheus-Remote-Write-Histograms-Written`
    pub histograms_written: String,
    /// `X-Prometheus-Remote-Write-Exemplars-Written`
    pub exemplars_written: String,
    /// The beginning of the body.
    pub message: String,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseOutcome {
    Delivered,
    /// The destination rejects the request permanently.
    Rejected,
    /// The request is retried, after this delay if the destination requests one.
    Retry(Option<Duration>),
}

impl DestinationResponse {
    /// `retries_429` says whether status 429 leads to a retry.
    pub fn outcome(&self, retries_429: bool, now: TimestampMs) -> ResponseOutcome {
        match self.status {
            200..300 => ResponseOutcome::Delivered,
            500..600 => ResponseOutcome::Retry(retry_after(&self.retry_after, now)),
            429 if retries_429 => ResponseOutcome::Retry(retry_after(&self.retry_after, now)),
            _ => ResponseOutcome::Rejected,
        }
    }

    /// Whether a rejection says that the other samples are stored: by its counts, or by a message of Mimir or Cortex.
    pub(crate) fn has_kept_valid_samples(&self) -> bool {
        let message = &self.message;
        // Errors of Mimir's distributor are about the size of the whole request.
        if message.contains("err-mimir-distributor-") {
            return false;
        }
        if self.written().is_some_and(|written| written.total() > 0) {
            return true;
        }
        // The ingesters of Mimir and Cortex name the tenant as `user=`. A label of that name has its value in quotes.
        message.contains("err-mimir-") || message.split("user=").skip(1).any(|tenant| !tenant.starts_with(['"', '\\']))
    }

    /// Whether the destination may accept parts of the request to which it has responded with 400. Other destinations
    /// have stored the valid samples, and parts would only use up their rate limit.
    pub(crate) fn allows_splitting(&self) -> bool {
        let message = self.message.trim();
        message.is_empty()
            || PROMETHEUS_ERRORS.iter().any(|error| message.starts_with(error))
            || message.contains(MIMIR_SIZE_ERROR)
    }

    /// Whether the message says that samples are too old. Prometheus says "out of bounds".
    pub fn is_about_age(&self) -> bool {
        self.message.contains("out of bounds") || self.message.contains("too old")
    }

    /// The counts that the destination reports as written; `None` if it reports none.
    pub(crate) fn written(&self) -> Option<ItemCounts> {
        let number = |text: &str| text.parse::<u64>().ok();
        let all = [&self.samples_written, &self.histograms_written, &self.exemplars_written].map(|text| number(text));
        let [samples, histograms, exemplars] = all.map(Option::unwrap_or_default);
        all.iter().any(Option::is_some).then_some(ItemCounts { samples, histograms, exemplars })
    }
}

/// Parses `Retry-After`: whole seconds or a date. As in Prometheus, anything that is not in the future counts as
/// missing.
fn retry_after(text: &str, now: TimestampMs) -> Option<Duration> {
    let seconds = match text.parse::<i64>() {
        Ok(seconds) => seconds,
        Err(_) => (http_date(text)? - now).0 / 1000,
    };
    let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0)?;
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}

/// Parses `Sun, 06 Nov 1994 08:49:37 GMT`.
fn http_date(text: &str) -> Option<TimestampMs> {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let (_, date) = text.strip_suffix(" GMT")?.split_once(", ")?;
    let mut parts = date.split(' ');
    let day = parts.next()?;
    let month = parts.next()?;
    let year = parts.next()?;
    let time = parts.next()?;
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    date::parse(&format!("{year}-{month:02}-{day}T{time}Z"))
}

/// The pauses between attempts of a request.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { next: min, max }
    }

    /// The pause before the next attempt. The destination can request a different one, which may exceed the maximum.
    /// The next pause is twice as long.
    pub fn pause(&mut self, requested: Option<Duration>) -> Duration {
        let pause = requested.unwrap_or(self.next).max(PAUSE_MIN);
        self.next = (pause * 2).min(self.max);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimestampMs = TimestampMs(784_111_777_000);

    fn outcome(status: u16, retry_after: &str) -> ResponseOutcome {
        DestinationResponse { status, retry_after: retry_after.to_owned(), ..DestinationResponse::default() }
            .outcome(true, NOW)
    }

    #[test]
    fn the_status_decides_about_a_retry() {
        let seconds = |seconds| ResponseOutcome::Retry(Some(Duration::from_secs(seconds)));
        for (status, expected) in [
            (200, ResponseOutcome::Delivered),
            (204, ResponseOutcome::Delivered),
            (301, ResponseOutcome::Rejected),
            (400, ResponseOutcome::Rejected),
            (408, ResponseOutcome::Rejected),
            (429, ResponseOutcome::Retry(None)),
            (500, ResponseOutcome::Retry(None)),
            (503, ResponseOutcome::Retry(None)),
        ] {
            assert_eq!(outcome(status, ""), expected, "{status}");
        }
        let not_retried = DestinationResponse { status: 429, ..DestinationResponse::default() };
        assert_eq!(not_retried.outcome(false, NOW), ResponseOutcome::Rejected);
        for (text, expected) in [
            ("2", seconds(2)),
            ("99999999999999", seconds(3600)),
            ("Sun, 06 Nov 1994 08:49:40 GMT", seconds(3)),
            ("Sun, 06 Nov 1994 08:49:30 GMT", ResponseOutcome::Retry(None)),
            ("0", ResponseOutcome::Retry(None)),
            ("-5", ResponseOutcome::Retry(None)),
            ("1.5", ResponseOutcome::Retry(None)),
            ("Sun, 06 Now 1994 08:49:40 GMT", ResponseOutcome::Retry(None)),
        ] {
            assert_eq!(outcome(503, text), expected, "{text}");
        }
    }

    #[test]
    fn pauses_double_up_to_the_maximum_and_follow_the_store() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(30), ms(100));
        let requests = [None, None, None, Some(ms(3000)), None];
        assert_eq!(requests.map(|requested| backoff.pause(requested)), [30, 60, 100, 3000, 100].map(ms));
        assert!(Backoff::new(ms(0), ms(0)).pause(None) > ms(0));
    }
}
