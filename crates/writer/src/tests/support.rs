//! Groups of fake members with faults, and a source of samples.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use batch::{Batch, SectionColumn};
use cluster::{GenerationNumber, GroupId, NodeId, Replica as ReplicaId};
use futures::FutureExt;
use model::{Labels, SeriesId, TenantId, TimestampMs};
use replication::replica::{NotNow, PushReply};
use replication::{GroupEntry, Payload, is_newer};
use role_api::{Member, Members, RpcError, RpcFuture};
use storage::{AppendError, AppendOutcome, Appender, SampleSource};
use tokio::sync::watch;

use crate::testing::{ControlPlaneModel, PushOnly};
use crate::{Limits, Writer};

pub(super) const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// The behaviour of a member.
#[derive(Clone, Debug, Default)]
pub(super) enum Mode {
    /// Replies at once.
    #[default]
    Well,
    /// Never replies.
    Stopped,
    /// Refuses connections.
    Dead,
    /// Replies after a delay.
    Slow(Duration),
    /// Accepts the batch, but the reply is lost.
    ResponseLost,
    /// Always gives this reply.
    Says(PushReply),
}

/// The state of a member.
#[derive(Default)]
pub(super) struct Node {
    pub(super) mode: Mode,
    entry: Option<GroupEntry>,
    /// Series with known definitions.
    pub(super) labels: BTreeSet<SeriesId>,
    pub(super) sealed_before: Option<TimestampMs>,
    /// Accepted batches by group and sequence number.
    pub(super) log: BTreeMap<(GroupId, u64), Batch>,
    /// The generations at which each batch was acknowledged.
    pub(super) acks: BTreeMap<(GroupId, u64), BTreeSet<GenerationNumber>>,
    /// Number and bytes of open calls.
    pub(super) open: (usize, usize),
    pub(super) open_bytes_max: usize,
    pub(super) calls: usize,
}

impl Node {
    fn push(&mut self, me: &ReplicaId, entry: &GroupEntry, batch: &Batch) -> PushReply {
        if let Mode::Says(reply) = &self.mode {
            return reply.clone();
        }
        let own = self.entry.get_or_insert_with(|| entry.clone());
        if is_newer(entry, own) {
            *own = entry.clone();
        } else if entry.newest().number < own.newest().number {
            return PushReply::Stale(own.clone());
        }
        match own.newest().members.iter().find(|m| m.replica == *me) {
            None => return PushReply::NotNow(NotNow::NoMember),
            Some(member) if !member.filled => return PushReply::NotNow(NotNow::Unfilled),
            Some(_) => {}
        }
        let generation = own.newest().number;
        let name = (entry.id(), batch.key().seq);
        if let Some((before, (mint, _))) = self.sealed_before.zip(Payload::bounds(batch))
            && mint < before
        {
            return PushReply::Sealed(before);
        }
        if !self.log.contains_key(&name) {
            let mut defined = BTreeSet::new();
            let mut unknown = Vec::new();
            for column in batch.sections().flat_map(|s| s.columns()) {
                match column {
                    SectionColumn::Definitions(d) => defined.extend(d.map(|d| d.id)),
                    SectionColumn::Floats(f) => unknown.extend(f.ids().filter(|id| !self.labels.contains(id))),
                    SectionColumn::Histograms(_) | SectionColumn::Exemplars(_) | SectionColumn::Metadata(_) => {}
                }
            }
            unknown.retain(|id| !defined.contains(id));
            if !unknown.is_empty() {
                return PushReply::Need(unknown);
            }
            self.labels.extend(defined);
            self.log.insert(name, batch.clone());
        }
        self.acks.entry(name).or_default().insert(generation);
        PushReply::Ok(generation)
    }

    pub(super) fn learn(&mut self, entry: GroupEntry) {
        self.entry = Some(entry);
    }
}

/// Nodes by name. A node is created when it is first requested.
#[derive(Clone, Default)]
pub(super) struct Nodes(pub(super) Arc<Mutex<BTreeMap<NodeId, Arc<Mutex<Node>>>>>);

/// Counts an open call.
struct Open(Arc<Mutex<Node>>, usize);

impl Open {
    fn new(node: &Arc<Mutex<Node>>, bytes: usize) -> Open {
        let mut held = node.lock().unwrap();
        held.calls += 1;
        held.open.0 += 1;
        held.open.1 += bytes;
        held.open_bytes_max = held.open_bytes_max.max(held.open.1);
        Open(node.clone(), bytes)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let mut held = self.0.lock().unwrap();
        held.open.0 -= 1;
        held.open.1 -= self.1;
    }
}

impl Nodes {
    pub(super) fn node(&self, number: usize) -> Arc<Mutex<Node>> {
        self.by_name(&NodeId::new(&format!("n{number}")).unwrap())
    }

    fn by_name(&self, name: &NodeId) -> Arc<Mutex<Node>> {
        self.0.lock().unwrap().entry(name.clone()).or_default().clone()
    }

