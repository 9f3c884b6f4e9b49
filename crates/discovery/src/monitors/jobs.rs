//! From monitoring objects to jobs. Source: `pkg/prometheus/promcfg.go` of Prometheus Operator 0.93. Its rules that
//! divide targets over several servers are left out.

use serde_json::{Map, Value, json};

use super::settings::{Assets, MonitorError, MonitorReader, items, text};
use crate::kubernetes::{Metadata, ResourceKind};
use crate::label_names::sanitized;

const POD: &str = "__meta_kubernetes_pod";
const SERVICE: &str = "__meta_kubernetes_service";
const INGRESS: &str = "__meta_kubernetes_ingress";

/// The jobs of an object, as in `scrape_configs`. `kubeconfig` is a file that says how the API server is reached.
pub(super) fn jobs(
    kind: ResourceKind,
    metadata: &Metadata,
    spec: &Value,
    kubeconfig: Option<&str>,
    assets: &mut Assets,
) -> Result<Vec<Value>, MonitorError> {
    let scrape_class = text(&spec["scrapeClass"]);
    if !scrape_class.is_empty() {
        return Err(MonitorError::ScrapeClass(scrape_class.to_owned()));
    }
    let reader = MonitorReader { namespace: &metadata.namespace, assets };
    let mut monitor = Monitor { metadata, spec, kubeconfig, reader };
    let endpoints = |name: &str| items(&spec[name]).iter().enumerate();
    match kind {
        ResourceKind::ServiceMonitors => {
            endpoints("endpoints").map(|(at, one)| monitor.service_endpoint(at, one)).collect()
        }
        ResourceKind::PodMonitors => {
            endpoints("podMetricsEndpoints").map(|(at, one)| monitor.pod_endpoint(at, one)).collect()
        }
        ResourceKind::Probes => Ok(vec![monitor.probe()?]),
        _ => Ok(vec![monitor.scrape_config()?]),
    }
}

struct Monitor<'a> {
    metadata: &'a Metadata,
    spec: &'a Value,
    kubeconfig: Option<&'a str>,
    reader: MonitorReader<'a>,
}

