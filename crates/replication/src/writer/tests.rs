//! What the writer sends to replicas, and how requests end.

use super::*;
use crate::replica::NotNow;
use crate::tests_support::{Batch, at, batch, entry, id};
use cluster::GenerationNumber;
use model::SeriesId;

const GROUP: GroupId = GroupId(0);
const REQUEST: WriteRequestId = WriteRequestId(1);

fn writer(limits: Limits, factor: usize) -> Writer<Batch> {
    let mut writer = Writer::new(9, limits, ProtocolRules::ALL);
    assert!(writer.learn(&entry(factor, 0), at(0)).is_empty());
    writer
}

/// Each effect in a few words.
fn text(effects: Vec<Effect<Batch>>) -> Vec<String> {
    let describe = |effect: Effect<Batch>| match effect {
        Effect::Send { to, entry, batch } => format!("{} to {} at {}", batch.seq, to.node, entry.newest().number),
        Effect::Define { batch, ids, .. } => format!("define {} in {}", ids.len(), batch.seq),
        Effect::Split { batch, sealed_before, .. } => format!("split {} at {sealed_before}", batch.seq),
        Effect::Forget { seq, .. } => format!("forget {seq}"),
        Effect::Done(request, outcome) => format!("{} {outcome:?}", request.0),
    };
    // The tests see in the bytes in flight that a batch was dropped.
    effects.into_iter().filter(|effect| !matches!(effect, Effect::Forget { .. })).map(describe).collect()
}

fn submit(writer: &mut Writer<Batch>, request: u64, minutes: &[i64]) -> Vec<String> {
    let key = writer.next_key(GROUP).unwrap();
    text(writer.submit(WriteRequestId(request), vec![(GROUP, batch(key.seq, minutes))], at(0)).unwrap())
}

fn reply(writer: &mut Writer<Batch>, seq: u64, from: usize, reply: PushReply) -> Vec<String> {
    text(writer.on_reply(GROUP, seq, &id(from), reply, at(0)))
}

fn ok(generation: u64) -> PushReply {
    PushReply::Ok(GenerationNumber(generation))
}

const NOTHING: [&str; 0] = [];

#[test]
fn two_members_acknowledge_and_the_third_is_not_waited_for() {
    let mut writer = writer(Limits::default(), 3);
    assert_eq!(submit(&mut writer, 1, &[5]), ["1 to n1 at 1", "1 to n2 at 1", "1 to n3 at 1"]);
    assert_eq!(reply(&mut writer, 1, 1, ok(1)), NOTHING);
    assert_eq!(reply(&mut writer, 1, 1, ok(1)), NOTHING, "the same one again");
    assert_eq!(reply(&mut writer, 1, 3, ok(1)), ["1 Acked"]);
    assert_eq!(writer.in_flight_bytes(), 100, "the second has not answered");
    assert_eq!(text(writer.tick(at(0) + DurationMs::secs(2))), ["1 to n2 at 1"]);
    assert_eq!(reply(&mut writer, 1, 2, ok(1)), NOTHING);
    assert_eq!(writer.in_flight_bytes(), 0);
}

#[test]
fn groups_of_one_and_two_need_all() {
    let mut one = writer(Limits::default(), 1);
    submit(&mut one, 1, &[5]);
    assert_eq!(reply(&mut one, 1, 1, ok(1)), ["1 Acked"]);
    let mut two = writer(Limits::default(), 2);
    submit(&mut two, 1, &[5]);
    assert_eq!(reply(&mut two, 1, 1, ok(1)), NOTHING);
    assert_eq!(reply(&mut two, 1, 2, PushReply::NotNow(NotNow::Unfilled)), ["1 Retry(Unavailable)"]);
}

