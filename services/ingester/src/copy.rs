//! Copies all samples of a peer (*Pull* and *Replace*). A new member is filled this way, and so is a replica whose peer
//! has truncated the part of its WAL that the replica lacks.
//!
//! The copy consists of ordinary selects, one for each tenant and shard. Only samples that this replica lacks are
//! appended to the WAL, as parts. When all are appended, the caller merges the state of the peer, which makes the copy
//! count. A copy that is interrupted starts again and finds most samples here.

use std::iter::Peekable;
use std::time::Duration;

use batch::{BATCH_BYTES_MAX, Batch, BatchBuilder, BatchHeader, histogram_bytes_max};
use cluster::{GroupId, Replica as ReplicaId};
use futures::StreamExt;
use futures::stream::{BoxStream, Fuse, FuturesUnordered};
use model::{Metadata, PartitionId, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs, join};
use replication::GroupEntry;
use replication::fill::Filler;
use replication::range::range_of;
use replication::replica::{ReadReply, SnapshotHead};
use role_api::Member;
use storage::{
    Chunk, ChunkEncoding, SelectError, SelectRequest, Series, SeriesBatch, Shard, WantedLabels, WantedSamples,
};

use crate::Ingester;
use crate::pull::{PullError, within};
use crate::queryable;

/// Parts into which the series of a tenant are divided. Each is one call, and has its own timeout.
const SHARDS: u32 = 16;

/// Shards that are copied at the same time. Each waits in turn for the peer, a thread and the sync of the WAL.
const SHARDS_AT_ONCE: usize = 4;

/// Timeout for the state of a peer, which it returns when its WAL is synced and applied.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);

/// A stream that sends nothing for this long has broken.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Upper bounds for the size of a definition without its labels, and of a float.
const DEFINITION_BYTES: usize = 64;
const SAMPLE_BYTES: usize = 64;

/// The progress of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    pub from: ReplicaId,
    /// Number of parts that are copied.
    pub done: u32,
    /// Total number of parts.
    pub all: u32,
}

impl Ingester {
    /// Copies the samples of `peer` that this replica lacks. Returns the state of the peer, to be merged. `None` if the
    /// peer has a newer generation, which this replica has adopted.
    pub(crate) async fn copy_from(
        &self,
        member: &dyn Member,
        peer: &ReplicaId,
    ) -> Result<Option<SnapshotHead>, PullError> {
        let copied = self.copy_all(member, peer).await;
        *self.pulls.copying.lock() = None;
        copied
    }

    /// Like [`Ingester::copy_from`], but pulls the samples if this replica follows the WAL of the peer already.
    pub(crate) async fn pull_or_copy_from(
        &self,
        member: &dyn Member,
        peer: &ReplicaId,
    ) -> Result<Option<SnapshotHead>, PullError> {
        if Filler::follows(&self.shared.lock().core, peer) {
            let state = within(STATE_TIMEOUT, member.snapshot(self.state().entry)).await?;
            let Some(head) = self.checked(peer, state.reply)? else { return Ok(None) };
            self.pull_until(peer, head.position).await;
            let group = self.shared.lock();
            if group.filler.has_samples(&group.core, &head) {
                return Ok(Some(head));
            }
        }
        let _turn = self.pulls.copy_turn.lock().await;
        self.copy_from(member, peer).await
    }

