//! Reports samples that are rejected for their time. Their senders do not repeat them, and often tell nobody.

use health::{Problem, Registry};
use model::{DurationMs, TimestampMs};
use storage::{RejectReason, Rejection};

/// Longer than usual scrape intervals, so that the problem lasts while a sender goes on.
const LISTED_FOR: DurationMs = DurationMs::mins(2);

pub(crate) fn report(health: &Registry, rejections: &[Rejection], now: TimestampMs) {
    let late = "Correct the clock of the sender. For late senders, raise storage.tsdb.out_of_order_time_window.";
    for Rejection { reason, example, .. } in rejections {
        let (why, advice) = match reason {
            RejectReason::TooOld => ("are too old", late),
            RejectReason::Closed => ("belong to a time whose block is written", late),
            RejectReason::TooFarInFuture => ("are in the future", "Correct the clock of the sender, or this one."),
            _ => continue,
        };
        let description = format!("Samples are refused and lost because they {why}: {example}.");
        health.report(
            Problem::warning("NarthexSamplesRejected", reason.as_str(), description, advice),
            now,
            LISTED_FOR,
        );
    }
}
