//! Negotiates the format of a response from the `Accept` header. Source: `Negotiate` and
//! `NegotiateIncludingOpenMetrics` of prometheus/common `expfmt`.

use crate::Escaping;

/// The format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResponseFormat {
    /// Prometheus text 0.0.4.
    Text,
    OpenMetrics0_0_1,
    OpenMetrics1_0_0,
}

impl ResponseFormat {
    /// The `Content-Type` of the body.
    pub fn content_type(self, escaping: Escaping) -> String {
        let media_type = match self {
            ResponseFormat::Text => "text/plain; version=0.0.4",
            ResponseFormat::OpenMetrics0_0_1 => "application/openmetrics-text; version=0.0.1",
            ResponseFormat::OpenMetrics1_0_0 => "application/openmetrics-text; version=1.0.0",
        };
        format!("{media_type}; charset=utf-8; escaping={}", escaping.as_str())
    }
}

/// The formats that the server offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Only text (`/federate`).
    Text,
    /// Text and OpenMetrics (`/metrics`).
    TextAndOpenMetrics,
}

/// Chooses the format and the escaping of names. `default_escaping` is used if the header does not specify one.
pub fn negotiate(accept: &str, offer: Offer, default_escaping: Escaping) -> (ResponseFormat, Escaping) {
    let mut escaping = default_escaping;
    for clause in clauses(accept) {
        // As Prometheus: the escaping is used even if the format of its clause is not supported.
        if let Some(wanted) = clause.parameter("escaping").and_then(Escaping::from_word) {
            escaping = wanted;
        }
        let version = clause.parameter("version").unwrap_or("");
        match (clause.kind, clause.subtype, version) {
            ("text", "plain", "0.0.4" | "") => return (ResponseFormat::Text, escaping),
            ("application", "openmetrics-text", _) if offer == Offer::Text => {}
            ("application", "openmetrics-text", "1.0.0") => return (ResponseFormat::OpenMetrics1_0_0, escaping),
            ("application", "openmetrics-text", "0.0.1" | "") => return (ResponseFormat::OpenMetrics0_0_1, escaping),
            _ => {}
        }
    }
    (ResponseFormat::Text, escaping)
}

/// The escaping of names if the header prefers protobuf to the text format; otherwise `None`.
pub fn negotiate_protobuf(accept: &str, default_escaping: Escaping) -> Option<Escaping> {
    let mut escaping = default_escaping;
    for clause in clauses(accept) {
        escaping = clause.parameter("escaping").and_then(Escaping::from_word).unwrap_or(escaping);
        let [version, message, encoding] = ["version", "proto", "encoding"].map(|name| clause.parameter(name));
        match (clause.kind, clause.subtype) {
            ("text", "plain") if matches!(version, None | Some("0.0.4")) => return None,
            ("application", "vnd.google.protobuf")
                if message == Some("io.prometheus.client.MetricFamily") && encoding == Some("delimited") =>
            {
                return Some(escaping);
            }
            _ => {}
        }
    }
    None
}

struct Clause<'a> {
    kind: &'a str,
    subtype: &'a str,
    quality: f64,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Clause<'a> {
    /// The last value of a parameter.
    fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().rev().find(|(n, _)| *n == name).map(|(_, v)| *v)
    }

    fn parse(text: &'a str) -> Option<Clause<'a>> {
        let mut parts = text.split(';');
        let media_type = parts.next()?.trim_matches(' ');
        let (kind, subtype) = match media_type.split_once('/') {
            None | Some((_, "")) if media_type.trim_end_matches('/').trim_matches(' ') == "*" => ("*", "*"),
            Some((kind, subtype)) if !subtype.is_empty() && !subtype.contains('/') => (kind, subtype),
            _ => return None,
        };
        let mut clause = Clause {
            kind: kind.trim_matches(' '),
            subtype: subtype.trim_matches(' '),
            quality: 1.0,
            parameters: Vec::new(),
        };
        for parameter in parts {
            match parameter.split_once('=') {
                Some((name, value)) if !value.is_empty() && !value.contains('=') => match name.trim_matches(' ') {
                    "q" => clause.quality = value.parse().unwrap_or(0.0),
                    name => clause.parameters.push((name, value.trim_matches(' '))),
                },
                _ => {}
            }
        }
        Some(clause)
    }
}

