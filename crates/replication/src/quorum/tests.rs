//! Compares `has_quorum` with its definition: in every generation that counts, a quorum includes a member of every set
//! that may have acknowledged a write together.

use super::*;
use crate::tests_support::{group, id};

/// Whether every set of members that can acknowledge a write has a member in `counted`.
fn meets_every_acknowledging_set(generation: &Generation, counted: &[ReplicaId]) -> bool {
    let members: Vec<&ReplicaId> = generation.members.iter().map(|m| &m.replica).collect();
    match members.as_slice() {
        [one] => counted.contains(one),
        [a, b] => counted.contains(a) || counted.contains(b),
        [a, b, c] => [[a, b], [b, c], [a, c]].iter().all(|pair| pair.iter().any(|r| counted.contains(r))),
        _ => unreachable!("one to three members"),
    }
}

/// Whether the members that did not seal are too few to acknowledge a write.
fn blocks_acknowledgements(generation: &Generation, counted: &[ReplicaId]) -> bool {
    let left = generation.members.iter().filter(|m| !counted.contains(&m.replica)).count();
    left < generation.members.len().min(2)
}

#[test]
fn a_quorum_includes_a_member_of_every_possible_acknowledgement() {
    let mut cases = 0;
    for (factor, exchanged) in [(1, 0), (1, 1), (2, 0), (2, 1), (2, 2), (3, 0), (3, 1), (3, 2), (3, 3)] {
        let group = group(factor, exchanged);
        let everyone = factor + exchanged;
        let newest = group.newest().number;
        for mut code in 0..4_u32.pow(u32::try_from(everyone).unwrap()) {
            let mut replies = QuorumReplies::new();
            let mut counted = Vec::new();
            for number in 1..=everyone {
                let reply = code % 4;
                code /= 4;
                let generation = if reply == 1 { GenerationNumber(newest.0 + 1) } else { newest };
                if reply > 0 {
                    replies.insert(id(number), ReplicaFlags { generation, filled: reply == 3 });
                }
                // The oldest generation is all filled, so a reply of its member that denies it does not count.
                if reply == 3 || reply == 2 && number > factor {
                    counted.push((id(number), reply == 3));
                }
            }
            let counted_members = |only_filled: bool| -> Vec<ReplicaId> {
                counted.iter().filter(|(_, filled)| *filled || !only_filled).map(|(id, _)| id.clone()).collect()
            };
            let reads =
                group.generations().iter().all(|g| meets_every_acknowledging_set(g, &counted_members(factor == 2)));
            assert_eq!(
                has_quorum(&group, QuorumPurpose::Read, &replies, ProtocolRules::ALL),
                reads,
                "{factor} {exchanged} {replies:?}"
            );
            let seals = group.generations().iter().all(|g| match factor {
                // Both members must seal. With one seal the other member could not acknowledge writes either, but a
                // read might query only that member.
                2 => g.members.iter().all(|m| counted_members(false).contains(&m.replica)),
                _ => blocks_acknowledgements(g, &counted_members(false)),
            });
            assert_eq!(
                has_quorum(&group, QuorumPurpose::Seal, &replies, ProtocolRules::ALL),
                seals,
                "{factor} {exchanged} {replies:?}"
            );
            let before = &group.generations()[..group.generations().len() - 1];
            let fills_it = !before.is_empty()
                && before.iter().all(|g| meets_every_acknowledging_set(g, &counted_members(factor == 2)));
            assert_eq!(fills(&group, &replies, ProtocolRules::ALL), fills_it, "{factor} {exchanged} {replies:?}");
            cases += 1;
        }
    }
    assert_eq!(cases, 4 + 16 + 16 + 64 + 256 + 64 + 256 + 1024 + 4096);
}
