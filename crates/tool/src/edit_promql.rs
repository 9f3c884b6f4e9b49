//! `promql`: formats an expression, and changes the matchers of its selectors.

use std::io;

use model::{METRIC_NAME, Matcher};
use promql::ast::{Expr, ExprKind, VectorSelector};
use promql::{ParseOptions, parse_expr, pretty};

use crate::console::{Console, Outcome};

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
pub fn run(query: &str, edit: &Edit, options: &ParseOptions, console: &mut Console<'_>) -> io::Result<Outcome> {
    let mut expr = match parse_expr(query, options) {
        Ok(expr) => expr,
        Err(errors) => return console.fail(errors),
    };
    edit_all(&mut expr, edit);
    writeln!(console.out, "{}", pretty(&expr)).map(|()| Outcome::Good)
}

fn edit_all(expr: &mut Expr, edit: &Edit) {
    let mut rest = vec![expr];
    while let Some(expr) = rest.pop() {
        match &mut expr.kind {
            ExprKind::Vector(selector) => edit_selector(selector, edit),
            ExprKind::Matrix(matrix) => edit_selector(&mut matrix.selector, edit),
            ExprKind::Subquery(subquery) => rest.push(&mut subquery.expr),
            ExprKind::Aggregate(aggregate) => {
                rest.push(&mut aggregate.expr);
                rest.extend(aggregate.param.as_deref_mut());
            }
            ExprKind::Binary(binary) => rest.extend([&mut *binary.lhs, &mut *binary.rhs]),
            ExprKind::Call(call) => rest.extend(&mut call.args),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => rest.push(inner),
            ExprKind::Number(_) | ExprKind::String(_) => {}
        }
    }
}

fn edit_selector(selector: &mut VectorSelector, edit: &Edit) {
    let name = match edit {
        Edit::Nothing => return,
        Edit::Set(matcher) => matcher.name(),
        Edit::Delete(name) => name,
    };
    while let Some(index) = selector.matchers.iter().position(|matcher| matcher.name() == name) {
        selector.matchers.remove(index);
        selector.inexact.retain(|(of, _)| *of != index);
        selector.inexact.iter_mut().for_each(|(of, _)| *of -= usize::from(*of > index));
    }
    if let Edit::Set(matcher) = edit {
        selector.matchers.push(matcher.clone());
        // A name both before the braces and within them is invalid.
        if name == METRIC_NAME {
            selector.name.clear();
        }
    }
}
