//! Each test puts one fault into the history of a correct run. Exactly the checkers of its promises must fail.

use super::alerts::{NEVER, PERIODIC, SCRAPED, STEADY};
use super::overload::REJECTED_SAMPLES;
use super::results::{CACHE_HITS, REMOTE_TASKS, SUMMARY_HITS};
use super::sending::FAILED_SAMPLES;
use super::tenants::LIMITED;
use crate::random::history::*;
use crate::random::schedule::Kind;

const BEGAN: i64 = 100 * DAY_MS;
const CALM: i64 = at(500);
const EXPIRED: i64 = BEGAN - 9 * DAY_MS;
const MERGED: i64 = BEGAN - 3 * DAY_MS;

const fn at(second: i64) -> i64 {
    BEGAN + second * 1000
}

fn samples(stream: Stream, times_ms: &[i64]) -> Vec<(SampleId, f64)> {
    let write = Write { stream, times_ms: times_ms.to_vec(), sent_ms: 0, acknowledged_ms: None };
    write.samples().map(|id| (id, id.value())).collect()
}

fn ids(stream: Stream, times_ms: &[i64]) -> Vec<SampleId> {
    samples(stream, times_ms).into_iter().map(|(id, _)| id).collect()
}

fn read(querier: &str, stream: Stream, sent_ms: i64, times_ms: &[i64]) -> Read {
    let querier = querier.to_owned();
    let samples = samples(stream, times_ms);
    let responded_ms = sent_ms + 10;
    Read {
        querier,
        stream,
        after_ms: 0,
        until_ms: sent_ms,
        sent_ms,
        answered_ms: responded_ms,
        samples,
        warnings: Vec::new(),
    }
}

/// The old samples that are neither expired nor deleted.
fn old_read(querier: &str, sent_ms: i64) -> Read {
    let mut read = read(querier, Stream::Old, sent_ms, &[MERGED]);
    read.samples.retain(|(id, _)| id.series != 0);
    read
}

fn fault(kind: Kind, nodes: &[&str], peers: &[&str], seconds: (i64, i64)) -> Fault {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Fault { kind, nodes: owned(nodes), peers: owned(peers), began_ms: at(seconds.0), ended_ms: at(seconds.1) }
}

fn notification(name: &str, received_ms: i64) -> Notification {
    let labels = format!("{{\"alertname\":\"{name}\"}}");
    Notification { name: name.to_owned(), labels, starts_ms: at(1), ends_ms: received_ms + 60_000, received_ms }
}

fn page(name: &str, group: u32, received_ms: i64) -> Page {
    Page { name: name.to_owned(), labels: format!("{{\"i\":\"{group}\"}}"), is_resolved: false, received_ms }
}

fn readiness(node: &str, second: i64, text: &str) -> Readiness {
    Readiness { node: node.to_owned(), text: text.to_owned(), sent_ms: at(second) }
}

