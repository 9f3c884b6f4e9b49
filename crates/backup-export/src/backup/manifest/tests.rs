use block::BlockStats;
use bucket::sources;

use super::BackupBlockKind::{Copy, Kept, Recent};
use super::*;

fn meta(name: u128, mint: i64, maxt: i64, sources: &[u128]) -> BlockMeta {
    let sources = sources.iter().map(|source| Ulid(*source)).collect();
    let compaction = Compaction { level: 1, sources, ..Compaction::default() };
    let stats = BlockStats::default();
    BlockMeta {
        ulid: Ulid(name),
        min_time: mint,
        max_time: maxt,
        stats,
        compaction,
        version: 1,
        digest: None,
        thanos: None,
    }
}

fn server(cluster: &str, complete_before: i64, blocks: &[BlockMeta]) -> TenantContents {
    let blocks = blocks.iter().map(|meta| TenantBlock { meta: meta.clone(), deletions: BTreeSet::new() }).collect();
    TenantContents { cluster: cluster.to_owned(), time: 100, complete_before, blocks, ..TenantContents::default() }
}

fn with_deletion(mut server: TenantContents, mint: i64, maxt: i64, requested: i64) -> TenantContents {
    let requested = Some(requested);
    let deletion =
        StoredDeletion { id: "d".into(), tenant: String::new(), selector: "m".into(), mint, maxt, requested };
    server.deletions.insert(server.cluster.clone(), vec![deletion]);
    server
}

/// Two blocks, and recent samples.
fn first() -> BackupManifest {
    let contents = server("a", 4, &[meta(1, 0, 2, &[]), meta(2, 2, 4, &[])]);
    BackupManifest::empty(&contents).next(contents, vec![meta(3, 4, 6, &[])], Vanished::Keep)
}

/// `pruned` are those of `kept` that only a run without `--prune` keeps.
#[track_caller]
fn check_next(contents: TenantContents, kept: &[(u128, BackupBlockKind)], pruned: &[u128]) {
    for vanished in [Vanished::Keep, Vanished::Remove] {
        let next = first().next(contents.clone(), Vec::new(), vanished);
        let mut found: Vec<_> = next.blocks.iter().map(|block| (block.meta.ulid.0, block.kind)).collect();
        found.sort_by_key(|(name, _)| *name);
        let expected = kept.iter().filter(|(name, _)| vanished == Vanished::Keep || !pruned.contains(name));
        assert_eq!(found, expected.copied().collect::<Vec<_>>(), "{vanished:?}");
    }
}

/// `expected` has each block with the number of deletions that are applied to it, or [`UNDONE`].
#[track_caller]
fn check_restore(
    backup: &BackupManifest,
    server: &TenantContents,
    undo_since: Option<i64>,
    expected: &[(u128, usize)],
) {
    let restorable = backup.restorable(server, undo_since.map(TimestampMs));
    let mut found: Vec<_> = restorable.iter().map(summary).collect();
    found.sort_unstable();
    assert_eq!(found, expected);
}

/// Only the deleted samples of the block are restored.
const UNDONE: usize = 99;

fn summary(block: &Restorable<'_>) -> (u128, usize) {
    assert_eq!(block.only_for.is_empty(), sources(&block.uploaded_meta()) == sources(block.meta));
    (block.meta.ulid.0, if block.only_for.is_empty() { block.applied.len() } else { UNDONE })
}

#[test]
fn a_run_drops_what_other_blocks_hold() {
    assert_eq!(first().blocks.iter().map(|block| block.kind).collect::<Vec<_>>(), [Copy, Copy, Recent]);
    check_next(server("a", 4, &[meta(10, 0, 4, &[1, 2])]), &[(3, Kept), (10, Copy)], &[]);
    // A range proves nothing about the samples in it.
    check_next(
        server("a", 6, &[meta(10, 0, 4, &[1, 2]), meta(11, 4, 6, &[])]),
        &[(3, Kept), (10, Copy), (11, Copy)],
        &[],
    );
}

#[test]
fn a_run_keeps_the_blocks_whose_series_have_expired_unless_it_prunes() {
    let mut extensions = bucket::merged_by("a", &[], &[]);
    bucket::note_expired_series(&mut extensions, 7);
    let thanos = block::ThanosMeta { source: "narthex".into(), extensions: Some(extensions), ..Default::default() };
    let thinned = BlockMeta { thanos: Some(thanos), ..meta(10, 0, 2, &[1]) };
    let now = server("a", 4, &[thinned, meta(2, 2, 4, &[])]);
    check_next(now.clone(), &[(1, Kept), (2, Copy), (3, Kept), (10, Copy)], &[1]);

    let backup = first().next(now.clone(), Vec::new(), Vanished::Keep);
    let blocks = backup.restorable(&now, None);
    let keeps_name = Vec::from_iter(blocks.iter().map(|block| (block.meta.ulid.0, block.name == block.meta.ulid)));
    assert_eq!(keeps_name, [(3, true), (2, true), (10, true), (1, false)]);
}

