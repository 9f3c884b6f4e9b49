//! Calls a scraper or a ruler with a timeout, at which that node stops its work, too.

use std::time::Duration;

use role_api::{ReplyLimits, RpcError, RpcFuture};
use tokio::time::{Instant, timeout_at};

/// `call` must change nothing, so that it can be cancelled.
pub(crate) async fn call_within<T>(
    timeout: Duration,
    limits: ReplyLimits,
    call: impl FnOnce(ReplyLimits) -> RpcFuture<T>,
) -> Result<T, RpcError> {
    let deadline = Instant::now() + timeout;
    match timeout_at(deadline, call(limits.until(Some(deadline)))).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(error)) if Instant::now() < deadline => Err(error),
        Ok(Err(_)) | Err(_) => Err(RpcError(format!("no response within {timeout:?}"))),
    }
}