fn correct() -> History {
    let write = |stream, times_ms: &[i64], sent_ms| Write {
        stream,
        times_ms: times_ms.to_vec(),
        sent_ms,
        acknowledged_ms: Some(sent_ms + 10),
    };
    let forwarded = |samples, status| Forwarded { samples, status, is_version_2: false, received_ms: 0 };
    let live = [at(1), at(30)];
    let points = [("{}".to_owned(), vec![(at(30), 1.5)])];
    History {
        began_ms: BEGAN,
        is_recent: false,
        faults: vec![
            fault(Kind::RulersApart, &["ruler-1", "ruler-2", "ruler-3"], &[], (5, 40)),
            fault(Kind::FillDisk, &["ingester-3"], &["ingester-1"], (100, 110)),
            fault(Kind::LongOutage, &["ingester-2", "ingester-3"], &["ingester-1"], (200, 280)),
        ],
        writes: vec![
            write(Stream::Old, &[EXPIRED, MERGED], at(0)),
            write(Stream::Live, &live[..1], live[0]),
            write(Stream::Live, &live[1..], live[1]),
        ],
        reads: vec![
            read("querier-1", Stream::Live, at(31), &live),
            read("querier-1", Stream::Scraped, at(32), &[at(30)]),
            read("querier-1", Stream::Recorded, at(33), &[at(30)]),
            // The other querier learns of the deletion a little later.
            read("querier-2", Stream::Old, at(52), &[EXPIRED, MERGED]),
            old_read("querier-2", at(53)),
            Read { warnings: vec!["no quorum".to_owned()], ..read("querier-1", Stream::Live, at(210), &[]) },
        ],
        refreshes: vec![Refresh {
            querier: "querier-1".to_owned(),
            stream: Stream::Live,
            expression: "sum(x)".to_owned(),
            window_ms: 5000,
            sent_ms: at(30) + 5,
            answered_ms: at(31),
            compared: 2,
            // The write of this time is not acknowledged yet.
            differences: vec![Difference { labels: "{}".to_owned(), at_ms: at(30), plain: None, found: Some(1.0) }],
            has_skeletons: false,
        }],
        deletions: vec![Deletion {
            stream: Stream::Old,
            series: 0,
            mint: MERGED,
            maxt: MERGED,
            sent_ms: at(50),
            acknowledged: Some(("querier-1".to_owned(), at(51))),
        }],
        notifications: vec![notification(STEADY, at(2)), notification("NarthexNoQuorum", at(230))],
        pages: (0..SERIES).flat_map(|i| [page(STEADY, i, at(3)), page(PERIODIC, i, CALM + 1)]).collect(),
        receiver_lacks_version_2: false,
        refusal_counters: [(FAILED_SAMPLES.to_owned(), [(1, 12.0)].into())].into(),
        forwarded: vec![
            forwarded(ids(Stream::Old, &[EXPIRED, MERGED]), 400),
            forwarded(ids(Stream::Live, &live[..1]), 204),
            forwarded(ids(Stream::Live, &live[1..]), 204),
        ],
        excesses: vec![Excess { name: "a".into(), cause: "too many".into(), status: 422, message: "too many".into() }],
        exits: vec![Exit { node: "ingester-4".into(), status: "0".into(), was_replaced: true, at_ms: at(300) }],
        panics: Vec::new(),
        readiness: vec![
            readiness("ingester-1", 101, "ready\nrepaired\n"),
            readiness("ingester-1", 105, "ready\n"),
            readiness("querier-1", 105, "ingester-3 stores nothing"),
            readiness("ingester-1", 220, "ready\n"),
            readiness("querier-1", 220, "ingester-2 and ingester-3 are down"),
        ],
        counters: [(REJECTED_SAMPLES, 1.0), (CACHE_HITS, 1.0), (SUMMARY_HITS, 1.0), (REMOTE_TASKS, 1.0)]
            .map(|(name, count)| (name.to_owned(), count))
            .into(),
        tenants: [("red".to_owned(), correct_tenant())].into(),
        refusals: vec![RejectedWrite {
            tenant: LIMITED.to_owned(),
            status: 400,
            message: "max_series is 100".to_owned(),
        }],
        broken_reloads: 1,
        refused_reloads: 14,
        home_changes: 0,
        pair: Pair {
            stored_ms: vec![at(60), at(61)],
            owners: vec!["a".to_owned(), "b".to_owned()],
            restarts_ms: Vec::new(),
            end: Some([("{}".to_owned(), vec![(at(60), 1.0), (at(61), 2.0), (at(62) + 500, 3.0)])].into()),
        },
        format_switches: 0,
        parquet_reads: 0,
        end: Some(End {
            calm_ms: CALM,
            reads: vec![
                read("querier-1", Stream::Live, at(510), &live),
                old_read("querier-1", at(510)),
                read("querier-1", Stream::Scraped, at(510), &[at(505)]),
            ],
            received: ids(Stream::Live, &live),
            comparisons: vec![Comparison {
                expression: "sum(x)".to_owned(),
                narthex: points.clone().into(),
                prometheus: points.into(),
            }],
            bucket: Bucket { samples: old_read("", 0).samples, merged_blocks: 1, ..Bucket::default() },
        }),
    }
}

