//! Messages of every type as seeds for fuzzing.

use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use bytes::Bytes;
use cluster::{Address, Zone};
use cluster::{ClusterId, GenerationNumber, GroupId, Incarnation, NodeId, Replica, SingleNode, next_step};
use futures::{FutureExt, Stream, StreamExt};
use model::{
    Exemplar, ExemplarSeries, Labels, MatchOp, Matcher, Metadata, MetricType, PartitionId, SeriesId, TenantId,
    TimeRange, TimestampMs,
};
use replication::alone::Voucher;
use replication::quorum::ReplicaFlags;
use replication::replica::{ListReply, NotNow, PushReply, ReadReply, SealReply, SnapshotHead};
use replication::{BatchKey, GroupEntry, PositionContent};
use role_api::{FetchRequest, IndexEntry, LabelRequest, ManifestReply, SnapshotReply};
use storage::{
    Chunk, ChunkEncoding, LabelQuery, SelectError, SelectRequest, Series, Shard, WantedLabels, WantedSamples,
};

use crate::message_stream::{messages, series_messages};
use crate::record::{PushResponse, encode};
use role_api::{TaskInput, TaskMessage, TaskRequest};
use storage::{PartitionSet, TaskCost};

/// A message with its name.
type Seed = (&'static str, Bytes);

fn replica(name: &str, incarnation: u64) -> Replica {
    Replica { node: NodeId::new(name).expect("a short name"), incarnation: Incarnation(incarnation) }
}

/// A group of one replica that was replaced once.
fn entry() -> GroupEntry {
    let mut state = cluster::ReplicatedState::default();
    for incarnation in 1..=2 {
        let node = SingleNode {
            cluster: ClusterId(1),
            partition_count: 4,
            node: NodeId::new("a").expect("a short name"),
            zone: Zone::new("z").expect("a short name"),
            address: Address::new("h:1").expect("an address"),
            incarnation: Incarnation(incarnation),
            features: cluster::Features::default(),
        };
        while let Some(command) = next_step(state.map(), &node) {
            state.apply(state.applied() + 1, &command);
        }
    }
    Arc::new(state.map().groups()[0].clone())
}

fn labels(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "é")]).expect("names are unique")
}

fn tenant() -> TenantId {
    TenantId::new("some-tenant").expect("a short name")
}

fn range() -> TimeRange {
    TimeRange::new(TimestampMs(-5), TimestampMs(1 << 40))
}

fn matchers() -> Vec<Matcher> {
    let all = [(MatchOp::Equal, "a"), (MatchOp::NotEqual, ""), (MatchOp::Regex, "c.*|d"), (MatchOp::NotRegex, "e+")];
    all.iter().map(|(op, value)| Matcher::new("job", *op, value).expect("valid expressions")).collect()
}

fn select() -> SelectRequest {
    SelectRequest {
        tenant: tenant(),
        range: range(),
        matchers: matchers(),
        shard: Shard { index: 3, count: 8 },
        samples: WantedSamples::Newest,
        labels: WantedLabels::All,
        series_max: 1_000_000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

fn held() -> ReadReply {
    ReadReply::Held {
        flags: ReplicaFlags { generation: GenerationNumber(4), filled: true },
        dropped: vec![(TimestampMs(7_200_000), "closed/c/0/7200000.json".into())],
        watermark: TimestampMs(3_600_000),
    }
}

fn batch(seq: u64, samples: i64) -> Batch {
    let tenant = tenant();
    let labels = labels("m");
    let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
    let mut builder = BatchBuilder::new();
    builder.define(PartitionId(0), id, labels.as_packed());
    (0..samples).for_each(|t| builder.push(PartitionId(0), id, t * 1000, 0.5));
    let mut bytes = Vec::new();
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 7, seq }, &tenant, &mut bytes);
    Batch::parse(Bytes::from(bytes)).expect("we built it")
}

fn task() -> TaskRequest {
    TaskRequest {
        cut: None,
        tenant: tenant(),
        query: Bytes::from_static(b"query"),
        partitions: PartitionSet::new(64, [PartitionId(1)]),
        input: TaskInput::Blocks { blocks: vec![(7, replica("s", 1).node)], groups: vec![GroupId(2)] },
        deleted: vec![(vec![Matcher::equal("job", "a")], range())],
        series_max: 1000,
        is_rule: true,
        deadline: None,
    }
}

/// Requests of every type.
pub fn requests() -> Vec<Seed> {
    let entry = entry();
    let query =
        LabelQuery { tenant: tenant(), range: range(), matcher_sets: vec![matchers(), Vec::new()], limit: None };
    let label = |name: Option<&str>| LabelRequest { name: name.map(str::to_owned), query: query.clone() };
    vec![
        ("list", encode(&(replica("a", 1), entry.clone(), 7u64))),
        ("seal", encode(&(entry.clone(), TimestampMs(7_200_000)))),
        (
            "fetch",
            encode(&FetchRequest { group: entry.id(), positions: vec![1, 2, u64::MAX], define: vec![SeriesId(1)] }),
        ),
        ("select", encode(&(entry.clone(), select()))),
        ("vouch", encode(&(entry.clone(), range(), 7u64))),
        ("label_names", encode(&(entry.clone(), label(None)))),
        ("label_values", encode(&(entry.clone(), label(Some("job"))))),
        ("exemplars", encode(&(tenant(), range(), vec![matchers(), Vec::new()]))),
        ("metadata", encode(&tenant())),
        ("store_select", encode(&(vec![1u128, u128::MAX], select()))),
        ("manifest", encode(&(tenant(), "closed/c/0/7200000.json".to_owned()))),
        ("task", encode(&task())),
        ("snapshot", encode(&entry)),
        ("group", Bytes::from(entry.encode())),
    ]
}