#[test]
fn acknowledgements_are_counted_from_zero_at_a_new_generation() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5]);
    reply(&mut writer, 1, 1, ok(1));
    let again = reply(&mut writer, 1, 2, PushReply::Stale(entry(3, 1)));
    assert_eq!(again, ["1 to n1 at 2", "1 to n2 at 2", "1 to n4 at 2"]);
    assert_eq!(reply(&mut writer, 1, 3, ok(1)), NOTHING, "late, and of the generation before");
    assert_eq!(reply(&mut writer, 1, 1, ok(1)), NOTHING);
    assert_eq!(reply(&mut writer, 1, 4, PushReply::NotNow(NotNow::Unfilled)), NOTHING);
    assert_eq!(reply(&mut writer, 1, 1, ok(2)), NOTHING);
    assert_eq!(reply(&mut writer, 1, 2, ok(2)), ["1 Acked"]);
}

#[test]
fn definitions_are_sent_to_the_replica_that_asked() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5]);
    let need = || PushReply::Need(vec![SeriesId(1), SeriesId(2)]);
    assert_eq!(reply(&mut writer, 1, 2, need()), ["define 2 in 1"]);
    assert_eq!(reply(&mut writer, 1, 2, need()), NOTHING, "being made");
    let larger = Batch { bytes: 300, ..batch(1, &[5]) };
    assert_eq!(text(writer.on_defined(GROUP, &id(2), larger, at(0))), ["1 to n2 at 1"]);
    assert_eq!((writer.in_flight_bytes(), writer.to_replica[&id(2)]), (300, 300));
    reply(&mut writer, 1, 1, ok(1));
    assert_eq!(reply(&mut writer, 1, 2, ok(1)), ["1 Acked"]);
    reply(&mut writer, 1, 3, ok(1));
    assert_eq!((writer.in_flight_bytes(), writer.to_replica.len()), (0, 0));
}

#[test]
fn the_sealed_part_is_rejected_and_the_rest_is_sent() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5, 125]);
    assert_eq!(reply(&mut writer, 1, 2, PushReply::Sealed(at(120))), ["split 1 at 7200000"]);
    let rest = batch(writer.next_key(GROUP).unwrap().seq, &[125]);
    let sent = text(writer.on_split(REQUEST, GROUP, Some(rest), at(120), at(0)));
    assert_eq!(sent, ["2 to n1 at 1", "2 to n2 at 1", "2 to n3 at 1"]);
    assert_eq!(reply(&mut writer, 1, 1, ok(1)), NOTHING, "the first batch was split");
    reply(&mut writer, 2, 1, ok(1));
    assert_eq!(reply(&mut writer, 2, 2, ok(1)), ["1 Rejected { sealed_before: TimestampMs(7200000) }"]);
    // Nothing is left of the batch.
    submit(&mut writer, 2, &[5]);
    reply(&mut writer, 3, 1, PushReply::Sealed(at(120)));
    let done = text(writer.on_split(WriteRequestId(2), GROUP, None, at(120), at(0)));
    assert_eq!(done, ["2 Rejected { sealed_before: TimestampMs(7200000) }"]);
    // Two members have acknowledged. That the third has sealed the range does not matter.
    submit(&mut writer, 3, &[5]);
    reply(&mut writer, 4, 1, ok(1));
    assert_eq!(reply(&mut writer, 4, 2, ok(1)), ["3 Acked"]);
    assert_eq!(reply(&mut writer, 4, 3, PushReply::Sealed(at(120))), NOTHING);
}

#[test]
fn a_request_has_to_be_retried_if_two_members_fail_or_time_runs_out() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5]);
    assert_eq!(reply(&mut writer, 1, 1, PushReply::Full { limit_bytes: 9 }), NOTHING);
    assert_eq!(reply(&mut writer, 1, 2, PushReply::NotNow(NotNow::Unavailable)), ["1 Retry(Overload)"]);
    submit(&mut writer, 2, &[5]);
    assert_eq!(reply(&mut writer, 2, 1, PushReply::Full { limit_bytes: 9 }), NOTHING);
    let again = text(writer.tick(at(0) + DurationMs::secs(2)));
    assert_eq!(again, ["2 to n2 at 1", "2 to n3 at 1", "2 to n1 at 1"]);
    reply(&mut writer, 2, 3, ok(1));
    let over = text(writer.tick(at(0) + DurationMs::secs(10)));
    assert_eq!(over.last().unwrap(), "2 Retry(Deadline)");
    assert_eq!((writer.in_flight_bytes(), writer.open_requests()), (0, 0));
}