fn correct_tenant() -> History {
    let reads = vec![read("querier-1", Stream::Old, at(510), &[MERGED])];
    History {
        began_ms: BEGAN,
        writes: vec![Write { stream: Stream::Old, times_ms: vec![MERGED], sent_ms: 0, acknowledged_ms: Some(at(0)) }],
        reads: reads.clone(),
        end: Some(End { calm_ms: CALM, reads, ..End::default() }),
        ..History::default()
    }
}

fn pair_samples(history: &mut History) -> &mut Vec<(i64, f64)> {
    history.pair.end.as_mut().unwrap().values_mut().next().unwrap()
}

fn end(history: &mut History) -> &mut End {
    history.end.as_mut().unwrap()
}

/// Expects no violation for an empty `promise`, and otherwise only violations of it, one of them with `text`.
#[track_caller]
fn check(promise: &str, text: &str, change: impl FnOnce(&mut History)) {
    let mut history = correct();
    change(&mut history);
    let found = super::all(&history);
    assert!(found.iter().all(|(name, _)| *name == promise), "{found:#?}");
    assert!(promise.is_empty() || found.iter().any(|(_, violation)| violation.text.contains(text)), "{found:#?}");
}

#[test]
fn a_correct_run_breaks_no_promise() {
    check("", "", |_| {});
    check("", "", |h| h.end = None);
}

#[test]
fn lost_repeated_altered_and_invented_samples_are_not_durable() {
    check("durable", "1 samples are lost", |h| end(h).reads[0].samples.truncate(11));
    check("durable", "still warns: expired", |h| end(h).reads[1].warnings.push("expired".to_owned()));
    check("durable", "twice", |h| h.reads[0].samples.extend(samples(Stream::Live, &[at(1)])));
    check("durable", "another value", |h| h.reads[0].samples[0].1 += 1.0);
    check("durable", "never sent", |h| h.reads[0].samples.extend(samples(Stream::Live, &[at(2)])));
    check("durable", "not scraped", |h| end(h).reads[2].samples.truncate(1));
}

#[test]
fn an_answer_that_lacks_samples_needs_a_warning() {
    check("complete", "12 samples are missing without a warning", |h| h.reads[5].warnings.clear());
    check("complete", "1 samples are missing", |h| h.reads[4].samples.truncate(4));
    // The write was not acknowledged yet.
    check("", "", |h| h.reads.push(read("querier-2", Stream::Live, at(30) + 5, &[at(1)])));
}

#[test]
fn another_result_than_prometheus_has_is_found() {
    let response = |points: Vec<(i64, f64)>| [("{}".to_owned(), points)].into();
    check("same answers", "1.6", |h| end(h).comparisons[0].narthex = response(vec![(at(30), 1.6)]));
    check("same answers", "0 points", |h| end(h).comparisons[0].narthex = response(Vec::new()));
    check("same answers", "series", |h| end(h).comparisons[0].narthex.clear());
}

#[test]
fn an_answer_that_tasks_or_the_cache_change_is_found() {
    check("same answers", "without tasks and cache None", |h| h.refreshes[0].sent_ms += 10);
    check("same answers", "without tasks and cache", |h| h.refreshes[0].differences[0].at_ms = at(35));
    check("same answers", "no answer was compared", |h| h.refreshes.clear());
    for counter in [CACHE_HITS, SUMMARY_HITS, REMOTE_TASKS] {
        check("same answers", counter, |h| _ = h.counters.remove(counter));
    }
}

#[test]
fn alerts_that_a_failure_resolves_restarts_fires_or_swallows_are_found() {
    let resolved = |second| Page { is_resolved: true, ..page(STEADY, 0, at(second)) };
    check("one alert", "the Alertmanager resolved", |h| h.pages.push(resolved(270)));
    check("", "", |h| h.pages.push(resolved(60)));
    check("one alert", "with the end", |h| h.notifications[0].ends_ms = at(2));
    let restarted = Notification { starts_ms: at(9), ..notification(STEADY, at(9)) };
    check("one alert", "has the starts", |h| h.notifications.push(restarted));
    check("one alert", "fired", |h| h.notifications.push(notification(NEVER, at(9))));
    check("one alert", "no alert of Narthex", |h| h.notifications.truncate(1));
    check("one alert", "do not reach the webhook", |h| h.pages.truncate(11));
}

