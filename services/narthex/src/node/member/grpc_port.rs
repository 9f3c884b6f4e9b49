//! The gRPC port of a cluster node: which threads serve it, and in which order calls start.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use cluster::Roles;
use ruler::Ruler;
use server::Server;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::service::RoutesBuilder;
use tower::ServiceExt;
use tracing::info;

use crate::node::RULER;
use crate::startup::own_threads;

/// Maximum number of reads that are ready to start. Other calls wait for at most these.
const READY_READS_MAX: usize = 16;
/// Prefixes of the calls that every query can make, and that therefore pile up under overload.
const READ_PATHS: [&str; 5] = [
    "/narthex.v1.Ingester/Changes",
    "/narthex.v1.Ingester/Labels",
    "/narthex.v1.Ingester/Select",
    "/narthex.v1.Store/",
    "/narthex.v1.Tasks/",
];

/// The threads that serve the port. Raft's messages arrive there, so a voter evaluates no queries on them.
pub(super) fn threads(roles: Roles, ruler: Option<&Ruler>) -> anyhow::Result<Handle> {
    match ruler {
        None => Ok(Handle::current()),
        Some(ruler) if roles == RULER => Ok(ruler.control_plane.node().threads()),
        Some(_) => own_threads("grpc", std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))),
    }
}

pub(super) async fn listen(address: String, tls: Option<Arc<rustls::ServerConfig>>) -> anyhow::Result<Server> {
    let listener = Server::bind(&address, tls, server::Limits::between_nodes()).await?.corked();
    info!(address = %listener.address()?, "listening for gRPC");
    Ok(listener)
}

/// Serves `services` at once, because a voter is needed while an ingester replays its WAL. Other calls go to
/// `of_roles`.
pub(super) fn router(services: RoutesBuilder, of_roles: Arc<OnceLock<Router>>) -> Router {
    services.routes().into_axum_router().fallback(move |request: Request| async move {
        match of_roles.get() {
            Some(router) => router.clone().oneshot(request).await.into_response(),
            None => tonic::Status::unavailable("this node is starting").into_http(),
        }
    })
}

/// Lets other calls overtake the reads of queries. Reads start in the order of their arrival, and running ones are not limited.
///
/// A runtime has one queue for all tasks. Under overload, the reads of other nodes would fill it for seconds, and Raft,
/// heartbeats and writes would wait behind them. Here, reads wait outside that queue. The streams of their connection
/// bound their number.
pub(super) fn with_paced_reads(of_roles: Router) -> Router {
    of_roles.layer(from_fn_with_state(Arc::new(Semaphore::new(READY_READS_MAX)), pace_reads))
}

async fn pace_reads(State(ready_reads): State<Arc<Semaphore>>, request: Request, next: Next) -> Response {
    if READ_PATHS.iter().any(|prefix| request.uri().path().starts_with(prefix)) {
        // The permit is held while the other tasks of the queue run, so further reads wait for the semaphore.
        let _permit = ready_reads.acquire().await;
        tokio::task::yield_now().await;
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::body::Body;
    use proto::v1::{covering_server, ingester_server, store_server, tasks_server};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn other_calls_overtake_a_thousand_waiting_reads() {
        let select = format!("/{}/Select", ingester_server::SERVICE_NAME);
        for (path, overtakes) in [
            (format!("/{}/Push", ingester_server::SERVICE_NAME), true),
            (format!("/{}/Sending", ingester_server::SERVICE_NAME), true),
            (format!("/{}/Watch", covering_server::SERVICE_NAME), true),
            (format!("/{}/Select", store_server::SERVICE_NAME), false),
            (format!("/{}/Run", tasks_server::SERVICE_NAME), false),
            (select.clone(), false),
        ] {
            let started = Arc::new(AtomicUsize::new(0));
            let count = move || std::future::ready(started.fetch_add(1, Ordering::Relaxed).to_string());
            let router = with_paced_reads(Router::new().fallback(count));
            let call = |path: &str| router.clone().oneshot(Request::post(path).body(Body::empty()).unwrap());
            let reads = JoinSet::from_iter((0..1000).map(|_| call(&select)));
            let last = JoinSet::from_iter([call(&path)]).join_all().await.remove(0).unwrap();
            let body = axum::body::to_bytes(last.into_body(), 10).await.unwrap();
            let started_before: usize = str::from_utf8(&body).unwrap().parse().unwrap();
            assert_eq!(started_before < 500, overtakes, "{path} started after {started_before} reads");
            assert_eq!(reads.join_all().await.len(), 1000);
        }
    }
}
