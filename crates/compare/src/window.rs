//! Which samples an expression reads, relative to its evaluation time.

use model::DurationMs;
use promql::ast::{AtModifier, DurationExpr, Edges, Expr, ExprKind, VectorSelector};
use promql::duration::NS_PER_MS;

use crate::reason::SkipReason;
use crate::selectors::operands;

/// A selector reads the samples from `oldest` before the evaluation time to `newest` before it.
pub(crate) struct SelectorWindow<'a> {
    pub(crate) selector: &'a VectorSelector,
    pub(crate) oldest: DurationMs,
    /// Negative for a negative offset.
    pub(crate) newest: DurationMs,
}

pub(crate) fn windows(expr: &Expr, lookback: DurationMs) -> Result<Vec<SelectorWindow<'_>>, SkipReason> {
    let mut windows = Vec::new();
    let mut rest = vec![(expr, 0, 0)];
    while let Some((expr, mut oldest_ms, mut newest_ms)) = rest.pop() {
        let (selector, range_ms) = match &expr.kind {
            ExprKind::Vector(selector) => (selector, lookback.0),
            ExprKind::Matrix(matrix) => (&matrix.selector, millis(Some(&matrix.range))?),
            other => {
                if let ExprKind::Subquery(subquery) = other {
                    let offset_ms = offset_ms(subquery.offset.as_ref(), subquery.at)?;
                    oldest_ms += offset_ms + millis(Some(&subquery.range))?;
                    newest_ms += offset_ms;
                }
                rest.extend(operands(expr).into_iter().rev().map(|child| (child, oldest_ms, newest_ms)));
                continue;
            }
        };
        let offset_ms = offset_ms(selector.offset.as_ref(), selector.at)?;
        let before_ms = if selector.edges == Edges::Plain { 0 } else { lookback.0 };
        let after_ms = if selector.edges == Edges::Smoothed { lookback.0 } else { 0 };
        let oldest = DurationMs(oldest_ms + offset_ms + range_ms + before_ms);
        windows.push(SelectorWindow { selector, oldest, newest: DurationMs(newest_ms + offset_ms - after_ms) });
    }
    Ok(windows)
}

/// `@ start()` and `@ end()` are evaluation times of the query, so they read nothing beyond its other steps.
fn offset_ms(offset: Option<&DurationExpr>, at: Option<AtModifier>) -> Result<i64, SkipReason> {
    match at {
        Some(AtModifier::Timestamp(_)) => Err(SkipReason::FixedTime),
        Some(AtModifier::Start | AtModifier::End) | None => millis(offset),
    }
}

fn millis(duration: Option<&DurationExpr>) -> Result<i64, SkipReason> {
    match duration {
        None => Ok(0),
        Some(DurationExpr::Literal(ns)) => Ok(ns / NS_PER_MS),
        Some(DurationExpr::Computed(_)) => Err(SkipReason::ComputedDuration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_offsets_and_subqueries_add_up() {
        for (query, expected) in [
            ("1", ""),
            ("a / rate(b[1m])", "a 5m 0s, b 1m 0s"),
            ("max_over_time(rate(a[1m] offset 1h)[10m:] offset 2m)", "a 1h13m 1h2m"),
            ("a offset -1m + b @ end()", "a 4m -1m, b 5m 0s"),
            ("a @ 5", "it reads a fixed time with @"),
            ("rate(a[step() * 2])", "its range or offset is an expression"),
        ] {
            let expr = promql::parse_expr(query, &promql::ParseOptions::ALL).unwrap();
            let describe =
                |window: SelectorWindow<'_>| format!("{} {} {}", window.selector.name, window.oldest, window.newest);
            let found = windows(&expr, DurationMs::mins(5)).map(|all| Vec::from_iter(all.into_iter().map(describe)));
            assert_eq!(found.map_or_else(|reason| reason.to_string(), |all| all.join(", ")), expected);
        }
    }
}