/// The clauses of a header, ordered by preference, then by specificity, then by position.
fn clauses(accept: &str) -> Vec<Clause<'_>> {
    let mut clauses: Vec<Clause<'_>> = accept.split(',').filter_map(Clause::parse).collect();
    let wildcards = |c: &Clause<'_>| usize::from(c.kind == "*") + usize::from(c.subtype == "*");
    clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality).then(wildcards(a).cmp(&wildcards(b))));
    clauses
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(accept: &str, offer: Offer, response_format: ResponseFormat, escaping: Escaping) {
        assert_eq!(negotiate(accept, offer, Escaping::Underscores), (response_format, escaping), "{accept}");
    }

    #[test]
    fn the_preferred_available_format_is_chosen() {
        use Escaping::{AllowUtf8, Underscores};
        use Offer::{Text, TextAndOpenMetrics};
        let prometheus = crate::accept_header(&crate::DEFAULT_SCRAPE_PROTOCOLS, AllowUtf8);
        check(&prometheus, TextAndOpenMetrics, ResponseFormat::OpenMetrics1_0_0, AllowUtf8);
        check(&prometheus, Text, ResponseFormat::Text, AllowUtf8);
        check("", TextAndOpenMetrics, ResponseFormat::Text, Underscores);
        check("*/*", TextAndOpenMetrics, ResponseFormat::Text, Underscores);
        check("application/openmetrics-text", TextAndOpenMetrics, ResponseFormat::OpenMetrics0_0_1, Underscores);
        check("application/openmetrics-text;version=2.0.0", TextAndOpenMetrics, ResponseFormat::Text, Underscores);
        check(
            "text/plain;q=0.5, application/openmetrics-text;version=1.0.0;q=0.4",
            TextAndOpenMetrics,
            ResponseFormat::Text,
            Underscores,
        );
        check(
            "text/plain;q=0.5, application/openmetrics-text;version=1.0.0;escaping=dots;q=0.6",
            TextAndOpenMetrics,
            ResponseFormat::OpenMetrics1_0_0,
            Escaping::Dots,
        );
        check("text/plain;version=0.0.4;escaping=nonsense", TextAndOpenMetrics, ResponseFormat::Text, Underscores);
        check("nonsense;;=,;q=x,text/plain/x", TextAndOpenMetrics, ResponseFormat::Text, Underscores);
    }

    #[test]
    fn protobuf_is_chosen_only_if_it_comes_before_text() {
        let chosen = |accept: &str| negotiate_protobuf(accept, Escaping::Underscores);
        let first = crate::accept_header(&crate::PROTO_FIRST_SCRAPE_PROTOCOLS, Escaping::AllowUtf8);
        assert!(chosen(&first).is_some());
        assert_eq!(chosen(&format!("{first},text/plain;q=1")), None);
        assert_eq!(chosen(&crate::accept_header(&crate::DEFAULT_SCRAPE_PROTOCOLS, Escaping::AllowUtf8)), None);
        assert_eq!(chosen("application/vnd.google.protobuf"), None);
    }

    #[test]
    fn content_types_are_those_of_expfmt() {
        assert_eq!(
            ResponseFormat::OpenMetrics1_0_0.content_type(Escaping::AllowUtf8),
            "application/openmetrics-text; version=1.0.0; charset=utf-8; escaping=allow-utf-8"
        );
        assert_eq!(
            ResponseFormat::Text.content_type(Escaping::Underscores),
            "text/plain; version=0.0.4; charset=utf-8; escaping=underscores"
        );
    }
}
