//! The input of a template: the data of an alert, the time, the URL and query results.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use model::{Labels, SampleValue, TimestampMs};
use percent_encoding::percent_decode_str;

/// The labels of an alert, or external labels.
#[derive(Clone, Debug, PartialEq)]
pub enum LabelMap {
    /// Valid labels.
    Labels(Labels),
    /// Any names and values, including empty ones.
    Any(Arc<BTreeMap<String, String>>),
}

impl LabelMap {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        match self {
            LabelMap::Labels(labels) => labels.get(name),
            LabelMap::Any(map) => map.get(name).map(String::as_str),
        }
    }

    /// Iterates over the labels, sorted by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let (labels, map) = match self {
            LabelMap::Labels(labels) => (Some(labels), None),
            LabelMap::Any(map) => (None, Some(map)),
        };
        let labels = labels.into_iter().flatten().map(|label| (label.name, label.value));
        labels.chain(map.into_iter().flat_map(|map| map.iter()).map(|(name, value)| (name.as_str(), value.as_str())))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            LabelMap::Labels(labels) => labels.len(),
            LabelMap::Any(map) => map.len(),
        }
    }
}

impl From<Labels> for LabelMap {
    fn from(labels: Labels) -> LabelMap {
        LabelMap::Labels(labels)
    }
}

impl From<BTreeMap<String, String>> for LabelMap {
    fn from(map: BTreeMap<String, String>) -> LabelMap {
        LabelMap::Any(Arc::new(map))
    }
}

/// The value of `.` in the template of an alert, with the fields `.Labels`, `.ExternalLabels`, `.ExternalURL` and
/// `.Value`.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertData {
    /// Labels of the element that caused the alert.
    pub labels: LabelMap,
    /// External labels of the configuration.
    pub external_labels: LabelMap,
    /// Value of the element that caused the alert.
    pub value: SampleValue,
}

/// A sample in the result of the function `query`.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The labels, including the name of the metric.
    pub labels: Labels,
    pub value: SampleValue,
}

/// Evaluates an instant query of a template, at the time of the evaluation. An error becomes part of the template's
/// error.
pub type Query<'a> = dyn Fn(&str) -> Result<Vec<Sample>, String> + 'a;

/// What templates need from the server.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The time of the evaluation.
    pub now: TimestampMs,
    /// The value of `--web.external-url`.
    pub external_url: &'a ExternalUrl,
    pub query: &'a Query<'a>,
}

impl fmt::Debug for Environment<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("now", &self.now)
            .field("external_url", &self.external_url)
            .finish_non_exhaustive()
    }
}

/// The URL of the server for users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExternalUrl {
    text: String,
    path: String,
}

impl ExternalUrl {
    /// `url` must be a URL or a path. Escapes in its path are decoded for `pathPrefix`.
    pub fn new(url: &str) -> ExternalUrl {
        let before_query = url.split(['?', '#']).next().unwrap_or_default();
        let after_scheme = match before_query.split_once("//") {
            Some((scheme, rest)) if scheme.is_empty() || scheme.ends_with(':') => {
                rest.find('/').map_or("", |at| &rest[at..])
            }
            _ => before_query,
        };
        ExternalUrl { text: url.to_owned(), path: percent_decode_str(after_scheme).decode_utf8_lossy().into_owned() }
    }

    /// The complete URL.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The decoded path.
    pub fn path(&self) -> &str {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_url_is_what_pathprefix_shows() {
        for (url, path) in [
            ("http://h:9090/path/prefix", "/path/prefix"),
            ("http://h", ""),
            ("http://h/", "/"),
            ("https://user:pw@h:8443/a%20b/?q=1#f", "/a b/"),
            ("//h/x", "/x"),
            ("/only/path", "/only/path"),
            ("/100%", "/100%"),
        ] {
            assert_eq!(ExternalUrl::new(url).path(), path, "{url}");
        }
    }
}
