use std::path::Path;

use disk::{Disk, SimDisk};
use limits::MemoryPurpose;

use super::*;
use crate::{PeerCursor, UsageFileError};

pub(crate) fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

pub(crate) fn began_at(ms: i64) -> UsageTable {
    UsageTable::new(Budget::default(), TimestampMs(ms))
}

/// `tenants` as in `a|b`.
pub(crate) fn query(table: &UsageTable, tenants: &str, text: &str, at: i64) {
    let tenants: Vec<TenantId> = tenants.split('|').map(tenant).collect();
    let expr = promql::parse_expr(text, &ParseOptions::STABLE).unwrap();
    table.record_query(&tenants, &expr, UsageSource::Query, ReadTimes::from_start(TimestampMs(at), TimestampMs(at)));
}

/// Tenant, metric and last use of all entries.
fn entries(table: &UsageTable) -> Vec<String> {
    let mut all = Vec::new();
    for (tenant, of_tenant) in &table.0.lock().tenants {
        for (key, entry) in &of_tenant.entries {
            let (MetricNames::Exact(name) | MetricNames::Pattern(name) | MetricNames::Any(name)) = &key.names;
            all.push(format!("{tenant} {name} {}", entry.last));
        }
    }
    all.sort();
    all
}

fn since(table: &UsageTable, name: &str) -> (i64, SinceReason) {
    table.0.lock().complete_since(&tenant(name))
}

fn round(peer: &mut PeerCursor, own: &UsageTable, other: &UsageTable) -> bool {
    let response = other.respond(&peer.request(own)).unwrap();
    peer.on_response(own, &response).unwrap()
}

fn exchange(peer: &mut PeerCursor, own: &UsageTable, other: &UsageTable) {
    assert!((0..100).any(|_| round(peer, own, other)));
}

#[test]
fn selectors_that_differ_in_values_share_an_entry() {
    let table = began_at(1);
    for pod in 0..100 {
        query(&table, "a", &format!("x{{pod='{pod}'}}"), 200 - pod);
    }
    assert_eq!(entries(&table), ["a x 200"]);
    assert_eq!(table.0.lock().tenants[&tenant("a")].entries.values().next().unwrap().count, 100);
}

#[test]
fn nodes_agree_on_the_latest_use_whatever_the_order_and_the_losses() {
    for seed in harness::seeds(20) {
        let mut random = harness::Random::new(seed);
        let mut random = |below: usize| random.index(below);
        let tables = [began_at(3), began_at(1), began_at(2)];
        let mut peers = [PeerCursor::default(); 3];
        let mut model = HashMap::new();
        for _ in 0..200 {
            let node = random(3);
            let next = &tables[(node + 1) % 3];
            match random(4) {
                0 => drop(round(&mut peers[node], &tables[node], next)),
                // The response is lost.
                1 => drop(next.respond(&peers[node].request(&tables[node]))),
                _ => {
                    let (tenant, metric, at) =
                        (["a", "b"][random(2)], format!("m{}", random(9)), 10 + random(999) as i64);
                    query(&tables[node], tenant, &metric, at);
                    let last = model.entry(format!("{tenant} {metric}")).or_insert(at);
                    *last = at.max(*last);
                }
            }
        }
        for node in [0, 1, 2] {
            exchange(&mut peers[node], &tables[node], &tables[(node + 1) % 3]);
        }
        let mut expected: Vec<String> = model.iter().map(|(key, last)| format!("{key} {last}")).collect();
        expected.sort();
        for table in &tables {
            assert_eq!((entries(table), since(table, "a").0), (expected.clone(), 1), "seed {seed}");
        }
    }
}

#[test]
fn a_restarted_node_gets_all_entries_before_it_takes_the_earlier_date() {
    let own = began_at(1);
    for n in 0..4000 {
        query(&own, "a", &format!("m{n}"), 10);
    }
    let mut peer = PeerCursor::default();
    exchange(&mut peer, &own, &began_at(20));
    assert!(peer.request(&own).len() < 1000, "unchanged entries are not sent again");

    let restarted = began_at(30);
    while !round(&mut peer, &own, &restarted) {
        assert!(since(&restarted, "a").0 == 30 || entries(&restarted).len() == 4000);
    }
    assert_eq!((entries(&restarted).len(), since(&restarted, "a").0), (4000, 1));
}

