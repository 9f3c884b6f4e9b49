//! What has changed.

use std::net::SocketAddr;

use harness::Random;
use querier::ApiOptions;
use serde_json::{Value, json};

use crate::reasons::post;
use crate::start_with;
use crate::store::MemoryStore;

/// Samples are 15 s apart. The last 60 of them are the range.
const SAMPLES: usize = 320;
const RANGE: &str = "start=3885&end=4785";
/// A sample in the middle of the range.
const EVENT: usize = 280;

fn add(store: &mut MemoryStore, series: &str, mut value: impl FnMut(usize) -> Option<f64>) {
    let values = (0..SAMPLES).map(|index| value(index).map_or("_".to_owned(), |value| value.to_string()));
    store.load_series(&format!("{series} {}", Vec::from_iter(values).join(" ")), 0, 15_000);
}

fn add_counter(store: &mut MemoryStore, series: &str, mut increase: impl FnMut(usize) -> f64) {
    let mut total = 0.0;
    add(store, series, |index| {
        total += increase(index);
        Some(total)
    });
}

/// 100 metrics of ten sorts, each with `series_count` series that move as they always have.
fn quiet(seed: u64, series_count: usize) -> MemoryStore {
    let mut random = Random::new(seed);
    let mut store = MemoryStore::default();
    for (metric, series) in (0..100).flat_map(|metric| (0..series_count).map(move |series| (metric, series))) {
        let name = |suffix| format!(r#"m{metric}_{suffix}{{instance="a", n="{series}"}}"#);
        let size = 10f64.powf(4.0 * random.unit());
        let mut level = 1e5 * size;
        match metric % 10 {
            0 => add(&mut store, &name("constant"), |_| Some(size.floor() - 1.0)),
            1 => add(&mut store, &name("noisy"), |_| Some(size * random.unit())),
            2 => add(&mut store, &name("growing"), |index| Some(size * index as f64)),
            3 => add(&mut store, &name("sawtooth_bytes"), |index| Some(level * (1 + (index + series) % 37) as f64)),
            4 => add(&mut store, &name("wandering_bytes"), |_| {
                level *= 0.99 + 0.02 * random.unit();
                Some(level)
            }),
            5 => add(&mut store, &name("daily"), |index| Some(size * (2.0 + (index as f64 / 917.0 + size).sin()))),
            6 => add_counter(&mut store, &name("busy_total"), |_| (size * random.unit()).round()),
            7 => add_counter(&mut store, &name("rare_total"), |_| f64::from(random.one_in(200))),
            8 => add_counter(&mut store, &name("bursts_total"), |_| (size * random.unit().ln().powi(2)).round()),
            _ => add_counter(&mut store, &name("cpu_seconds_total"), |_| random.unit().powi(4)),
        }
    }
    store
}

async fn changes(address: SocketAddr, selector: &str, parameters: &str) -> Value {
    post(address, "changes", &format!("match[]={}&{parameters}", harness::percent(selector))).await
}

fn texts(response: &Value) -> Vec<&str> {
    let rows = response["data"].as_array().unwrap_or_else(|| panic!("{response}"));
    rows.iter().map(|row| row["text"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn quiet_series_give_at_most_three_rows() {
    for seed in harness::seeds(3) {
        let (address, _) = start_with(quiet(seed, 20), ApiOptions::default()).await;
        let response = changes(address, r#"{instance="a"}"#, RANGE).await;
        println!("seed {seed}: {:?}", texts(&response));
        assert!(texts(&response).len() <= 3 && response["warnings"].is_null(), "seed {seed}: {:?}", texts(&response));
    }
}

#[tokio::test]
async fn each_kind_of_change_has_a_row_whose_expression_gives_its_curve() {
    let mut store = quiet(4, 1);
    let step = |before: f64, after: f64| move |index| if index < EVENT { before } else { after };
    let gauge = |before, after| move |index| Some(step(before, after)(index));
    let from_event = |index| (index >= EVENT).then_some(1.0);
    let until_event = |index| (index < EVENT).then_some(1.0);
    add(&mut store, r#"up{instance="a"}"#, gauge(1.0, 0.0));
    add(&mut store, r#"other{instance="b"}"#, gauge(1.0, 0.0));
    add(&mut store, r#"node_disk_free_bytes{instance="a", d="1"}"#, gauge(3e9, 1e6));
    add(&mut store, r#"node_disk_free_bytes{instance="a", d="2"}"#, gauge(3e9, 3e9));
    add(&mut store, r#"node_disk_used_bytes{instance="a", d="1"}"#, gauge(7e9, 1e10));
    add(&mut store, r#"node_memory_small_bytes{instance="a"}"#, gauge(0.0, 1e8));
    add(&mut store, r#"node_memory_large_bytes{instance="a"}"#, gauge(1e9, 2e9));
    add(&mut store, r#"process_start_time_seconds{instance="a"}"#, gauge(1.7e9, 1.7e9 + 4200.0));
    add_counter(&mut store, r#"errors_total{instance="a"}"#, step(0.0, 30.0));
    add_counter(&mut store, r#"wait_seconds_count{instance="a"}"#, step(30.0, 30.0));
    add_counter(&mut store, r#"wait_seconds_sum{instance="a"}"#, step(3.0, 60.0));
    add_counter(&mut store, r#"wait_seconds_bucket{instance="a", le="1"}"#, step(30.0, 0.0));
    add(&mut store, r#"app_info{instance="a", version="1", revision="x"}"#, until_event);
    add(&mut store, r#"app_info{instance="a", version="2", revision="y"}"#, from_event);
    add(&mut store, r#"new{instance="a"}"#, from_event);
    add(&mut store, r#"ALERTS{instance="a"}"#, from_event);
    add(&mut store, r#"old{instance="a"}"#, until_event);
    add(&mut store, r#"older{instance="a"}"#, until_event);
    // Its newest samples have not arrived yet.
    add(&mut store, r#"late_total{instance="a"}"#, |index| (index < SAMPLES - 3).then_some(900.0 * index as f64));
    // One pod replaces another all the time.
    for pod in 0..16 {
        add(&mut store, &format!(r#"pods{{instance="a", pod="{pod}"}}"#), |index| (index / 20 == pod).then_some(1.0));
    }
    let histogram = |index: usize| {
        let count = 30 * index + 270 * index.saturating_sub(EVENT - 1);
        format!("{{{{schema:0 count:{count} sum:{count} buckets:[{count}]}}}}")
    };
    store.load_series(
        &format!(r#"native{{instance="a"}} {}"#, Vec::from_iter((0..SAMPLES).map(histogram)).join(" ")),
        0,
        15_000,
    );
    let (address, _) = start_with(store, ApiOptions::default()).await;
    let response = changes(address, r#"{instance="a"}"#, RANGE).await;
    let expected = [
        "node_disk_free_bytes fell from 2.79 GiB to 977 KiB.",
        "process_start_time_seconds shows a restart.",
        "The mean of wait_seconds rose from 0.1 to 2.",
        "node_memory_small_bytes rose from 0 B to 95.4 MiB.",
        "The rate of native rose from 2/s to 20/s.",
        "up fell from 1 to 0.",
        "The rate of errors_total rose from 0/s to 2/s.",
        "node_memory_large_bytes rose from 954 MiB to 1.86 GiB.",
        "The label version of app_info changed from \"1\" to \"2\".",
        "1 series of new began.",
        "1 series of old ended.",
    ];
    assert_eq!(texts(&response), expected);
    let rows = &response["data"];
    let found = json!([rows[0]["labels"], rows[0]["related"], rows[0]["at"], rows[8]["to"], rows[10]["related"]]);
    assert_eq!(found, json!([{"instance": "a", "d": "1"}, ["node_disk_used_bytes"], 4260, "2", ["older"]]));
    for row in rows.as_array().unwrap() {
        let query = harness::percent(row["expression"].as_str().unwrap());
        let curve = post(address, "query_range", &format!("start=360&end=4785&step=75&query={query}")).await;
        assert_eq!(curve["data"]["result"][0]["values"], row["values"], "{}", row["expression"]);
    }
    let cut = changes(address, r#"{instance="a"}"#, &format!("{RANGE}&limit=2")).await;
    assert_eq!((texts(&cut), &cut["warnings"]), (expected[..2].to_vec(), &json!(["results truncated due to limit"])));
    // A range shorter than a scrape interval gets a step of four.
    assert_eq!(texts(&changes(address, "errors_total", "start=4240&end=4245").await), [expected[6]]);
}

#[tokio::test]
async fn a_first_restart_has_a_row_and_a_series_that_turns_to_nan_has_not_ended() {
    let mut store = MemoryStore::default();
    add_counter(&mut store, r#"restarts_total{instance="a"}"#, |index| f64::from(index == EVENT + 1));
    add(&mut store, r#"idle{instance="a"}"#, |index| Some(if index < EVENT { 1.0 } else { f64::NAN }));
    let (address, _) = start_with(store, ApiOptions::default()).await;
    let response = changes(address, r#"{instance="a"}"#, RANGE).await;
    assert!(matches!(texts(&response)[..], [row] if row.starts_with("The rate of restarts_total rose")), "{response}");
}

#[tokio::test]
async fn a_leak_comes_before_a_brief_spike() {
    let mut store = MemoryStore::default();
    add(&mut store, r#"blocked{instance="a"}"#, |index| Some(f64::from((EVENT..EVENT + 3).contains(&index))));
    let leak = |index: usize| 7e8 + 2e8 * (index % 20 / 10) as f64 + 4e7 * index.saturating_sub(EVENT) as f64;
    add(&mut store, r#"used_bytes{instance="a"}"#, |index| Some(leak(index)));
    let (address, _) = start_with(store, ApiOptions::default()).await;
    let response = changes(address, r#"{instance="a"}"#, RANGE).await;
    assert_eq!(json!([response["data"][0]["metric"], response["data"][1]["metric"]]), json!(["used_bytes", "blocked"]));
}

#[tokio::test]
async fn changes_name_their_limits_and_what_they_cannot_compare() {
    let mut store = MemoryStore::default();
    store.load_series("m1 1", 4_000_000, 1);
    (0..50_001).for_each(|n| store.load_series(&format!(r#"large{{of="large", n="{n}"}} 1"#), 0, 1));
    (0..9).for_each(|n| add(&mut store, &format!(r#"dense{{n="{n}"}}"#), |_| Some(1.0)));
    let query_limits = promql_engine::Limits { samples_max: 400, ..Default::default() };
    let (address, _) = start_with(store, ApiOptions { query_limits, ..ApiOptions::default() }).await;
    for (selector, parameters, expected) in [
        ("nothing", RANGE, "the selector finds no series"),
        ("m1", RANGE, "too few samples before the range"),
        ("large", "start=0&end=1", "only 50000 series are compared; left out are large"),
        ("dense", RANGE, "dense is left out: query processing would load too many samples"),
        ("m1", "start=9&end=9", "it must be in the past"),
        ("m1", "start=0&end=3000000", "up to 31d before the end"),
        ("m1", "start=-9&end=-1", "after 1970"),
        ("m1", "match[]=m2", "expected one selector"),
        (r#"{a=""}"#, "", "at least one non-empty matcher"),
        ("dense", "start=3885&end=4785&timeout=0.000001", "timed out"),
    ] {
        let response = changes(address, selector, parameters).await;
        assert!(response.to_string().contains(expected), "{selector} {parameters}: {response}");
    }
    let mut store = MemoryStore::default();
    (0..2001).for_each(|n| store.load_series(&format!(r#"m{n}{{of="many"}} 1"#), 4_000_000, 1));
    let (address, _) = start_with(store, ApiOptions::default()).await;
    let response = changes(address, r#"{of="many"}"#, RANGE).await;
    assert_eq!(response["warnings"][0], "only 2000 metrics are compared: narrow the selector");
    assert_eq!(response["data"][0]["relatedCount"], 1999);
}
