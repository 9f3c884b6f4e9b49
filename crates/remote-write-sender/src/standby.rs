//! An entry while another member of the group sends it: holds the WAL from the position that the sending member has
//! reached.

use std::time::Duration;

use remote_write_queue::{ItemCounts, Position};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::positions::SavedPosition;
use crate::queue_task::{EntryCommand, SenderShared};
use crate::reader::{EntryRead, limit};
use crate::turn::SendingTurn;

/// How often the size of the held WAL is compared with the limit.
const LIMIT_INTERVAL: Duration = Duration::from_secs(10);

/// Samples that a member has skipped because of the limit, and that the sender has not passed yet. The sender usually
/// drops and counts them, too. If this member takes over before that, it must count them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SkippedSamples {
    pub(crate) samples: ItemCounts,
    before: Position,
}

/// Follows the sender until it is this member's turn, or there is a new order. Returns whether it is this member's
/// turn.
pub(crate) async fn stand_by(
    shared: &SenderShared,
    own: &mut SavedPosition,
    skipped: &mut SkippedSamples,
    orders: &mut watch::Receiver<EntryCommand>,
    turns: &mut watch::Receiver<SendingTurn>,
) -> bool {
    let mut limit_checks = tokio::time::interval(LIMIT_INTERVAL);
    limit_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let turn = turns.borrow_and_update().clone();
        turn.follow(own);
        // What this member skipped is settled when the sender has come as far, or has reached the same limit.
        if turn.reports.iter().any(|report| report.next >= skipped.before) {
            *skipped = SkippedSamples::default();
        }
        shared.remember(own);
        if turn.sends {
            return true;
        }
        tokio::select! {
            // Cancel-safe because all branches only wait.
            Ok(()) = turns.changed() => {}
            _ = orders.changed() => return false,
            _ = limit_checks.tick() => {
                let log = shared.wal.clone();
                let first = own.next;
                let bytes_max = shared.options.backlog_bytes_max;
                let limited = tokio::task::spawn_blocking(move || limit(&*log, first, bytes_max)).await;
                if let Ok((_, Some(EntryRead::Skipped { next, samples }))) = limited {
                    if turn.reports.iter().any(|report| report.next >= first) {
                        *skipped = SkippedSamples::default();
                    }
                    skipped.samples += samples;
                    (skipped.before, own.next) = (next, next);
                }
            }
        }
    }
}
