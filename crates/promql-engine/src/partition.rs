//! Finds the parts of the tree that can be evaluated partition by partition.
//!
//! A join only combines rows that agree in some labels, and so does a function of classic histograms. The engine
//! therefore divides the series by a hash of these labels. Only the series of the current partition are decoded into
//! columns. The others stay encoded, in about a tenth of the memory. Partitions are independent, so several threads
//! can work on them.

use std::collections::BTreeSet;

use model::Labels;

use super::aggregate::put_labels;
use super::column::Grid;
use super::eval::is_in_order;
use super::node::{Groups, HistogramFn, MapOp, Node, Pipeline, Root, Scalar, SinkSpec};
use super::plan::PlanTree;
use super::row::METADATA_LABELS;

/// A part of the tree that is evaluated partition by partition.
#[derive(Debug)]
pub(crate) struct PartitionedNode {
    pub(crate) node: Node,
    /// Consumes the rows of all partitions.
    pub(crate) sink: SinkSpec,
    /// Steps of the rows.
    pub(crate) grid: Grid,
    /// The labels in which rows agree if they are combined.
    pub(crate) key: Groups,
    /// Leaves whose series are buffered.
    pub(crate) leaves: Vec<usize>,
    /// Other pipelines of this part. Their rows are complete before partitions are joined.
    pub(crate) pipelines: Vec<usize>,
}

/// Moves the parts that can be partitioned out of the tree, and puts [`Node::Partitioned`] in their place.
pub(super) fn extract(planned: &mut PlanTree) {
    let mut root = std::mem::replace(&mut planned.root, Root::String(String::new()));
    if let Root::Vector { node, .. } | Root::Subquery { node, .. } = &mut root {
        extract_from(node, planned);
    }
    planned.root = root;
}

fn extract_from(node: &mut Node, planned: &mut PlanTree) {
    if let Some(part) = part(node, planned) {
        let at = planned.partitioned.len();
        for leaf in &part.leaves {
            planned.leaf_plans[*leaf].buffered_for = Some(at);
        }
        planned.partitioned.push(part);
        *node = Node::Partitioned(at);
        return;
    }
    match node {
        Node::Map { input, .. }
        | Node::Reduce { input, .. }
        | Node::Sort { input, .. }
        | Node::LimitRatio { input, .. }
        | Node::WithWarning(_, input) => extract_from(input, planned),
        Node::Binary(node) => {
            extract_from(&mut node.lhs, planned);
            extract_from(&mut node.rhs, planned);
        }
        Node::Info(node) => extract_from(&mut node.input, planned),
        // Annotations of a histogram function depend on those of its vector, so both must be in the same part.
        Node::Histogram(_)
        | Node::Pipeline(_)
        | Node::Partitioned(_)
        | Node::Deferred { .. }
        | Node::Evaluated(..)
        | Node::Vector(..)
        | Node::Fail(..) => {}
    }
}

/// Returns the part with `node` at its top, if it can be partitioned and has series to buffer.
fn part(node: &Node, planned: &PlanTree) -> Option<PartitionedNode> {
    let (rows, sink, grid) = match node {
        Node::Reduce { input, spec, grid } if is_ready(spec) => (input.as_ref(), spec.as_ref().clone(), *grid),
        Node::Map { step, .. } => (node, SinkSpec::Collect, step.grid),
        Node::Binary(binary) => (node, SinkSpec::Collect, binary.grid),
        Node::Histogram(histogram) => (node, SinkSpec::Collect, histogram.grid),
        _ => return None,
    };
    let mut common = Common {
        pipelines: &planned.pipelines,
        on: None,
        except: Vec::new(),
        uses: Vec::new(),
        joins: false,
        has_histograms: false,
    };
    // Partitions lose the order of rows, so the order must follow from the labels.
    if !common.narrow(rows) || !common.joins || is_in_order(planned, rows) {
        return None;
    }
    let uses = common.uses;
    let is_all = |at: &usize| uses.iter().filter(|used| *used == at).count() == planned.pipelines[*at].uses;
    if !uses.iter().all(is_all) {
        return None;
    }
    let can_buffer = |at: &usize| uses.contains(at) && matches!(planned.pipelines[*at].sink, SinkSpec::Collect);
    let mut leaves: Vec<usize> = uses.iter().map(|at| planned.pipelines[*at].leaf).collect();
    leaves.sort_unstable();
    leaves.dedup();
    leaves.retain(|leaf| planned.leaf_plans[*leaf].pipelines.iter().all(can_buffer));
    let mut pipelines = uses;
    pipelines.sort_unstable();
    pipelines.dedup();
    pipelines.retain(|at| !leaves.contains(&planned.pipelines[*at].leaf));
    let key = key(common.on, common.except)?;
    (!leaves.is_empty()).then(|| PartitionedNode { node: rows.clone(), sink, grid, key, leaves, pipelines })
}