#[test]
fn a_stored_time_of_an_earlier_version_moves_the_date_on_all_nodes() {
    let (own, other) = (began_at(1), began_at(2));
    own.0.lock().times.earlier_version_until = 50;
    exchange(&mut PeerCursor::default(), &own, &other);
    assert_eq!(since(&other, "a"), (50, SinceReason::EarlierVersion));
}

#[test]
fn a_full_table_drops_the_oldest_uses_and_moves_the_date_of_that_tenant() {
    let budget = Budget::new(MemoryPurpose::Usage, 10_000);
    let table = UsageTable::new(budget.clone(), TimestampMs(1));
    query(&table, "b", "kept", 2);
    for n in 100..200 {
        query(&table, "a", &format!("m{n}"), n);
    }
    let (dropped_until, reason) = since(&table, "a");
    assert!(reason == SinceReason::TableFull && dropped_until < 190 && budget.used_bytes() <= 10_000);
    let later = (dropped_until + 1..200).map(|n| format!("a m{n} {n}"));
    assert_eq!(entries(&table), Vec::from_iter(later.chain(["b kept 2".to_owned()])));
    assert_eq!(since(&table, "b"), (1, SinceReason::RecordingBegan));

    let other = began_at(1);
    exchange(&mut PeerCursor::default(), &other, &table);
    assert_eq!(since(&other, "a"), (dropped_until, SinceReason::TableFull));

    let without_capacity = UsageTable::new(Budget::new(MemoryPurpose::Usage, 1), TimestampMs(1));
    query(&without_capacity, "a", "x", 7);
    assert_eq!(since(&without_capacity, "a"), (7, SinceReason::TableFull));
}

#[test]
fn the_file_keeps_the_uses_and_after_a_short_pause_the_date() {
    let (disk, folder) = (SimDisk::new(), Path::new("/data"));
    disk.create_dir_durably(folder).unwrap();
    let table = began_at(1);
    table.load(&disk, folder).unwrap();
    query(&table, "a", "x", 5);
    table.tick(TimestampMs(10));
    table.save(&disk, folder).unwrap();
    let disk = disk.after_power_loss();
    for (start, date) in [(10 + GAP_MAX.0, 1), (11 + GAP_MAX.0, 11 + GAP_MAX.0)] {
        let restarted = began_at(start);
        restarted.load(&disk, folder).unwrap();
        assert_eq!((entries(&restarted), since(&restarted, "a").0), (vec!["a x 5".to_owned()], date));
    }

    disk.open(&folder.join("usage.json")).unwrap().set_len(40).unwrap();
    let restarted = began_at(20);
    assert!(matches!(restarted.load(&disk, folder), Err(UsageFileError::Corrupt(_))));
    assert_eq!(since(&restarted, "a").0, 20);
}

#[test]
fn the_format_of_the_first_version_is_read() {
    let file = include_bytes!("../../../../fuzz/corpus/usage_exchange/file");
    let table = began_at(1_000_000);
    PeerCursor::default().on_response(&table, file).unwrap();
    assert_eq!(entries(&table), [r#"a {a="b"} 7"#, "anonymous x 9", "anonymous x|y 8"]);
    assert_eq!(since(&table, "a"), (5, SinceReason::RecordingBegan));
    crate::fuzzing::fuzz_exchange(file);
}

/// Prints what recording adds to a query.
#[test]
#[ignore = "a measurement"]
fn time_of_recording() {
    const RUNS: u32 = 1_000_000;
    let table = began_at(1);
    let tenants = [tenant("a")];
    for text in ["up{job='node'}", "sum by (path) (rate(http_requests_total{job='api',code=~'5..'}[5m]))"] {
        let expr = promql::parse_expr(text, &ParseOptions::STABLE).unwrap();
        let start = std::time::Instant::now();
        for at in 0..RUNS {
            table.record_query(
                &tenants,
                &expr,
                UsageSource::Query,
                ReadTimes::from_start(TimestampMs(0), TimestampMs(at.into())),
            );
        }
        println!("{:?} {text}", start.elapsed() / RUNS);
    }
}

#[test]
fn a_jump_of_the_clock_is_no_time_of_recording() {
    let table = began_at(1);
    table.tick(TimestampMs(2 * GAP_MAX.0));
    assert_eq!(since(&table, "a").0, 2 * GAP_MAX.0);
    table.tick(TimestampMs(2));
    assert_eq!(since(&table, "a").0, 2);
}
