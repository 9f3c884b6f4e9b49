//! The stored state after the alert WAL was closed, truncated or corrupted.

use std::path::Path;
use std::sync::Arc;

use disk::{Disk, SimDisk};
use model::Labels;
use rules::{Alert, AlertChange, AlertState, RuleKey, TimeNs};

use super::{AlertLog, SavedStates};

const FOLDER: &str = "/alerts";

fn change(rule: u128, instance: &str, state: Option<AlertState>) -> AlertChange {
    let labels = Labels::from_pairs([("alertname", "A"), ("instance", instance)]).unwrap();
    let alert = state.map(|state| Alert {
        labels: labels.clone(),
        annotations: Arc::default(),
        value: 1.0,
        state,
        active_at: TimeNs(7),
        fired_at: None,
        keep_firing_since: None,
        resolved_at: None,
        last_sent_at: None,
        delivery: Default::default(),
        held_because: None,
    });
    AlertChange { rule: RuleKey(rule), labels, alert }
}

fn open(disk: &SimDisk) -> (AlertLog, SavedStates) {
    AlertLog::open(Arc::new(disk.clone()), Path::new(FOLDER)).unwrap()
}

fn saved_count(disk: &SimDisk) -> usize {
    let (log, saved) = open(disk);
    log.close();
    saved.states.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_changes_survive_power_loss() {
    let disk = SimDisk::new();
    let (log, saved) = open(&disk);
    assert_eq!(saved, SavedStates::default());
    log.alive(TimeNs(5)).await;
    log.commit(vec![change(1, "a", Some(AlertState::Pending)), change(2, "a", Some(AlertState::Firing))])
        .await
        .unwrap();
    log.commit(vec![change(1, "a", None), change(2, "b", Some(AlertState::Firing))]).await.unwrap();
    let lost = disk.after_power_loss();
    let (log, saved) = open(&lost);
    assert_eq!((saved.states.len(), saved.alive_at), (2, Some(TimeNs(5))));
    log.retain(vec![RuleKey(1)]).await;
    log.close();
    assert_eq!(saved_count(&lost), 0, "the alerts of a rule that is gone are gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_log_is_cut_behind_a_whole_state() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    let padding = "x".repeat(1000);
    for round in 0..20 {
        let changes = (0..500).map(|n| change(n, &format!("{padding}{}", n % 3 + round % 2), Some(AlertState::Firing)));
        log.commit(changes.collect()).await.unwrap();
        log.commit((0..499).map(|n| change(n, &format!("{padding}{}", n % 3 + round % 2), None)).collect())
            .await
            .unwrap();
    }
    log.commit(vec![change(1, "last", Some(AlertState::Firing))]).await.unwrap();
    log.close();
    assert!(disk.used_bytes() < 8 << 20, "{} bytes of 20 MB written", disk.used_bytes());
    assert_eq!(saved_count(&disk), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_fails_commits_until_there_is_room() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(log.commit(vec![change(1, "a", Some(AlertState::Firing))]).await.is_err());
    disk.set_capacity(None);
    log.commit(vec![change(1, "b", Some(AlertState::Firing))]).await.unwrap();
    log.close();
    assert_eq!(saved_count(&disk), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_record_costs_its_changes_alone() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    for instance in ["a", "b", "c"] {
        log.commit(vec![change(1, instance, Some(AlertState::Firing))]).await.unwrap();
    }
    log.close();
    let segment = disk.list(Path::new(FOLDER)).unwrap().remove(0);
    let file = disk.open(&segment).unwrap();
    file.write_at(&[0xff], file.len().unwrap() / 2).unwrap();
    assert_eq!(saved_count(&disk), 2);
}

/// The WAL ends a segment only between two writes, so short segments show that it never buffered much.
#[tokio::test(flavor = "multi_thread")]
async fn many_long_alerts_are_written_in_parts() {
    let disk = SimDisk::new();
    let (log, _) = open(&disk);
    let padding = "x".repeat(100_000);
    let mut changes = Vec::from_iter((0..100).map(|n| change(n, &padding, Some(AlertState::Firing))));
    changes.insert(50, change(100, &"x".repeat(2_000_000), Some(AlertState::Firing)));
    log.commit(changes).await.unwrap();
    log.close();
    let segments = disk.list(Path::new(FOLDER)).unwrap();
    assert!(segments.iter().all(|path| disk.open(path).unwrap().len().unwrap() < 4 << 20));
    assert_eq!(saved_count(&disk), 100, "only the alert that is too long is left out");
}
