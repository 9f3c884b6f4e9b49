//! From the fields of monitoring objects to those of `prometheus.yml`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::kubernetes::{ObjectBody, Objects, ResourceKind, key};

/// Why an object makes no job.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum MonitorError {
    #[error("{kind} {name:?} in namespace {namespace:?} does not exist, or has no text in {key:?}")]
    Missing { kind: &'static str, namespace: String, name: String, key: String },
    #[error(
        "{kind} {name:?} in namespace {namespace:?} was not read. If the logs have no other reason, Narthex lacks the \
         permission to list and watch {resource:?} there"
    )]
    Unread { kind: &'static str, resource: &'static str, namespace: String, name: String },
    #[error("scrapeClass {0:?} is defined in a Prometheus object, and Narthex reads none: leave it out")]
    ScrapeClass(String),
    #[error(
        "it uses {what}, and namespace {namespace:?} is not in --kubernetes.monitors.file-namespaces. Refer to a Secret, \
         or have the namespace added"
    )]
    LocalAccess { what: String, namespace: String },
    #[error("{0}")]
    Wrong(String),
}

/// A secret or a configuration map to which monitoring objects refer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Asset {
    pub(super) kind: ResourceKind,
    pub(super) namespace: String,
    pub(super) name: String,
}

/// The known assets, and those that objects have requested.
#[derive(Default)]
pub(super) struct Assets {
    pub(super) known: BTreeMap<Asset, Arc<Objects>>,
    /// Assets for which the API server has not responded yet, or has returned an error.
    pub(super) unread: BTreeSet<Asset>,
    pub(super) requested: BTreeSet<Asset>,
}

/// Fields that make rules for relabelling, or are settings of another name.
const HANDLED: [&str; 21] = [
    "attachMetadata",
    "endpoints",
    "filterRunning",
    "jobLabel",
    "jobName",
    "metricRelabelings",
    "module",
    "namespaceSelector",
    "podMetricsEndpoints",
    "podTargetLabels",
    "port",
    "portNumber",
    "prober",
    "relabelings",
    "scrapeClass",
    "selector",
    "selectorMechanism",
    "serviceDiscoveryRole",
    "targetLabels",
    "targetPort",
    "targets",
];

/// Fields whose keys the user chooses.
const WITH_OWN_KEYS: [&str; 4] = ["endpointParams", "labels", "nodeMeta", "params"];

/// Reads the fields of an object in a namespace.
pub(super) struct MonitorReader<'a> {
    pub(super) namespace: &'a str,
    pub(super) assets: &'a mut Assets,
}

impl MonitorReader<'_> {
    /// The settings of a job that `fields` has.
    pub(super) fn settings_of_job(&mut self, fields: &Value) -> Result<Map<String, Value>, MonitorError> {
        let Value::Object(fields) = fields else { return Ok(Map::new()) };
        self.settings(fields.iter().filter(|(name, _)| !HANDLED.contains(&name.as_str())))
    }

    fn settings<'a>(
        &mut self,
        fields: impl Iterator<Item = (&'a String, &'a Value)>,
    ) -> Result<Map<String, Value>, MonitorError> {
        let mut settings = Map::new();
        for (name, value) in fields {
            if let Some(value) = self.setting(name, value)? {
                settings.insert(setting_name(name), value);
            }
        }
        Ok(settings)
    }

    /// Converts the value of a field. Returns `None` for a value that counts as unset.
    fn setting(&mut self, name: &str, value: &Value) -> Result<Option<Value>, MonitorError> {
        Ok(match value {
            Value::Null => None,
            Value::String(text) if text.is_empty() => None,
            Value::String(text) => Some(match name {
                "service" if text == "DedicatedServer" => json!("dedicated_server"),
                "availability" | "nameValidationScheme" | "role" | "scheme" | "service" => json!(text.to_lowercase()),
                "nameEscapingScheme" if text == "AllowUTF8" => json!("allow-utf-8"),
                "nameEscapingScheme" => json!(text.to_lowercase()),
                "nativeHistogramMinBucketFactor" => json!(quantity(text)?),
                _ => value.clone(),
            }),
            Value::Array(items) => {
                let items = items.iter().map(|item| self.setting(name, item)).filter_map(Result::transpose);
                let items = items.collect::<Result<Vec<_>, _>>()?;
                if items.is_empty() { None } else { Some(Value::Array(items)) }
            }
            Value::Object(_) if WITH_OWN_KEYS.contains(&name) => Some(value.clone()),
            Value::Object(headers) if name == "proxyConnectHeader" => {
                let headers = headers.iter().filter_map(|(header, values)| {
                    let values = self.setting("", values).transpose()?;
                    Some(values.map(|values| (header.clone(), values)))
                });
                Some(Value::Object(headers.collect::<Result<_, _>>()?))
            }
            Value::Object(fields) => match (fields.get("secret"), fields.get("configMap")) {
                (Some(reference), _) => self.asset(ResourceKind::Secrets, reference)?,
                (None, Some(reference)) => self.asset(ResourceKind::ConfigMaps, reference)?,
                (None, None) if fields.contains_key("key") => self.asset(ResourceKind::Secrets, value)?,
                (None, None) => {
                    let settings = self.settings(fields.iter())?;
                    if settings.is_empty() { None } else { Some(Value::Object(settings)) }
                }
            },
            Value::Bool(_) | Value::Number(_) => Some(value.clone()),
        })
    }

    /// The text to which `{"name": …, "key": …}` refers. Without a name, it refers to nothing.
    fn asset(&mut self, kind: ResourceKind, reference: &Value) -> Result<Option<Value>, MonitorError> {
        let name = text(&reference["name"]);
        let entry = text(&reference["key"]);
        if name.is_empty() {
            return Ok(None);
        }
        let asset = Asset { kind, namespace: self.namespace.to_owned(), name: name.to_owned() };
        self.assets.requested.insert(asset.clone());
        let objects = self.assets.known.get(&asset);
        let object = objects.and_then(|objects| objects.get(&key(self.namespace, name)));
        let found = object.and_then(|object| match &object.object.body {
            ObjectBody::Data(data) => data.get(entry),
            _ => None,
        });
        let (kind, resource) =
            if kind == ResourceKind::Secrets { ("Secret", "secrets") } else { ("ConfigMap", "configmaps") };
        let is_unread = self.assets.unread.contains(&asset);
        let Asset { namespace, name, .. } = asset;
        match found {
            Some(found) => Ok(Some(json!(found.reveal()))),
            None if is_unread => Err(MonitorError::Unread { kind, resource, namespace, name }),
            None => Err(MonitorError::Missing { kind, namespace, name, key: entry.to_owned() }),
        }
    }
}

