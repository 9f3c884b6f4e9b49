//! Uploads over HTTP into a bucket in a folder, with the client of `narthex tool`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use axum::extract::Request;
use block::{Block, BlockMeta, Format, LocalBlock, ThanosFile, ThanosMeta};
use bucket::{Blocks, Bucket, BucketTenancy, ImportOwner};
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue, Method};
use model::{DurationMs, Labels, SampleValue, TimestampMs};
use prometheus_import::CompactorRetention;
use sample_transfer::{AcceptedLoss, BlockBuilder, Connection, RawSeries, TransferProgress, Uploaded};
use tenant_access::Caller;
use tenants::Tenants;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use ulid::Ulid;

use crate::{Options, Uploads};

const NOW: i64 = 1_800_000_000_000;
const HOUR: i64 = 3_600_000;
const BYTES_MAX: u64 = 100_000;
const TENANTS: &str = "enabled: true\ntenants:\n  a:\n  b:\n  small: {max_series: 2}\n";
const TENANT_HEADER: &str = "x-scope-orgid";

struct Harness {
    uploads: Arc<Uploads>,
    now: Arc<AtomicI64>,
    format_max: Arc<parking_lot::Mutex<Format>>,
    url: String,
    runtime: Runtime,
    folder: tempfile::TempDir,
}

impl Harness {
    fn new() -> Harness {
        Harness::with_size(None)
    }

    fn with_size(bytes: Option<u64>) -> Harness {
        let folder = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let now = Arc::new(AtomicI64::new(NOW));
        let clock = now.clone();
        let format_max = Arc::new(parking_lot::Mutex::new(Format::Prometheus));
        let allowed = format_max.clone();
        let (uploads, url) = runtime.block_on(async {
            let bucket = Bucket::local(&folder.path().join("bucket")).unwrap().with_tenancy(|| BucketTenancy::On);
            let options = Options {
                folder: folder.path().join("uploads"),
                blocks: Blocks::load(bucket).await.unwrap(),
                cluster: Box::new(|| Some("ours".to_owned())),
                format_max: Box::new(move || *allowed.lock()),
                tenants: Tenants::new(config::tenants::parse_tenants(TENANTS, "").unwrap()),
                retention: Arc::new(move |_| CompactorRetention {
                    time: Some(DurationMs(100 * HOUR)),
                    time_min: Some(DurationMs(1)),
                    time_unmatched: Some(DurationMs(1)),
                    bytes,
                }),
                bytes_max: BYTES_MAX,
                memory_bytes_max: 1 << 30,
                spreads_within: std::time::Duration::ZERO,
                clock: Arc::new(move || TimestampMs(clock.load(Ordering::Relaxed))),
                stopped: watch::channel(false).1,
            };
            let uploads = Uploads::open(options, &process::Process::default()).unwrap();
            let router = uploads.router().layer(axum::middleware::map_request(async |mut request: Request| {
                let caller = Caller::for_tests(&[request.headers()[TENANT_HEADER].to_str().unwrap()], false);
                request.extensions_mut().insert(caller);
                if request.headers().contains_key("x-short-timeout") {
                    request.extensions_mut().insert(server::ReadTimeout::new(Duration::from_secs(3)));
                }
                request
            }));
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = listener.local_addr().unwrap().to_string();
            tokio::spawn(axum::serve(listener, router).into_future());
            (uploads, url)
        });
        Harness { uploads, now, format_max, url, runtime, folder }
    }

    fn connect(&self, tenant: &'static str) -> Connection {
        let client = Client::new(&config::HttpClientConfig::parse("{}", "").unwrap(), &Default::default(), "test");
        let headers = [(HeaderName::from_static(TENANT_HEADER), HeaderValue::from_static(tenant))];
        Connection::new(&self.url, client.unwrap(), HeaderMap::from_iter(headers)).unwrap()
    }

