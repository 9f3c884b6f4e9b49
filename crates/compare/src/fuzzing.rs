//! The fuzz target.

use crate::input::Input;
use crate::interpolate::{Format, VariableSelection, interpolate};
use crate::variable_options::{self, SORT_ORDERS};
use crate::variable_query::VariableQuery;
use crate::{RuleFormat, result};

/// Takes the bytes for a file of queries, for each part of a variable, for a query with variables, and for a response.
pub fn fuzz_input(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(Input::default().add("file", &text));
    drop(RuleFormat::detect("file", &text, &rules::LoadOptions::default()));
    drop(VariableQuery::parse(&text));
    drop(variable_options::parse_json_list(&text));
    let start = String::from_iter(text.chars().take(40));
    drop(variable_options::filter(std::slice::from_ref(&start), &start));
    let mut options = variable_options::parse_list(&start);
    variable_options::sort(&mut options, SORT_ORDERS[bytes.len() % SORT_ORDERS.len()]);
    let selection = VariableSelection { options, is_multi: bytes.len() % 2 == 1, ..VariableSelection::default() };
    drop(interpolate(&text, Format::Prometheus, &mut |name| Ok((name.len() % 4 != 0).then(|| selection.clone()))));
    drop(result::parse(bytes));
}
