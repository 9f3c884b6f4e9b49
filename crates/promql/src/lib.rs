//! The language PromQL: lexer, parser, type checks and printer, and the notations of numbers, times and durations.
//!
//! This crate evaluates nothing; `promql-engine` does.

pub mod ast;
pub mod duration;
pub mod functions;
#[doc(hidden)]
pub mod fuzzing;
mod histogram_text;
mod lexer;
pub mod numbers;
mod parse_error;
mod parser;
mod prettier;
mod printer;
mod quote;
mod token;
mod tree_json;
mod value_type;

pub use histogram_text::{format_histogram, histogram_json, test_expression};
pub use parse_error::{ParseError, ParseErrors};
pub use parser::{
    CombineHistograms, DEPTH_MAX, MetricDesc, ParseOptions, REGEXP_BYTES_MAX, Reserve, SequenceValue, SeriesDesc, Sign,
    has_only_kept_patterns, parse_expr, parse_expr_within, parse_metric, parse_selector, parse_selectors,
    parse_selectors_within, parse_series_desc, parse_stored_selector,
};
pub use prettier::pretty;
pub use quote::quoted;
pub use tree_json::{TreeError, tree_json};