    async fn copy_all(&self, member: &dyn Member, peer: &ReplicaId) -> Result<Option<SnapshotHead>, PullError> {
        let entry = self.state().entry;
        let first = within(STATE_TIMEOUT, member.snapshot(entry.clone())).await?;
        let Some(head) = self.checked(peer, first.reply)? else { return Ok(None) };
        let all = SHARDS * u32::try_from(first.tenants.len()).unwrap_or(u32::MAX / SHARDS);
        let mut status = CopyStatus { from: peer.clone(), done: 0, all };
        *self.pulls.copying.lock() = Some(status.clone());
        let mut waiting = parts(&first.tenants);
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < SHARDS_AT_ONCE
                && let Some((tenant, index)) = waiting.next()
            {
                running.push(self.copy_shard(member, &entry, tenant, Shard { index, count: SHARDS }, &head));
            }
            match running.next().await.transpose()? {
                Some(true) => status.done += 1,
                Some(false) => return Ok(None),
                None => break,
            }
            *self.pulls.copying.lock() = Some(status.clone());
        }
        drop(running);
        // While samples were copied, the peer may have dropped a range and freed its samples, which its newer state
        // shows. But only what its WAL held at the first state is certainly copied.
        let last = within(STATE_TIMEOUT, member.snapshot(entry)).await?;
        let last = self.checked(peer, last.reply)?;
        Ok(last.map(|last| SnapshotHead { flags: head.flags, position: head.position, covers: head.covers, ..last }))
    }

    /// Checks who has sent a state. `None` if it is only a newer entry.
    fn checked(
        &self,
        peer: &ReplicaId,
        reply: Result<SnapshotHead, GroupEntry>,
    ) -> Result<Option<SnapshotHead>, PullError> {
        match reply {
            Ok(head) if head.of == *peer => Ok(Some(head)),
            Ok(_) => Err(PullError::Incomplete),
            Err(newer) => {
                self.adopt(&newer);
                Ok(None)
            }
        }
    }

    /// Copies the series of a shard, and with the first one the tenant's metadata. Returns false if the peer has a newer
    /// generation.
    async fn copy_shard(
        &self,
        member: &dyn Member,
        entry: &GroupEntry,
        tenant: &TenantId,
        shard: Shard,
        head: &SnapshotHead,
    ) -> Result<bool, PullError> {
        if shard.index == 0 {
            let metadata = within(STATE_TIMEOUT, member.metadata(tenant.clone())).await?;
            self.append_parts(metadata_parts(self.group, tenant, metadata)).await?;
        }
        let request = SelectRequest {
            tenant: tenant.clone(),
            range: TimeRange::new(head.watermark, TimestampMs::MAX),
            matchers: Vec::new(),
            shard,
            samples: WantedSamples::All,
            labels: WantedLabels::All,
            series_max: usize::MAX,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        let selected = within(STATE_TIMEOUT, member.select(entry.clone(), request.clone())).await?;
        if let ReadReply::Stale(newer) = selected.reply {
            self.adopt(&newer);
            return Ok(false);
        }
        let mut theirs = selected.series;
        let mut own = SortedSeries {
            rest: queryable::select(self.head().clone(), request).fuse(),
            next: Vec::new().into_iter().peekable(),
        };
        let mut parts = Vec::new();
        loop {
            // The next series are compared while the previous ones are written to the WAL and applied.
            let (next, logged) =
                futures::join!(self.next_parts(&mut theirs, &mut own, tenant, head), self.append_parts(parts));
            logged?;
            let Some(next) = next? else { return Ok(true) };
            parts = next;
        }
    }

    /// The samples that this replica lacks of the peer's next series. `None` after the last series.
    async fn next_parts(
        &self,
        theirs: &mut BoxStream<'static, Result<SeriesBatch, SelectError>>,
        own: &mut SortedSeries,
        tenant: &TenantId,
        head: &SnapshotHead,
    ) -> Result<Option<Vec<Batch>>, PullError> {
        // Cancel-safe because a copy starts again after an error.
        let next = tokio::time::timeout(SILENCE_MAX, theirs.next()).await.map_err(|_| PullError::Timeout)?;
        let Some(batch) = next else { return Ok(None) };
        let mut pairs = Vec::new();
        for series in batch? {
            let held = own.find(series.id).await?;
            pairs.push((series, held));
        }
        let group = self.group;
        let tenant = tenant.clone();
        let dropped = head.clone();
        let partitions = self.partition_count;
        let compare = move || {
            let keep = |at: TimestampMs| at >= dropped.watermark && !dropped.dropped.contains_key(&range_of(at));
            missing_parts(group, &tenant, partitions, &pairs, &keep)
        };
        tokio::task::spawn_blocking(compare).await.map_err(|e| PullError::Wal(e.to_string()))?.map(Some)
    }

    async fn append_parts(&self, parts: Vec<Batch>) -> Result<(), PullError> {
        if parts.is_empty() {
            return Ok(());
        }
        self.check_capacity_for(parts.iter())?;
        // Waiting for the sync limits the memory.
        let logged = self.change(|core| core.copy(parts.into_iter().map(std::sync::Arc::new))).await;
        logged.map(drop).map_err(|e| PullError::Wal(e.0))
    }
}

