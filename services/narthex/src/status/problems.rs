//! The list of problems as a route and as a metric.

use std::collections::BTreeMap;
use std::fmt;

use axum::Router;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use health::{Problem, ProblemRegistry};
use process::{Process, clock};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use serde_json::{Value, json};

use crate::flags::GivenFlags;

/// Registers `narthex_problems`. Returns the routes of the problems and of the flags that the user has given.
pub(crate) fn problem_routes(process: &Process, given: &GivenFlags) -> Router {
    let health = process.health.clone();
    process.metrics.register(|registry| registry.register_collector(Box::new(ProblemCounts(health.clone()))));
    let names = json!(given.names);
    let problems = move || async move { success(&membership::problems_as_json(&health.all(clock::now()))) };
    Router::new()
        .route("/api/v1/status/problems", get(problems))
        .route("/api/v1/status/flags/given", get(move || async move { success(&names) }))
}

fn success(data: &Value) -> Response {
    let response = json!({ "status": "success", "data": data });
    ([(header::CONTENT_TYPE, "application/json")], response.to_string()).into_response()
}

#[derive(Debug)]
struct ProblemCounts(ProblemRegistry);

impl Collector for ProblemCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut counts = BTreeMap::<_, i64>::new();
        // Names come from other nodes, and the encoder does not escape them.
        let is_plain = |problem: &Problem| problem.name.as_str().chars().all(|c| c.is_ascii_alphanumeric());
        for problem in self.0.all(clock::now()).into_iter().map(|listed| listed.problem).filter(is_plain) {
            *counts.entry((problem.severity, problem.name)).or_default() += 1;
        }
        let help = "Problems of this process and of its cluster; /-/ready describes them";
        let mut family = encoder.encode_descriptor("narthex_problems", help, None, MetricType::Gauge)?;
        for ((severity, name), count) in counts {
            let labels = [("name", name.as_str()), ("severity", severity.as_str())];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
