//! Calls the leader of the control plane.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use membership::{CallError, LeaderCaller};
use proto::v1::control_plane_client::ControlPlaneClient;
use proto::v1::{StatusReply, StatusRequest};
use proto::{Channel, Dialer, SMALL_BYTES_MAX};
use tokio::sync::watch;

use crate::Error;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// A client for the rulers of a cluster.
pub struct AdminClient {
    pub(crate) cluster: String,
    pub(crate) dialer: Dialer,
    pub(crate) caller: LeaderCaller,
    pub(crate) timeout: Duration,
    pub(crate) addresses: Vec<String>,
}

/// The status of a ruler, and the address at which it responded.
pub(crate) struct RulerReply {
    pub(crate) address: String,
    pub(crate) status: StatusReply,
}

impl AdminClient {
    /// One running ruler among `addresses` is enough. `timeout` is how long the control plane may take for a request.
    pub fn new(cluster: &str, addresses: &[String], dialer: Dialer, timeout: Duration) -> AdminClient {
        // Without a cluster map, the caller uses these addresses and the leader that they name.
        let (_, map) = watch::channel(Arc::default());
        let caller = LeaderCaller::new(dialer.clone(), addresses, map);
        AdminClient { cluster: cluster.to_owned(), dialer, caller, timeout, addresses: addresses.to_vec() }
    }

    /// Fails with the cause for each address, unless a ruler responds within `timeout`. Later calls wait much longer,
    /// for an election or a restart, which would only hide a wrong address.
    pub async fn check_addresses(&self, timeout: Duration) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            let mut causes = Vec::new();
            for address in &self.addresses {
                match self.ruler_status(address).await.err().as_ref().and_then(cause) {
                    Some(cause) => causes.push(format!("{address}: {cause}")),
                    None => return Ok(()),
                }
            }
            if started.elapsed() >= timeout {
                return Err(Error::Unreachable(causes));
            }
            tokio::time::sleep(membership::RETRY_INTERVAL).await;
        }
    }

    /// The status of the Raft group as one ruler reports it.
    pub(crate) async fn ruler_status(&self, address: &str) -> Result<StatusReply, tonic::Status> {
        let reply =
            self.client(address, STATUS_TIMEOUT)?.status(StatusRequest { cluster: self.cluster.clone() }).await?;
        Ok(reply.into_inner())
    }

    /// A client for one ruler, whether it leads or not.
    pub(crate) fn client(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<ControlPlaneClient<Channel>, tonic::Status> {
        let channel = self.dialer.dial(address, timeout).map_err(|e| tonic::Status::invalid_argument(e.to_string()))?;
        Ok(ControlPlaneClient::new(channel).max_decoding_message_size(SMALL_BYTES_MAX))
    }

    /// The status that the leader reports. Waits until there is a leader.
    pub(crate) async fn status(&self) -> Result<StatusReply, Error> {
        Ok(self.status_within(self.timeout).await?.status)
    }

    /// Fetches the leader's status, and retries for `patience`. Tries each address at least once.
    pub(crate) async fn status_within(&self, patience: Duration) -> Result<RulerReply, Error> {
        let started = Instant::now();
        loop {
            let mut last = None;
            let mut pending: Vec<String> = self.addresses.iter().rev().cloned().collect();
            let mut called = BTreeSet::new();
            while let Some(address) = pending.pop() {
                if !called.insert(address.clone()) {
                    continue;
                }
                match self.ruler_status(&address).await {
                    Ok(status) => match (&status.voter, &status.leader) {
                        (Some(voter), Some(leader)) if voter.id == leader.id => {
                            return Ok(RulerReply { address, status });
                        }
                        (_, Some(leader)) => pending.push(leader.address.clone()),
                        (_, None) => last = Some(tonic::Status::unavailable("no ruler leads the control plane")),
                    },
                    Err(status) if status.code() == tonic::Code::PermissionDenied => {
                        return Err(Error::Denied(status.message().to_owned()));
                    }
                    Err(status) => {
                        last = Some(tonic::Status::new(status.code(), format!("{address}: {}", status.message())))
                    }
                }
            }
            self.wait_within(patience, started, last).await?;
        }
    }

    /// Calls the leader until it replies. The inner error is the leader's rejection.
    pub(crate) async fn request<T, F>(
        &self,
        mut call: impl FnMut(ControlPlaneClient<Channel>) -> F,
    ) -> Result<Result<T, CallError>, Error>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let started = Instant::now();
        loop {
            match self.caller.call(&mut call).await {
                Ok(reply) => return Ok(Ok(reply)),
                Err(rejected @ CallError::Rejected(_)) => return Ok(Err(rejected)),
                Err(CallError::Unavailable(last)) => self.wait_to_retry(started, last).await?,
            }
        }
    }

    /// Waits before the next attempt. After the timeout, fails with the error of the last attempt.
    pub(crate) async fn wait_to_retry(&self, started: Instant, last: Option<tonic::Status>) -> Result<(), Error> {
        self.wait_within(self.timeout, started, last).await
    }

    async fn wait_within(
        &self,
        patience: Duration,
        started: Instant,
        last: Option<tonic::Status>,
    ) -> Result<(), Error> {
        if started.elapsed() >= patience {
            let last = last.map_or_else(|| "no ruler responded".to_owned(), |status| status.message().to_owned());
            return Err(Error::Timeout { timeout: self.timeout, last });
        }
        tokio::time::sleep(membership::RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Explains why there is no ruler at an address, and what to do. `None` if there may be a ruler that is slow or rejects
/// the call.
fn cause(status: &tonic::Status) -> Option<String> {
    let Some(source) = status.source() else {
        return (status.code() == tonic::Code::Unimplemented).then(|| {
            let found = if status.message().is_empty() { "a node of another role" } else { "an HTTP server" };
            format!("{found} responds there. Give the gRPC port of a ruler, its --grpc.listen-address")
        });
    };
    let sources = || std::iter::successors(Some(source), |&error| error.source());
    let root = sources().last()?;
    if root.is::<tonic::TimeoutExpired>() {
        return None;
    }
    // Tonic has no type for errors from before the connection is open.
    if ["tcp connect error", "dns error"].contains(&status.message()) {
        return Some(format!("cannot connect: {root}"));
    }
    // With TLS, the connect timeout includes the handshake, which a hung node never completes.
    if root.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::TimedOut) {
        return Some("cannot connect: timed out. The node hangs, or the network drops its packets".to_owned());
    }
    Some(format!(
        "TLS or gRPC fails: {root}. If the nodes use TLS, give their file with --grpc.config.file; if not, leave it out"
    ))
}