#[test]
fn a_silent_replica_limits_only_what_is_sent_to_it() {
    let limits = Limits { in_flight_bytes_max: 1000, replica_bytes_max: 300, ..Limits::default() };
    let mut writer = writer(limits, 3);
    for seq in 1..=50 {
        let sent = submit(&mut writer, seq, &[5]);
        let third = sent.contains(&format!("{seq} to n3 at 1"));
        assert_eq!(third, seq <= 3, "n3 is sent to until 300 bytes are on their way to it: {sent:?}");
        reply(&mut writer, seq, 1, ok(1));
        assert_eq!(reply(&mut writer, seq, 2, ok(1)), [format!("{seq} Acked")]);
        assert!(writer.in_flight_bytes() <= 300);
    }
    // The batches for `n3` are dropped in the end.
    writer.tick(at(0) + DurationMs::secs(31));
    assert_eq!((writer.in_flight_bytes(), writer.to_replica.len()), (0, 0));
}

#[test]
fn at_the_limit_background_flights_are_dropped_and_then_requests_rejected() {
    let limits = Limits { in_flight_bytes_max: 250, ..Limits::default() };
    let mut writer = writer(limits, 3);
    submit(&mut writer, 1, &[5]);
    submit(&mut writer, 2, &[5]);
    let key = writer.next_key(GROUP).unwrap();
    let full = writer.submit(WriteRequestId(3), vec![(GROUP, batch(key.seq, &[5]))], at(0)).unwrap_err();
    assert_eq!(full, SubmitError::Full { in_flight: 200, max: 250 });
    reply(&mut writer, 2, 1, ok(1));
    reply(&mut writer, 2, 2, ok(1));
    assert_eq!(submit(&mut writer, 4, &[5]).len(), 3, "the second goes on in the background, and is forgotten");
    let unknown = writer.submit(WriteRequestId(5), vec![(GroupId(7), batch(9, &[]))], at(0)).unwrap_err();
    assert_eq!(unknown, SubmitError::UnknownGroup(GroupId(7)));
}

#[test]
fn each_replica_gets_its_own_definitions() {
    let mut writer = writer(Limits::default(), 3);
    let need = || PushReply::Need(vec![SeriesId(1)]);
    submit(&mut writer, 1, &[5]);
    assert_eq!(reply(&mut writer, 1, 2, need()), ["define 1 in 1"]);
    assert_eq!(reply(&mut writer, 1, 3, need()), ["define 1 in 1"], "each has its own");
    let sent = text(writer.on_defined(GROUP, &id(3), batch(1, &[5]), at(0)));
    assert_eq!(sent, ["1 to n3 at 1"], "the second may not have them yet");
    reply(&mut writer, 1, 1, ok(1));
    assert_eq!(reply(&mut writer, 1, 3, ok(1)), ["1 Acked"]);
    assert_eq!(text(writer.on_defined(GROUP, &id(2), batch(1, &[5]), at(0))), ["1 to n2 at 1"]);
    assert_eq!(reply(&mut writer, 1, 2, need()), NOTHING, "the request has ended, and with it the labels");
    assert_eq!((writer.in_flight_bytes(), writer.to_replica.len()), (0, 0));
}