/// Whether the parameters of the sink are known before storage returns series.
fn is_ready(spec: &SinkSpec) -> bool {
    match spec {
        SinkSpec::Aggregate { param: number, .. } | SinkSpec::TopK { k: number, .. } => !number.is_deferred(),
        SinkSpec::CountValues { .. } | SinkSpec::Absent { .. } => true,
        SinkSpec::Collect | SinkSpec::Raw | SinkSpec::Points(..) | SinkSpec::ScalarOf => false,
    }
}

/// The labels that determine the partition, or `None` if there are none.
fn key(on: Option<Vec<String>>, mut except: Vec<String>) -> Option<Groups> {
    except.extend(METADATA_LABELS.map(str::to_owned));
    except.sort_unstable();
    except.dedup();
    let Some(mut names) = on else {
        return Some(Groups { without: true, names: except });
    };
    names.retain(|name| except.binary_search(name).is_err());
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then_some(Groups { without: false, names })
}

/// The labels in which all combined rows agree, and that no operation changes.
struct Common<'a> {
    pipelines: &'a [Pipeline],
    /// Only these labels, if set.
    on: Option<Vec<String>>,
    /// All labels but these.
    except: Vec<String>,
    /// The pipelines of the part, once per use.
    uses: Vec<usize>,
    /// Whether rows are combined at all.
    joins: bool,
    /// Whether there is a histogram function. Its corrections are reported for the whole part, so there can be only
    /// one.
    has_histograms: bool,
}

impl Common<'_> {
    /// Visits a part of the tree. Returns false if it cannot be partitioned.
    fn narrow(&mut self, node: &Node) -> bool {
        match node {
            Node::Pipeline(at) => {
                self.uses.push(*at);
                let pipelines = self.pipelines;
                pipelines[*at].steps.iter().for_each(|step| self.exclude_target_label(&step.op));
                true
            }
            Node::Map { input, step, .. } => {
                self.exclude_target_label(&step.op);
                step.op.is_ready() && self.narrow(input)
            }
            Node::Binary(binary) => {
                self.joins = true;
                let matching = &binary.matching;
                match &mut self.on {
                    _ if !matching.on => self.except.extend_from_slice(&matching.labels),
                    Some(on) => {
                        let matched: BTreeSet<&String> = matching.labels.iter().collect();
                        on.retain(|name| matched.contains(name));
                    }
                    on => *on = Some(matching.labels.clone()),
                }
                self.except.extend_from_slice(&matching.include);
                let is_filled = matching.fill_left.is_some() || matching.fill_right.is_some();
                // At a single instant, some operators return rows in an order of their own.
                !is_filled && !binary.grid.is_instant && self.narrow(&binary.lhs) && self.narrow(&binary.rhs)
            }
            Node::Histogram(histogram) => {
                let is_only = !std::mem::replace(&mut self.has_histograms, true);
                self.joins = true;
                self.except.push(super::histogram::BUCKET_LABEL.to_owned());
                let is_known = match &histogram.function {
                    HistogramFn::Quantile(q, _) => !q.is_deferred(),
                    HistogramFn::Fraction(lower, upper) => ![lower, upper].into_iter().any(Scalar::is_deferred),
                    HistogramFn::Quantiles(..) => false,
                };
                is_only && is_known && self.narrow(&histogram.input)
            }
            Node::Partitioned(_)
            | Node::Deferred { .. }
            | Node::Reduce { .. }
            | Node::Evaluated(..)
            | Node::Vector(..)
            | Node::Info(_)
            | Node::Sort { .. }
            | Node::LimitRatio { .. }
            | Node::Fail(..)
            | Node::WithWarning(..) => false,
        }
    }

    /// Excludes the label that an operation sets.
    fn exclude_target_label(&mut self, op: &MapOp) {
        match op {
            MapOp::LabelReplace(replace) => self.except.push(replace.dst.clone()),
            MapOp::LabelJoin(join) => self.except.push(join.dst.clone()),
            _ => {}
        }
    }
}

/// Assigns labels to partitions.
#[derive(Debug)]
pub(crate) struct Partitioner {
    key: Groups,
    scratch: Vec<u8>,
}

impl Partitioner {
    pub(crate) fn new(key: &Groups) -> Partitioner {
        Partitioner { key: key.clone(), scratch: Vec::new() }
    }

    /// A hash that is equal for labels that agree in the key.
    pub(crate) fn hash(&mut self, labels: &Labels) -> u64 {
        self.scratch.clear();
        put_labels(&mut self.scratch, labels, self.key.without, &self.key.names);
        xxhash_rust::xxh3::xxh3_64(&self.scratch)
    }
}