/// One shard of every tenant, then the next. In this order the count of parts follows the series, although tenants differ
/// in size.
fn parts(tenants: &[TenantId]) -> impl Iterator<Item = (&TenantId, u32)> {
    (0..SHARDS).flat_map(move |index| tenants.iter().map(move |tenant| (tenant, index)))
}

/// Series of this replica, in the order of their ids.
struct SortedSeries {
    next: Peekable<std::vec::IntoIter<Series>>,
    rest: Fuse<BoxStream<'static, Result<SeriesBatch, SelectError>>>,
}

impl SortedSeries {
    /// The series with this id. Call this with ascending ids.
    async fn find(&mut self, id: SeriesId) -> Result<Option<Series>, SelectError> {
        loop {
            while self.next.next_if(|series| series.id < id).is_some() {}
            if self.next.peek().is_some() {
                return Ok(self.next.next_if(|series| series.id == id));
            }
            match self.rest.next().await {
                Some(batch) => self.next = batch?.into_iter().peekable(),
                None => return Ok(None),
            }
        }
    }
}

/// The samples of a peer that this replica lacks, as batches. Each pair has a series of the peer, and the same series
/// here.
fn missing_parts(
    group: GroupId,
    tenant: &TenantId,
    partition_count: u32,
    pairs: &[(Series, Option<Series>)],
    keep: &dyn Fn(TimestampMs) -> bool,
) -> Result<Vec<Batch>, PullError> {
    let mut parts = PartBuilder::new(group, tenant);
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    for (theirs, own) in pairs {
        let own = own.as_ref().map_or(&[][..], |own| &own.chunks);
        let id = theirs.id;
        let partition = theirs.id.partition(partition_count);
        let labels = theirs.labels.as_packed();
        if own.is_empty() && decode_whole_floats(&theirs.chunks, keep, &mut timestamps, &mut values) {
            parts.reserve(DEFINITION_BYTES + labels.len());
            parts.builder.define(partition, id, labels);
            for (at, value) in timestamps.iter().zip(&values) {
                parts.reserve(SAMPLE_BYTES);
                parts.builder.push(partition, id, *at, *value);
            }
            continue;
        }
        let samples = missing_samples(&theirs.chunks, own, keep).map_err(|e| PullError::Unreadable(e.to_string()))?;
        if samples.is_empty() {
            continue;
        }
        parts.reserve(DEFINITION_BYTES + labels.len());
        parts.builder.define(partition, id, labels);
        for (at, value) in samples {
            parts.reserve(SAMPLE_BYTES + histogram_bytes_max(&value));
            parts.builder.value(partition, id, at, &value);
        }
    }
    Ok(parts.finish())
}

