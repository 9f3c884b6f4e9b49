//! The formats of bodies, and their negotiation by the scraper.

use std::fmt::{self, Write};

use crate::media_type::{self, MediaTypeError};
use crate::{Escaping, ExpositionFormat, ScrapeProtocol};
use model::quote::Quoted;

/// The `Accept` header of a scrape: the protocols in descending preference, then anything. `protocols` must not
/// contain duplicates. Source: `acceptHeader` of Prometheus `scrape/scrape.go`.
pub fn accept_header(protocols: &[ScrapeProtocol], escaping: Escaping) -> String {
    let mut out = String::new();
    let mut weight = ScrapeProtocol::ALL.len() + 1;
    for protocol in protocols {
        out.push_str(protocol.format().media_type());
        out.push_str(protocol.parameters());
        if protocol.has_escaping() {
            out.push_str(";escaping=");
            out.push_str(escaping.as_str());
        }
        write!(out, ";q=0.{weight},").expect("a String takes every write");
        weight = weight.saturating_sub(1);
    }
    write!(out, "*/*;q=0.{weight}").expect("a String takes every write");
    out
}

/// The format chosen for a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormatChoice {
    pub format: ExpositionFormat,
    /// Why the fallback was chosen, if it was. Prometheus logs this as debug.
    pub problem: Option<ContentTypeError>,
}

/// Why the `Content-Type` does not determine the format. The scrape fails unless there is a fallback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentTypeError {
    /// The header from the target.
    pub content_type: String,
    /// The format used instead.
    pub fallback: Option<ExpositionFormat>,
    pub kind: ContentTypeProblem,
}

/// Why a `Content-Type` is not usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentTypeProblem {
    /// The header is missing.
    Blank,
    /// The header is malformed.
    Unparsable(MediaTypeError),
    /// The media type is not supported.
    Unsupported,
}

impl fmt::Display for ContentTypeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sent = Quoted(self.content_type.as_bytes());
        let fallback = self.fallback.map(ExpositionFormat::media_type);
        match (self.kind, fallback) {
            (ContentTypeProblem::Blank, None) => f.write_str(
                "non-compliant scrape target sending blank Content-Type and no fallback_scrape_protocol specified for target",
            ),
            (ContentTypeProblem::Blank, Some(fallback)) => write!(
                f,
                "non-compliant scrape target sending blank Content-Type, using fallback_scrape_protocol \"{fallback}\""
            ),
            (ContentTypeProblem::Unparsable(why), None) => {
                write!(f, "cannot parse Content-Type {sent} and no fallback_scrape_protocol for target\n{why}")
            }
            (ContentTypeProblem::Unparsable(why), Some(fallback)) => write!(
                f,
                "could not parse received Content-Type {sent}, using fallback_scrape_protocol \"{fallback}\"\n{why}"
            ),
            (ContentTypeProblem::Unsupported, None) => write!(
                f,
                "received unsupported Content-Type {sent} and no fallback_scrape_protocol specified for target"
            ),
            (ContentTypeProblem::Unsupported, Some(fallback)) => {
                write!(f, "received unsupported Content-Type {sent}, using fallback_scrape_protocol \"{fallback}\"")
            }
        }
    }
}

impl std::error::Error for ContentTypeError {}

/// Chooses the format for a body with this `Content-Type`, which is empty if the header is missing. Only the media
/// type matters, not the version. Source: `New` and `extractMediaType` of Prometheus `model/textparse`.
pub fn format_for(content_type: &str, fallback: Option<ScrapeProtocol>) -> Result<FormatChoice, ContentTypeError> {
    let kind = match media_type::parse(content_type) {
        _ if content_type.is_empty() => ContentTypeProblem::Blank,
        Err(why) => ContentTypeProblem::Unparsable(why),
        Ok(media_type) => {
            let known = [ExpositionFormat::Text, ExpositionFormat::OpenMetrics, ExpositionFormat::Protobuf].into_iter();
            match known.into_iter().find(|f| f.media_type() == media_type) {
                Some(format) => return Ok(FormatChoice { format, problem: None }),
                None => ContentTypeProblem::Unsupported,
            }
        }
    };
    let fallback = fallback.map(ScrapeProtocol::format);
    let problem = ContentTypeError { content_type: content_type.to_owned(), fallback, kind };
    match fallback {
        Some(format) => Ok(FormatChoice { format, problem: Some(problem) }),
        None => Err(problem),
    }
}

#[cfg(test)]
mod tests;
