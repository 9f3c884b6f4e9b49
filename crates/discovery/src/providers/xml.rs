//! Reads XML into the tree of JSON. An element becomes its text, or an object of its children. Children with the same
//! name become a list. Attributes are dropped.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use serde_json::{Map, Value};

use super::fields::{Meta, entries, text};
use crate::rest::RestResponseError;

/// Protects the stack, because a tree is dropped recursively. Uyuni nests 17 elements.
const DEPTH_MAX: usize = 64;

#[derive(Default)]
struct OpenElement {
    text: String,
    children: Map<String, Value>,
}

pub(crate) fn parse(body: &[u8]) -> Result<Value, RestResponseError> {
    let body = String::from_utf8_lossy(body);
    let mut reader = Reader::from_str(&body);
    reader.config_mut().expand_empty_elements = true;
    let malformed = || RestResponseError::Malformed;
    let mut parents = Vec::new();
    let mut open = OpenElement::default();
    loop {
        match reader.read_event()? {
            Event::Start(_) if parents.len() == DEPTH_MAX => return Err(malformed()),
            Event::Start(_) => parents.push(std::mem::take(&mut open)),
            Event::Text(part) => open.text.push_str(&part),
            Event::CData(part) => open.text.push_str(&part),
            Event::GeneralRef(entity) => {
                open.text.push_str(&unescape(&format!("&{};", &*entity)).map_err(|_| malformed())?)
            }
            Event::End(tag) => {
                let OpenElement { text, children } = std::mem::replace(&mut open, parents.pop().ok_or_else(malformed)?);
                let value = if children.is_empty() { Value::String(text) } else { Value::Object(children) };
                match open.children.entry(tag.local_name().as_ref()).or_insert(Value::Null) {
                    absent @ Value::Null => *absent = value,
                    Value::Array(siblings) => siblings.push(value),
                    first => *first = Value::Array(vec![first.take(), value]),
                }
            }
            Event::Eof if parents.is_empty() => return Ok(Value::Object(open.children)),
            Event::Eof => return Err(malformed()),
            _ => {}
        }
    }
}

/// Estimates the memory of the tree.
pub(super) fn tree_bytes(body: &[u8]) -> usize {
    body.iter().map(|byte| if *byte == b'<' { 128 } else { 1 }).sum()
}

/// The children of an element that is a list.
pub(super) fn members(list: &Value) -> impl Iterator<Item = &Value> {
    entries(list).flat_map(|(_, value)| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
}

/// Labels from the XML of Amazon's services.
impl Meta {
    /// `paths` are separated by white space. Each is `Element/Child`, which sets `<prefix>_element_child`, or `name=Element/Child`.
    pub(super) fn copy_elements(&mut self, prefix: &str, from: &Value, paths: &str) {
        for (name, value) in named_elements(from, paths) {
            self.set(&format!("{prefix}_{name}"), value);
        }
    }

    /// Like [`Meta::copy_elements`] for each member of a list. The names end with the member's index.
    pub(super) fn copy_members(&mut self, prefix: &str, list: &Value, paths: &str) {
        for (index, member) in members(list).enumerate() {
            for (name, value) in named_elements(member, paths) {
                self.set(&format!("{prefix}_{name}_{index}"), value);
            }
        }
    }

    pub(super) fn set_tag_elements<'a>(&mut self, prefix: &str, tags: impl IntoIterator<Item = &'a Value>) {
        for tag in tags {
            self.set(&format!("{prefix}_tag_{}", text(&tag["Key"])), text(&tag["Value"]));
        }
    }
}

fn named_elements<'a>(from: &'a Value, paths: &'a str) -> impl Iterator<Item = (String, String)> {
    paths.split_whitespace().map(|entry| {
        let (name, path) = entry.split_once('=').unwrap_or((entry, entry));
        let value = text(path.split('/').fold(from, |element, child| &element[child]));
        let value = match value.split_once('.') {
            // Labels have whole seconds. Amazon's times are in UTC.
            Some((seconds, _)) if path.ends_with("Time") || path.ends_with("Date") => format!("{seconds}Z"),
            _ => value.to_owned(),
        };
        (snake_case(name), value)
    })
}

/// `DBSubnetGroup/Name` becomes `db_subnet_group_name`.
fn snake_case(path: &str) -> String {
    let mut name = String::new();
    let bytes = path.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        let previous = if at == 0 { b'/' } else { bytes[at - 1] };
        let starts_word = !previous.is_ascii_uppercase() || bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
        if byte.is_ascii_uppercase() && previous != b'/' && starts_word {
            name.push('_');
        }
        name.push(if *byte == b'/' { '_' } else { char::from(byte.to_ascii_lowercase()) });
    }
    name
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn repeated_elements_are_a_list_and_incomplete_or_deep_documents_are_errors() {
        let tree = parse(b"<a x='1'> <b>1 &amp; <![CDATA[<2>]]></b> <c/> <b>&#51;</b> </a>").unwrap();
        assert_eq!(tree, json!({"a": {"b": ["1 & <2>", "3"], "c": ""}}));
        let deep = "<a>".repeat(DEPTH_MAX + 1) + &"</a>".repeat(DEPTH_MAX + 1);
        for body in ["<a><b/>", "<a></b>", "<a>&unknown;</a>", &deep] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }
}