/// Replaces the columns by the samples of these chunks. Returns false unless there are samples, and all are floats, in
/// order, and accepted by `keep`. That holds for nearly all series of a fill.
fn decode_whole_floats(
    chunks: &[Chunk],
    keep: &dyn Fn(TimestampMs) -> bool,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> bool {
    timestamps.clear();
    values.clear();
    chunks.iter().all(|chunk| chunk.encoding == ChunkEncoding::Xor)
        && chunkenc::decode_many_xor(chunks.iter().map(|chunk| &chunk.data[..]), timestamps, values) > Some(0)
        && timestamps.is_sorted_by(|a, b| a < b)
        && timestamps.iter().all(|at| keep(TimestampMs(*at)))
}

/// The samples in `theirs` that are not in `own`, or win over the value there.
fn missing_samples(
    theirs: &[Chunk],
    own: &[Chunk],
    keep: &dyn Fn(TimestampMs) -> bool,
) -> Result<Vec<(i64, SampleValue)>, chunkenc::DecodeError> {
    // Most chunks of replicas are equal.
    let theirs: Vec<&Chunk> = theirs.iter().filter(|chunk| !own.contains(chunk)).collect();
    let mut missing = samples_of(theirs.iter().copied())?;
    missing.retain(|(at, _)| keep(TimestampMs(*at)));
    let overlaps = |chunk: &&Chunk| theirs.iter().any(|other| chunk.mint <= other.maxt && other.mint <= chunk.maxt);
    let held = samples_of(own.iter().filter(overlaps))?;
    missing.retain(|(at, value)| match held.binary_search_by_key(at, |(at, _)| *at) {
        Ok(found) => !join(held[found].1.clone(), value.clone()).means(&held[found].1),
        Err(_) => true,
    });
    Ok(missing)
}

/// The samples of these chunks, sorted by time, each time once.
fn samples_of<'a>(chunks: impl Iterator<Item = &'a Chunk>) -> Result<Vec<(i64, SampleValue)>, chunkenc::DecodeError> {
    let mut samples = Vec::new();
    for chunk in chunks {
        samples.extend(storage::values::decode(chunk.encoding, &chunk.data)?);
    }
    if !samples.is_sorted_by(|a, b| a.0 < b.0) {
        samples.sort_by_key(|(at, _)| *at);
        let mut joined: Vec<(i64, SampleValue)> = Vec::with_capacity(samples.len());
        for (at, value) in samples {
            match joined.pop_if(|last| last.0 == at) {
                Some((_, held)) => joined.push((at, join(held, value))),
                None => joined.push((at, value)),
            }
        }
        samples = joined;
    }
    Ok(samples)
}

fn metadata_parts(
    group: GroupId,
    tenant: &TenantId,
    metadata: impl IntoIterator<Item = (String, Metadata)>,
) -> Vec<Batch> {
    let mut parts = PartBuilder::new(group, tenant);
    for (family, metadata) in metadata {
        parts.reserve(SAMPLE_BYTES + family.len() + metadata.help.len() + metadata.unit.len());
        // The head keeps metadata by tenant, whatever the partition.
        parts.builder.metadata(PartitionId(0), &family, &metadata);
    }
    parts.finish()
}

/// Builds batches that respect the size limit.
struct PartBuilder<'a> {
    group: GroupId,
    tenant: &'a TenantId,
    builder: BatchBuilder,
    finished: Vec<Batch>,
}