#[test]
fn a_run_prunes_what_has_expired_or_was_rewritten_and_never_what_is_only_absent() {
    let all = [(1, Kept), (2, Kept), (3, Kept)];
    check_next(server("a", 6, &[]), &all, &[]);
    check_next(TenantContents { expired_before: Some(3), ..server("a", 6, &[]) }, &all, &[1]);
    check_next(with_deletion(server("a", 6, &[]), 0, 9, 200), &all, &[]);
    let merged = server("a", 4, &[meta(10, 0, 4, &[1, 2])]);
    check_next(with_deletion(merged, 3, 5, 200), &[(2, Kept), (3, Kept), (10, Copy)], &[2]);
}

#[test]
fn a_restore_trusts_no_name_that_the_server_lists() {
    let backup = first();
    check_restore(&backup, &server("b", 0, &[]), None, &[(1, 0), (2, 0), (3, 0)]);
    check_restore(&backup, &server("a", 4, &[meta(10, 2, 6, &[2, 9])]), None, &[(1, 0), (2, 0), (3, 0)]);
}

#[test]
fn samples_that_were_deleted_after_the_backup_come_back_only_if_the_user_asks() {
    let backup = first();
    // The clock of the same cluster does not matter.
    check_restore(&backup, &with_deletion(server("a", 4, &[]), 3, 5, 99), None, &[(1, 0), (2, 1), (3, 1)]);
    check_restore(&backup, &with_deletion(server("b", 4, &[]), 3, 5, 101), None, &[(1, 0), (2, 1), (3, 1)]);
    check_restore(&backup, &with_deletion(server("b", 4, &[]), 3, 5, 99), None, &[(1, 0), (2, 0), (3, 0)]);
    let rewritten = with_deletion(server("a", 4, &[meta(10, 0, 4, &[1, 2])]), 3, 5, 200);
    check_restore(&backup, &rewritten, Some(201), &[(1, 0), (2, 1), (3, 1)]);
    check_restore(&backup, &rewritten, Some(200), &[(1, 0), (2, 1), (2, UNDONE), (3, 1), (3, UNDONE)]);

    let backup = backup.next(rewritten, Vec::new(), Vanished::Keep);
    check_restore(&backup, &server("b", 0, &[]), None, &[(3, 1), (10, 0)]);
    check_restore(&backup, &server("b", 0, &[]), Some(200), &[(2, UNDONE), (3, 1), (3, UNDONE), (10, 0)]);
}

#[test]
fn a_past_deletion_leaves_history_alone_that_was_loaded_again() {
    let loaded_again = with_deletion(server("a", 4, &[meta(10, 0, 4, &[8, 9])]), 0, 4, 50);
    let backup = BackupManifest::empty(&loaded_again).next(loaded_again, Vec::new(), Vanished::Keep);
    let expired = with_deletion(server("a", 4, &[]), 0, 4, 50);
    let backup = backup.next(expired.clone(), Vec::new(), Vanished::Keep);
    check_restore(&backup, &expired, None, &[(10, 0)]);
}

#[test]
fn a_rule_group_that_the_server_lacks_stays_and_is_restored_on_request() {
    let run = |last: BackupManifest, time: i64, names: &str| {
        let group = |name: char| StoredRuleGroup {
            tenant: String::new(),
            namespace: String::new(),
            name: name.to_string(),
            definition: String::new(),
        };
        let contents = TenantContents { time, rule_groups: names.chars().map(group).collect(), ..server("a", 0, &[]) };
        last.next(contents, Vec::new(), Vanished::Remove)
    };
    let mut manifest = first();
    for (time, names) in [(1, "abc"), (2, "a"), (3, ""), (4, "c")] {
        manifest = run(manifest, time, names);
    }
    for (since, expected) in [(None, "c"), (Some(4), "c"), (Some(3), "ca"), (Some(0), "cab")] {
        let groups = manifest.restorable_groups(since.map(TimestampMs));
        assert_eq!(String::from_iter(groups.iter().map(|group| group.name.as_str())), expected, "{since:?}");
    }
}

#[test]
fn an_expiry_from_before_a_longer_retention_prunes_nothing_that_the_server_would_keep() {
    let cases: [(Option<i64>, Option<u64>, &[u128]); 4] =
        [(Some(1), None, &[1, 2]), (Some(97), None, &[1]), (None, None, &[]), (None, Some(1), &[1, 2])];
    for (retention_ms, retention_bytes, pruned) in cases {
        let retention = Some(ServerRetention { retention_ms, retention_bytes, ..ServerRetention::default() });
        let contents = TenantContents { expired_before: Some(4), retention, ..server("a", 6, &[]) };
        check_next(contents, &[(1, Kept), (2, Kept), (3, Kept)], pruned);
    }
}

#[test]
fn a_retention_is_not_recorded_while_blocks_are_long_past_it_and_have_not_expired() {
    let day = DurationMs::hours(24).0;
    let retention = Some(ServerRetention { retention_ms: Some(day), ..ServerRetention::default() });
    let listed = [meta(1, 0, 2, &[])];
    for (time, blocks, expired_before, expected) in [
        (2 * day, &listed[..], None, retention),
        (3 * day, &listed, None, None),
        (3 * day, &[], None, None),
        (3 * day, &[], Some(6), retention),
    ] {
        let contents = TenantContents { time, retention, expired_before, ..server("a", 6, blocks) };
        assert_eq!(first().next(contents, Vec::new(), Vanished::Keep).retention, expected, "{time} {expired_before:?}");
    }
}
