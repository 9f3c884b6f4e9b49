//! Which members vouch, and when that is a quorum.

use super::*;
use crate::replica::{Limits, ReplicaReply, RequestToken};
use crate::tests_support::{Batch, at, batch, entry, id};

/// A founding member of a group of three that holds these batches, synced.
fn member(number: usize, seqs: &[u64]) -> Replica<Batch> {
    let (mut replica, _) = Replica::new(id(number), &entry(3, 0), Limits::default(), ProtocolRules::ALL);
    seqs.iter().for_each(|seq| drop(replica.push(RequestToken(*seq), &entry(3, 0), batch(*seq, &[10]), Vec::new())));
    replica.synced(replica.appended_position());
    replica
}

fn voucher(of: &mut Replica<Batch>, after: Position) -> Voucher {
    let effects = of.vouch(RequestToken(1), &entry(3, 0), at(0), at(60), after);
    match effects.replies.into_iter().next() {
        Some((_, ReplicaReply::Vouch(voucher))) => voucher,
        other => panic!("{other:?}"),
    }
}

fn alone(replica: &Replica<Batch>) -> QuorumRead {
    QuorumRead::new(replica, &entry(3, 0), vec![id(2), id(3)], ProtocolRules::ALL)
}

#[test]
fn one_of_three_waits_until_it_holds_what_its_voucher_lists() {
    let mut requested = member(1, &[1, 2]);
    let mut peer = member(2, &[3, 2, 1]);
    let mut read = alone(&requested);
    assert_eq!(read.next_peer(), Some(id(2)));
    let voucher = voucher(&mut peer, 0);
    assert!(!read.on_voucher(&mut requested, &id(2), &voucher), "3 is missing");
    requested.push(RequestToken(9), &entry(3, 0), batch(3, &[10]), Vec::new());
    assert!(read.on_voucher(&mut requested, &id(2), &voucher));
    assert_eq!(read.next_peer(), None);
    let (until, vouched) = read.finish();
    assert_eq!((until, vouched), (4, vec![(id(2), voucher.reply)]), "3 is not synced yet");
    let waits = requested.read(RequestToken(7), &entry(3, 0), at(0), at(60), until);
    assert!(waits.replies.is_empty());
    assert_eq!(requested.synced(4).replies.len(), 2, "the push and the read");
}

#[test]
fn a_member_that_cannot_vouch_is_skipped() {
    let mut requested = member(1, &[]);
    let mut peer = member(3, &[]);
    let mut read = alone(&requested);
    read.next_peer();
    let too_much = Voucher { holds: None, ..voucher(&mut peer, 0) };
    assert!(read.on_voucher(&mut requested, &id(2), &too_much));
    assert_eq!(read.next_peer(), Some(id(3)));
    let moved_on = Voucher { reply: ReadReply::Stale(entry(3, 1)), holds: Some(Vec::new()), page: None };
    assert!(read.on_voucher(&mut requested, &id(3), &moved_on));
    assert_eq!(read.next_peer(), None, "no member is left");
    assert_eq!(read.finish(), (0, Vec::new()));
}

#[test]
fn a_group_of_one_needs_nobody() {
    let group = entry(1, 0);
    let (mut replica, _) = Replica::<Batch>::new(id(1), &group, Limits::default(), ProtocolRules::ALL);
    replica.synced(1);
    assert_eq!(QuorumRead::new(&replica, &group, vec![id(2)], ProtocolRules::ALL).next_peer(), None);
}

#[test]
fn a_long_log_comes_in_pages_up_to_the_end_that_it_had_at_first() {
    let limits = Limits { list_max: 2, ..Limits::default() };
    let (mut peer, _) = Replica::new(id(2), &entry(3, 0), limits, ProtocolRules::ALL);
    let mut requested = member(1, &[1, 2, 3, 4]);
    let mut read = alone(&requested);
    for (seqs, unfinished) in [(1..=3, Some(id(2))), (4..=9, None)] {
        for seq in seqs {
            peer.push(RequestToken(seq), &entry(3, 0), batch(seq, &[10]), Vec::new());
        }
        peer.synced(peer.appended_position());
        let after = read.begin_request(&mut requested, &id(2));
        assert!(read.on_voucher(&mut requested, &id(2), &voucher(&mut peer, after)));
        assert_eq!(read.unfinished_peer(), unfinished.as_ref());
    }
    assert_eq!(read.finish().1.len(), 1);
}

#[test]
fn the_next_read_lists_only_what_is_new_and_still_waits_until_the_rest_is_applied() {
    let mut requested = member(1, &[1, 2]);
    requested.push(RequestToken(3), &entry(3, 0), batch(3, &[10]), Vec::new());
    assert!(alone(&requested).on_voucher(&mut requested, &id(2), &voucher(&mut member(2, &[3]), 0)));
    let mut next = alone(&requested);
    assert_eq!(next.begin_request(&mut requested, &id(2)), 2);
    assert_eq!((next.finish().0, requested.cover_of(&id(2))), (4, 0));
    let mut of_next_generation = QuorumRead::new(&requested, &entry(3, 1), Vec::new(), ProtocolRules::ALL);
    assert_eq!(of_next_generation.begin_request(&mut requested, &id(2)), 0);
}