impl<'a> PartBuilder<'a> {
    fn new(group: GroupId, tenant: &'a TenantId) -> PartBuilder<'a> {
        PartBuilder { group, tenant, builder: BatchBuilder::new(), finished: Vec::new() }
    }

    /// Starts another batch if `more` bytes do not fit into this one.
    fn reserve(&mut self, more: usize) {
        if !self.builder.is_empty() && self.builder.byte_len_max() + more > BATCH_BYTES_MAX {
            self.flush();
        }
    }

    fn flush(&mut self) {
        // Peers never request parts by name.
        let header = BatchHeader { group: self.group.0, generation: 0, writer: 0, seq: 0 };
        let mut bytes = Vec::with_capacity(self.builder.byte_len_max());
        self.builder.finish(header, self.tenant, &mut bytes);
        self.finished.push(Batch::parse(bytes.into()).expect("the builder makes batches"));
    }

    fn finish(mut self) -> Vec<Batch> {
        if !self.builder.is_empty() {
            self.flush();
        }
        self.finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A chunk with these samples, as the head encodes it.
    fn chunks(samples: &[(i64, f64)]) -> Vec<Chunk> {
        let samples = samples.iter().map(|(at, value)| (*at, SampleValue::Float(*value))).collect();
        let chunk = |c: storage::values::EncodedChunk| Chunk {
            encoding: c.encoding,
            mint: TimestampMs(c.mint),
            maxt: TimestampMs(c.maxt),
            data: c.data.into(),
        };
        storage::values::encode(samples).into_iter().map(chunk).collect()
    }

    fn check(theirs: &[Chunk], own: &[Chunk], expected: &[(i64, f64)]) {
        let missing = missing_samples(theirs, own, &|at| at.0 != 50).unwrap();
        let floats = missing.into_iter().map(|(at, value)| match value {
            SampleValue::Float(value) => (at, value),
            other => panic!("{other:?}"),
        });
        assert_eq!(floats.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_samples_that_change_something_are_copied() {
        let theirs = chunks(&[(10, 1.0), (20, 2.0), (30, 3.0), (50, 5.0)]);
        check(&theirs, &[], &[(10, 1.0), (20, 2.0), (30, 3.0)]);
        check(&theirs, &theirs, &[]);
        // Of two values the greater stays.
        check(&theirs, &chunks(&[(10, 0.5), (20, 2.5), (40, 4.0)]), &[(10, 1.0), (30, 3.0)]);
        // Late samples are in chunks of their own.
        let late = [chunks(&[(10, 1.0), (30, 3.0)]), chunks(&[(20, 2.0), (30, 4.0)])].concat();
        check(&late, &chunks(&[(10, 1.0)]), &[(20, 2.0), (30, 4.0)]);
        assert!(theirs.iter().all(|chunk| chunk.encoding == ChunkEncoding::Xor));
    }

    #[test]
    fn only_ordered_floats_that_are_all_kept_are_copied_without_comparing() {
        let whole = |chunks: &[Chunk]| {
            let mut timestamps = vec![0];
            let mut values = vec![0.0];
            decode_whole_floats(chunks, &|at| at.0 != 50, &mut timestamps, &mut values).then_some((timestamps, values))
        };
        let early = chunks(&[(10, 1.0), (20, 2.0)]);
        let late = chunks(&[(30, 3.0)]);
        assert_eq!(whole(&[&early[..], &late].concat()), Some((vec![10, 20, 30], vec![1.0, 2.0, 3.0])));
        assert_eq!(whole(&[&late[..], &early].concat()), None);
        assert_eq!(whole(&[&late[..], &late].concat()), None);
        assert_eq!(whole(&chunks(&[(40, 4.0), (50, 5.0)])), None);
        assert_eq!(whole(&[]), None);
    }

    #[test]
    fn parts_respect_the_limit_of_a_batch() {
        let tenant = TenantId::anonymous();
        let labels = model::Labels::from_pairs([("__name__", "m")]).unwrap();
        let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
        let samples: Vec<(i64, f64)> = (0..100_000).map(|n| (n * 1000, n as f64)).collect();
        let pairs = [(Series { id, labels, chunks: chunks(&samples) }, None)];
        let parts = missing_parts(GroupId(0), &tenant, 16, &pairs, &|_| true).unwrap();
        assert!(parts.len() > 1, "they do not fit into one batch");
        assert_eq!(parts.iter().map(Batch::sample_count).sum::<usize>(), samples.len());
    }

    #[test]
    fn half_of_the_parts_are_half_of_every_tenant() {
        let tenants = ["large", "small", "tiny"].map(|name| TenantId::new(name).unwrap());
        let all: Vec<_> = parts(&tenants).collect();
        for tenant in &tenants {
            assert_eq!(all[..all.len() / 2].iter().filter(|(of, _)| *of == tenant).count(), 8);
        }
    }
}
