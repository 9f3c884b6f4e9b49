//! `/api/v1/status/cluster` of `narthex all`, which has no cluster but can have a remote bucket.

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use compactor::CompactorProgress;
use ingester::{BucketStatus, Ingester};
use membership::add_compactors;
use model::TimestampMs;
use proto::v1::CompactorReport;
use serde_json::{Value, json};

/// `bucket` is `None` if blocks stay in the data directory, and `progress` if another compactor merges them.
pub(crate) fn routes(
    bucket: Option<BucketStatus>,
    ingester: &Arc<Ingester>,
    progress: Option<CompactorProgress>,
) -> Router {
    let ingester = Arc::downgrade(ingester);
    let status = move || async move {
        let closed = ingester.upgrade().and_then(|ingester| ingester.closed_ranges());
        let bucket = bucket.map(|status| bucket_as_json(&status, closed.map(|closed| closed.before)));
        respond(bucket.as_ref(), progress.as_ref())
    };
    Router::new().route("/cluster", get(status.clone())).route("/api/v1/status/cluster", get(status))
}

fn respond(bucket: Option<&Value>, progress: Option<&CompactorProgress>) -> Response {
    let mut data = json!({
        "mode": "single",
        "self": { "name": "", "roles": [], "queries": true },
        "bucket": bucket,
    });
    let compactor =
        |progress: &CompactorProgress| CompactorReport { node: String::new(), status: Some(progress.status()) };
    add_compactors(&mut data, &progress.map(compactor).into_iter().collect::<Vec<_>>());
    let response = json!({ "status": "success", "data": data });
    ([(header::CONTENT_TYPE, "application/json")], response.to_string()).into_response()
}

fn bucket_as_json(status: &BucketStatus, complete_before: Option<TimestampMs>) -> Value {
    let error = status.error();
    json!({
        "reachable": error.is_none(),
        "lastError": error.unwrap_or_default(),
        "completeBefore": complete_before.map(|before| before.0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_shows_why_the_bucket_cannot_be_used() {
        let status = BucketStatus::default();
        assert_eq!(
            bucket_as_json(&status, None),
            json!({ "reachable": true, "lastError": "", "completeBefore": null })
        );
        status.record::<()>(Err(std::io::Error::other("connection refused")));
        assert_eq!(
            bucket_as_json(&status, Some(TimestampMs(7))),
            json!({ "reachable": false, "lastError": "connection refused", "completeBefore": 7 })
        );
    }
}
