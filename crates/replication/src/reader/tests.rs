//! When a result is complete, and what the reader reports as missing.

use super::*;
use crate::manifest::Manifest;
use crate::quorum::ReplicaFlags;
use crate::tests_support::{at, entry, id};
use cluster::{ClusterId, GenerationNumber};

const TIMING: ReadTiming = ReadTiming { hedge_after: DurationMs::secs(1), give_up_after: DurationMs::secs(10) };

fn reader(exchanged: usize) -> GroupReader {
    GroupReader::new(entry(3, exchanged), TimeRange::new(at(0), at(600)), TIMING, at(0), ProtocolRules::ALL)
}

fn held(generation: u64, filled: bool, dropped: &[(i64, &str)], watermark: TimestampMs) -> ReadReply {
    let flags = ReplicaFlags { generation: GenerationNumber(generation), filled };
    let dropped = dropped.iter().map(|(minute, name)| (at(*minute), ManifestName::from(*name))).collect();
    ReadReply::Held { flags, dropped, watermark }
}

fn plain(generation: u64) -> ReadReply {
    held(generation, true, &[], TimestampMs::MIN)
}

fn requested(requests: &[ReaderRequest]) -> Vec<String> {
    let text = |request: &ReaderRequest| match request {
        ReaderRequest::Replica { to, entry, alone } => {
            format!("{} at {}{}", to.node, entry.newest().number, if *alone { ", alone" } else { "" })
        }
        ReaderRequest::Manifest { name, .. } => format!("manifest {name}"),
        ReaderRequest::Block(block) => format!("block {block}"),
        ReaderRequest::Index => "index".to_owned(),
    };
    requests.iter().map(text).collect()
}

#[test]
fn a_majority_is_asked_and_the_rest_when_it_is_slow() {
    let mut reader = reader(0);
    assert_eq!(requested(&reader.begin(&[id(3)])), ["n3 at 1", "n1 at 1"]);
    assert_eq!(reader.tick(at(0)), (vec![], false));
    let (requests, give_up) = reader.tick(at(0) + DurationMs::secs(1));
    assert_eq!((requested(&requests), give_up), (vec!["n2 at 1".to_owned()], false));
    assert!(reader.on_reply(&id(2), &plain(1), &[]));
    assert!(!reader.is_done());
    assert!(reader.on_reply(&id(3), &plain(1), &[]));
    assert!(reader.is_done());
    assert!(!reader.on_reply(&id(1), &plain(1), &[]), "too late to belong to the answer");
}

#[test]
fn one_replica_answers_for_those_that_vouch() {
    let mut reader = reader(0);
    assert_eq!(requested(&reader.begin_alone(&[id(2), id(1)])), ["n2 at 1, alone"]);
    let vouched = [(id(3), held(1, true, &[(120, "m2")], TimestampMs::MIN))];
    assert!(reader.on_reply(&id(2), &plain(1), &vouched));
    assert!(reader.replicas_done());
    assert_eq!(requested(&reader.blocks_wanted()), ["manifest m2"], "what one that vouched has dropped counts, too");
}

#[test]
fn the_others_are_asked_when_no_member_vouches() {
    let mut reader = reader(0);
    reader.begin_alone(&[id(2)]);
    assert!(reader.on_reply(&id(2), &plain(1), &[(id(3), ReadReply::Stale(entry(3, 1)))]));
    assert!(!reader.replicas_done());
    assert_eq!(requested(&reader.hedge()), ["n1 at 1", "n3 at 1"]);
    assert!(reader.on_reply(&id(1), &plain(1), &[]));
    assert!(reader.is_done());
}

#[test]
fn a_reply_of_an_older_generation_does_not_vouch() {
    let mut reader = reader(1);
    reader.begin_alone(&[id(2)]);
    reader.on_reply(&id(2), &plain(2), &[(id(1), plain(1))]);
    assert!(!reader.replicas_done());
}

#[test]
fn without_a_quorum_the_replicas_are_missing() {
    let mut reader = reader(0);
    reader.begin(&[]);
    reader.on_reply(&id(1), &plain(1), &[]);
    assert!(reader.tick(at(1)).1);
    let missing =
        MissingRange { group: GroupId(0), range: TimeRange::new(at(0), at(600)), cause: MissingCause::Replicas };
    assert_eq!(reader.missing(&[]), [missing]);
}