impl Monitor<'_> {
    fn service_endpoint(&mut self, number: usize, endpoint: &Value) -> Result<Value, MonitorError> {
        let spec = self.spec;
        let role = if spec["serviceDiscoveryRole"] == "EndpointSlice" { "endpointslice" } else { "endpoints" };
        let prefix = if role == "endpoints" { "__meta_kubernetes_endpoint" } else { "__meta_kubernetes_endpointslice" };
        let mut job = self.job_of_endpoint(&format!("serviceMonitor/{}/{number}", self.name()), endpoint)?;
        job.insert("kubernetes_sd_configs".to_owned(), self.kubernetes(role, &[role, "service"]));
        let mut rules = first_rules();
        rules.extend(self.selected(SERVICE));
        let port = text(&endpoint["port"]);
        let target_port = target_port(&endpoint["targetPort"]);
        if port.is_empty() {
            rules.extend(target_port.as_ref().map(|(label, port)| keep(&[label], port)));
        } else {
            rules.push(keep(&[&format!("{prefix}_port_name")], port));
        }
        for (kind, label) in [("Node", "node"), ("Pod", "pod")] {
            let sources = ["kind", "name"].map(|part| format!("{prefix}_address_target_{part}"));
            let regex = format!("{kind};(.*)");
            rules.push(json!({"source_labels": sources, "regex": regex, "replacement": "${1}", "target_label": label}));
        }
        rules.extend([
            copied("__meta_kubernetes_namespace", "namespace"),
            copied("__meta_kubernetes_service_name", "service"),
            copied("__meta_kubernetes_pod_name", "pod"),
            copied("__meta_kubernetes_pod_container_name", "container"),
        ]);
        rules.extend(running(endpoint));
        rules.extend(labels(SERVICE, &spec["targetLabels"]));
        rules.extend(labels(POD, &spec["podTargetLabels"]));
        rules.push(json!({"source_labels": [format!("{SERVICE}_name")], "target_label": "job", "replacement": "${1}"}));
        rules.extend(job_label(SERVICE, spec));
        let port = if port.is_empty() { target_port.map(|(_, port)| port) } else { Some(port.to_owned()) };
        rules.extend(port.map(|port| fixed("endpoint", &port)));
        finish(job, rules, endpoint, endpoint)
    }

    fn pod_endpoint(&mut self, number: usize, endpoint: &Value) -> Result<Value, MonitorError> {
        let spec = self.spec;
        let mut job = self.job_of_endpoint(&format!("podMonitor/{}/{number}", self.name()), endpoint)?;
        job.insert("kubernetes_sd_configs".to_owned(), self.kubernetes("pod", &["pod"]));
        let mut rules = first_rules();
        rules.extend(running(endpoint));
        rules.extend(self.selected(POD));
        let port = text(&endpoint["port"]);
        let target_port = target_port(&endpoint["targetPort"]);
        if !port.is_empty() {
            rules.push(keep(&[&format!("{POD}_container_port_name")], port));
        } else if let Some(number) = endpoint["portNumber"].as_u64().filter(|number| *number > 0) {
            rules.push(keep(&[&format!("{POD}_container_port_number")], &number.to_string()));
        } else {
            rules.extend(target_port.as_ref().map(|(label, port)| keep(&[label], port)));
        }
        rules.extend([
            copied("__meta_kubernetes_namespace", "namespace"),
            copied("__meta_kubernetes_pod_container_name", "container"),
            copied("__meta_kubernetes_pod_name", "pod"),
        ]);
        rules.extend(labels(POD, &spec["podTargetLabels"]));
        rules.push(fixed("job", &self.name()));
        rules.extend(job_label(POD, spec));
        let port = if port.is_empty() { target_port.map(|(_, port)| port) } else { Some(port.to_owned()) };
        rules.extend(port.map(|port| fixed("endpoint", &port)));
        finish(job, rules, endpoint, endpoint)
    }

    fn probe(&mut self) -> Result<Value, MonitorError> {
        let spec = self.spec;
        let prober = &spec["prober"];
        let mut job = self.reader.settings_of_job(spec)?;
        job.extend(self.reader.settings_of_job(prober)?);
        job.remove("url");
        job.insert("job_name".to_owned(), json!(format!("probe/{}", self.name())));
        job.insert("metrics_path".to_owned(), json!(text(&prober["path"])));
        let mut parameters = Map::new();
        for parameter in items(&spec["params"]) {
            parameters.insert(text(&parameter["name"]).to_owned(), json!(items(&parameter["values"])));
        }
        if !text(&spec["module"]).is_empty() {
            parameters.insert("module".to_owned(), json!([spec["module"]]));
        }
        job.insert("params".to_owned(), Value::Object(parameters));
        let mut rules = first_rules();
        let job_name = text(&spec["jobName"]);
        if !job_name.is_empty() {
            rules.push(fixed("job", job_name));
        }
        let fixed_targets = &spec["targets"]["staticConfig"];
        let ingress = &spec["targets"]["ingress"];
        let targets = if fixed_targets.is_null() { ingress } else { fixed_targets };
        if fixed_targets.is_null() {
            rules.extend(selected(INGRESS, &ingress["selector"]));
            let discovery = self.kubernetes_in("ingress", &ingress["namespaceSelector"]);
            job.insert("kubernetes_sd_configs".to_owned(), json!([discovery]));
            rules.extend([
                json!({
                    "source_labels": [format!("{INGRESS}_scheme"), "__address__", format!("{INGRESS}_path")],
                    "regex": "(.+);(.+);(.+)", "target_label": "__param_target", "replacement": "${1}://${2}${3}",
                }),
                copied("__meta_kubernetes_namespace", "namespace"),
                copied("__meta_kubernetes_ingress_name", "ingress"),
                copied("__address__", "__tmp_ingress_address"),
            ]);
        } else {
            let mut labels = fixed_targets["labels"].as_object().cloned().unwrap_or_default();
            labels.entry("namespace").or_insert_with(|| json!(&*self.metadata.namespace));
            let group = json!({"targets": items(&fixed_targets["static"]), "labels": labels});
            job.insert("static_configs".to_owned(), json!([group]));
            rules.push(copied("__address__", "__param_target"));
        }
        rules.extend([copied("__param_target", "instance"), fixed("__address__", text(&prober["url"]))]);
        rules.extend(relabelling(&targets["relabelingConfigs"]));
        finish(job, rules, &Value::Null, spec)
    }

    fn scrape_config(&mut self) -> Result<Value, MonitorError> {
        let mut job = self.reader.settings_of_job(self.spec)?;
        job.insert("job_name".to_owned(), json!(format!("scrapeConfig/{}", self.name())));
        for discovery in job.get_mut("kubernetes_sd_configs").and_then(Value::as_array_mut).into_iter().flatten() {
            let Value::Object(discovery) = discovery else { continue };
            if !discovery.contains_key("api_server") {
                discovery.extend(self.kubeconfig.map(|file| ("kubeconfig_file".to_owned(), json!(file))));
            }
            if !["pod", "endpoints", "endpointslice"].contains(&discovery.get("role").map_or("", text)) {
                discovery.remove("attach_metadata");
            }
        }
        let mut rules = first_rules();
        let job_name = text(&self.spec["jobName"]);
        if !job_name.is_empty() {
            rules.push(fixed("job", job_name));
        }
        finish(job, rules, self.spec, self.spec)
    }

    /// The object's name as `namespace/name`.
    fn name(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Settings of a monitor, and those of one of its endpoints.
    fn job_of_endpoint(&mut self, name: &str, endpoint: &Value) -> Result<Map<String, Value>, MonitorError> {
        let mut job = self.reader.settings_of_job(self.spec)?;
        job.extend(self.reader.settings_of_job(endpoint)?);
        job.insert("job_name".to_owned(), json!(name));
        Ok(job)
    }

    /// The `kubernetes_sd_configs` of a monitor. If the monitor sets `selectorMechanism: RoleSelector`, the API server
    /// filters the objects of `selected_roles`.
    fn kubernetes(&self, role: &str, selected_roles: &[&str]) -> Value {
        let mut discovery = self.kubernetes_in(role, &self.spec["namespaceSelector"]);
        if let Some(node) = self.spec["attachMetadata"]["node"].as_bool() {
            discovery.insert("attach_metadata".to_owned(), json!({"node": node}));
        }
        if self.spec["selectorMechanism"] == "RoleSelector" {
            let label = selector(&self.spec["selector"]);
            let selectors = selected_roles.iter().map(|role| json!({"role": role, "label": label}));
            discovery.insert("selectors".to_owned(), selectors.collect());
        }
        json!([discovery])
    }

    fn kubernetes_in(&self, role: &str, namespaces: &Value) -> Map<String, Value> {
        let mut discovery = Map::from_iter([("role".to_owned(), json!(role))]);
        let names = items(&namespaces["matchNames"]);
        if namespaces["any"] != true {
            let names = if names.is_empty() { json!([&*self.metadata.namespace]) } else { json!(names) };
            discovery.insert("namespaces".to_owned(), json!({"names": names}));
        }
        discovery.extend(self.kubeconfig.map(|file| ("kubeconfig_file".to_owned(), json!(file))));
        discovery
    }

    /// Relabelling rules that keep the targets that the monitor selects. Empty if the API server does the filtering.
    fn selected(&self, prefix: &str) -> Vec<Value> {
        let by_server = self.spec["selectorMechanism"] == "RoleSelector";
        if by_server { Vec::new() } else { selected(prefix, &self.spec["selector"]) }
    }
}