    /// A local block with two samples in each series, the last at `last`. It lists its files.
    fn block(&self, name: u128, series: usize, last: i64) -> BlockMeta {
        let mut builder = BlockBuilder::new(self.folder.path(), Ulid(name)).unwrap();
        for number in 0..series {
            let labels = Labels::from_pairs([("__name__", "m"), ("n", &number.to_string())]).unwrap();
            let samples = [last - 1, last].map(|at| (at, SampleValue::Float(1.0)));
            builder.add(RawSeries { labels, chunks: storage::chunks::encode(samples.into()) }).unwrap();
        }
        builder.finish().unwrap().unwrap()
    }

    fn path(&self, meta: &BlockMeta) -> PathBuf {
        self.folder.path().join(meta.ulid.to_string())
    }

    fn upload(&self, tenant: &'static str, meta: &BlockMeta) -> Result<Uploaded, sample_transfer::Error> {
        sample_transfer::upload(&self.connect(tenant), &self.path(meta), meta, None, &TransferProgress::hidden())
    }

    /// One step of an upload. Returns the status.
    fn post(&self, tenant: &'static str, meta: &BlockMeta, step: &str, body: Vec<u8>) -> u16 {
        let path = format!("/api/v1/upload/block/{}/{step}", meta.ulid);
        match self.connect(tenant).send(Method::POST, &path, HeaderMap::new(), body.into()) {
            Ok(_) => 200,
            Err(sample_transfer::Error::Rejected { status, .. }) => status,
            Err(other) => panic!("{other}"),
        }
    }

    fn start(&self, tenant: &'static str, meta: &BlockMeta) -> u16 {
        self.post(tenant, meta, "start", serde_json::to_vec(meta).unwrap())
    }

    fn send(&self, tenant: &'static str, meta: &BlockMeta, file: &str) -> u16 {
        self.post(tenant, meta, &format!("files?path={file}"), fs::read(self.path(meta).join(file)).unwrap())
    }

    fn entries(&self, folder: &str) -> usize {
        fs::read_dir(self.folder.path().join(folder)).unwrap().count()
    }

    fn stored(&self) -> Vec<Arc<BlockMeta>> {
        self.uploads.options.blocks.metas()
    }

    fn check_rejected(&self, tenant: &'static str, meta: &BlockMeta, reason: &str) {
        let before = self.entries("bucket");
        let error = self.upload(tenant, meta).unwrap_err();
        assert!(
            matches!(&error, sample_transfer::Error::BlockRejected { text, .. } if text.contains(reason)),
            "{error}"
        );
        assert_eq!((self.entries("bucket"), self.entries("uploads")), (before, 0), "{reason}");
    }
}

fn with_thanos(meta: &BlockMeta, change: impl FnOnce(&mut ThanosMeta)) -> BlockMeta {
    let mut meta = meta.clone();
    change(meta.thanos.get_or_insert_default());
    meta
}

#[test]
fn a_block_is_stored_once_for_each_tenant_and_belongs_to_the_cluster() {
    let rig = Harness::new();
    let limits = sample_transfer::upload_limits(&rig.connect("a")).unwrap();
    assert_eq!((limits.retention, limits.retention_min), (Some(DurationMs(100 * HOUR)), Some(DurationMs(1))));
    let meta = rig.block(1, 3, NOW - HOUR);
    let is_uploaded =
        |tenant| sample_transfer::is_uploaded(&rig.connect(tenant), meta.ulid, &TransferProgress::hidden()).unwrap();
    assert_eq!(rig.upload("a", &meta).unwrap(), Uploaded::Stored);
    assert_eq!((is_uploaded("a"), is_uploaded("b")), (true, false));
    assert_eq!(rig.upload("a", &meta).unwrap(), Uploaded::Held);
    assert_eq!(rig.upload("b", &meta).unwrap(), Uploaded::Stored);
    let stored = rig.stored();
    let mut tenants: Vec<_> = stored.iter().map(|meta| bucket::tenant_of(meta)).collect();
    tenants.sort_unstable();
    assert_eq!((tenants, rig.entries("uploads")), (vec!["a", "b"], 0));
    assert_eq!(stored[0].stats.num_samples, 6);
    assert_eq!(bucket::import_owner(&stored[0]), Some(ImportOwner::Cluster("ours".to_owned())));
}

