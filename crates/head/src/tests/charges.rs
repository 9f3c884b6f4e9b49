//! What series are charged.

use super::*;
use crate::{Size, UsageKey};

fn write(head: &Head, tenant: &TenantId, series: &[Labels], t: i64) {
    for part in series.chunks(500) {
        apply(head, head.applied() + 1, &scrape(tenant, part, t));
    }
}

fn with_text(n: u32, text: &str) -> Labels {
    Labels::from_pairs([("__name__", "up"), ("n", &n.to_string()), ("text", text)]).unwrap()
}

#[test]
fn a_shared_label_is_charged_once_in_each_index_and_a_unique_one_for_each_series() {
    for (distinct, expected) in [(1, 700..760), (1000, 2700..2800)] {
        let (head, _) = open(&SimDisk::new());
        let series = Vec::from_iter((0..1000).map(|n| with_text(n, &format!("{:01000}", n % distinct))));
        write(&head, &tenant(), &series, 1);
        assert!(expected.contains(&(head.size().bytes / 1000)), "{:?}", head.size());
    }
}

#[test]
fn a_small_tenant_with_long_shared_labels_is_split_early_and_charged_for_the_copies() {
    let (head, _) = open(&SimDisk::new());
    let tenant = TenantId::new("a").unwrap();
    let text = "x".repeat(200_000);
    for n in 0..200 {
        write(&head, &tenant, &[with_text(n, &text)], 1);
    }
    assert!(head.size().bytes > 16 * 2 * 200_000, "{:?}", head.size());
    assert_eq!(head.size_of(&tenant, UsageKey::for_job(&labels("up", 0))), head.size());
}

proptest! {
    #[test]
    fn charges_are_as_planned_add_up_and_do_not_depend_on_the_past(
        name in "anonymous|a",
        batches in proptest::collection::vec(proptest::collection::vec(("[mn]", "[xyz]", "[ab]{1,3}"), 1..40), 1..5),
    ) {
        let tenant = TenantId::new(&name).unwrap();
        let (head, _) = open(&SimDisk::new());
        let mut series = Vec::new();
        for (t, batch) in (1..).zip(&batches) {
            series = batch.iter().filter_map(|(m, n, v)| Labels::from_pairs([("__name__", &**m), (&**n, &**v)])).collect();
            let planned = head.new_series(&scrape(&tenant, &series, t)).iter().fold(head.size(), |all, new| all + new.size);
            write(&head, &tenant, &series, t);
            prop_assert_eq!(head.size(), planned);
            head.drop_before(TimestampMs(t));
            head.remove_marked(|_, _, _| {});
            let [m, n] = ["m", "n"].map(|name| head.size_of(&tenant, UsageKey::for_metric(&labels(name, 0))));
            prop_assert_eq!(m + n, head.size());
        }
        let (replica, _) = open(&SimDisk::new());
        series.reverse();
        write(&replica, &tenant, &series, 1);
        prop_assert_eq!(replica.size(), head.size());
        head.drop_before(TimestampMs(9));
        head.remove_marked(|_, _, _| {});
        prop_assert_eq!(head.size(), Size::default());
    }
}
