//! What a process remembers about the methods that it calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Code, Status};

use crate::channel::lock;

/// A channel does not show when it reconnects to an upgraded peer. So an unknown method is tried again after this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The number of calls by method, such as `Ingester/Push`. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct CallCounts(Arc<Mutex<BTreeMap<String, u64>>>);

impl CallCounts {
    pub fn get(&self) -> BTreeMap<String, u64> {
        lock(&self.0).clone()
    }

    pub(crate) fn count(&self, path: &str) {
        let method = path.trim_start_matches("/narthex.v1.");
        let mut counts = lock(&self.0);
        match counts.get_mut(method) {
            Some(count) => *count += 1,
            None => _ = counts.insert(method.to_owned(), 1),
        }
    }
}

/// The methods that a peer of an earlier version lacks. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct UnknownMethods(Arc<Mutex<BTreeMap<&'static str, Instant>>>);

impl UnknownMethods {
    /// Makes the call, unless the peer has recently responded to `method` with UNIMPLEMENTED. Then it returns that
    /// status again.
    pub async fn call<T>(
        &self,
        method: &'static str,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        if lock(&self.0).get(method).is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return Err(Status::unimplemented(method));
        }
        let response = call.await;
        if response.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            lock(&self.0).insert(method, Instant::now());
        }
        response
    }
}
