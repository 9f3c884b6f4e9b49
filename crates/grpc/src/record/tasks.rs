//! Tasks, their responses, and the requests that queriers send before they create tasks.

use std::time::Duration;

use cluster::codec::Encoder;
use cluster::{DecodeError, NodeId};
use model::{Matcher, TimeRange};
use role_api::{BlockOutline, HeadInput, TaskInput, TaskMessage, TaskRequest};
use storage::{PARTITION_WORDS, PartitionSet, TaskCost};

use super::requests::StoredMatcher;
use super::{RecordSource, WireRecord, impossible};

impl WireRecord for PartitionSet {
    const BYTES_MIN: usize = 8 * PARTITION_WORDS;

    fn put(&self, out: &mut Encoder) {
        self.0.iter().for_each(|word| out.u64(*word));
    }

    fn get(from: &mut RecordSource<'_>) -> Result<PartitionSet, DecodeError> {
        let mut set = PartitionSet::default();
        for word in set.0.iter_mut() {
            *word = from.decoder.u64()?;
        }
        Ok(set)
    }
}

impl WireRecord for NodeId {
    const BYTES_MIN: usize = 3;

    fn put(&self, out: &mut Encoder) {
        out.text(self.as_str());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<NodeId, DecodeError> {
        NodeId::new(from.decoder.text("node id")?).ok_or(DecodeError::Text { field: "node id" })
    }
}

impl WireRecord for BlockOutline {
    const BYTES_MIN: usize = PartitionSet::BYTES_MIN + 16 + 8;

    fn put(&self, out: &mut Encoder) {
        self.partitions.put(out);
        self.range.put(out);
        self.samples.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<BlockOutline, DecodeError> {
        Ok(BlockOutline {
            partitions: WireRecord::get(from)?,
            range: WireRecord::get(from)?,
            samples: WireRecord::get(from)?,
        })
    }
}

impl WireRecord for TaskInput {
    const BYTES_MIN: usize = 9;

    fn put(&self, out: &mut Encoder) {
        match self {
            TaskInput::Head(HeadInput { entry, dropped, watermark }) => {
                out.u8(0);
                entry.put(out);
                dropped.put(out);
                watermark.put(out);
            }
            TaskInput::Blocks { blocks, groups } => {
                out.u8(1);
                blocks.put(out);
                groups.put(out);
            }
        }
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TaskInput, DecodeError> {
        match from.decoder.u8()? {
            0 => WireRecord::get(from)
                .map(|(entry, dropped, watermark)| TaskInput::Head(HeadInput { entry, dropped, watermark })),
            1 => WireRecord::get(from).map(|(blocks, groups)| TaskInput::Blocks { blocks, groups }),
            found => Err(impossible("the input of a task", found)),
        }
    }
}

fn get_deleted(from: &mut RecordSource<'_>) -> Result<Vec<(Vec<Matcher>, TimeRange)>, DecodeError> {
    let deleted: Vec<(Vec<StoredMatcher>, TimeRange)> = WireRecord::get(from)?;
    Ok(deleted.into_iter().map(|(matchers, range)| (matchers.into_iter().map(|m| m.0).collect(), range)).collect())
}

impl WireRecord for TaskRequest {
    const BYTES_MIN: usize = PartitionSet::BYTES_MIN;

    fn put(&self, out: &mut Encoder) {
        self.tenant.put(out);
        self.query.put(out);
        self.partitions.put(out);
        self.input.put(out);
        self.deleted.put(out);
        self.series_max.put(out);
        self.is_rule.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TaskRequest, DecodeError> {
        Ok(TaskRequest {
            tenant: WireRecord::get(from)?,
            query: WireRecord::get(from)?,
            partitions: WireRecord::get(from)?,
            input: WireRecord::get(from)?,
            deleted: get_deleted(from)?,
            series_max: WireRecord::get(from)?,
            is_rule: WireRecord::get(from)?,
            // The call itself has a timeout.
            deadline: None,
            cut: None,
        })
    }
}

impl WireRecord for TaskCost {
    const BYTES_MIN: usize = 32;

    fn put(&self, out: &mut Encoder) {
        let cpu_us = u64::try_from(self.cpu.as_micros()).unwrap_or(u64::MAX);
        [cpu_us, self.bucket_bytes, self.cache_bytes, self.network_bytes].into_iter().for_each(|n| out.u64(n));
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TaskCost, DecodeError> {
        Ok(TaskCost {
            cpu: Duration::from_micros(WireRecord::get(from)?),
            bucket_bytes: WireRecord::get(from)?,
            cache_bytes: WireRecord::get(from)?,
            network_bytes: WireRecord::get(from)?,
        })
    }
}

impl WireRecord for TaskMessage {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        match self {
            TaskMessage::Progress(count) => (0u8, *count).put(out),
            TaskMessage::State(piece) => (1u8, piece.clone()).put(out),
            TaskMessage::End { state_bytes, cost, lost } => (2u8, (*state_bytes, *cost, lost.clone())).put(out),
            TaskMessage::Rejected(reason) => (3u8, reason.clone()).put(out),
            TaskMessage::Failed(reason) => (4u8, reason.clone()).put(out),
        }
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TaskMessage, DecodeError> {
        match from.decoder.u8()? {
            0 => WireRecord::get(from).map(TaskMessage::Progress),
            1 => WireRecord::get(from).map(TaskMessage::State),
            2 => WireRecord::get(from).map(|(state_bytes, cost, lost)| TaskMessage::End { state_bytes, cost, lost }),
            3 => WireRecord::get(from).map(TaskMessage::Rejected),
            4 => WireRecord::get(from).map(TaskMessage::Failed),
            found => Err(impossible("a message of a task", found)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::fuzzing::{requests, responses};
    use crate::record::{decode, encode};

    fn check<R: WireRecord>(seeds: Vec<(&str, Bytes)>, name: &str, expected: &'static [u8]) {
        let expected = Bytes::from_static(expected);
        assert!(seeds.contains(&(name, expected.clone())), "{name}");
        assert_eq!(encode(&decode::<R>(&expected).unwrap()), expected, "{name}");
    }

    #[test]
    fn tasks_and_their_ends_keep_their_layout() {
        check::<TaskRequest>(requests(), "task", include_bytes!("../../../../fuzz/corpus/grpc_questions/task"));
        check::<TaskMessage>(responses(), "task_end", include_bytes!("../../../../fuzz/corpus/grpc_answers/task_end"));
    }
}