#[test]
fn a_block_that_would_expire_or_push_out_others_is_rejected_unless_the_loss_is_accepted() {
    let rig = Harness::with_size(Some(40_000));
    let accepting = |loss, meta: &BlockMeta| {
        let mut connection = rig.connect("b");
        connection.accept_loss(loss);
        sample_transfer::upload(&connection, &rig.path(meta), meta, None, &TransferProgress::hidden()).ok()
    };
    let old = rig.block(1, 1, NOW - 101 * HOUR);
    rig.check_rejected("b", &old, "the retention of 4d4h would remove it");
    assert_eq!(accepting(AcceptedLoss::Age, &old), Some(Uploaded::Stored));

    let [first, second] = [2, 3].map(|name| rig.block(name, 300, NOW - HOUR));
    assert_eq!(rig.upload("a", &first).unwrap(), Uploaded::Stored);
    rig.check_rejected("b", &second, "storage.tsdb.retention.size would remove");
    assert_eq!(rig.upload("a", &first).unwrap(), Uploaded::Held);
    assert_eq!(accepting(AcceptedLoss::Age, &second), None);
    assert_eq!(accepting(AcceptedLoss::Any, &second), Some(Uploaded::Stored));
}

#[test]
fn an_upload_that_overlaps_a_stored_block_or_lists_its_sources_does_not_replace_it() {
    let rig = Harness::new();
    rig.upload("a", &rig.block(1, 3, NOW - HOUR)).unwrap();
    let first = rig.stored()[0].ulid;
    let mut merged = rig.block(2, 1, NOW - HOUR);
    merged.compaction.sources.extend([Ulid(1), first]);
    for tenant in ["a", "b"] {
        assert_eq!(rig.upload(tenant, &merged).unwrap(), Uploaded::Stored);
    }
    assert_eq!((rig.stored().len(), rig.uploads.options.blocks.superseded().len()), (3, 0));
    let mut parent = rig.block(3, 1, NOW - HOUR);
    parent.compaction.sources = vec![Ulid(1), Ulid(2)];
    assert_eq!(rig.upload("a", &parent).unwrap(), Uploaded::Held);
}

#[test]
fn a_block_that_is_uploaded_again_after_it_has_left_the_bucket_gets_a_new_name() {
    let rig = Harness::new();
    let meta = rig.block(1, 3, NOW - HOUR);
    rig.upload("a", &meta).unwrap();
    let first = rig.stored()[0].clone();
    rig.runtime
        .block_on(rig.uploads.options.blocks.delete(bucket::DeletionReason::Unlisted.permit(first.ulid)))
        .unwrap();
    assert_eq!([(); 2].map(|()| rig.upload("a", &meta).unwrap()), [Uploaded::Stored, Uploaded::Held]);
    let [second] = &rig.stored()[..] else { panic!("not one block") };
    assert_ne!(second.ulid, first.ulid);
    // A backup may keep a block that was merged from the first.
    let mut merged = BlockMeta { ulid: Ulid(9), ..BlockMeta::clone(&first) };
    merged.compaction.sources.push(Ulid(8));
    assert!(bucket::superseded([&merged], [&**second]).is_empty());
}

#[test]
fn the_shards_of_a_block_of_mimir_are_all_stored() {
    let rig = Harness::new();
    for (name, shard) in [(1, "1_of_2"), (2, "2_of_2")] {
        let mut meta = with_thanos(&rig.block(name, 1, NOW - HOUR), |thanos| {
            thanos.labels.insert("__compactor_shard_id__".to_owned(), shard.to_owned());
        });
        meta.compaction.sources = vec![Ulid(7), Ulid(8)];
        assert_eq!(rig.upload("a", &meta).unwrap(), Uploaded::Stored);
    }
    assert!(rig.uploads.options.blocks.superseded().is_empty());
}