#[test]
fn work_that_stops_without_a_majority_of_rulers_is_found() {
    check("control plane", "no acknowledged write", |h| h.writes[2].acknowledged_ms = Some(at(41)));
    check("control plane", "no complete answer", |h| h.reads.iter_mut().for_each(|r| r.warnings.push("old".into())));
    check("control plane", "no scrape", |h| h.reads[1].samples.clear());
    check("control plane", "no evaluation", |h| h.reads[2].samples = samples(Stream::Recorded, &[at(11)]));
}

#[test]
fn blocks_that_are_unreadable_incomplete_or_taken_from_others_are_found() {
    check("your data", "no Thanos", |h| end(h).bucket.defects.push("no Thanos metadata".to_owned()));
    check("your data", "of another system", |h| end(h).bucket.foreign_changes.push("01/index".to_owned()));
    check("your data", "1 samples are in no block", |h| end(h).bucket.samples.truncate(4));
    check("your data", "another value", |h| end(h).bucket.samples[0].1 += 1.0);
    check("your data", "merged", |h| end(h).bucket.merged_blocks = 0);
}

#[test]
fn deleted_samples_that_come_back_or_stay_are_found() {
    for querier in ["querier-1", "querier-2"] {
        check("deleted", "1 samples are back", |h| h.reads.push(read(querier, Stream::Old, at(60), &[MERGED])));
    }
    check("deleted", "are not deleted", |h| end(h).reads[1].samples = samples(Stream::Old, &[MERGED]));
    check("deleted", "still in blocks", |h| end(h).bucket.samples = samples(Stream::Old, &[MERGED]));
    check("deleted", "not expired", |h| end(h).bucket.samples.extend(samples(Stream::Old, &[EXPIRED])));
}

/// Like [`check`], for a correct run with skeletons, Parquet blocks and `retention_by_series`.
#[track_caller]
fn check_recent(promise: &str, text: &str, change: impl FnOnce(&mut History)) {
    check(promise, text, |h| {
        (h.is_recent, h.parquet_reads, h.refreshes[0].has_skeletons) = (true, 1, true);
        let kept = samples(Stream::Old, &[EXPIRED])[KEPT_SERIES as usize];
        h.reads[4].samples.push(kept);
        end(h).reads[1].samples.push(kept);
        end(h).bucket.samples.push(kept);
        change(h);
    });
}

#[test]
fn a_run_that_reaches_no_skeletons_or_no_parquet_or_stays_with_parquet_is_found() {
    check_recent("", "", |_| {});
    check_recent("same answers", "skeletons", |h| h.refreshes[0].has_skeletons = false);
    check_recent("same answers", "Parquet", |h| h.parquet_reads = 0);
    check_recent("your data", "still Parquet", |h| end(h).bucket.parquet_blocks = 1);
}

#[test]
fn a_series_that_expires_by_the_retention_of_others_is_found() {
    check_recent("complete", "1 samples are missing", |h| _ = h.reads[4].samples.pop());
    check_recent("durable", "1 samples are lost", |h| _ = end(h).reads[1].samples.pop());
    check_recent("deleted", "5 samples have not expired", |h| {
        end(h).bucket.samples.extend(samples(Stream::Old, &[EXPIRED]))
    });
    check_recent("deleted", "its longer retention", |h| {
        h.writes[0].times_ms = vec![MERGED];
        h.reads.truncate(3);
        end(h).bucket.samples.pop();
    });
}

