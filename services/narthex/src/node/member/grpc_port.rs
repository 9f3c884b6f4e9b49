//! The gRPC port of a cluster node: which threads serve it, and in which order calls start.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use cluster::Roles;
use futures::FutureExt;
use process::task;
use ruler::Ruler;
use server::Server;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::service::RoutesBuilder;
use tower::ServiceExt;
use tracing::{Instrument, info};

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
/// Prefix of the calls that bring samples.
const PUSH_PREFIX: &str = "/narthex.v1.Ingester/Push";

/// The threads that serve the port. Raft's messages arrive there, so a voter evaluates no queries on them.
pub(super) fn threads(roles: Roles, ruler: Option<&Ruler>) -> anyhow::Result<Handle> {
    match ruler {
        None => Ok(Handle::current()),
        Some(ruler) if roles == RULER => Ok(ruler.control_plane.node().threads()),
        Some(_) => own_threads("grpc", half_of_cores()),
    }
}

fn half_of_cores() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2))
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

/// The threads for [`with_pushes_on`]. Only all-in-one nodes have them.
pub(super) fn push_threads(roles: Roles) -> anyhow::Result<Option<Handle>> {
    (roles == Roles::ALL).then(|| own_threads("pushes", half_of_cores())).transpose()
}

/// Processes pushes on other threads than those of the port.
///
/// Writers wait only for a quorum, so nothing slows down the pushes to the slowest member. They would keep the threads
/// of its port busy, and if it is the Raft leader, no ruler could commit alerts.
pub(super) fn with_pushes_on(threads: Handle, of_roles: Router) -> Router {
    of_roles.layer(from_fn_with_state(threads, move_pushes))
}

async fn move_pushes(State(threads): State<Handle>, request: Request, next: Next) -> Response {
    if !request.uri().path().starts_with(PUSH_PREFIX) {
        return next.run(request).await;
    }
    // Dropping `response` cancels the push, as when its caller has gone.
    let (push, response) = next.run(request).in_current_span().remote_handle();
    task::spawn_short_on(&threads, push);
    response.await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use axum::body::Body;
    use proto::v1::{covering_server, ingester_server, store_server, tasks_server};
    use tokio::sync::mpsc;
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

    fn of_all_in_one_node(router: Router) -> Router {
        with_pushes_on(push_threads(Roles::ALL).unwrap().unwrap(), router)
    }

    fn call_of_ingester(method: &str) -> Request {
        Request::post(format!("/{}/{method}", ingester_server::SERVICE_NAME)).body(Body::empty()).unwrap()
    }

    #[tokio::test]
    async fn only_pushes_leave_the_threads_of_the_port() {
        let port = std::thread::current().id();
        let has_left = async move || (std::thread::current().id() != port).to_string();
        let router = of_all_in_one_node(Router::new().fallback(has_left));
        for (method, expected) in [("Push", "true"), ("PushMany", "true"), ("List", "false")] {
            let response = router.clone().oneshot(call_of_ingester(method)).await.unwrap();
            assert_eq!(axum::body::to_bytes(response.into_body(), 10).await.unwrap(), expected, "{method}");
        }
    }

    #[tokio::test]
    async fn a_push_ends_when_its_caller_has_gone() {
        let (running, mut pushes) = mpsc::unbounded_channel();
        let hang = move || {
            let (alive, ended) = tokio::sync::oneshot::channel::<()>();
            running.send(ended).unwrap();
            std::future::pending::<()>().map(|()| drop(alive))
        };
        let router = of_all_in_one_node(Router::new().fallback(hang));
        let ended = tokio::select! {
            _ = router.oneshot(call_of_ingester("Push")) => panic!("the push hangs"),
            ended = pushes.recv() => ended.unwrap(),
        };
        assert!(tokio::time::timeout(Duration::from_secs(60), ended).await.is_ok(), "the push still runs");
    }
}