#[test]
fn a_block_may_have_as_many_series_as_ingesters_admit() {
    let rig = Harness::new();
    assert_eq!(rig.upload("small", &rig.block(1, 3, NOW - HOUR)).unwrap(), Uploaded::Stored);
}

#[test]
fn a_bad_block_is_rejected_with_the_reason_and_leaves_nothing() {
    let rig = Harness::new();
    let good = rig.block(1, 3, NOW - HOUR);
    let labelled = |name: &str| with_thanos(&good, |thanos| drop(thanos.labels.insert(name.into(), "b".into())));
    rig.check_rejected("a", &labelled("tenant_id"), "belongs to the tenant \"b\"");
    rig.check_rejected("a", &labelled("__org_id__"), "belongs to the tenant \"b\"");
    rig.check_rejected("a", &labelled("replica"), "external label \"replica\"");
    rig.check_rejected("a", &with_thanos(&good, |thanos| thanos.downsample.resolution = 300_000), "downsampled");
    rig.check_rejected("a", &BlockMeta { min_time: -1, ..good.clone() }, "not before 1970");
    rig.check_rejected("a", &BlockMeta { max_time: good.max_time - 1, ..good.clone() }, "outside of the block's time");
    rig.check_rejected("small", &rig.block(9, 4, NOW - HOUR), "raise the tenant's max_series of 2");
    rig.check_rejected("a", &rig.block(2, 5000, NOW - HOUR), "--web.block-upload.max-size");
    rig.check_rejected("a", &rig.block(3, 1, NOW + HOUR), "into the future");
    rig.check_rejected("a", &rig.block(4, 1, NOW + 30 * HOUR), "into the future");
    for file in ["index", "chunks/000001"] {
        let path = rig.path(&good).join(file);
        let whole = fs::read(&path).unwrap();
        let mut changed = whole.clone();
        changed[12] ^= 1;
        for corrupt in [&changed[..], &whole[..whole.len() - 5]] {
            fs::write(&path, corrupt).unwrap();
            rig.check_rejected("a", &good, file);
        }
        fs::write(&path, whole).unwrap();
    }
    assert_eq!(rig.upload("a", &good).unwrap(), Uploaded::Stored);
}

#[test]
fn a_range_that_has_not_ended_is_cut_to_the_last_sample() {
    let rig = Harness::new();
    rig.upload("a", &BlockMeta { max_time: NOW + HOUR, ..rig.block(1, 1, NOW - 5) }).unwrap();
    assert_eq!(rig.stored()[0].max_time, NOW - 4);
}

#[test]
fn files_must_be_those_that_the_tenant_has_announced() {
    let rig = Harness::new();
    let meta = rig.block(1, 3, NOW - HOUR);
    let outside = ThanosFile { rel_path: "../index".to_owned(), size_bytes: 1 };
    assert_eq!(rig.start("a", &with_thanos(&meta, |thanos| thanos.files.push(outside))), 400);
    assert_eq!(rig.send("a", &meta, "index"), 404);
    assert_eq!(rig.start("a", &meta), 200);
    assert_eq!(rig.send("b", &meta, "index"), 404);
    assert_eq!(rig.post("a", &meta, "files?path=../index", vec![1]), 400);
    assert_eq!(rig.post("a", &meta, "files?path=index", vec![1; 5000]), 413);
    assert_eq!(rig.send("a", &meta, "chunks/000001"), 200);
    assert_eq!(rig.post("a", &meta, "files?path=index", vec![1]), 400);
    assert_eq!(rig.post("a", &meta, "finish", Vec::new()), 400);
    assert_eq!(rig.entries("bucket"), 0);
}

