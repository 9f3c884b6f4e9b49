//! Carries the times of cuts, and those from which batches are visible, in the fields of calls. 0 stands for none.

use batch::Batch;
use model::TimestampMs;
use proto::v1::RequestFields;

pub(crate) fn encode(time: Option<TimestampMs>) -> i64 {
    time.map_or(0, |time| time.0)
}

pub(crate) fn decode(time_ms: i64) -> Option<TimestampMs> {
    (time_ms != 0).then_some(TimestampMs(time_ms))
}

/// A node of an earlier version sends no times.
pub(crate) fn decode_at(times_ms: &[i64], at: usize) -> Option<TimestampMs> {
    decode(*times_ms.get(at)?)
}

pub(crate) fn request_fields(cuts: impl IntoIterator<Item = Option<TimestampMs>>) -> RequestFields {
    RequestFields { cuts_ms: cuts.into_iter().map(encode).collect(), ..RequestFields::default() }
}

pub(crate) fn of_batches(batches: &[Batch]) -> Vec<i64> {
    batches.iter().map(|batch| encode(batch.visible_from())).collect()
}