#[test]
fn a_new_generation_restarts_the_query() {
    let mut reader = reader(0);
    reader.begin(&[]);
    reader.on_reply(&id(1), &plain(1), &[]);
    let requests = reader.learn(&entry(3, 1)).unwrap();
    // Majorities of both generations: two members that belong to both.
    assert_eq!(requested(&requests), ["n1 at 2", "n2 at 2"]);
    assert!(!reader.on_reply(&id(2), &plain(1), &[]), "of the generation before");
    reader.on_reply(&id(1), &plain(2), &[]);
    assert!(!reader.replicas_done());
    reader.on_reply(&id(2), &plain(2), &[]);
    assert!(reader.is_done());
}

#[test]
fn the_flag_of_the_reply_counts_and_not_what_is_known_later() {
    let mut control = crate::tests_support::FakeControlPlane::new(3);
    control.replace(3, 4);
    let unfilled = std::sync::Arc::new(control.group());
    control.filled(4);
    let filled = std::sync::Arc::new(control.group());
    let mut reader = GroupReader::new(unfilled, TimeRange::new(at(0), at(9)), TIMING, at(0), ProtocolRules::ALL);
    reader.begin(&[]);
    reader.hedge();
    reader.on_reply(&id(4), &held(2, false, &[], TimestampMs::MIN), &[]);
    reader.on_reply(&id(1), &plain(2), &[]);
    assert!(reader.learn(&filled).is_none(), "the same generation: the query goes on");
    assert!(!reader.replicas_done(), "n4 answered when it was not filled");
    reader.on_reply(&id(2), &plain(2), &[]);
    assert!(reader.is_done());
}

#[test]
fn dropped_ranges_are_answered_by_the_blocks_of_their_manifests() {
    let mut reader = reader(0);
    reader.begin(&[]);
    reader.on_reply(&id(1), &held(1, true, &[(120, "m2")], TimestampMs::MIN), &[]);
    reader.on_reply(&id(2), &held(1, true, &[(120, "m2"), (240, "m4")], TimestampMs::MIN), &[]);
    assert_eq!(requested(&reader.blocks_wanted()), ["manifest m2", "manifest m4"]);
    let manifest = |minute, blocks: &[BlockName], holes| Manifest {
        cluster: ClusterId(1),
        group: GroupId(0),
        generation: GenerationNumber(1),
        start: at(minute),
        sealed: vec![],
        blocks: blocks.to_vec(),
        holes,
    };
    reader.manifest_read(&manifest(120, &[7, 8], vec![]));
    reader.manifest_read(&manifest(360, &[6], vec![]));
    reader.block_read(8);
    assert_eq!(requested(&reader.blocks_wanted()), ["manifest m4", "block 7"]);
    let missing =
        |start, cause| MissingRange { group: GroupId(0), range: TimeRange::new(at(start), at(start + 120)), cause };
    assert_eq!(reader.missing(&[]), [missing(240, MissingCause::Manifest), missing(120, MissingCause::Block(7))]);
    reader.block_read(7);
    reader.manifest_read(&manifest(240, &[], vec![]));
    assert!(reader.is_done());
    let hole = TimeRange::new(at(360), at(480));
    assert_eq!(reader.missing(&[hole]), [missing(360, MissingCause::Hole)], "lost for good");
    reader.manifest_read(&manifest(240, &[], vec![model::TenantId::anonymous()]));
    assert_eq!(reader.missing(&[]), [missing(240, MissingCause::Hole)], "a tenant could not be cut");
}

#[test]
fn ranges_before_the_watermark_need_the_index() {
    let mut reader = reader(0);
    reader.begin(&[]);
    reader.on_reply(&id(1), &held(1, true, &[], at(120)), &[]);
    reader.on_reply(&id(2), &plain(1), &[]);
    let missing = MissingRange { group: GroupId(0), range: TimeRange::new(at(0), at(120)), cause: MissingCause::Index };
    assert_eq!(reader.missing(&[]), std::slice::from_ref(&missing));
    assert_eq!(requested(&reader.blocks_wanted()), ["index"]);
    reader.index_read(GroupBlockIndex { blocks: vec![(at(0), 5), (at(120), 6)], is_young: false });
    assert_eq!(reader.missing(&[]).last(), Some(&missing), "too old");
    reader.index_read(GroupBlockIndex { blocks: vec![(at(0), 5)], is_young: true });
    assert_eq!(requested(&reader.blocks_wanted()), ["block 5"]);
    reader.block_read(5);
    assert!(reader.is_done());
}
