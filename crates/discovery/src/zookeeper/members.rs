//! The JSON in the znode of a member. As in Go, the case of a field's name does not matter, a missing field is empty or
//! zero, and a field of another type is an error.

use config::discovery::MemberFormat;
use model::{Labels, LabelsBuilder};
use serde_json::Value;

use crate::label_names::{host_and_port, sanitized};

/// `None` if the znode is no member, such as a parent without data.
pub(super) fn target(format: MemberFormat, path: &str, data: &[u8]) -> Option<Labels> {
    let member: Value = serde_json::from_slice(data).ok()?;
    let mut labels = LabelsBuilder::default();
    let mut set = |name: &str, value: &str| {
        labels.set(&format!("__meta_{}_{name}", format.name()), value);
    };
    let endpoint = match format {
        MemberFormat::Nerve => {
            set("endpoint_name", text(&member, "name")?);
            &member
        }
        MemberFormat::Serverset => {
            set("status", text(&member, "status")?);
            set("shard", &integer(&member, "shard")?.to_string());
            for (name, endpoint) in fields(field(&member, "additionalEndpoints")?)? {
                set(&format!("endpoint_host_{}", sanitized(name)), text(endpoint, "host")?);
                set(&format!("endpoint_port_{}", sanitized(name)), &integer(endpoint, "port")?.to_string());
            }
            field(&member, "serviceEndpoint")?
        }
    };
    let host = text(endpoint, "host")?;
    let port = integer(endpoint, "port")?;
    set("path", path);
    set("endpoint_host", host);
    set("endpoint_port", &port.to_string());
    Some(labels.set("__address__", &host_and_port(host, port)).build())
}

fn fields(object: &Value) -> Option<impl Iterator<Item = (&String, &Value)>> {
    (object.is_object() || object.is_null()).then(|| object.as_object().into_iter().flatten())
}

fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    Some(fields(object)?.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value))
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    field(object, name).and_then(|value| if value.is_null() { Some("") } else { value.as_str() })
}

fn integer(object: &Value, name: &str) -> Option<i64> {
    field(object, name).and_then(|value| if value.is_null() { Some(0) } else { value.as_i64() })
}
