//! Merges the series of all sources into one stream, and replaces sources that break.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::{GroupId, NodeId, Replica as ReplicaId};
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use replication::manifest::BlockName;
use role_api::Store;
use storage::{Missing, SelectError, SelectRequest, Selection, SeriesBatch, SeriesMerge, SourceError};
use tracing::warn;

use crate::busy::stream_of_group;
use crate::cluster::FanoutState;
use crate::gather::{BlockContents, BlockList, ResponseSources, gather, gather_group, without_block};
use crate::missing::{MissingData, MissingReason};
use crate::placement::BlockPlacement;
use crate::request::{FanoutRequest, Select};
use crate::small;
use crate::stores::{BlockFailures, StoreClients, read_blocks};

pub(crate) type SeriesStream = BoxStream<'static, Result<SeriesBatch, SelectError>>;

/// How often broken streams of a group or block are replaced before the rest is reported as missing.
const REPLACEMENTS_MAX: usize = 4;

/// The source of a stream of series.
#[derive(Clone, Debug)]
enum Origin {
    Member { group: GroupId, replica: ReplicaId },
    Store { node: NodeId, blocks: Arc<Vec<BlockName>> },
}

/// The state of a selection while its series are being returned.
struct ResponseStream {
    shared: Arc<FanoutState>,
    request: Select,
    missing: Missing,
    merge: SeriesMerge<Origin>,
    series_returned: usize,
    /// The weight of the returned series. `None` if only some of the sources are read.
    weight_returned: Option<usize>,
    index: BlockList,
    contents: BlockContents,
    /// Replicas whose streams broke, by group.
    broken: BTreeMap<GroupId, Vec<ReplicaId>>,
    failures: BlockFailures,
    placement: BlockPlacement,
    /// The store of this process.
    own: Option<(NodeId, Arc<dyn Store>)>,
}

/// Some of the sources of a selection.
#[derive(Clone)]
pub(crate) struct ChosenSources {
    /// These groups are queried as for any selection, so that their heads and the blocks that they name are consistent.
    pub(crate) groups: Vec<GroupId>,
    pub(crate) blocks: BlockPlacement,
    pub(crate) contents: BlockContents,
    pub(crate) index: BlockList,
    pub(crate) own: Option<(NodeId, Arc<dyn Store>)>,
}

enum State {
    Start(Arc<FanoutState>, Select, Missing),
    /// Starts a selection from only these blocks.
    StartBlocks(Arc<FanoutState>, Select, Missing, Vec<BlockName>),
    StartChosen(Box<ResponseStream>, Vec<GroupId>),
    Streaming(Box<ResponseStream>),
}

/// Starts when it is first polled. Dropping it cancels all requests.
pub(crate) fn select(shared: Arc<FanoutState>, request: SelectRequest) -> Selection {
    let missing = Missing::new();
    let start = State::Start(shared, Select(request), missing.clone());
    Selection::new(series(start), missing)
}

/// Streams the series of sources that have begun to respond.
pub(crate) fn select_gathered(
    shared: Arc<FanoutState>,
    request: SelectRequest,
    gathered: ResponseSources<SeriesStream>,
) -> Selection {
    let missing = Missing::new();
    let streaming = ResponseStream::from_sources(shared, Select(request), missing.clone(), gathered);
    Selection::new(series(State::Streaming(Box::new(streaming))), missing)
}

/// The series of these sources alone.
pub(crate) fn select_chosen(shared: Arc<FanoutState>, request: SelectRequest, chosen: ChosenSources) -> Selection {
    let missing = Missing::new();
    let ChosenSources { groups, blocks, contents, index, own } = chosen;
    let streaming = ResponseStream::new(shared, Select(request), missing.clone(), index);
    let streaming = Box::new(ResponseStream { placement: blocks, contents, own, ..streaming });
    Selection::new(series(State::StartChosen(streaming, groups)), missing)
}

/// The series of some blocks that no group has written.
pub(crate) fn select_blocks(
    shared: Arc<FanoutState>,
    blocks: Vec<BlockName>,
    request: SelectRequest,
    missing: Missing,
) -> SeriesStream {
    series(State::StartBlocks(shared, Select(request), missing, blocks))
}

