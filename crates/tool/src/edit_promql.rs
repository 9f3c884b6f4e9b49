//! `promql`: formats an expression, and changes the matchers of its selectors.

use std::io;

use model::{METRIC_NAME, Matcher};
use promql::ast::VectorSelector;
use promql::{ParseOptions, parse_expr, pretty};

use crate::console::{CommandOutcome, Console};

/// What to do with each selector.
#[derive(Clone, Debug)]
pub enum Edit {
    Nothing,
    /// Replaces the matchers of its label, or adds it.
    Set(Matcher),
    /// Removes the matchers of this label.
    Delete(String),
}

/// Prints the edited expression, formatted.
pub fn run(query: &str, edit: &Edit, options: &ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    let mut expr = match parse_expr(query, options) {
        Ok(expr) => expr,
        Err(errors) => return console.fail(errors),
    };
    for selector in expr.selectors_mut() {
        edit_selector(selector, edit);
    }
    writeln!(console.out, "{}", pretty(&expr)).map(|()| CommandOutcome::Good)
}

fn edit_selector(selector: &mut VectorSelector, edit: &Edit) {
    let name = match edit {
        Edit::Nothing => return,
        Edit::Set(matcher) => matcher.name(),
        Edit::Delete(name) => name,
    };
    selector.remove_matchers(name);
    if let Edit::Set(matcher) = edit {
        selector.matchers.push(matcher.clone());
        // A name both before the braces and within them is invalid.
        if name == METRIC_NAME {
            selector.name.clear();
        }
    }
}