fn finish(
    mut job: Map<String, Value>,
    mut rules: Vec<Value>,
    relabelled: &Value,
    metrics_relabelled: &Value,
) -> Result<Value, MonitorError> {
    rules.extend(relabelling(&relabelled["relabelings"]));
    job.insert("relabel_configs".to_owned(), json!(rules));
    job.insert("metric_relabel_configs".to_owned(), json!(relabelling(&metrics_relabelled["metricRelabelings"])));
    Ok(Value::Object(job))
}

fn first_rules() -> Vec<Value> {
    vec![copied("job", "__tmp_prometheus_job_name")]
}

fn copied(source: &str, target: &str) -> Value {
    json!({"source_labels": [source], "target_label": target})
}

fn fixed(target: &str, value: &str) -> Value {
    json!({"target_label": target, "replacement": value})
}

fn keep(sources: &[&str], regex: &str) -> Value {
    json!({"action": "keep", "source_labels": sources, "regex": regex})
}

fn drop_if(sources: &[&str], regex: &str) -> Value {
    json!({"action": "drop", "source_labels": sources, "regex": regex})
}

/// A relabelling rule that copies a Kubernetes label to a target label, if it is set.
fn label(prefix: &str, name: &str, target: &str) -> Value {
    let source = format!("{prefix}_label_{}", sanitized(name));
    json!({"source_labels": [source], "target_label": target, "regex": "(.+)", "replacement": "${1}"})
}

fn labels(prefix: &str, names: &Value) -> Vec<Value> {
    items(names).iter().map(|name| label(prefix, text(name), &sanitized(text(name)))).collect()
}

fn job_label(prefix: &str, spec: &Value) -> Option<Value> {
    let name = text(&spec["jobLabel"]);
    (!name.is_empty()).then(|| label(prefix, name, "job"))
}

/// Drops pods that have ended, unless an endpoint wants them.
fn running(endpoint: &Value) -> Option<Value> {
    (endpoint["filterRunning"] != false).then(|| drop_if(&[&format!("{POD}_phase")], "(Failed|Succeeded)"))
}