#[test]
fn a_rejected_batch_is_not_retried_forever() {
    let no = || PushReply::Rejected("other labels".to_owned());
    let mut three = writer(Limits::default(), 3);
    submit(&mut three, 1, &[5]);
    assert_eq!(reply(&mut three, 1, 1, no()), NOTHING);
    assert_eq!(text(three.tick(at(0) + DurationMs::secs(2))), ["1 to n2 at 1", "1 to n3 at 1"], "not to the first");
    assert_eq!(reply(&mut three, 1, 2, ok(1)), NOTHING);
    assert_eq!(reply(&mut three, 1, 3, ok(1)), ["1 Acked"], "two others take it");
    submit(&mut three, 2, &[5]);
    assert_eq!(reply(&mut three, 2, 1, no()), NOTHING);
    assert_eq!(reply(&mut three, 2, 2, no()), ["2 Invalid"]);
    submit(&mut three, 3, &[5]);
    assert_eq!(reply(&mut three, 3, 1, no()), NOTHING);
    let later = PushReply::NotNow(NotNow::Unavailable);
    assert_eq!(reply(&mut three, 3, 2, later), ["3 Retry(Unavailable)"], "later two may take it");
    let mut one = writer(Limits::default(), 1);
    submit(&mut one, 1, &[5]);
    assert_eq!(reply(&mut one, 1, 1, no()), ["1 Invalid"]);
    assert_eq!((three.in_flight_bytes(), one.in_flight_bytes()), (0, 0));
}

#[test]
fn an_abandoned_request_takes_no_room() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5]);
    submit(&mut writer, 2, &[5]);
    assert_eq!(writer.request_of(GROUP, 1), Some(REQUEST));
    let effects = writer.abandon(REQUEST);
    assert!(matches!(effects[..], [Effect::Forget { group: GROUP, seq: 1 }]), "{effects:?}");
    assert_eq!((writer.in_flight_bytes(), writer.open_requests(), writer.request_of(GROUP, 1)), (100, 1, None));
    assert_eq!(reply(&mut writer, 1, 1, ok(1)), NOTHING);
    reply(&mut writer, 2, 1, ok(1));
    assert_eq!(reply(&mut writer, 2, 2, ok(1)), ["2 Acked"]);
}

#[test]
fn reserved_bytes_count_as_bytes_in_flight() {
    let limits = Limits { in_flight_bytes_max: 250, ..Limits::default() };
    let mut writer = writer(limits, 3);
    submit(&mut writer, 1, &[5]);
    reply(&mut writer, 1, 1, ok(1));
    assert_eq!(writer.reserve(151).unwrap_err(), SubmitError::Full { in_flight: 100, max: 250 });
    assert!(writer.reserve(150).unwrap().is_empty());
    let key = writer.next_key(GROUP).unwrap();
    let full = writer.submit(WriteRequestId(2), vec![(GROUP, batch(key.seq, &[5]))], at(0)).unwrap_err();
    assert_eq!(full, SubmitError::Full { in_flight: 250, max: 250 });
    assert_eq!(reply(&mut writer, 1, 2, ok(1)), ["1 Acked"]);
    writer.release(100);
    assert_eq!((writer.in_flight_bytes(), submit(&mut writer, 3, &[5]).len()), (150, 3));
    assert_eq!(writer.in_flight_bytes(), 250);
    // The first batch is in the background. The writer does not drop it, because that would not free enough bytes.
    assert_eq!(writer.reserve(101).unwrap_err(), SubmitError::Full { in_flight: 250, max: 250 });
    assert_eq!(writer.in_flight_bytes(), 250);
    assert!(matches!(writer.reserve(100).unwrap()[..], [Effect::Forget { seq: 1, .. }]));
    assert_eq!(writer.in_flight_bytes(), 250);
    writer.abandon(WriteRequestId(3));
    writer.release(150);
    assert_eq!(writer.in_flight_bytes(), 0);
}

#[test]
fn definitions_for_one_replica_do_not_postpone_the_resend_to_one_that_has_deferred() {
    let mut writer = writer(Limits::default(), 3);
    submit(&mut writer, 1, &[5]);
    reply(&mut writer, 1, 2, PushReply::Need(vec![SeriesId(1)]));
    writer.on_deferred(GROUP, 1);
    writer.on_defined(GROUP, &id(2), batch(1, &[5]), at(0));
    assert!(text(writer.tick(at(0))).contains(&"1 to n3 at 1".to_owned()));
}
