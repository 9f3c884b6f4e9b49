//! What users see of endpoints: `/api/v1/stores`, and problems.

use std::collections::BTreeMap;

use health::{Problem, ProblemName};
use model::{Labels, date};
use serde_json::{Value, json};

use super::Endpoints;
use super::call::CallTotals;
use super::endpoint::Endpoint;
use super::remote::RemoteReadEndpoint;

impl Endpoints {
    /// The data of `/api/v1/stores`, in the form that Thanos has, and its warnings.
    pub fn status(&self) -> (Value, Vec<String>) {
        let configured = self.configured();
        let mut by_component = BTreeMap::<String, Vec<Value>>::new();
        for endpoint in configured.stores() {
            let component = endpoint.announced().map(|announced| announced.component.clone());
            let component = component.filter(|name| !name.is_empty()).unwrap_or_else(|| "unknown".to_owned());
            by_component.entry(component).or_default().push(store_json(&endpoint));
        }
        for remote in &configured.remotes {
            by_component.entry("remote_read".to_owned()).or_default().push(remote_json(remote));
        }
        (json!(by_component), configured.warnings())
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let configured = self.configured();
        let mut problems = Vec::new();
        let mut add = |subject: &str, description: String| {
            let advice = "Fix the endpoint, or remove it from the configuration. /api/v1/stores lists all endpoints.";
            problems.push(Problem::warning(ProblemName::EndpointFailing, subject, description, advice));
        };
        if let Some(file) = self.options.file.as_ref().filter(|_| configured.is_file_blank) {
            let name = file.display().to_string();
            add(
                &name,
                format!("The endpoint file {name} lists no endpoints. If that is intended, write `endpoints: []`."),
            );
        }
        for endpoint in configured.stores() {
            if let Some(error) = endpoint.state().failure().or(endpoint.calls.totals().error) {
                add(&endpoint.address, format!("Queries cannot read {endpoint}: {error}"));
            }
        }
        for remote in &configured.remotes {
            if let Some(error) = remote.calls.totals().error {
                add(&remote.name, format!("The last query could not read {}: {error}", remote.name));
            }
        }
        for list in configured.sources.iter().map(|source| &source.list) {
            let stale = || list.error().map(|error| format!("The last list of {} stays: {error}", list.name));
            list.warning().or_else(stale).into_iter().for_each(|description| add(&list.name, description));
        }
        problems
    }
}

fn store_json(endpoint: &Endpoint) -> Value {
    let state = endpoint.state();
    let health = match (&state.dropped, &state.error, &state.announced) {
        (Some(_), _, _) => "dropped",
        (None, Some(_), _) => "down",
        (None, None, Some(_)) => "up",
        (None, None, None) => "unknown",
    };
    let totals = endpoint.calls.totals();
    let mut json =
        common_json(&endpoint.address, health, CallTotals { error: state.failure().or(totals.error), ..totals });
    json["group"] = json!(endpoint.group);
    if let Some((announced, at)) = &state.announced {
        let [mint, maxt] = announced.bounds().map(|bound| json!(bound.map(|at| at.0)));
        (json["minTime"], json["maxTime"], json["lastCheck"]) = (mint, maxt, json!(date::format(*at)));
        json["labelSets"] = announced.label_sets.iter().map(labels_json).collect();
    }
    json
}

fn remote_json(remote: &RemoteReadEndpoint) -> Value {
    let totals = remote.calls.totals();
    let health = match totals.error {
        Some(_) => "down",
        None if totals.calls > 0 => "up",
        None => "unknown",
    };
    common_json(&remote.name, health, totals)
}

fn common_json(name: &str, health: &str, CallTotals { calls, failures, series, bytes, error }: CallTotals) -> Value {
    json!({
        "name": name, "health": health, "group": null, "lastCheck": date::NEVER, "lastError": error,
        "labelSets": [], "minTime": null, "maxTime": null,
        "calls": calls, "failures": failures, "series": series, "bytes": bytes,
    })
}

fn labels_json(labels: &Labels) -> Value {
    json!(labels.iter().map(|label| (label.name, label.value)).collect::<BTreeMap<_, _>>())
}
