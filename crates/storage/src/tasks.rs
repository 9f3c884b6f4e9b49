//! Tasks: parts of a selection that the nodes with their series can evaluate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use model::{Matcher, TimeRange, TimestampMs};

use crate::{Missing, Queryable, SelectRequest, Selection};

/// What the caller of [`Queryable::divide`] knows about a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectionSize {
    /// The selection may have so few series that tasks cost more than they save.
    Unknown,
    /// The selection has many series.
    Large,
}

/// The pending result of [`Queryable::divide`].
pub type Division = BoxFuture<'static, DividedSelection>;

/// A selection as series, or as tasks.
pub enum DividedSelection {
    /// The caller evaluates all series.
    Whole {
        /// What [`Queryable::select`] returns.
        series: Selection,
        /// Why there are no tasks.
        reason: &'static str,
    },
    /// Each series of the selection belongs to exactly one task, with all its samples.
    Tasks(Tasks),
}

/// The tasks of a selection.
pub struct Tasks {
    /// The tasks, in a fixed order.
    pub tasks: Vec<Arc<dyn Task>>,
    /// Data that no task has.
    pub missing: Missing,
    /// Times at which the sources change. Parts of a query between them have more, or more local, tasks.
    pub cuts: Vec<SliceBoundary>,
}

/// Where a range query is best cut into slices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SliceBoundary {
    /// Before the first step that reads a sample from this time on.
    Reaching(TimestampMs),
    /// Before the first step that reads no earlier sample.
    Beyond(TimestampMs),
}

/// The series of some partitions.
pub trait Task: Send + Sync + 'static {
    /// Where its series are.
    fn sources(&self) -> TaskSources;

    /// Runs the task on another node. An error says why no node did; the caller then uses [`Task::select`].
    fn run(&self, work: TaskWork) -> BoxFuture<'static, Result<TaskResult, String>>;

    /// Returns its series.
    fn select(&self) -> Selection;
}

/// The sources of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskSources {
    /// The groups whose heads it reads.
    pub groups: Vec<u32>,
    /// The ULIDs of its blocks.
    pub blocks: Vec<u128>,
    /// The number of its partitions.
    pub partitions: u32,
}

/// What a node does with the series of a task.
#[derive(Clone)]
pub struct TaskWork {
    /// The query and its leaf, as the engine has encoded them.
    pub query: Bytes,
    /// Samples to leave out: those of series that satisfy all matchers, within the range.
    pub deleted: Vec<(Vec<Matcher>, TimeRange)>,
    /// Whether the task belongs to a rule. Tasks of rules do not wait for those of other queries.
    pub is_rule: bool,
    /// Whether the caller has memory for a result of this many bytes.
    pub has_capacity: Arc<dyn Fn(usize) -> bool + Send + Sync>,
}

/// The whole response to a task.
#[derive(Debug)]
pub struct TaskResult {
    /// The node that ran it.
    pub node: String,
    /// The result state, as the engine has encoded it.
    pub state: Bytes,
    /// The resources that the task used on that node.
    pub cost: TaskCost,
    /// Descriptions of data that is lost for good. A task that lacks other data has no result.
    pub lost: Vec<String>,
}

/// The resources that a task used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskCost {
    /// CPU time of planning and evaluation, without that of reading.
    pub cpu: Duration,
    /// Bytes of blocks that came from the bucket.
    pub bucket_bytes: u64,
    /// Bytes of blocks that came from the page cache.
    pub cache_bytes: u64,
    /// Bytes of chunks from other nodes, and of the result.
    pub network_bytes: u64,
}

/// Divides the merge of `own` and `foreign`. Tasks know nothing of `foreign`, so there are none if it has a series.
pub fn divide_beside(
    own: Arc<dyn Queryable>,
    mut foreign: Selection,
    request: SelectRequest,
    size: SelectionSize,
) -> Division {
    async move {
        let first_series = async {
            loop {
                match foreign.next().await {
                    Some(Ok(batch)) if batch.is_empty() => {}
                    first => return first,
                }
            }
        };
        let (divided, first) = futures::future::join(own.divide(request.clone(), size), first_series).await;
        let (rest, missing) = foreign.into_parts();
        let (series, reason) = match (divided, &first) {
            (DividedSelection::Whole { series, reason }, _) => (series, reason),
            (DividedSelection::Tasks(_), Some(_)) => {
                (own.select(request), "another system has series of this selector")
            }
            (DividedSelection::Tasks(tasks), None) => {
                missing.iter().for_each(|missing| tasks.missing.add_all(missing));
                return DividedSelection::Tasks(tasks);
            }
        };
        let foreign = match first {
            Some(first) => futures::stream::iter([first]).chain(rest).boxed(),
            None => futures::stream::empty().boxed(),
        };
        DividedSelection::Whole { series: Selection::merged([series, Selection::from_parts(foreign, missing)]), reason }
    }
    .boxed()
}