/// The label that has a port of a container, by name or by number, and the port.
fn target_port(port: &Value) -> Option<(String, String)> {
    match port {
        Value::String(name) if !name.is_empty() => Some((format!("{POD}_container_port_name"), name.clone())),
        Value::Number(number) => Some((format!("{POD}_container_port_number"), number.to_string())),
        _ => None,
    }
}

/// Sorted by name, as Go iterates over them here.
fn match_labels(selector: &Value) -> Vec<(&str, &str)> {
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let mut labels: Vec<(&str, &str)> = labels.map(|(name, value)| (name.as_str(), text(value))).collect();
    labels.sort_unstable();
    labels
}

fn values(expression: &Value) -> Vec<&str> {
    items(&expression["values"]).iter().map(text).collect()
}

/// Rules that keep what a selector selects.
fn selected(prefix: &str, selector: &Value) -> Vec<Value> {
    let sources = |name: &str| {
        let name = sanitized(name);
        [format!("{prefix}_label_{name}"), format!("{prefix}_labelpresent_{name}")]
    };
    let equal = match_labels(selector).into_iter().map(|(name, value)| {
        let [value_source, presence] = sources(name);
        keep(&[&value_source, &presence], &format!("({value});true"))
    });
    let expressions = items(&selector["matchExpressions"]).iter().filter_map(|expression| {
        let [value, presence] = sources(text(&expression["key"]));
        let one_of = format!("({});true", values(expression).join("|"));
        match text(&expression["operator"]) {
            "In" => Some(keep(&[&value, &presence], &one_of)),
            "NotIn" => Some(drop_if(&[&value, &presence], &one_of)),
            "Exists" => Some(keep(&[&presence], "true")),
            "DoesNotExist" => Some(drop_if(&[&presence], "true")),
            _ => None,
        }
    });
    equal.chain(expressions).collect()
}

/// A selector as text, for the API server.
fn selector(selector: &Value) -> String {
    let equal = match_labels(selector).into_iter().map(|(name, value)| (name, format!("{name}={value}")));
    let expressions = items(&selector["matchExpressions"]).iter().filter_map(|expression| {
        let name = text(&expression["key"]);
        let mut values = values(expression);
        values.sort_unstable();
        let values = values.join(",");
        let term = match text(&expression["operator"]) {
            "In" => format!("{name} in ({values})"),
            "NotIn" => format!("{name} notin ({values})"),
            "Exists" => name.to_owned(),
            "DoesNotExist" => format!("!{name}"),
            _ => return None,
        };
        Some((name, term))
    });
    let mut terms: Vec<(&str, String)> = equal.chain(expressions).collect();
    terms.sort_by_key(|(name, _)| *name);
    terms.into_iter().map(|(_, term)| term).collect::<Vec<_>>().join(",")
}

/// Converts the relabelling rules that users write in an object.
fn relabelling(rules: &Value) -> Vec<Value> {
    const FIELDS: [(&str, &str); 7] = [
        ("sourceLabels", "source_labels"),
        ("separator", "separator"),
        ("targetLabel", "target_label"),
        ("regex", "regex"),
        ("modulus", "modulus"),
        ("replacement", "replacement"),
        ("action", "action"),
    ];
    let rule = |rule: &Value| {
        let fields = FIELDS.into_iter().filter_map(|(field, setting)| {
            let may_be_empty = matches!(field, "separator" | "replacement");
            let value = match &rule[field] {
                Value::Null => return None,
                Value::String(text) if text.is_empty() && !may_be_empty => return None,
                Value::Array(labels) if labels.is_empty() => return None,
                Value::Number(modulus) if modulus.as_u64() == Some(0) => return None,
                Value::String(action) if field == "action" => json!(action.to_lowercase()),
                value => value.clone(),
            };
            Some((setting.to_owned(), value))
        });
        Value::Object(fields.collect())
    };
    items(rules).iter().map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_written_as_the_api_server_reads_them() {
        let wanted = json!({
            "matchLabels": {"b": "1", "a": "2"},
            "matchExpressions": [
                {"key": "d", "operator": "In", "values": ["y", "x"]}, {"key": "c", "operator": "NotIn", "values": ["z"]},
                {"key": "e", "operator": "Exists"}, {"key": "f", "operator": "DoesNotExist"},
            ],
        });
        assert_eq!(selector(&wanted), "a=2,b=1,c notin (z),d in (x,y),e,!f");
        assert_eq!(selector(&json!({})), "");
    }
}
