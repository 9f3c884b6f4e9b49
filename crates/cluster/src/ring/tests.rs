//! The ring keeps the promised shares, and agrees with a simple model.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn names(prefix: &str, count: usize) -> Vec<NodeId> {
    (0..count).map(|i| NodeId::new(&format!("{prefix}{i}")).unwrap()).collect()
}

/// The model: all points in order, each with the index of its owner.
fn model(owners: &[NodeId]) -> Vec<(u64, usize)> {
    let of = |(at, owner): (usize, &NodeId)| {
        let text = |n: u32| [owner.as_str().as_bytes(), &n.to_le_bytes()].concat();
        (0..SCRAPER_POINTS).map(|n| (xxh3_64(&text(n)), at)).collect::<Vec<_>>()
    };
    let mut points: Vec<_> = owners.iter().enumerate().flat_map(of).collect();
    points.sort_unstable();
    points
}

/// The share of the ring that each owner has in the model.
fn arcs(owners: &[NodeId]) -> Vec<f64> {
    let points = model(owners);
    let mut before = points[points.len() - 1].0;
    let mut shares = vec![0.0; owners.len()];
    for (at, owner) in points {
        shares[owner] += at.wrapping_sub(before) as f64 / 2_f64.powi(64);
        before = at;
    }
    shares
}

/// The largest deviation from an equal share.
fn worst(owners: &[NodeId]) -> f64 {
    let count = owners.len() as f64;
    arcs(owners).iter().map(|share| (share * count - 1.0).abs()).fold(0.0, f64::max)
}

fn target(n: u64) -> u64 {
    xxh3_64(format!("{{job=\"node\",instance=\"host-{n}:9100\"}}").as_bytes())
}

#[test]
fn arcs_are_within_five_percent_of_equal_for_up_to_ten_scrapers() {
    for prefix in ["scraper-", "narthex-scraper-", "s", "10.0.0.", "zone-a.scraper"] {
        for count in 1..=10 {
            let worst = worst(&names(prefix, count));
            assert!(worst < 0.05, "{prefix} {count}: {worst:.4}");
        }
    }
    let same = Ring::new(names("", 2), SCRAPER_POINTS);
    assert!((0..64).any(|n| same.owner(n << 58) == Some(&names("", 1)[0])), "short names do not share their points");
    // For any names: 5 % is more than six standard deviations.
    let sets: Vec<f64> = (0..200).map(|set| worst(&names(&format!("{set}-"), 10))).collect();
    assert!(sets.iter().all(|worst| *worst < 0.04), "{sets:?}");
}

#[test]
fn counts_of_targets_are_a_draw_by_the_arcs() {
    for (scrapers, targets) in [(2, 1000), (3, 1000), (10, 1000), (10, 100_000)] {
        let owners = names("scraper-", scrapers);
        let ring = Ring::new(owners.clone(), SCRAPER_POINTS);
        let mut counts = BTreeMap::<NodeId, u32>::new();
        for n in 0..targets {
            *counts.entry(ring.owner(target(n)).unwrap().clone()).or_default() += 1;
        }
        for (owner, share) in owners.iter().zip(arcs(&owners)) {
            let drawn = f64::from(counts[owner]);
            let targets = targets as f64;
            let deviation = (targets * share * (1.0 - share)).sqrt();
            let off = (drawn - targets * share).abs() / deviation;
            assert!(off <= 4.0, "{owner} of {scrapers}: {drawn} of {targets}, {off:.1} standard deviations");
        }
    }
}

#[test]
fn a_ring_is_the_same_for_ever() {
    assert_eq!(point(b"scraper-0", 0), 14_864_219_506_415_082_928);
}

#[test]
fn an_empty_ring_has_no_owner() {
    let ring = Ring::<NodeId>::new([], SCRAPER_POINTS);
    assert_eq!(ring.owner(7), None);
    assert_eq!(ring.walk(7).count(), 0);
}

#[test]
fn owners_whose_points_meet_do_not_depend_on_the_order_given() {
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Same(u8);
    impl PointOwner for Same {
        fn ring_bytes(&self) -> Vec<u8> {
            Vec::new()
        }
    }
    let one = Ring::new([Same(1), Same(2)], 8);
    let two = Ring::new([Same(2), Same(1), Same(2)], 8);
    assert_eq!(two.owners(), [Same(1), Same(2)]);
    for n in 0..64 {
        assert_eq!(one.owner(n << 58), two.owner(n << 58));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn one_scraper_more_or_less_moves_only_its_share(count in 1..12_usize, seed in any::<u32>()) {
        let mut owners = names(&format!("{seed}-"), count + 1);
        owners.sort();
        let all = Ring::new(owners.clone(), SCRAPER_POINTS);
        let leaving = owners.remove(usize::try_from(seed).unwrap() % owners.len());
        let less = Ring::new(owners.clone(), SCRAPER_POINTS);
        let points = model(&owners);
        let mut moved = 0;
        for n in 0..2000 {
            let hash = target(n + u64::from(seed));
            let before = all.owner(hash).unwrap();
            let after = less.owner(hash).unwrap();
            let (_, at) = points.get(points.partition_point(|(at, _)| *at < hash)).unwrap_or(&points[0]);
            prop_assert_eq!(after, &owners[*at]);
            if *before == leaving {
                moved += 1;
                // It goes to the next owner on the walk, so its scraper knows where it would go.
                prop_assert_eq!(all.walk(hash).nth(1).unwrap(), after);
            } else {
                prop_assert_eq!(before, after, "a target of another scraper moved");
            }
        }
        let share = 2000.0 / (count as f64 + 1.0);
        prop_assert!((f64::from(moved) - share).abs() < 6.0 * share.sqrt(), "{} moved of {}", moved, share);
    }

    #[test]
    fn a_walk_names_each_owner_once(count in 1..6_usize, hash in any::<u64>()) {
        let ring = Ring::new(names("s", count), 64);
        let walk: Vec<_> = ring.walk(hash).cloned().collect();
        prop_assert_eq!(Some(&walk[0]), ring.owner(hash));
        prop_assert_eq!(walk.into_iter().collect::<BTreeSet<_>>().len(), count);
    }
}
