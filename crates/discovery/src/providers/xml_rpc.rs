//! Converts between the values of JSON and the messages of XML-RPC.

use quick_xml::escape::escape;
use serde_json::Value;

use super::fields::{entries, text};
use super::xml::members;
use crate::rest::{MESSAGE_CHARS_MAX, RestResponseError};

/// The parameters are texts, integers and lists.
pub(super) fn call(method: &str, parameters: &[Value]) -> String {
    let parameters = String::from_iter(parameters.iter().map(|value| format!("<param>{}</param>", encode(value))));
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?><methodCall><methodName>{method}</methodName><params>{parameters}</params></methodCall>"#
    )
}

fn encode(value: &Value) -> String {
    let content = match value {
        Value::Array(items) => format!("<array><data>{}</data></array>", String::from_iter(items.iter().map(encode))),
        Value::Number(number) => format!("<int>{number}</int>"),
        _ => format!("<string>{}</string>", escape(text(value))),
    };
    format!("<value>{content}</value>")
}

/// The result in the tree of a response.
pub(crate) fn result(method: &'static str, tree: &Value) -> Result<Value, RestResponseError> {
    if let Some(fault) = tree.pointer("/methodResponse/fault/value") {
        let message = text(&decode(fault)["faultString"]).chars().take(MESSAGE_CHARS_MAX).collect();
        return Err(RestResponseError::Fault { method, message });
    }
    tree.pointer("/methodResponse/params/param/value").map(decode).ok_or(RestResponseError::Element("methodResponse"))
}

fn decode(value: &Value) -> Value {
    // A value without a type is a text.
    let Some((kind, content)) = entries(value).next() else { return value.clone() };
    match kind.as_str() {
        "array" => members(&content["data"]).map(decode).collect(),
        "struct" => members(content).map(|member| (text(&member["name"]), decode(&member["value"]))).collect(),
        "int" | "i4" | "i8" => text(content).trim().parse::<i64>().ok().into(),
        "boolean" => matches!(text(content).trim(), "1" | "true").into(),
        _ => text(content).into(),
    }
}