fn series(start: State) -> SeriesStream {
    let series = futures::stream::unfold(Some(start), |state| async {
        let mut streaming = match state? {
            State::Start(shared, request, missing) => Box::new(ResponseStream::begin(shared, request, missing).await),
            State::StartBlocks(shared, request, missing, blocks) => {
                let mut streaming = Box::new(ResponseStream::new(shared, request, missing, BlockList::NotNeeded));
                let range = streaming.request.range();
                streaming.contents = blocks.iter().map(|block| (*block, vec![(None, range)])).collect();
                streaming.add_blocks(&blocks.into_iter().collect()).await;
                streaming
            }
            State::StartChosen(mut streaming, groups) => {
                streaming.add_chosen(groups).await;
                streaming
            }
            State::Streaming(streaming) => streaming,
        };
        match streaming.next().await {
            Ok(batch) if batch.is_empty() => {
                streaming.shared.metrics.record_response(!streaming.missing.is_empty());
                None
            }
            Ok(batch) => Some((Ok(batch), Some(State::Streaming(streaming)))),
            Err(e) => Some((Err(e), None)),
        }
    });
    series.boxed()
}

impl ResponseStream {
    async fn begin(shared: Arc<FanoutState>, request: Select, missing: Missing) -> ResponseStream {
        let gathered = gather(&shared, &request).await;
        ResponseStream::from_sources(shared, request, missing, gathered)
    }

    fn from_sources(
        shared: Arc<FanoutState>,
        request: Select,
        missing: Missing,
        gathered: ResponseSources<SeriesStream>,
    ) -> ResponseStream {
        gathered.foreign.iter().for_each(|blocks| missing.add_permanent(blocks.to_string()));
        shared.small.forget(&request.0);
        let mut streaming = ResponseStream::new(shared, request, missing, gathered.index.clone());
        streaming.weight_returned = Some(0);
        streaming.add_sources(gathered);
        streaming
    }

    fn new(shared: Arc<FanoutState>, request: Select, missing: Missing, index: BlockList) -> ResponseStream {
        ResponseStream {
            shared,
            request,
            missing,
            merge: SeriesMerge::new(),
            series_returned: 0,
            weight_returned: None,
            index,
            contents: BlockContents::new(),
            broken: BTreeMap::new(),
            failures: BlockFailures::new(),
            placement: BlockPlacement::new(),
            own: None,
        }
    }