    pub(super) fn set(&self, number: usize, mode: Mode) {
        self.node(number).lock().unwrap().mode = mode;
    }

    /// Whether enough members have acknowledged this sample at one generation: two, or the only one.
    pub(super) fn is_held_by_two(&self, id: SeriesId, at: i64, members: usize) -> bool {
        let nodes: Vec<_> = self.0.lock().unwrap().values().cloned().collect();
        let mut counts = BTreeMap::<GenerationNumber, usize>::new();
        for node in nodes {
            let node = node.lock().unwrap();
            let holds = |batch: &&Batch| samples_of(batch).contains(&(id, at));
            let acked = node.log.iter().filter(|(_, batch)| holds(batch)).flat_map(|(name, _)| node.acks.get(name));
            let generations: BTreeSet<_> = acked.flatten().copied().collect();
            generations.into_iter().for_each(|g| *counts.entry(g).or_default() += 1);
        }
        counts.values().any(|count| *count >= members.min(2))
    }

    /// Panics if two members have batches with the same name and different bytes.
    pub(super) fn check_equal_bytes(&self) {
        let nodes: Vec<_> = self.0.lock().unwrap().values().cloned().collect();
        let mut bytes = BTreeMap::new();
        for node in nodes {
            for (name, batch) in &node.lock().unwrap().log {
                let first = bytes.entry(*name).or_insert_with(|| batch.bytes().clone());
                assert_eq!(first, batch.bytes(), "different batches with the name {name:?}");
                assert!(batch.bytes().len() <= batch::BATCH_BYTES_MAX);
            }
        }
    }
}

/// The float samples of a batch.
pub(super) fn samples_of(batch: &Batch) -> Vec<(SeriesId, i64)> {
    let mut samples = Vec::new();
    for column in batch.sections().flat_map(|s| s.columns()) {
        if let SectionColumn::Floats(f) = column {
            f.for_each_run(|id, run| samples.extend(run.map(|(at, _)| (id, at))));
        }
    }
    samples
}

impl Members for Nodes {
    fn member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        let node = self.by_name(&replica.node);
        let me = replica.clone();
        let push = move |entry: GroupEntry, batch: Batch| -> RpcFuture<PushReply> {
            let open = Open::new(&node, batch.bytes().len());
            let node = node.clone();
            let me = me.clone();
            async move {
                let _open = open;
                let mode = node.lock().unwrap().mode.clone();
                match mode {
                    Mode::Stopped => futures::future::pending().await,
                    Mode::Dead => return Err(RpcError("connection refused".to_owned())),
                    Mode::Slow(time) => tokio::time::sleep(time).await,
                    Mode::Well | Mode::Says(_) | Mode::ResponseLost => {}
                }
                let reply = node.lock().unwrap().push(&me, &entry, &batch);
                if matches!(mode, Mode::ResponseLost) { Err(RpcError("lost".to_owned())) } else { Ok(reply) }
            }
            .boxed()
        };
        Some(Arc::new(PushOnly(push)))
    }
}

/// Samples of numbered series.
#[derive(Clone, Debug)]
pub(super) struct Samples(pub(super) Vec<(u32, i64)>);

/// Labels of a series. Those of series above a million are 60 KB long.
pub(super) fn labels(n: u32) -> Labels {
    let long = if n > 1_000_000 { "x".repeat(60_000) } else { "x".to_owned() };
    Labels::from_pairs([("__name__", "m"), ("long", &long), ("n", &n.to_string())]).unwrap()
}

pub(super) fn id(n: u32) -> SeriesId {
    SeriesId::compute(&TenantId::anonymous(), &labels(n), &mut Vec::new())
}

impl SampleSource for Samples {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for (n, at) in &self.0 {
            if let Some(id) = appender.series(&labels(*n), 1) {
                appender.sample(id, *at, f64::from(*n));
            }
        }
        Ok(())
    }
}

/// A cluster of fake members, and a writer for it.
pub(super) struct Fixture {
    pub(super) plane: ControlPlaneModel,
    pub(super) map: watch::Sender<Arc<cluster::ClusterMap>>,
    pub(super) nodes: Nodes,
    pub(super) writer: Arc<Writer>,
}

impl Fixture {
    pub(super) fn new(groups: u32, factor: u8, limits: Limits) -> Fixture {
        let mut plane = ControlPlaneModel::new(groups, factor, 64);
        plane.place();
        let (map, receiver) = watch::channel(plane.map());
        let nodes = Nodes::default();
        let writer = Arc::new(Writer::new(7, receiver, Arc::new(nodes.clone()), limits));
        Fixture { plane, map, nodes, writer }
    }

    /// Sends the current cluster map to the writer.
    pub(super) fn publish(&self) {
        self.map.send_replace(self.plane.map());
    }

    pub(super) async fn write(&self, samples: &Samples) -> Result<AppendOutcome, AppendError> {
        self.writer.write(&TenantId::anonymous(), samples, NOW).await
    }
}
