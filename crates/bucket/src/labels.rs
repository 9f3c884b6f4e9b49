//! Reads label names or values of many blocks.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::{Block, ReadError};
use futures::StreamExt;
use storage::LabelQuery;
use tokio::sync::oneshot::error::RecvError;

use crate::BlockReaders;

/// Mapped blocks share this many jobs, because waking a thread costs more than most of their reads. Each other block has
/// its own job, so that their requests overlap.
const MAPPED_JOBS_MAX: usize = 4;
/// Maximum number of concurrent jobs of one request. It leaves most threads to the reads of queries.
const JOBS_MAX: usize = 16;

/// The labels of some blocks.
#[derive(Default)]
pub struct BlockLabels {
    /// Names or values. With a limit, it has at least the first ones.
    pub texts: BTreeSet<String>,
    /// The blocks that could not be read.
    pub failed: Vec<(Arc<Block>, ReadError)>,
}

/// Reads the values of the label `name`, or else the label names. Fails if a read panics.
pub async fn read_labels(
    readers: &BlockReaders,
    blocks: Vec<Arc<Block>>,
    name: Option<String>,
    query: LabelQuery,
) -> Result<BlockLabels, RecvError> {
    let request = Arc::new((name, query));
    let (mapped, remote): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|block| block.is_mapped());
    let jobs = mapped.chunks(mapped.len().div_ceil(MAPPED_JOBS_MAX).max(1)).chain(remote.chunks(1));
    let jobs = Vec::from_iter(jobs.map(<[_]>::to_vec));
    let start = |blocks| {
        let request = request.clone();
        readers.run(move || {
            let (name, query) = &*request;
            read_sequentially(blocks, name.as_deref(), query)
        })
    };
    let mut reading = futures::stream::iter(jobs).map(start).buffer_unordered(JOBS_MAX);
    let mut all = BlockLabels::default();
    while let Some(read) = reading.next().await {
        let BlockLabels { texts, failed } = read?;
        if all.texts.is_empty() {
            all.texts = texts;
        } else {
            all.texts.extend(texts);
        }
        all.failed.extend(failed);
    }
    Ok(all)
}

fn read_sequentially(blocks: Vec<Arc<Block>>, name: Option<&str>, query: &LabelQuery) -> BlockLabels {
    let mut all = BlockLabels::default();
    for block in blocks {
        let read = match name {
            Some(name) => block.first_label_values(name, &query.matcher_sets, query.limit),
            None => block.label_names(&query.matcher_sets),
        };
        match read {
            Ok(texts) if all.texts.is_empty() => all.texts = texts.into_iter().collect(),
            Ok(texts) => all.texts.extend(texts),
            Err(error) => all.failed.push((block, error)),
        }
    }
    all
}