    /// Adds the blocks of `placement`, and the groups.
    async fn add_chosen(&mut self, groups: Vec<GroupId>) {
        let shared = self.shared.clone();
        let request = self.request.clone();
        let index = self.index.clone();
        let blocks: BTreeSet<BlockName> = self.placement.keys().copied().collect();
        let map = shared.map();
        let range = request.range();
        let (known, unknown): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| map.group(*group).is_some());
        self.report(unknown.into_iter().map(|group| MissingData {
            group: Some(group),
            range,
            reason: MissingReason::OutdatedMap,
        }));
        // Bounded by the number of groups in the cluster.
        let mut requested = FuturesUnordered::new();
        for group in known {
            requested.push(gather_group(&shared, &request, group, &[], index.clone(), &blocks));
        }
        let responses = async {
            let mut responded = Vec::new();
            while let Some(gathered) = requested.next().await {
                responded.push(gathered);
            }
            responded
        };
        let (responded, ()) = futures::future::join(responses, self.add_blocks(&blocks)).await;
        responded.into_iter().for_each(|gathered| self.add_sources(gathered));
    }

    fn add_sources(&mut self, gathered: ResponseSources<<Select as FanoutRequest>::Part>) {
        for (group, replica, series) in gathered.members {
            let series = stream_of_group(self.shared.clone(), group, self.counted(&replica.node, series));
            self.merge.add(Origin::Member { group, replica }, series);
        }
        for (node, blocks, series) in gathered.stores {
            self.add_store(node, blocks, series);
        }
        for (block, spans) in gathered.contents {
            self.contents.entry(block).or_default().extend(spans);
        }
        self.placement.extend(gathered.placement);
        self.report(gathered.missing);
    }

    fn add_store(&mut self, node: NodeId, blocks: Vec<BlockName>, series: SeriesStream) {
        let series = self.counted(&node, series);
        self.merge.add(Origin::Store { node, blocks: Arc::new(blocks) }, series);
    }

    /// Wraps `series` so that its batches are counted for `node`, if the request tracks its sources.
    fn counted(&self, node: &NodeId, series: SeriesStream) -> SeriesStream {
        let Some(sources) = self.request.0.sources.clone() else { return series };
        let node = node.clone();
        let count = move |batch: &Result<SeriesBatch, SelectError>| {
            if let Ok(batch) = batch {
                sources.add(node.as_str(), batch);
            }
        };
        series.inspect(count).boxed()
    }

    fn report(&mut self, missing: impl IntoIterator<Item = MissingData>) {
        for data in missing {
            data.add_to(&self.missing);
        }
    }

    /// The next batch; an empty one is the end.
    async fn next(&mut self) -> Result<SeriesBatch, SelectError> {
        loop {
            // Cancel-safe because the merge keeps what it has read when a call is dropped.
            match tokio::time::timeout(self.shared.timing.silence_max, self.merge.next_batch()).await {
                Ok(Ok(batch)) => {
                    self.series_returned += batch.len();
                    if let Some(weight) = &mut self.weight_returned {
                        *weight += small::weight(&batch);
                        if batch.is_empty() {
                            self.shared
                                .small
                                .note(&self.request.0, *weight / self.shared.group_count_of(self.request.tenant()));
                        }
                    }
                    let limit = self.request.0.series_max;
                    return if self.series_returned > limit {
                        Err(SelectError::TooManySeries { limit })
                    } else {
                        Ok(batch)
                    };
                }
                // Another replica would fail in the same way.
                Ok(Err(SourceError { error: error @ SelectError::TooManySeries { .. }, .. })) => return Err(error),
                Ok(Err(SourceError { tag, error })) => self.replace(tag, &error).await,
                Err(_) => self
                    .merge
                    .fail_pending(&SelectError::Unavailable("a source that sent nothing for too long".to_owned())),
            }
        }
    }

    /// Replaces a source that broke. All series returned so far are complete, since every source had contributed. The
    /// replacement is read from its beginning and continues after the last returned series.
    async fn replace(&mut self, broken: Origin, error: &SelectError) {
        self.shared.metrics.replaced.inc();
        match broken {
            Origin::Member { group, replica } => {
                warn!(group = group.0, %replica, %error, "stream of a replica broke");
                self.shared.mark_unresponsive(&replica);
                self.replace_group(group, replica).await;
            }
            Origin::Store { node, blocks } => {
                warn!(%node, blocks = blocks.len(), %error, "stream of a store broke");
                self.replace_blocks(&node, &blocks).await;
            }
        }
    }

    async fn replace_group(&mut self, group: GroupId, replica: ReplicaId) {
        let broken = self.broken.entry(group).or_default();
        broken.push(replica);
        if broken.len() > REPLACEMENTS_MAX {
            let range = self.request.range();
            self.report([MissingData { group: Some(group), range, reason: MissingReason::Replicas }]);
            return;
        }
        let avoid = broken.clone();
        // What replicas hold and what they have already dropped must fit together, so the whole group is queried again.
        self.merge.remove(|origin| matches!(origin, Origin::Member { group: of, .. } if *of == group));
        let streaming: BTreeSet<BlockName> = self
            .merge
            .tags()
            .flat_map(|origin| match origin {
                Origin::Store { blocks, .. } => blocks.to_vec(),
                Origin::Member { .. } => Vec::new(),
            })
            .collect();
        let index = self.index.clone();
        let gathered = gather_group(&self.shared, &self.request, group, &avoid, index, &streaming).await;
        self.add_sources(gathered);
    }

    async fn replace_blocks(&mut self, node: &NodeId, blocks: &[BlockName]) {
        self.shared.block_lists.invalidate(self.request.tenant());
        let mut retry = BTreeSet::new();
        for block in blocks {
            let failed = self.failures.entry(*block).or_default();
            *failed.entry(node.clone()).or_default() += 1;
            if failed.values().sum::<usize>() < REPLACEMENTS_MAX {
                retry.insert(*block);
            } else {
                self.report(without_block(&self.contents, *block));
            }
        }
        self.add_blocks(&retry).await;
    }

    async fn add_blocks(&mut self, blocks: &BTreeSet<BlockName>) {
        let mut clients = StoreClients::live(&self.shared);
        clients.placement = self.placement.clone();
        self.own.iter().cloned().for_each(|(node, store)| clients.set_own(node, store));
        let served = read_blocks(&self.shared, &clients, &self.request, blocks, &self.failures).await;
        for (node, blocks, series) in served.parts {
            self.add_store(node, blocks, series);
        }
        for block in served.unserved {
            self.report(without_block(&self.contents, block));
        }
    }
}