/// Responses of a single message, of every type.
pub fn responses() -> Vec<Seed> {
    let push = |reply| encode(&PushResponse::Replied(reply));
    let flags = ReplicaFlags { generation: GenerationNumber(4), filled: false };
    let key = BatchKey { writer: 1, seq: 2 };
    let items = vec![
        (1, PositionContent::Batch { key, bounds: Some((TimestampMs(1), TimestampMs(2))) }),
        (2, PositionContent::Batch { key, bounds: None }),
        (9, PositionContent::Merged { of: replica("b", 1), position: 3 }),
    ];
    let head = SnapshotHead {
        of: replica("b", 1),
        flags,
        position: 77,
        covers: [(replica("a", 1), 5), (replica("c", 1), 6)].into(),
        sealed_before: TimestampMs(7_200_000),
        dropped: [(TimestampMs(0), "closed/c/0/0.json".into())].into(),
        watermark: TimestampMs(-7_200_000),
    };
    let unreadable = SelectError::Unreadable { what: "block".into(), reason: "é".into() };
    vec![
        ("push_send_entry", encode(&PushResponse::SendEntry)),
        ("push_ok", push(PushReply::Ok(GenerationNumber(3)))),
        ("push_stale", push(PushReply::Stale(entry()))),
        ("push_not_now", push(PushReply::NotNow(NotNow::Unfilled))),
        ("push_sealed", push(PushReply::Sealed(TimestampMs(-1)))),
        ("push_need", push(PushReply::Need(vec![SeriesId(1), SeriesId(u128::MAX)]))),
        ("push_full", push(PushReply::Full { limit_bytes: 64 << 20 })),
        ("push_refused", push(PushReply::Rejected("why".into()))),
        (
            "voucher",
            encode(&Voucher { reply: ReadReply::Stale(entry()), holds: Some(vec![items[0].1.clone()]), page: None }),
        ),
        ("listed", encode(&ListReply::Listed { to: 9, items })),
        ("list_truncated", encode(&ListReply::Truncated)),
        ("snapshot", encode(&SnapshotReply { reply: Ok(head), tenants: vec![tenant()] })),
        ("snapshot_stale", encode(&SnapshotReply { reply: Err(entry()), tenants: Vec::new() })),
        ("sealed", encode(&SealReply::Sealed { flags, position: 5 })),
        ("seal_stale", encode(&SealReply::Stale(entry()))),
        ("read_held", encode(&held())),
        ("read_stale", encode(&ReadReply::Stale(entry()))),
        ("manifest", encode(&ManifestReply { start: TimestampMs(1), blocks: vec![1, 2], hole: true })),
        ("task_end", encode(&TaskMessage::End { state_bytes: 5, cost: TaskCost::default(), lost: vec!["why".into()] })),
        ("select_too_many", encode(&SelectError::TooManySeries { limit: 7 })),
        ("select_unreadable", encode(&unreadable)),
    ]
}

/// Messages of streamed responses, each with its position in the response.
pub fn streams() -> Vec<Vec<Bytes>> {
    let exemplar = |t: Option<i64>| Exemplar { labels: labels("trace"), value: 0.5, timestamp: t.map(TimestampMs) };
    let exemplars = ExemplarSeries { labels: labels("m"), exemplars: vec![exemplar(None), exemplar(Some(-1))] };
    let metadata = Metadata { metric_type: MetricType::GaugeHistogram, help: "é".into(), unit: "s".into() };
    let counts = ("job".to_owned(), vec![("node".to_owned(), 3u64), (String::new(), 1)]);
    let of_group = (GroupId(1), TimestampMs(5));
    let entries = vec![
        IndexEntry { block: 1, origin: Some(of_group), range: range(), unreadable: None },
        IndexEntry { block: 2, origin: None, range: range(), unreadable: Some("why".into()) },
    ];
    let chunk = |(n, encoding): (i64, &ChunkEncoding)| Chunk {
        encoding: *encoding,
        mint: TimestampMs(n * 100),
        maxt: TimestampMs(n * 100 + 99),
        data: Bytes::from(vec![7; 20]),
    };
    let chunks: Vec<Chunk> = (0..).zip(&ChunkEncoding::ALL).map(chunk).collect();
    let one = |id, chunks: &[Chunk]| Series { id: SeriesId(id), labels: labels("m"), chunks: chunks.to_vec() };
    let series = vec![one(1, &chunks), one(2, &[]), one(u128::MAX, &chunks[..1])];
    let large = Chunk { data: Bytes::from(vec![9; 300 << 10]), ..chunks[0].clone() };
    // Larger than a fragment, so it continues in the next.
    let split = vec![one(1, &[large.clone(), chunks[1].clone(), large])];
    let failure = SelectError::Unavailable("gone".into());
    vec![
        all_of(messages(&held(), vec![batch(1, 20).bytes().clone(), batch(2, 3).bytes().clone()])),
        all_of(messages(&true, vec![exemplars])),
        all_of(messages(&true, vec![("up".to_owned(), metadata)])),
        all_of(messages(&((7u64, 8u64), Some((TimestampMs(1), TimestampMs(2)))), vec![counts])),
        all_of(messages(&vec![1u128], vec!["job".to_owned(), String::new()])),
        all_of(messages(&true, entries)),
        all_of(series_messages(&held(), futures::stream::iter([Ok(series), Err(failure)]).boxed(), WantedLabels::All)),
        all_of(series_messages(&true, futures::stream::iter([Ok(split)]).boxed(), WantedLabels::All)),
    ]
}

/// Collects a stream that is always ready.
fn all_of(messages: impl Stream<Item = Bytes>) -> Vec<Bytes> {
    messages.collect().now_or_never().expect("the stream is always ready")
}
