//! The fuzz target.

use crate::interpolate::{VariableSelection, interpolate};
use crate::{input, result};

/// Takes the bytes for a file of queries, for a query with variables, and for a response.
pub fn fuzz_input(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(input::parse("file", &text));
    let selection =
        VariableSelection { values: vec![text.chars().take(20).collect(); 2], all_value: None, is_multi: true };
    drop(interpolate(&text, None, &mut |name| Ok((name.len() % 2 == 1).then(|| selection.clone()))));
    drop(result::parse(bytes));
}
