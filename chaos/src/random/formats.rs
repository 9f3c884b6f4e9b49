//! Switches `--compactor.format` back and forth, and notices when stores read Parquet blocks.

use anyhow::Result;
use s3mock::MockS3;

use super::config::STORES_KEY;
use super::history::Recorder;
use super::nodes::Nodes;

/// Rounds for which a format stays at least. Stores notice a new block only after up to 30 seconds.
const ROUNDS_MIN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Parquet,
    Prometheus,
}

impl Format {
    pub(super) fn flag(self) -> &'static str {
        match self {
            Format::Parquet => "--compactor.format=parquet",
            Format::Prometheus => "--compactor.format=prometheus",
        }
    }
}

/// Restarts the compactor every few rounds, so that it converts blocks during faults. It has Parquet first, and keeps
/// that until a store has read such a block.
pub(super) fn alternate(nodes: &mut Nodes<'_>, recorder: &Recorder, round: usize, since: &mut usize) -> Result<()> {
    if nodes.format.is_none() || round < *since + ROUNDS_MIN {
        return Ok(());
    }
    *since = round;
    if nodes.format == Some(Format::Prometheus) {
        nodes.format = Some(Format::Parquet);
        recorder.lock().format_switches += 1;
    } else {
        leave_parquet(nodes, recorder);
    }
    nodes.restart_compactors()
}

/// Gives the next compactor Prometheus' format, if a store has read Parquet. Returns whether that is a change.
pub(super) fn leave_parquet(nodes: &mut Nodes<'_>, recorder: &Recorder) -> bool {
    let mut history = recorder.lock();
    let is_due = nodes.format == Some(Format::Parquet) && history.parquet_reads > 0;
    if is_due {
        nodes.format = Some(Format::Prometheus);
        history.format_switches += 1;
    }
    is_due
}

/// Takes the requests that the mock would otherwise keep. Of the old samples, only some of
/// [`Dense`](super::history::Stream::Dense) have too many digits for a file of integers.
pub(super) fn count_reads(s3: &MockS3, recorder: &Recorder) {
    let requests = s3.take_requests();
    let of_stores = requests.iter().filter(|request| request.header("authorization").contains(STORES_KEY));
    recorder.lock().parquet_reads += of_stores.filter(|request| request.key.contains("/chunks/floats-")).count();
}
