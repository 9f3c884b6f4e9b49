//! `GET /api/v1/status/pairs`

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use cluster::ClusterMap;
use model::TimestampMs;
use serde_json::json;
use tenant_access::Caller;
use tenants::Tenants;
use tokio::sync::watch;

pub(super) fn router(map: watch::Receiver<Arc<ClusterMap>>, tenants: Tenants) -> Router {
    let respond = move |caller: Caller| async move {
        let pairs = map.borrow().pairs().clone();
        let file = tenants.current();
        let shown = pairs.iter().filter(|(key, _)| {
            (caller.is_operator() && file.enabled) || caller.tenants().binary_search(&key.tenant).is_ok()
        });
        // The map keeps a pair for an hour after `ha_pairs` is turned off, but all its replicas are stored.
        let is_on = |tenant| file.tenants.get(tenant).is_some_and(|tenant| tenant.ha_pairs.is_some());
        let rows = shown.filter(|(key, _)| is_on(&key.tenant)).map(|(key, pair)| {
            let since = if pair.since == TimestampMs::MIN { pair.added } else { pair.since };
            json!({
                "tenant": file.name(&key.tenant),
                "cluster": key.cluster.as_str(),
                "replica": pair.owner.as_str(),
                "since": model::date::format(since),
                "standbyInSync": pair.has_standby_in_sync(),
            })
        });
        let body = json!({"status": "success", "data": {"pairs": rows.collect::<Vec<_>>()}});
        ([(header::CONTENT_TYPE, "application/json")], body.to_string())
    };
    Router::new().route("/api/v1/status/pairs", get(respond))
}
