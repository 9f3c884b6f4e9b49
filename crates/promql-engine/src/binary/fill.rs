//! `fill`, `fill_left` and `fill_right`: values for rows without a match.
//!
//! Source: Prometheus `VectorBinop` of `promql/engine.go`.
//! As Prometheus: with `group_right` it swaps the sides but not the fill values. A row that is missing on the "one"
//! side is always filled with `fill_right`.

use hashbrown::HashMap;
use promql::ast::VectorMatching;

use super::{Sides, match_labels, presence};
use crate::column::{ABSENT, any_present};
use crate::error::QueryError;
use crate::limits::Ticker;
use crate::node::BinaryNode;
use crate::row::{Key, Row};

/// Two rows that match.
pub(super) struct Pair<'a> {
    pub(super) many: &'a Row,
    pub(super) one: &'a Row,
    pub(super) group: usize,
}

/// Rows that replace missing ones.
pub(super) struct Fills {
    /// For each row of the "many" side, its replacement match at steps at which the "one" side has none.
    ones: Vec<Option<Row>>,
}

impl Fills {
    pub(super) fn new(sides: &Sides, node: &BinaryNode, ticker: &mut Ticker) -> Result<Fills, QueryError> {
        let mut ones = Vec::new();
        if let Some(fill) = node.matching.fill_right {
            let matched = presence(&sides.one, &sides.one_groups, node.grid.count, ticker)?;
            for (many, group) in sides.many.iter().zip(&sides.many_groups) {
                ones.push(filled(many, matched.get(group), fill, &node.matching, ticker)?);
            }
        }
        Ok(Fills { ones })
    }

    /// The matching pairs, and the pairs with replacement rows.
    pub(super) fn pairs<'a>(&'a self, sides: &'a Sides) -> impl Iterator<Item = Pair<'a>> {
        sides.many.iter().zip(&sides.many_groups).enumerate().flat_map(move |(at, (many, group))| {
            let found = sides.ones(*group).iter().map(|at| &sides.one[*at]);
            let filled = self.ones.get(at).and_then(Option::as_ref);
            found.chain(filled).map(move |one| Pair { many, one, group: *group })
        })
    }
}

/// The steps at which each group had a match.
#[derive(Default)]
pub(super) struct MatchedSteps(HashMap<usize, Vec<bool>>);

impl MatchedSteps {
    pub(super) fn note(&mut self, group: usize, matched: impl Iterator<Item = bool>) {
        let known = self.0.entry(group).or_default();
        for (i, matched) in matched.enumerate() {
            match known.get_mut(i) {
                Some(known) => *known |= matched,
                None => known.push(matched),
            }
        }
    }

    /// For each row of the "one" side, its replacement match at steps at which the "many" side has none.
    pub(super) fn fill_rows(
        &self,
        sides: &Sides,
        node: &BinaryNode,
        ticker: &mut Ticker,
    ) -> Result<Vec<Option<Row>>, QueryError> {
        let Some(fill) = node.matching.fill_left else { return Ok(Vec::new()) };
        let ones = sides.one.iter().zip(&sides.one_groups);
        ones.map(|(one, group)| filled(one, self.0.get(group), fill, &node.matching, ticker)).collect()
    }
}

/// A row with `fill` at steps at which `row` has a value but no match. `matched` contains the steps with a match.
fn filled(
    row: &Row,
    matched: Option<&Vec<bool>>,
    fill: f64,
    matching: &VectorMatching,
    ticker: &mut Ticker,
) -> Result<Option<Row>, QueryError> {
    ticker.tick(row.values.len())?;
    let is_missing = |i: usize| !matched.is_some_and(|steps| steps[i]);
    let at = |i: usize| if row.view().has(i) && is_missing(i) { fill } else { ABSENT };
    let values: Box<[f64]> = (0..row.values.len()).map(at).collect();
    Ok(any_present(&values).then(|| Row::from_floats(Key::new(match_labels(&row.key.labels, matching)), values)))
}
