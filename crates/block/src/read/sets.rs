//! Operations on sorted sets of series references.

/// Removes from `a` what is not in `b`.
pub(super) fn intersect(a: &mut Vec<u32>, b: &[u32]) {
    let mut rest = b;
    a.retain(|x| {
        rest = skip_below(rest, *x);
        rest.first() == Some(x)
    });
}

/// Removes from `a` what is in `b`.
pub(super) fn subtract(a: &mut Vec<u32>, b: &[u32]) {
    let mut rest = b;
    a.retain(|x| {
        rest = skip_below(rest, *x);
        rest.first() != Some(x)
    });
}

pub(super) fn intersects(a: &[u32], b: &[u32]) -> bool {
    let (mut short, mut long) = if a.len() <= b.len() { (a, b) } else { (b, a) };
    while let (Some(x), Some(y)) = (short.first(), long.first()) {
        if x == y {
            return true;
        }
        if x < y {
            short = skip_below(short, *y);
        } else {
            long = skip_below(long, *x);
        }
    }
    false
}

/// The part of the set from `x` on. Uses exponential search, so that a short set is compared with a long one quickly.
fn skip_below(set: &[u32], x: u32) -> &[u32] {
    let mut bound = 1;
    while bound < set.len() && set[bound] < x {
        bound *= 2;
    }
    let from = bound / 2;
    let to = (bound + 1).min(set.len());
    &set[from + set[from..to].partition_point(|y| *y < x)..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn operations_equal_those_of_btree_sets(a in prop::collection::btree_set(0u32..200, 0..60), b in prop::collection::btree_set(0u32..400, 0..200)) {
            let va: Vec<u32> = a.iter().copied().collect();
            let vb: Vec<u32> = b.iter().copied().collect();
            let naive = |set: BTreeSet<u32>| set.into_iter().collect::<Vec<_>>();
            let mut both = va.clone();
            let mut rest = va.clone();
            intersect(&mut both, &vb);
            subtract(&mut rest, &vb);
            prop_assert_eq!(&both, &naive(&a & &b));
            prop_assert_eq!(rest, naive(&a - &b));
            prop_assert_eq!(intersects(&va, &vb), !both.is_empty());
        }
    }
}