#[test]
fn samples_that_are_skipped_or_dropped_with_others_are_found() {
    let lose_first = |h: &mut History| end(h).received = ids(Stream::Live, &[at(30)]);
    check("sent on", "6 samples were never sent", |h| {
        h.forwarded.remove(1);
        lose_first(h);
    });
    check("sent on", "6 samples were refused because", |h| {
        h.forwarded[1].status = 400;
        lose_first(h);
    });
    // Without remote write 2.0, they only have to be counted.
    for (promise, text, counted) in [("", "", 6.0), ("sent on", "6 samples were refused because", 5.0)] {
        check(promise, text, |h| {
            h.receiver_lacks_version_2 = true;
            h.refusal_counters.insert(FAILED_SAMPLES.to_owned(), [(1, counted)].into());
            h.forwarded[1].status = 400;
            lose_first(h);
        });
    }
    // Prometheus had newer samples of these series.
    check("", "", |h| {
        h.forwarded[1].status = 400;
        h.forwarded.swap(1, 2);
        lose_first(h);
    });
    check("sent on", "is 0", |h| h.refusal_counters.clear());
    check("sent on", "never sent", |h| end(h).reads[2].samples.extend(samples(Stream::Scraped, &[at(30)])));
}

#[test]
fn crashes_and_excesses_that_are_not_rejected_are_found() {
    check("overload", "ingester-4 ended", |h| h.exits[0].was_replaced = false);
    check("overload", "panicked", |h| h.panics.push("ruler-1: panicked at".to_owned()));
    check("overload", "got 200", |h| h.excesses[0].status = 200);
    check("overload", "without \"too many\"", |h| h.excesses[0].message.clear());
    check("overload", "counted", |h| h.counters.retain(|name, _| name != REJECTED_SAMPLES));
}

#[test]
fn a_status_that_hides_a_full_disk_is_found() {
    check("status", "ingester-1 says `repaired`", |h| h.readiness[1].text.push_str("repaired\n"));
    check("status", "no querier names ingester-3", |h| h.readiness[2].text = "ready".to_owned());
}

/// Adds a cut during which all work goes on, and the node and a querier show these pages.
fn cut(history: &mut History, kind: Kind, ends: &[&str], own_page: &str, querier_page: &str) {
    history.faults.push(fault(kind, &ends[..1], &ends[1..], (300, 400)));
    let sent_ms = at(350);
    history.writes.push(Write { stream: Stream::Live, times_ms: Vec::new(), sent_ms, acknowledged_ms: Some(sent_ms) });
    history
        .reads
        .extend([Stream::Scraped, Stream::Recorded].map(|stream| read("querier-1", stream, sent_ms, &[at(349)])));
    history.readiness.extend([readiness(ends[0], 350, own_page), readiness("querier-2", 350, querier_page)]);
}

#[test]
fn a_status_that_hides_a_cut_link_is_found() {
    let check_cut = |text: &str, kind, ends: &[&str], own_page, querier_page| {
        check(if text.is_empty() { "" } else { "status" }, text, |h| cut(h, kind, ends, own_page, querier_page));
    };
    let link = ["scraper-1", "ingester-1"];
    check_cut("", Kind::CutLink, &link, "A since 1: cannot reach ingester-1.", "");
    check_cut("", Kind::CutLink, &link, "", "A on scraper-1 since 1: cannot reach ingester-1.");
    check_cut("no problem names", Kind::CutLink, &link, "A since 1: ingester-10", "A since 1: ingester-1 is down");
    check_cut("no problem names", Kind::CutLink, &link, "A on ingester-1 since 1: full\nB since 1: ingester-1.yml", "");
    check_cut("", Kind::CutLink, &["store-1", "scraper-1"], "", "");
    check_cut("", Kind::CutRole, &["store-1", "ruler-1"], "", "A since 1: store-1 is down");
    check_cut(
        "no other node names store-1",
        Kind::CutRole,
        &["store-1", "ruler-1"],
        "",
        "A on store-1 since 1: store-1",
    );
    let querier = ["querier-1", "ingester-1"];
    check_cut("", Kind::CutRole, &querier, "A since 1: ingester-1\nNarthex querier is not ready.", "");
    check_cut("ready all the time", Kind::CutRole, &querier, "A since 1: ingester-1\nNarthex querier is ready.", "");
    check_cut("", Kind::CutBucket, &["store-1"], "NarthexBucketUnreachable since 1: a", "");
    check_cut("does not name the bucket", Kind::CutBucket, &["store-1"], "A on store-2 since 1: bucket", "");
    check_cut("", Kind::CutLeader, &["ruler-1", "ingester-1"], "", "");
    check_cut("a role is down", Kind::CutLeader, &["ruler-1", "ingester-1"], "", "NarthexRoleDown");
}