#[test]
fn an_abandoned_upload_is_removed_after_a_day_and_nothing_else_is() {
    let rig = Harness::new();
    rig.upload("a", &rig.block(1, 1, NOW - HOUR)).unwrap();
    let abandoned = rig.block(2, 1, NOW - HOUR);
    let slow = rig.block(3, 1, NOW - HOUR);
    assert_eq!((rig.start("a", &abandoned), rig.start("a", &slow)), (200, 200));
    assert_eq!(rig.send("a", &abandoned, "index"), 200);
    rig.now.store(NOW + 23 * HOUR, Ordering::Relaxed);
    assert_eq!(rig.send("a", &slow, "index"), 200);
    rig.uploads.remove_abandoned();
    assert_eq!(rig.entries("uploads"), 2);
    rig.now.store(NOW + 25 * HOUR, Ordering::Relaxed);
    rig.uploads.remove_abandoned();
    assert_eq!(rig.entries("uploads"), 1);
    assert_eq!((rig.send("a", &abandoned, "index"), rig.send("a", &slow, "chunks/000001")), (404, 200));
    rig.runtime.block_on(rig.uploads.options.blocks.refresh()).unwrap();
    assert_eq!(rig.stored().len(), 1);
}

#[test]
fn unfinished_uploads_hold_up_only_their_tenant_and_only_for_a_while() {
    let rig = Harness::new();
    let meta = rig.block(1, 1, NOW - HOUR);
    for name in 100..116 {
        assert_eq!(rig.start("a", &BlockMeta { ulid: Ulid(name), ..meta.clone() }), 200);
    }
    assert_eq!((rig.start("a", &meta), rig.start("b", &meta)), (429, 200));
    rig.now.store(NOW + HOUR, Ordering::Relaxed);
    assert_eq!((rig.start("a", &meta), rig.entries("uploads")), (200, 2));
}

#[test]
fn a_parquet_block_is_stored_as_it_is_only_if_the_cluster_reads_that_format() {
    for format in [Format::Parquet, Format::CompactParquet] {
        for format_max in Format::ALL {
            let rig = Harness::new();
            *rig.format_max.lock() = format_max;
            let original = rig.block(1, 3, NOW - HOUR);
            let merge = compaction::BlockMerge {
                blocks: &[Arc::new(Block::open(Arc::new(LocalBlock::new(rig.path(&original)))).unwrap())],
                ulid: Ulid(2),
                folder: rig.folder.path(),
                format,
                extensions: serde_json::Value::Null,
                deleted: &|_, _| Vec::new(),
                progress: &|_| std::ops::ControlFlow::Continue(()),
            };
            let parquet = merge.run().unwrap().unwrap();
            assert_eq!(rig.start("b", &parquet), if format <= format_max { 200 } else { 400 });
            assert_eq!(rig.upload("a", &parquet).unwrap(), Uploaded::Stored);
            let stored = rig.stored().remove(0);
            let expected = (format.min(format_max), 6, parquet.digest);
            assert_eq!((stored.format(), stored.stats.num_samples, stored.digest), expected);
            let block = Block::open(rig.uploads.options.blocks.bucket().source(stored.ulid)).unwrap();
            compaction::check_digest(&block, &|_| std::ops::ControlFlow::Continue(())).unwrap();
            assert_eq!(rig.start("small", &BlockMeta { version: 1, ..parquet }), 400, "it has Parquet files");
        }
    }
}

impl Harness {
    /// Stores a block of the tenant `a` as an ingester does. `ids` are its partitions out of 4.
    fn put_sharded(&self, name: u128, last: i64, ids: &str) {
        let meta = with_thanos(&self.block(name, 1, last), |thanos| {
            thanos.source = "narthex".to_owned();
            thanos.labels = [("tenant_id".to_owned(), "a".to_owned())].into();
            let own = serde_json::json!({ "cluster": "ours", "partitions": { "count": 4, "ids": ids } });
            thanos.extensions = Some(serde_json::json!({ "narthex": own }));
        });
        fs::write(self.path(&meta).join("meta.json"), serde_json::to_vec(&meta).unwrap()).unwrap();
        let blocks = &self.uploads.options.blocks;
        self.runtime.block_on(blocks.bucket().adopt(&self.path(&meta), meta.ulid)).unwrap();
        self.runtime.block_on(blocks.refresh()).unwrap();
    }

    fn imported(&self) -> Vec<Arc<BlockMeta>> {
        self.stored().into_iter().filter(|meta| bucket::import_owner(meta).is_some()).collect()
    }
}

