//! The exposition formats, in which scraped targets and Narthex itself report metrics.
//!
//! - [`Parser`] reads the Prometheus text format (0.0.4 and 1.0.0) and OpenMetrics (0.0.1 and 1.0.0) with the results
//!   and error texts of Prometheus 3.14.
//! - [`protobuf`] converts a body of protobuf messages to [`Lines`], and [`with_custom_buckets`] does the same for a
//!   body whose classic histograms become native ones.
//! - [`annotate`] adds the labels `__type__` and `__unit__` to such lines, and turns `_created` lines into start times.
//! - [`ScrapeCache`] remembers the lines of the last scrape, so that an unchanged line only costs a comparison.
//! - [`Encoder`] writes both formats, and [`protobuf::MessageEncoder`] protobuf.
//! - [`format_for`] and [`accept_header`] negotiate the format for the scraper, [`negotiate`] for the server.
//!
//! This crate does not handle HTTP, relabelling or limits.

mod annotate;
mod cache;
mod convert;
mod custom_buckets;
mod encode;
mod entry;
mod error;
mod escape;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod labels;
mod lines;
mod media_type;
mod negotiate;
mod number;
mod openmetrics;
mod parser;
pub mod protobuf;
mod scan;
mod text;

pub use annotate::{Annotations, annotate};
pub use cache::{CacheFull, Line, Outcome, ScrapeCache, Slot, Staleness};
pub use convert::{ClassicLines, with_custom_buckets};
pub use custom_buckets::CustomBucketsError;
pub use encode::{Encoder, ExemplarLine, Family, Value};
pub use entry::{Entry, ExemplarText, Sample, Series};
pub use error::{FloatError, NotFinite, ParseError, ParseErrorKind, Token};
pub use escape::escape_name;
pub use format::{ContentTypeError, ContentTypeProblem, FormatChoice, accept_header, format_for};
pub use labels::{LabelsError, LabelsScratch};
pub use lines::{HistogramChoice, LINES_BYTES_MAX, LineHistogram, Lines, LinesError};
pub use media_type::MediaTypeError;
pub use model::scrape_protocol::{
    DEFAULT_SCRAPE_PROTOCOLS, Escaping, ExpositionFormat, PROTO_FIRST_SCRAPE_PROTOCOLS, ScrapeProtocol,
};
pub use negotiate::{Offer, ResponseFormat, negotiate, negotiate_protobuf};
pub use number::{format_float, format_openmetrics_float, parse_go_float, parse_value};
pub use parser::Parser;
