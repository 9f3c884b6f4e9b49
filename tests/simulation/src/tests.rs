//! No seed violates the protocol, and each rule that is left out leads to a violation.

use replication::{ProtocolRule, ProtocolRules};

use crate::{Report, finds, run};

/// About twenty seconds.
const SEEDS: u64 = 15_000;

#[test]
fn the_protocol_passes_and_everything_happens() {
    let mut total = Report::default();
    for seed in harness::seeds(SEEDS) {
        match run(seed, ProtocolRules::ALL) {
            Ok(report) => total.add(report),
            Err(failure) => panic!("{failure}"),
        }
    }
    println!("{total:?}");
    // The result says nothing about events that never happened.
    let happened = [
        total.acknowledged,
        total.complete_results,
        total.closed_ranges,
        total.uploaded_again,
        total.generations,
        total.crashes,
        total.lost_disks,
        total.recovered,
        total.merges,
        total.handovers,
        total.removed_learners,
        total.skipped_copies,
        total.pulled,
        total.freed,
        total.watermarks,
        total.sealed,
        total.defined,
        total.served_alone,
    ];
    assert!(happened.iter().all(|count| *count > SEEDS / 50), "{total:?}");
}

#[test]
fn a_seed_reproduces() {
    for seed in harness::seeds(20) {
        assert_eq!(run(seed, ProtocolRules::ALL), run(seed, ProtocolRules::ALL));
    }
}

/// Most seeds tried to find a violation.
const SEEDS_TO_FIND: u64 = 20_000;

fn check_found(rule: ProtocolRule) {
    let found = (0..SEEDS_TO_FIND).find_map(|seed| Some((seed, finds(seed, ProtocolRules::without(rule))?)));
    match found {
        Some((seed, what)) => println!("{rule:?} left out: seed {seed}: {what}"),
        None => panic!("{rule:?} is left out, and {SEEDS_TO_FIND} seeds show nothing"),
    }
}

/// A test for each rule.
macro_rules! left_out {
    ($($name:ident: $rule:ident,)*) => {
        $(
            #[test]
            fn $name() {
                check_found(ProtocolRule::$rule);
            }
        )*

        #[test]
        fn every_rule_has_its_test() {
            assert_eq!(ProtocolRule::ALL.to_vec(), [$(ProtocolRule::$rule),*]);
        }
    };
}

left_out! {
    without_reads_ask_a_quorum: ReadsAskAQuorum,
    without_vouched_when_held: VouchedWhenHeld,
    without_vouched_to_the_end: VouchedToTheEnd,
    without_acks_of_one_generation: AcksOfOneGeneration,
    without_older_generations_refused: OlderGenerationsRefused,
    without_new_disk_new_incarnation: NewDiskNewIncarnation,
    without_unfilled_do_not_ack: UnfilledDoNotAck,
    without_filled_by_a_majority: FilledByAMajority,
    without_filled_by_those_moved_on: FilledByThoseMovedOn,
    without_copied_unless_covered: CopiedUnlessCovered,
    without_flag_of_the_reply: FlagOfTheReply,
    without_generations_before: GenerationsBefore,
    without_sealed_before_cut: SealedBeforeCut,
    without_sealed_by_a_quorum: SealedByAQuorum,
    without_pulled_before_cut: PulledBeforeCut,
    without_seals_inherited: SealsInherited,
    without_batches_whole: BatchesWhole,
    without_dropped_when_read: DroppedWhenRead,
    without_greater_value_stays: GreaterValueStays,
    without_acked_after_sync: AckedAfterSync,
    without_adopted_before_spoken: AdoptedBeforeSpoken,
    without_cover_after_batches: CoverAfterBatches,
    without_recent_not_pulled_again: RecentNotPulledAgain,
    without_dropped_not_kept: DroppedNotKept,
    without_rest_of_batch_kept: RestOfBatchKept,
    without_truncation_waits_for_covers: TruncationWaitsForCovers,
    without_truncated_is_told: TruncatedIsTold,
    without_merges_are_logged: MergesAreLogged,
    without_merged_after_parts: MergedAfterParts,
    without_snapshots_merge: SnapshotsMerge,
    without_seal_before_repeat: SealBeforeRepeat,
    without_left_overs_kept: LeftOversKept,
}
