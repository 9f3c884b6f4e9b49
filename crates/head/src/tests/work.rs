//! Counts the work of reads. It must follow the answer, and not the size of the head.

use std::sync::LazyLock;

use model::MatchOp;

use super::*;
use crate::work;

/// The selected series are a part of these.
const RELATED: u32 = 64;

/// Unrelated series have the labels and values of the related ones, but another name and other pods.
fn series(n: u32) -> Labels {
    let name = if n < RELATED { "up" } else { "other" };
    let pod = format!("{}-{n}", if n < RELATED { "web" } else { "db" });
    let namespace = format!("n{}", n % 2);
    let container = ["", "app", "proxy"][n as usize % 3];
    let pairs = [("container", container), ("job", "kubelet"), ("namespace", &namespace), ("pod", &pod)];
    Labels::from_pairs([("__name__", name)].into_iter().chain(pairs)).unwrap()
}

fn head_with(unrelated: u32) -> Arc<Head> {
    let (head, _) = open(&SimDisk::new());
    let all: Vec<Labels> = (0..RELATED + unrelated).map(series).collect();
    for (position, part) in (1..).zip(all.chunks(5000)) {
        apply(&head, position, &batch_of(&part.iter().map(|labels| (labels, 10, 1.0)).collect::<Vec<_>>()));
    }
    head
}

/// Both have so many unrelated series that no search reads a list or the values of them all.
static HEADS: LazyLock<[Arc<Head>; 2]> = LazyLock::new(|| [6_000, 60_000].map(head_with));

fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher::new(name, op, value).unwrap()
}

fn values(head: &Head, name: &str, matchers: &[Matcher]) -> Vec<String> {
    let query = LabelQuery { tenant: tenant(), range: ALL_TIME, matcher_sets: vec![matchers.to_vec()] };
    head.label_values(name, &query).unwrap()
}

/// A matcher that only related series satisfy, among any others.
fn selectors() -> impl Strategy<Value = Vec<Matcher>> {
    use proptest::sample::select;
    let selective = select(vec![
        Matcher::equal("__name__", "up"),
        matcher("__name__", MatchOp::Regex, "u.*"),
        matcher("pod", MatchOp::Regex, "web-1"),
        matcher("pod", MatchOp::Regex, "web-1|web-2|web-5"),
    ]);
    let other = (
        select(vec!["container", "job", "namespace", "pod", "absent"]),
        select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]),
        select(vec!["", "kubelet", "n1", "app|proxy", "app|", ".*", ".+", "[a-n].*"]),
    );
    let other = other.prop_map(|(name, op, value)| matcher(name, op, value));
    // A pattern on the name comes first, because patterns are tried in the order of the selector.
    (selective, proptest::collection::vec(other, 0..4)).prop_map(|(first, rest)| [vec![first], rest].concat())
}

proptest! {
    #[test]
    fn ten_times_as_many_unrelated_series_add_no_work(matchers in selectors()) {
        let [few, many] = HEADS.each_ref().map(|head| work::of(|| read(head, matchers.clone(), ALL_TIME)));
        prop_assert_eq!(few.0, many.0);
        prop_assert!(many.1.visits <= few.1.visits, "{:?} against {:?}", many.1, few.1);

        // Which series are probed first depends on the head, so only the bound is the same.
        for name in ["namespace", "pod"] {
            let [few, many] = HEADS.each_ref().map(|head| work::of(|| values(head, name, &matchers)));
            prop_assert_eq!(few.0, many.0);
            prop_assert!(many.1.visits <= 16 * RELATED as usize, "{name}: {:?}", many.1);
        }
    }
}

#[test]
fn the_values_of_many_series_cost_what_the_values_cost() {
    let (found, work) = work::of(|| values(&HEADS[1], "namespace", &[Matcher::equal("job", "kubelet")]));
    assert_eq!(found, ["n0", "n1"]);
    // Each of 16 partitions looks at the job and at both values. The first also looks at a series of each.
    assert_eq!(work.visits, 16 * 3 + 2);
}

#[test]
fn partitions_share_what_a_pattern_matches() {
    let matchers = vec![Matcher::equal("__name__", "up"), matcher("container", MatchOp::Regex, "a[a-z]+")];
    let (found, work) = work::of(|| read(&HEADS[0], matchers, ALL_TIME));
    assert_eq!((found.len(), work.pattern_runs), (21, 2));
}
