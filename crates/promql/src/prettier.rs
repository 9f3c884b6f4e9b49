//! Prints expressions over several lines, for `/api/v1/format_query` and like `promtool promql format`.
//!
//! Source: Prometheus `promql/parser/prettier.go` at v3.14.0.

use std::fmt::{self, Write};

use crate::ast::{Expr, ExprKind};
use crate::printer;

/// Longer expressions are split.
const LINE_BYTES_MAX: usize = 100;

/// Prints an expression, split into lines of at most 100 bytes where possible.
pub fn pretty(expr: &Expr) -> String {
    let mut out = String::new();
    write_pretty(&mut out, expr, 0).expect("a String takes every write");
    out
}

/// Accepts this many bytes, then fails. Printing stops as soon as an expression is known to be too long.
struct Line {
    left: usize,
}

impl Write for Line {
    fn write_str(&mut self, s: &str) -> fmt::Result {
        self.left = self.left.checked_sub(s.len()).ok_or(fmt::Error)?;
        Ok(())
    }
}

fn needs_split(expr: &Expr) -> bool {
    // Each node takes at least one byte.
    let is_long = expr.nodes().enumerate().any(|(count, node)| count >= LINE_BYTES_MAX || is_long_selector(node));
    is_long || printer::write_expr(&mut Line { left: LINE_BYTES_MAX }, expr).is_err()
}

/// The printer sorts all matchers before it writes one, so it cannot stop early within a selector.
fn is_long_selector(expr: &Expr) -> bool {
    expr.selector().is_some_and(|selector| {
        selector.matchers.len() > LINE_BYTES_MAX
            || selector.matchers.iter().enumerate().any(|(index, matcher)| {
                matcher.name().len().max(selector.value_bytes(index, matcher).len()) > LINE_BYTES_MAX
            })
    })
}

fn indent(out: &mut String, level: usize) {
    for _ in 0..level {
        out.push_str("  ");
    }
}

fn write_pretty(out: &mut String, expr: &Expr, level: usize) -> fmt::Result {
    match &expr.kind {
        ExprKind::Subquery(s) if needs_split(expr) => {
            write_pretty(out, &s.expr, level)?;
            return printer::write_subquery_suffix(out, s);
        }
        // As Prometheus: subqueries are printed without indentation.
        ExprKind::Subquery(_) => return printer::write_expr(out, expr),
        ExprKind::Unary(op, inner) => {
            indent(out, level);
            out.push_str(op.as_str());
            let start = out.len();
            write_pretty(out, inner, level)?;
            return trim_from(out, start);
        }
        ExprKind::Binary(b) if needs_split(expr) => {
            write_pretty(out, &b.lhs, level + 1)?;
            out.push('\n');
            indent(out, level);
            printer::write_operator(out, b)?;
            out.push('\n');
            return write_pretty(out, &b.rhs, level + 1);
        }
        _ => indent(out, level),
    }
    match &expr.kind {
        ExprKind::Aggregate(a) if needs_split(expr) => {
            printer::write_aggregate_head(out, a)?;
            out.push_str("(\n");
            if let Some(param) = &a.param {
                write_pretty(out, param, level + 1)?;
                out.push_str(",\n");
            }
            write_pretty(out, &a.expr, level + 1)?;
        }
        ExprKind::Call(c) if needs_split(expr) => {
            out.push_str(c.function);
            out.push_str("(\n");
            for (i, arg) in c.args.iter().enumerate() {
                if i > 0 {
                    out.push_str(",\n");
                }
                write_pretty(out, arg, level + 1)?;
            }
        }
        ExprKind::Paren(inner) if needs_split(expr) => {
            out.push_str("(\n");
            write_pretty(out, inner, level + 1)?;
        }
        _ => return printer::write_expr(out, expr),
    }
    out.push('\n');
    indent(out, level);
    out.push(')');
    Ok(())
}

/// Trims space at both ends of the text written since `start`.
fn trim_from(out: &mut String, start: usize) -> fmt::Result {
    out.truncate(out.trim_end().len().max(start));
    let spaces = out[start..].len() - out[start..].trim_start().len();
    out.replace_range(start..start + spaces, "");
    Ok(())
}
