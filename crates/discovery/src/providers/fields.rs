//! From fields of JSON to labels. As in Go, a field that is missing or `null` is empty or zero.

use std::collections::{BTreeMap, HashMap};

use model::Labels;
use serde_json::Value;

use crate::label_names::{enclosed, sanitized};
pub(super) use crate::monitors::settings::{items, text};

/// The labels of a target.
#[derive(Clone)]
pub(super) struct Meta {
    provider: &'static str,
    labels: BTreeMap<String, String>,
}

impl Meta {
    pub(super) fn new(provider: &'static str) -> Meta {
        Meta { provider, labels: BTreeMap::new() }
    }

    /// Sets `__meta_<provider>_<name>`.
    pub(super) fn set(&mut self, name: &str, value: impl ToString) {
        self.set_exactly(format!("__meta_{}_{}", self.provider, sanitized(name)), value.to_string());
    }

    pub(super) fn set_exactly(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.labels.insert(name.into(), value.into());
    }

    pub(super) fn with_address(mut self, address: String) -> Meta {
        self.set_exactly("__address__", address);
        self
    }

    /// Sets a label for each field of an object.
    pub(super) fn set_entries(&mut self, prefix: &str, object: &Value) {
        for (name, value) in entries(object) {
            self.set(&format!("{prefix}_{name}"), text(value));
        }
    }

    /// `fields` are names of labels and JSON pointers.
    pub(super) fn copy(&mut self, from: &Value, fields: &[(&str, &str)]) {
        for (name, pointer) in fields {
            self.set(name, from.pointer(pointer).map(scalar).unwrap_or_default());
        }
    }

    pub(super) fn copy_integers(&mut self, from: &Value, fields: &[(&str, &str)]) {
        for (name, pointer) in fields {
            self.set(name, from.pointer(pointer).map_or(0, integer));
        }
    }

    /// Sets a label to `,a,b,`.
    pub(super) fn set_list(&mut self, name: &str, list: &Value) {
        self.set(name, enclosed(&texts(list), ","));
    }

    /// Sets a label for each of Amazon's tags.
    pub(super) fn set_tags(&mut self, prefix: &str, tags: &Value) {
        for tag in items(tags) {
            self.set(&format!("{prefix}_{}", text(&tag["key"])), text(&tag["value"]));
        }
    }

    pub(super) fn build(&self) -> Labels {
        let pairs = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Labels::from_pairs(pairs).expect("the names are unique and not empty")
    }
}

/// A text or a number as text.
pub(super) fn scalar(value: &Value) -> String {
    value.as_number().map_or_else(|| text(value).to_owned(), ToString::to_string)
}

pub(super) fn integer(value: &Value) -> i64 {
    value.as_i64().unwrap_or_else(|| value.as_f64().unwrap_or_default() as i64)
}

pub(super) fn texts(list: &Value) -> Vec<String> {
    items(list).iter().map(scalar).collect()
}

pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// The first item of a list whose `field` is `wanted`, or `null`.
pub(super) fn find<'a>(list: &'a Value, field: &str, wanted: &str) -> &'a Value {
    items(list).iter().find(|item| item[field] == wanted).unwrap_or(&Value::Null)
}

/// An address without the length of its prefix.
pub(super) fn without_prefix(address: &Value) -> &str {
    text(address).split('/').next().unwrap_or_default()
}

/// Items by the value of one field.
pub(super) struct Index(HashMap<String, Vec<Value>>);

impl Index {
    pub(super) fn new(items: Vec<Value>, pointer: &str) -> Index {
        let mut by_key = HashMap::<_, Vec<_>>::new();
        for item in items {
            by_key.entry(item.pointer(pointer).map(scalar).unwrap_or_default()).or_default().push(item);
        }
        by_key.remove("");
        Index(by_key)
    }

    pub(super) fn all(&self, key: &str) -> &[Value] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// The last item with this key, or `null`.
    pub(super) fn get(&self, key: &str) -> &Value {
        self.all(key).last().unwrap_or(&Value::Null)
    }
}
