//! Logs failing requests, but not each of them: a store that is away fails several times per second.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};

/// How often the same error is logged.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The last logged error of an entry.
pub(crate) struct FailureLog {
    remote_name: String,
    url: String,
    last: Mutex<Option<(String, Instant)>>,
}

impl FailureLog {
    pub(crate) fn new(remote_name: &str, url: &str) -> FailureLog {
        FailureLog { remote_name: remote_name.to_owned(), url: url.to_owned(), last: Mutex::default() }
    }

    /// A request failed and is sent again.
    pub(crate) fn retried(&self, error: &str) {
        if self.is_news(error) {
            let FailureLog { remote_name, url, .. } = self;
            warn!(remote_name, url, error, "remote write failed, it is tried again; samples wait in the log");
        }
    }

    /// The store refused a request for good.
    pub(crate) fn refused(&self, error: &str, samples: u64) {
        if self.is_news(error) {
            let FailureLog { remote_name, url, .. } = self;
            error!(remote_name, url, error, samples, "the remote store refused samples; they are not sent again");
        }
    }

    /// A request succeeded.
    pub(crate) fn succeeded(&self) {
        if self.last.lock().take().is_some() {
            info!(remote_name = self.remote_name, url = self.url, "remote write works again");
        }
    }

    fn is_news(&self, error: &str) -> bool {
        let mut last = self.last.lock();
        let is_news = last.as_ref().is_none_or(|(text, at)| text != error || at.elapsed() >= REPEAT_INTERVAL);
        if is_news {
            *last = Some((error.to_owned(), Instant::now()));
        }
        is_news
    }
}
