//! `/api/v1/status/cluster` of `narthex all`, which has no cluster but can have a remote bucket.

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use compactor::Progress;
use ingester::BucketStatus;
use membership::add_compactors;
use proto::v1::CompactorReport;
use serde_json::{Value, json};

/// `bucket` is `None` if blocks stay in the data directory, and `progress` if another compactor merges them.
pub(crate) fn routes(bucket: Option<BucketStatus>, progress: Option<Progress>) -> Router {
    let status = move || async move { answer(bucket.as_ref(), progress.as_ref()) };
    Router::new().route("/cluster", get(status.clone())).route("/api/v1/status/cluster", get(status))
}

fn answer(bucket: Option<&BucketStatus>, progress: Option<&Progress>) -> Response {
    let mut data = json!({
        "mode": "single",
        "self": { "name": "", "roles": [], "queries": true },
        "bucket": bucket.map(bucket_as_json),
    });
    let compactor = |progress: &Progress| CompactorReport { node: String::new(), status: Some(progress.status()) };
    add_compactors(&mut data, &progress.map(compactor).into_iter().collect::<Vec<_>>());
    let answer = json!({ "status": "success", "data": data });
    ([(header::CONTENT_TYPE, "application/json")], answer.to_string()).into_response()
}

fn bucket_as_json(status: &BucketStatus) -> Value {
    let error = status.error();
    json!({ "reachable": error.is_none(), "lastError": error.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_why_the_bucket_cannot_be_used() {
        let status = BucketStatus::default();
        assert_eq!(bucket_as_json(&status), json!({ "reachable": true, "lastError": "" }));
        status.record::<()>(Err(std::io::Error::other("connection refused")));
        assert_eq!(bucket_as_json(&status), json!({ "reachable": false, "lastError": "connection refused" }));
    }
}
