//! Which members vouch, and when that is a quorum.

use super::*;
use crate::replica::{Limits, Reply, Token};
use crate::tests_support::{Batch, at, batch, entry, id};

/// A founding member of a group of three that holds these batches, synced.
fn member(number: usize, seqs: &[u64]) -> Replica<Batch> {
    let (mut replica, _) = Replica::new(id(number), &entry(3, 0), Limits::default(), Rules::ALL);
    seqs.iter().for_each(|seq| drop(replica.push(Token(*seq), &entry(3, 0), batch(*seq, &[10]), Vec::new())));
    replica.synced(replica.appended_position());
    replica
}

fn voucher(of: &mut Replica<Batch>, after: Position) -> Voucher {
    let effects = of.vouch(Token(1), &entry(3, 0), at(0), at(60), after);
    match effects.replies.into_iter().next() {
        Some((_, Reply::Vouch(voucher))) => voucher,
        other => panic!("{other:?}"),
    }
}

fn alone(replica: &Replica<Batch>) -> QuorumRead {
    QuorumRead::new(replica, &entry(3, 0), vec![id(2), id(3)], Rules::ALL)
}

#[test]
fn one_of_three_waits_until_it_holds_what_its_voucher_lists() {
    let mut asked = member(1, &[1, 2]);
    let mut peer = member(2, &[3, 2, 1]);
    let mut read = alone(&asked);
    assert_eq!(read.next_peer(), Some(id(2)));
    let voucher = voucher(&mut peer, 0);
    assert!(!read.on_voucher(&asked, &id(2), &voucher), "3 is missing");
    asked.push(Token(9), &entry(3, 0), batch(3, &[10]), Vec::new());
    assert!(read.on_voucher(&asked, &id(2), &voucher));
    assert_eq!(read.next_peer(), None);
    let (until, vouched) = read.finish();
    assert_eq!((until, vouched), (4, vec![(id(2), voucher.reply)]), "3 is not synced yet");
    let waits = asked.read(Token(7), &entry(3, 0), at(0), at(60), until);
    assert!(waits.replies.is_empty());
    assert_eq!(asked.synced(4).replies.len(), 2, "the push and the read");
}

#[test]
fn a_member_that_cannot_vouch_is_skipped() {
    let asked = member(1, &[]);
    let mut peer = member(3, &[]);
    let mut read = alone(&asked);
    read.next_peer();
    let too_much = Voucher { holds: None, ..voucher(&mut peer, 0) };
    assert!(read.on_voucher(&asked, &id(2), &too_much));
    assert_eq!(read.next_peer(), Some(id(3)));
    let moved_on = Voucher { reply: ReadReply::Stale(entry(3, 1)), holds: Some(Vec::new()) };
    assert!(read.on_voucher(&asked, &id(3), &moved_on));
    assert_eq!(read.next_peer(), None, "no member is left");
    assert_eq!(read.finish(), (0, Vec::new()));
}

#[test]
fn a_group_of_one_needs_nobody() {
    let group = entry(1, 0);
    let (mut replica, _) = Replica::<Batch>::new(id(1), &group, Limits::default(), Rules::ALL);
    replica.synced(1);
    assert_eq!(QuorumRead::new(&replica, &group, vec![id(2)], Rules::ALL).next_peer(), None);
}

#[test]
fn a_log_too_long_for_one_answer_is_no_voucher() {
    let limits = Limits { list_max: 2, ..Limits::default() };
    let (mut peer, _) = Replica::new(id(2), &entry(3, 0), limits, Rules::ALL);
    for seq in 1..=3 {
        peer.push(Token(seq), &entry(3, 0), batch(seq, &[10]), Vec::new());
    }
    peer.synced(peer.appended_position());
    assert_eq!(voucher(&mut peer, 0).holds, None);
    assert_eq!(voucher(&mut peer, 2).holds.map(|holds| holds.len()), Some(2));
}