#[test]
fn work_that_stops_and_alerts_that_end_during_a_cut_are_found() {
    let check_cut = |promise, text, change: fn(&mut History)| {
        check(promise, text, |h| {
            cut(h, Kind::CutLink, &["ruler-1", "ingester-1"], "A since 1: ingester-1", "");
            change(h);
        });
    };
    check_cut("status", "no write", |h| h.writes.last_mut().unwrap().acknowledged_ms = Some(at(401)));
    check_cut("status", "no answer", |h| h.reads.iter_mut().rev().take(2).for_each(|r| r.warnings.push(String::new())));
    check_cut("status", "takes target 5 over", |h| h.reads.iter_mut().nth_back(1).unwrap().samples.truncate(5));
    check_cut("status", "takes rule group 0 over", |h| h.reads.last_mut().unwrap().samples.clear());
    check_cut("", "", |h| h.notifications.push(notification(SCRAPED, at(330))));
    check_cut("", "", |h| h.notifications.push(Notification { ends_ms: at(290), ..notification(SCRAPED, at(330)) }));
    check_cut("one alert", "during CutLink", |h| {
        h.notifications.push(Notification { ends_ms: at(330), ..notification(SCRAPED, at(330)) });
    });
    check_cut("one alert", "the Alertmanager resolved", |h| {
        h.pages.push(Page { is_resolved: true, ..page(STEADY, 0, at(399)) });
    });
}

#[test]
fn samples_of_other_tenants_and_their_deletions_limits_and_mistakes_are_found() {
    check("tenants", "red: querier-1", |h| h.tenant("red").reads[0].samples[0].1 += 1e6);
    check("tenants", "never sent", |h| h.tenant("red").reads[0].samples.extend(samples(Stream::Old, &[at(1)])));
    check("tenants", "1 samples are lost", |h| end(h.tenant("red")).reads[0] = old_read("querier-1", at(510)));
    let rejection =
        |status, message: &str| RejectedWrite { tenant: "red".to_owned(), status, message: message.to_owned() };
    check("tenants", "red got 400", |h| h.refusals.push(rejection(400, "max_series is 100")));
    check("tenants", "red got 401", |h| h.refusals.push(rejection(401, "unknown token")));
    check("", "", |h| h.refusals.push(rejection(400, "too far in the future")));
    check("tenants", "at its limit", |h| h.refusals.clear());
    check("tenants", "broken file", |h| h.refused_reloads = 0);
    check("tenants", "red: no answer was compared", |h| h.home_changes = 2);
    check("tenants", "without tasks and cache", |h| {
        let mut refresh = h.refreshes[0].clone();
        refresh.differences.push(Difference { labels: String::new(), at_ms: at(1), plain: Some(1.0), found: None });
        h.tenant("red").refreshes.push(refresh);
    });
}

#[test]
fn a_second_copy_a_reset_and_a_lost_sample_of_the_pair_are_found() {
    let second_copy = |h: &mut History| pair_samples(h).insert(1, (at(60) + 500, 1.5));
    check("pair", "2 samples are a second copy", second_copy);
    check("", "", |h| {
        second_copy(h);
        h.faults.push(fault(Kind::Kill, &["distributor-1"], &[], (61, 62)));
    });
    check("", "", |h| {
        second_copy(h);
        h.pair.restarts_ms.push((at(61), at(62)));
    });
    check("pair", "1 samples are a counter reset", |h| pair_samples(h)[2].1 = 0.0);
    check("pair", "1 samples are lost", |h| pair_samples(h).retain(|sample| sample.0 != at(61)));
    check("pair", "2 series", |h| h.pair.end.as_mut().unwrap().extend([("{__replica__}".to_owned(), Vec::new())]));
    check("pair", "only one replica", |h| pair_samples(h).truncate(2));
}