fn partition_ids(meta: &BlockMeta) -> Vec<u32> {
    bucket::partitions(meta).map_or_else(Vec::new, |list| list.ids().iter().map(|id| id.0).collect())
}

#[test]
fn a_block_is_split_like_the_nearest_blocks_of_its_tenant() {
    // Stored blocks are given by their age in hours and their partitions. The uploaded one is an hour old.
    let check = |stored: &[(i64, &str)], expected: &[&[u32]]| {
        let rig = Harness::new();
        for (name, (hours, ids)) in (10..).zip(stored) {
            rig.put_sharded(name, NOW - hours * HOUR, ids);
        }
        assert_eq!(rig.upload("a", &rig.block(1, 40, NOW - HOUR)).unwrap(), Uploaded::Stored);
        let mut lists = Vec::from_iter(rig.imported().iter().map(|meta| partition_ids(meta)));
        lists.sort();
        assert_eq!(lists, expected, "{stored:?}");
    };
    check(&[(1, "0-1"), (1, "2-3")], &[&[0, 1], &[2, 3]]);
    check(&[(9, "0,2"), (9, "1,3"), (20, "0-1"), (20, "2-3")], &[&[0, 2], &[1, 3]]);
    check(&[(1, "0-1"), (1, "3")], &[&[0, 1], &[2], &[3]]);
    check(&[(1, "0-3"), (9, "0-1"), (9, "2-3")], &[&[]]);
    check(&[(1, "0-1"), (3, "0-2")], &[&[]]);
}

#[test]
fn the_parts_of_a_block_have_each_series_once_and_are_recognised_as_its_upload() {
    let rig = Harness::new();
    rig.put_sharded(10, NOW - HOUR, "0-1");
    rig.put_sharded(11, NOW - HOUR, "2-3");
    let meta = rig.block(1, 40, NOW - HOUR);
    assert_eq!(rig.upload("a", &meta).unwrap(), Uploaded::Stored);
    assert_eq!(rig.upload("a", &meta).unwrap(), Uploaded::Held);
    assert!(rig.uploads.options.blocks.superseded().is_empty());
    let tenant = model::TenantId::new("a").unwrap();
    let mut found = std::collections::BTreeSet::new();
    for part in rig.imported() {
        let folder = rig.folder.path().join("bucket").join(part.ulid.to_string());
        Block::verify(Arc::new(LocalBlock::new(&folder)), part.clone(), 1 << 30, &|| {
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
        let block = Block::open(Arc::new(LocalBlock::new(folder))).unwrap();
        for (labels, _) in block.read_first(&block.postings(&[]).unwrap(), usize::MAX).unwrap().series {
            let partition = model::SeriesId::compute(&tenant, &labels, &mut Vec::new()).partition(4);
            assert!(partition_ids(&part).contains(&partition.0) && found.insert(labels));
        }
        assert_eq!(part.stats.num_samples, 2 * part.stats.num_series);
    }
    assert_eq!((found.len(), rig.entries("uploads")), (40, 0));
}

#[test]
fn a_file_may_take_longer_than_the_read_timeout() {
    let harness = Harness::new();
    let meta = harness.block(1, 3, NOW - HOUR);
    assert_eq!(harness.start("a", &meta), 200);
    let index = fs::read(harness.path(&meta).join("index")).unwrap();
    let mut stream = std::net::TcpStream::connect(&harness.url).unwrap();
    let headers = format!("Host: h\r\n{TENANT_HEADER}: a\r\nX-Short-Timeout: 1\r\nContent-Length: {}", index.len());
    write!(stream, "POST /api/v1/upload/block/{}/files?path=index HTTP/1.1\r\n{headers}\r\n\r\n", meta.ulid).unwrap();
    for piece in index.chunks(index.len() / 20) {
        std::thread::sleep(Duration::from_millis(200));
        stream.write_all(piece).unwrap();
    }
    assert_eq!(BufReader::new(stream).lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
}
