//! Guards the version of tasks: within one version, the same query gives the same plan and the same state.

use model::{DurationMs, Span};
use promql::{ParseOptions, parse_expr};
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::limits::KEEPS_NO_ROWS;
use crate::task::VERSION;

/// The version, and then a line for each query: the hashes of its plan and of its state, and its text.
/// A state must not have several entries of a hash table: their order is random.
const RECORDED: &str = include_str!("task_version.txt");

fn storage() -> FakeStorage {
    let labels = |name, pod: i64| {
        let zone = if pod % 2 == 0 { "a" } else { "b" };
        Labels::from_pairs([("__name__", name), ("pod", pod.to_string().as_str()), ("zone", zone)]).unwrap()
    };
    // Counters with a reset, at irregular times.
    let floats = |pod| (0..200).map(|i| (i * 15_000 + i * pod % 7, (i % 130 * (pod + 3)) as f64 / 10.0)).collect();
    let mut storage = FakeStorage::from_series((0..5).map(|pod| (labels("x", pod), floats(pod))));
    let histogram = |n: f64| FloatHistogram {
        count: 3.0 * n,
        sum: 4.1 * n,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        positive_buckets: vec![n, 2.0 * n],
        ..FloatHistogram::default()
    };
    for pod in 0..3 {
        let samples: Vec<_> = (0..200).map(|i| (i * 15_000, histogram((i + pod) as f64))).collect();
        storage.add_histograms(labels("h", pod), &samples);
    }
    storage
}

fn record(text: &str, storage: &FakeStorage) -> String {
    let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
    let times = QueryParams::range(TimestampMs(600_000), TimestampMs(3_000_000), DurationMs::mins(5));
    let planned = plan(&expr, QueryParams { text: text.into(), ..times }).unwrap();
    let mut plans = Vec::new();
    let mut states = Vec::new();
    for (at, leaf) in planned.leaves().iter().enumerate() {
        assert_eq!(planned.why_no_tasks(at), None, "{text}");
        plans.extend(planned.encode_task(&expr, at));
        plans.extend([leaf.range.mint, leaf.range.maxt].iter().flat_map(|time| time.0.to_le_bytes()));
        // A worker keeps the rows of few series, and adds those of many to their groups.
        for keeps_no_rows in [true, false] {
            KEEPS_NO_ROWS.set(keeps_no_rows);
            let mut worker = planned.worker(at);
            worker.push(storage.select(leaf)).unwrap();
            states.extend(planned.encode_result(at, Ok(vec![worker])).unwrap());
        }
    }
    format!("{:016x} {:016x} {text}", xxh3_64(&plans), xxh3_64(&states))
}

#[test]
fn plans_and_states_change_only_with_the_version() {
    let storage = storage();
    let mut found = format!("version {VERSION}\n");
    for line in RECORDED.lines().skip(1) {
        found += &record(line.splitn(3, ' ').nth(2).unwrap(), &storage);
        found.push('\n');
    }
    assert!(
        found == RECORDED,
        "if a hash has changed, raise `task::VERSION`; then put this into task_version.txt:\n{found}"
    );
}
