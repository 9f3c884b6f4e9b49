//! Mutated records and messages are rejected or decoded as other valid values. They never cause a panic.

use super::seeds::{entries, log_id, meta, responses};
use super::*;
use crate::types::{AppendRequest, Entry, Payload, Vote, VoteRequest};

#[test]
fn what_was_written_is_read() {
    for entry in entries() {
        assert_eq!(codec::decode_entry(&codec::encode_entry(&entry)), Ok(entry));
    }
    for vote in [Vote::new(3, 7), Vote::new_committed(u64::MAX, 0)] {
        assert_eq!(codec::decode_vote(&codec::encode_vote(&vote)), Ok(vote));
    }
    for id in [None, Some(log_id(u64::MAX))] {
        assert_eq!(codec::decode_log_id(&codec::encode_log_id(id.as_ref())), Ok(id));
    }
    let stored = codec::decode_snapshot(&codec::encode_snapshot(&meta(), b"state")).unwrap();
    assert_eq!((stored.meta, &stored.data[..]), (meta(), &b"state"[..]));
    for response in responses() {
        let bytes = codec::encode_reply(|e| codec::put_append_response(e, &response));
        assert_eq!(codec::decode_reply(&bytes, codec::get_append_response), Ok(response));
    }
}

#[test]
fn golden_bytes_do_not_change() {
    let blank = Entry { log_id: log_id(5), payload: Payload::Blank };
    let expected = [&[1][..], &3_u64.to_le_bytes(), &7_u64.to_le_bytes(), &5_u64.to_le_bytes(), &[0]].concat();
    assert_eq!(codec::encode_entry(&blank), expected);
    let expected = [&[1][..], &3_u64.to_le_bytes(), &7_u64.to_le_bytes(), &[1]].concat();
    assert_eq!(codec::encode_vote(&Vote::new_committed(3, 7)), expected);
}

#[test]
fn a_handover_is_one_byte_and_counts_only_for_the_leader_of_the_term_before() {
    let leader = Vote::new_committed(3, 7);
    for (is_handover, own, expected) in
        [(true, leader, Some(leader)), (false, leader, None), (true, Vote::new_committed(4, 9), None)]
    {
        let mut request = VoteRequest::new(Vote::new(4, 8), None);
        request.leadership_transfer_from = is_handover.then_some(leader);
        let bytes = codec::encode_reply(|e| codec::put_vote_request(e, &request));
        // The vote, its committed flag, no log id, and the flag of a handover.
        assert_eq!(bytes[1..], [&4_u64.to_le_bytes()[..], &8_u64.to_le_bytes(), &[0, 0, is_handover.into()]].concat());
        let read = codec::decode_reply(&bytes, |d| codec::get_vote_request(d, own)).unwrap();
        assert_eq!(read.leadership_transfer_from, expected);
    }
}

#[test]
fn entries_with_a_gap_are_rejected() {
    let mut request = AppendRequest {
        vote: Vote::new_committed(3, 7),
        prev_log_id: Some(log_id(4)),
        entries: entries(),
        leader_commit: None,
    };
    let read = |request: &AppendRequest| {
        let bytes = codec::encode_request(1, |e| codec::put_append_request(e, request));
        let (_, mut d) = codec::open_request(&bytes).unwrap();
        codec::get_append_request(&mut d).is_ok()
    };
    assert!(read(&request));
    request.prev_log_id = Some(log_id(3));
    assert!(!read(&request));
    request.prev_log_id = None;
    assert!(!read(&request));
    request.prev_log_id = Some(log_id(4));
    request.entries.remove(1);
    assert!(!read(&request));
}

#[test]
fn mutated_bytes_do_no_harm() {
    let seeds = [records(), messages()].concat();
    for bytes in harness::corrupted(&seeds, 0x2545_f491_4f6c_dd1d).take(8000) {
        fuzz_record(&bytes);
        fuzz_message(&bytes);
    }
}
