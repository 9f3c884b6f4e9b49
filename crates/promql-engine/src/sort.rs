//! `sort` and related functions.

use std::cmp::Ordering;

use super::error::QueryError;
use super::go_sort;
use super::limits::Ticker;
use super::node::SortBy;
use super::row::Row;

/// Sorts the rows of an instant vector. As Prometheus: the sort is unstable, so the input must have the same order,
/// too.
pub(crate) fn sort(rows: &mut [Row], by: &SortBy, descending: bool, ticker: &mut Ticker) -> Result<(), QueryError> {
    match by {
        SortBy::Value => go_sort::sort(rows, ticker, |a, b| {
            let a = a.values[0];
            let b = b.values[0];
            // NaN comes last in both directions.
            b.is_nan() || if descending { a > b } else { a < b }
        }),
        SortBy::Labels(names) => go_sort::sort(rows, ticker, |a, b| {
            let a = &a.key.labels;
            let b = &b.key.labels;
            let values = names.iter().map(|name| (a.get(name).unwrap_or(""), b.get(name).unwrap_or("")));
            match values.into_iter().find(|(a, b)| a != b) {
                Some((a, b)) => precedes(a, b) != descending,
                None => a.cmp(b) == if descending { Ordering::Greater } else { Ordering::Less },
            }
        }),
    }
}

/// As Prometheus: whether `a` comes before `b`, with digits compared as numbers. This is no proper order: of some
/// texts each comes before the other (`a1`, `a01`), and the empty text is neither before nor after any other. `a` and
/// `b` must differ. Source: `facette/natsort`.
fn precedes(a: &str, b: &str) -> bool {
    let mut a = parts(a).peekable();
    let mut b = parts(b).peekable();
    while let Some(x) = a.next() {
        let Some(y) = b.next() else { return false };
        let order = match (x.parse::<i64>(), y.parse::<i64>()) {
            (Ok(m), Ok(n)) => m.cmp(&n),
            _ => x.cmp(y),
        };
        if order != Ordering::Equal {
            return order == Ordering::Less;
        }
        if a.peek().is_none() || b.peek().is_none() {
            return a.peek().is_none();
        }
    }
    false
}

/// Splits a text into runs of digits and runs of other characters.
fn parts(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let is_digit = rest.chars().next()?.is_ascii_digit();
        let end = rest.find(|c: char| c.is_ascii_digit() != is_digit).unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        rest = after;
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_in_labels_compare_as_numbers() {
        let texts = ["4m600", "4m1000", "cpu", "cpu2", "cpu2a", "cpu10"];
        for (i, a) in texts.iter().enumerate() {
            for (j, b) in texts.iter().enumerate().filter(|(j, _)| *j != i) {
                assert_eq!(precedes(a, b), i < j, "{a} and {b}");
            }
        }
        assert!(precedes("a1", "a01") && precedes("a01", "a1"));
        assert!(!precedes("", "a") && !precedes("a", ""));
    }
}
