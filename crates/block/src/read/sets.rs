//! Operations on sorted sets of series references.

/// Sorts `refs` and removes duplicates. That takes linear time if a bitmap of them is no larger than they are.
pub(super) fn sort_and_dedup(refs: &mut Vec<u32>) {
    let (Some(&min), Some(&max)) = (refs.iter().min(), refs.iter().max()) else { return };
    let word_count = (max - min) as usize / 64 + 1;
    if word_count > refs.len() / 2 {
        refs.sort_unstable();
        refs.dedup();
        return;
    }
    let mut words = vec![0u64; word_count];
    for offset in refs.drain(..).map(|r| r - min) {
        words[offset as usize / 64] |= 1 << (offset % 64);
    }
    for (mut word, at) in words.into_iter().zip(0u32..) {
        while word != 0 {
            refs.push(min + at * 64 + word.trailing_zeros());
            word &= word - 1;
        }
    }
}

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
        fn dense_and_sparse_references_become_a_set(
            offsets in prop::collection::vec(0u32..500, 0..100),
            spread in prop_oneof![Just(1u32), Just(7), Just(1 << 23)],
            is_at_top: bool,
        ) {
            let mut refs = Vec::from_iter(offsets.iter().map(|o| if is_at_top { u32::MAX - o * spread } else { o * spread }));
            let expected = Vec::from_iter(BTreeSet::from_iter(refs.clone()));
            sort_and_dedup(&mut refs);
            prop_assert_eq!(refs, expected);
        }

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
