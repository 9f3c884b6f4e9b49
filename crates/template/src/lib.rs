//! Templates of alerts: Go's `text/template` with the functions that Prometheus gives to the labels and annotations of alerting
//! rules, to the byte, errors included.
//!
//! ```
//! use model::{Labels, SampleValue, TimestampMs};
//! use template::{AlertData, ExternalUrl, Environment, Template};
//!
//! let text = "{{ $labels.instance }} is at {{ $value | humanizePercentage }}";
//! let template = Template::for_alert("HighLoad", text).unwrap();
//!
//! let external_url = ExternalUrl::new("http://prom.example/prometheus");
//! let no_queries = |_: &str| Err("no queries here".to_owned());
//! let environment = Environment { now: TimestampMs(0), external_url: &external_url, query: &no_queries };
//! let data = AlertData {
//!     labels: Labels::from_pairs([("instance", "web-1")]).unwrap().into(),
//!     external_labels: Labels::empty().into(),
//!     value: SampleValue::Float(0.97),
//! };
//! assert_eq!(template.expand(&data, &environment).unwrap(), "web-1 is at 97%");
//!
//! let error = Template::for_alert("HighLoad", "{{ $lables.instance }}").unwrap_err();
//! assert_eq!(error.to_string(), "template: __alert_HighLoad:1: undefined variable \"$lables\"");
//! ```
//!
//! A template is parsed once and expanded often. It costs nothing but a copy where it has no actions. Templates come from users,
//! so nesting, work and the length of texts are bounded (`limits.rs`).
//!
//! No I/O and no clock: time, URL and query results are arguments.

mod call;
mod environment;
mod error;
mod execute;
mod float;
mod functions;
#[doc(hidden)]
pub mod fuzzing;
mod lexer;
mod limits;
mod literal;
mod methods;
mod nodes;
mod parser;
mod printf;
mod query_texts;
mod template;
#[cfg(test)]
mod tests;
mod time;
mod title;
mod value;

pub use environment::{AlertData, Environment, ExternalUrl, LabelMap, Query, Sample};
pub use error::{ExpandError, ParseError};
pub use functions::function_names;
pub use template::Template;