/// The value as a string. Empty if it is not a string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of a list. Empty if the value is not a list.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The name that `prometheus.yml` has for a field.
fn setting_name(field: &str) -> String {
    match field {
        "bearerTokenSecret" => return "bearer_token".to_owned(),
        "interval" => return "scrape_interval".to_owned(),
        "keySecret" => return "key".to_owned(),
        "nameEscapingScheme" => return "metric_name_escaping_scheme".to_owned(),
        "nameValidationScheme" => return "metric_name_validation_scheme".to_owned(),
        "path" => return "metrics_path".to_owned(),
        "scrapeClassicHistograms" => return "always_scrape_classic_histograms".to_owned(),
        "tokenRef" => return "token".to_owned(),
        _ => {}
    }
    if let Some(mechanism) = field.strip_suffix("SDConfigs") {
        return format!("{}_sd_configs", mechanism.to_lowercase());
    }
    let mut name = String::new();
    let mut is_within_capitals = true;
    for c in field.chars() {
        if c.is_ascii_uppercase() && !is_within_capitals {
            name.push('_');
        }
        is_within_capitals = c.is_ascii_uppercase();
        name.push(c.to_ascii_lowercase());
    }
    name
}

/// A number as Kubernetes writes it: `1.1` or `1100m`.
fn quantity(text: &str) -> Result<f64, MonitorError> {
    let (number, unit) = text.strip_suffix('m').map_or((text, 1.0), |thousandths| (thousandths, 1000.0));
    let number: f64 = number.parse().map_err(|_| MonitorError::Wrong(format!("{text:?} is not a number")))?;
    Ok(number / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_get_the_names_of_the_configuration() {
        for (field, expected) in [
            ("enableHTTP2", "enable_http2"),
            ("enableHttp2", "enable_http2"),
            ("roleARN", "role_arn"),
            ("datacenterID", "datacenter_id"),
            ("convertClassicHistogramsToNHCB", "convert_classic_histograms_to_nhcb"),
            ("dockerSwarmSDConfigs", "dockerswarm_sd_configs"),
            ("staticConfigs", "static_configs"),
            ("oauth2", "oauth2"),
        ] {
            assert_eq!(setting_name(field), expected);
        }
    }

    #[test]
    fn quantities_have_units() {
        assert_eq!((quantity("1.5"), quantity("1100m")), (Ok(1.5), Ok(1.1)));
        assert!(quantity("x").is_err());
    }

    #[test]
    fn a_reference_to_nothing_is_an_error_that_names_it() {
        let mut assets = Assets::default();
        let mut reader = MonitorReader { namespace: "shop", assets: &mut assets };
        let fields = json!({"basicAuth": {"password": {"name": "access", "key": "p"}}});
        let text = reader.settings_of_job(&fields).unwrap_err().to_string();
        assert!(text.contains("Secret \"access\" in namespace \"shop\""), "{text}");
        assert_eq!(assets.requested.len(), 1);
        let mut reader = MonitorReader { namespace: "shop", assets: &mut assets };
        assert_eq!(reader.settings_of_job(&json!({"bearerTokenSecret": {"key": ""}})), Ok(Map::new()));
    }
}
