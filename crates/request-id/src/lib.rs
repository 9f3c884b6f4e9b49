//! Request ids: they connect the lines that one request causes in the logs of all nodes.
//!
//! The id comes from the client, or is created where the request arrives. It is stored in the request's span
//! ([`span`]), so every task that keeps the span has the id (spawn with `tracing`'s `in_current_span`). Calls to other
//! nodes read it from the span ([`RequestId::current`]) and send it in the header [`HEADER`]. The spans of some
//! requests also belong to a [`trace`].

pub mod trace;

use std::fmt;
use std::sync::Arc;

use tracing::{Span, error_span};
use tracing_subscriber::Registry;
use tracing_subscriber::registry::LookupSpan;

/// Header of HTTP requests and responses, and metadata key of gRPC calls.
pub const HEADER: &str = "x-request-id";

/// Longer ids from clients are ignored.
const LENGTH_MAX: usize = 64;

/// The id of a request: 1 to 64 letters, digits, `.`, `_` and `-`, so that a log line needs no escaping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId(Arc<str>);

impl RequestId {
    /// A random id of 64 bits.
    pub fn random() -> RequestId {
        RequestId(format!("{:016x}", rand::random::<u64>()).into())
    }

    /// The id that a client sent, if it is valid.
    pub fn parse(sent: &[u8]) -> Option<RequestId> {
        let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let sent = std::str::from_utf8(sent).ok().filter(|_| sent.iter().all(fits))?;
        (1..=LENGTH_MAX).contains(&sent.len()).then(|| RequestId(sent.into()))
    }

    /// The id of the request that the current span belongs to. `None` outside of a request, and without a log
    /// subscriber.
    pub fn current() -> Option<RequestId> {
        let found = Span::current().with_subscriber(|(id, dispatch)| {
            let innermost = dispatch.downcast_ref::<Registry>()?.span(id)?;
            innermost.scope().find_map(|span| span.extensions().get::<RequestId>().cloned())
        });
        found.flatten()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The span of the work on a request to `path`, of the HTTP API or gRPC: `request_id=4f2a
/// request_path=/narthex.v1.Ingester/Push`.
pub fn span(path: &str, id: &RequestId) -> Span {
    // An error span, so that no log level filters it out: warnings need the id as well.
    with_id(error_span!("request", %id, %path), id)
}

fn with_id(span: Span, id: &RequestId) -> Span {
    span.with_subscriber(|(span, dispatch)| {
        if let Some(span) = dispatch.downcast_ref::<Registry>().and_then(|registry| registry.span(span)) {
            span.extensions_mut().insert(id.clone());
        }
    });
    span
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::EnvFilter;

    use super::*;

    #[test]
    fn ids_need_no_escaping_in_log_lines() {
        for good in ["a", "4f2a-9.B_c", &"x".repeat(64)] {
            assert_eq!(RequestId::parse(good.as_bytes()).unwrap().as_str(), good);
        }
        for bad in ["", "a b", "a\nb", "ü", "a\"", &"x".repeat(65)] {
            assert_eq!(RequestId::parse(bad.as_bytes()), None, "{bad:?}");
        }
        assert_eq!(RequestId::random().as_str().len(), 16);
        assert_ne!(RequestId::random(), RequestId::random());
    }

    #[test]
    fn the_id_is_visible_in_its_span_and_child_spans_only() {
        // The quietest log level of the binary.
        let log =
            tracing_subscriber::fmt().with_env_filter(EnvFilter::new("error")).with_writer(std::io::sink).finish();
        tracing::subscriber::with_default(log, || {
            let id = RequestId::parse(b"mine").unwrap();
            let span = span("/narthex.v1.Ingester/Push", &id);
            assert_eq!(RequestId::current(), None);
            span.in_scope(|| {
                assert_eq!(RequestId::current(), Some(id.clone()));
                error_span!("within").in_scope(|| assert_eq!(RequestId::current(), Some(id)));
            });
            assert_eq!(RequestId::current(), None);
        });
        assert_eq!(RequestId::current(), None, "without a log");
    }
}
