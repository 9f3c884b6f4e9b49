use super::*;

#[test]
fn queries_take_linear_time_in_their_matchers_and_labels() {
    let run = |shape: &str, count: usize| {
        let list = |item: fn(usize) -> String| Vec::from_iter((0..count).map(item)).join(",");
        let text = shape.replace("MATCHERS", &list(|i| format!("a{i}='1'")));
        let text = text.replace("NAMES", &list(|i| format!("'a{i}'")));
        let expr = promql::parse_expr(&text, &promql::ParseOptions::ALL).unwrap();
        let params = QueryParams { narrows_joins: true, ..QueryParams::instant(TimestampMs(0)) };
        evaluate(&expr, params, &FakeStorage::from_series([])).unwrap();
    };
    let shapes = [
        "absent(m{MATCHERS})",
        "m{MATCHERS} + m{MATCHERS}",
        "sum without (NAMES) (m{MATCHERS})",
        "vector(1) * on () group_left (NAMES) absent(m{MATCHERS})",
        "label_join(absent(m{MATCHERS}), 'x', '', NAMES)",
    ];
    let slow = shapes.into_iter().filter(|shape| !harness::takes_linear_time(10_000, |count| run(shape, count)));
    assert_eq!(Vec::from_iter(slow), [""; 0]);
}
