//! One table of tests over both kinds of external source: an endpoint, and a foreign bucket with the same series.

use block::{LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use cluster::{ClusterCommand, ClusterId, Deletion, Feature, ReplicatedState};
use futures::TryStreamExt;
use global_view::{BucketMetrics, ForeignBuckets, GlobalView};
use limits::{Budget, Memory, MemoryPurpose};
use storage::{SelectError, SelectRequest, Shard, Union, WantedLabels, WantedSamples};
use tempfile::TempDir;
use tenants::Tenants;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Endpoint,
    Bucket,
}

const KINDS: [Kind; 2] = [Kind::Endpoint, Kind::Bucket];
const DAY: TimeRange = TimeRange { mint: TimestampMs(0), maxt: TimestampMs(86_400_000) };
const PAIR: [&str; 2] = [r#"x{replica="a"} 1 1 1 1 _ _ 1"#, r#"x{replica="b"} 2 2 2 2 2 2 2"#];

/// A querier that reads `series` from a source of this kind, and the folder of its bucket.
async fn start(kind: Kind, own: &[&str], series: &[&str], others: ExternalSources) -> (Querier, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let querier = match kind {
        Kind::Endpoint => {
            let far = crate::store_api::api(store(series), ApiOptions::default());
            let address = serve(far.store_api(Labels::empty(), Default::default())).await.to_string();
            Querier::start_with(own, options(&[&address]), others).await
        }
        Kind::Bucket => {
            let buckets = Some(Arc::new(bucket(folder.path(), series).await));
            Querier::start_with(own, options(&[]), ExternalSources { buckets, ..others }).await
        }
    };
    (querier, folder)
}

async fn bucket(folder: &std::path::Path, series: &[&str]) -> ForeignBuckets {
    let mut series = store(series).all_series();
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut symbols = SymbolsBuilder::default();
    series.iter().for_each(|series| symbols.add_labels(&series.labels).unwrap());
    let blocks = folder.join("blocks");
    std::fs::create_dir(&blocks).unwrap();
    let disk = Arc::new(LocalDirectory);
    let mut writer =
        block::Writer::create(disk, &blocks, ulid::Ulid(1), DAY, symbols.finish(), WriterLimits::default()).unwrap();
    for series in series {
        writer.add_series(&series.labels, &storage::chunks::disjoint(series.chunks, &|_| Ok(())).unwrap()).unwrap();
    }
    writer.finish(Origin { level: 1, ..Origin::default() }).unwrap();
    std::fs::write(folder.join("old.yml"), format!("type: FILESYSTEM\nconfig: {{directory: {blocks:?}}}")).unwrap();
    let file = folder.join("list.yml");
    std::fs::write(&file, "buckets: [{name: old, objstore_config_file: old.yml, layout: thanos}]").unwrap();
    let mut buckets = ForeignBuckets::from_file(
        &file,
        &|_| None,
        &Default::default(),
        None,
        &Memory::default(),
        &BucketMetrics::default(),
    )
    .unwrap();
    buckets.start().await;
    buckets
}

fn with_replicas() -> ExternalSources {
    ExternalSources { replica_labels: replica_label(), ..ExternalSources::default() }
}

/// A view without series of its own.
fn view(querier: &Querier, scope: ViewScope, memory: &Budget) -> GlobalView {
    querier.external.view(Arc::new(Union::new(Vec::new())), scope, memory.clone())
}

fn request(tenant: &str, name: &str) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::new(tenant).unwrap(),
        range: DAY,
        matchers: vec![Matcher::equal("__name__", name)],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

async fn count(view: &GlobalView, tenant: &str, name: &str) -> Result<usize, SelectError> {
    Ok(view.select(request(tenant, name)).try_concat().await?.len())
}

async fn is_cacheable(view: &GlobalView, tenant: &str) -> bool {
    let SelectRequest { tenant, range, matchers, .. } = request(tenant, "x");
    view.revision(&RevisionRequest { tenant, range, selectors: vec![matchers], since: Vec::new() }).await.is_some()
}

#[tokio::test]
async fn replicas_are_merged_unless_dedup_is_off_and_their_label_is_listed() {
    for kind in KINDS {
        let (querier, _folder) = start(kind, &[], &PAIR, with_replicas()).await;
        assert_eq!(querier.samples("x", &[]).await, [": 0=1 10=1 20=1 30=1 40=2 50=2 60=1"], "{kind:?}");
        assert_eq!(querier.samples("x", &[("dedup", "false")]).await.len(), 2, "{kind:?}");
        let (_, body) = querier.get("/api/v1/label/replica/values", &[]).await;
        assert_eq!(body["data"], json!(["a", "b"]), "{kind:?}");
        let (_, body) = querier.get("/api/v1/series", &[("match[]", "x")]).await;
        assert_eq!(body["data"], json!([{ "__name__": "x" }]), "{kind:?}");
    }
}

#[tokio::test]
async fn a_source_with_equal_labels_is_a_replica_of_its_own() {
    for kind in KINDS {
        // Merged by timestamp, the greater value would count.
        let (querier, _folder) = start(kind, &["x _ _ 1 1 1 1"], &["x 2 2 2 2 2"], ExternalSources::default()).await;
        assert_eq!(querier.samples("x", &[]).await, [": 0=2 10=2 20=1 30=1 40=1 50=1"], "{kind:?}");
    }
}

#[tokio::test]
async fn only_functions_of_counters_get_corrected_values_also_within_one_query() {
    for kind in KINDS {
        let (querier, _folder) =
            start(kind, &["x 10 20 30 55"], &["x 10 20 30 40 50 60"], ExternalSources::default()).await;
        for (query, expected) in [
            ("resets(x[1m])", 0.0),
            ("x", 50.0),
            ("x + resets(x[1m]) + irate(x[1m])", 50.0),
            ("resets(x[1m:10s])", 0.0),
            ("resets((x + 0)[1m:10s])", 1.0),
        ] {
            assert_eq!(querier.value(query, "40").await, expected, "{kind:?}: {query}");
        }
    }
}

#[tokio::test]
async fn a_deletion_hides_samples_and_series() {
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(1);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 },
    );
    state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: state.map().version() });
    let range = TimeRange::new(TimestampMs(0), TimestampMs(15_000));
    let deletion = Deletion { id: 1, tenant: TenantId::anonymous(), selector: "x".to_owned(), range, requested: None };
    state.apply(3, &ClusterCommand::DeleteSeries(deletion));
    let (_map, receiver) = watch::channel(Arc::new(state.map().clone()));
    for kind in KINDS {
        let others =
            ExternalSources { deletions: Some(deletions::Deletions::new(receiver.clone())), ..Default::default() };
        let (querier, _folder) = start(kind, &[], &[r#"x{n="1"} 1 2 3"#, r#"x{n="2"} 1"#], others).await;
        assert_eq!(querier.samples("x", &[]).await, ["n=1: 20=3"], "{kind:?}");
        let (_, body) = querier.get("/api/v1/series", &[("match[]", "x")]).await;
        assert_eq!(body["data"], json!([{ "__name__": "x", "n": "1" }]), "{kind:?}");
        assert!(querier.external.has_other_systems(), "{kind:?}");
    }
}

#[tokio::test]
async fn collected_series_count_in_the_memory_of_queries_and_release_it() {
    let mut series = Vec::from_iter((0..100).map(|n| format!(r#"large{{n="{n}{}"}} 1"#, "-".repeat(50_000))));
    series.push("x 1".to_owned());
    for kind in KINDS {
        let series = Vec::from_iter(series.iter().map(String::as_str));
        let (querier, _folder) = start(kind, &[], &series, ExternalSources::default()).await;
        let memory = Budget::new(MemoryPurpose::Queries, 2 << 20);
        let view = view(&querier, ViewScope::Query, &memory);
        assert!(matches!(count(&view, "anonymous", "large").await, Err(SelectError::Limit(_))), "{kind:?}");
        querier.until(|_| memory.used_bytes() == 0).await;
        assert_eq!(count(&view, "anonymous", "x").await.unwrap(), 1, "{kind:?}");
    }
}

#[tokio::test]
async fn sources_belong_to_the_default_tenant_and_replica_labels_to_the_tenant_that_has_them() {
    let file = config::tenants::parse_tenants("enabled: true\ntenants: {a: {replica_labels: [replica]}, b: {}}", "");
    let replica_labels = ReplicaLabels { common: Vec::new(), tenants: Tenants::new(file.unwrap()) };
    for kind in KINDS {
        let others = ExternalSources { replica_labels: replica_labels.clone(), ..ExternalSources::default() };
        let (querier, _folder) = start(kind, &[], &PAIR, others).await;
        let alone = view(&querier, ViewScope::Query, &Budget::default());
        for (tenant, expected) in [("anonymous", 2), ("a", 0), ("b", 0)] {
            assert_eq!(count(&alone, tenant, "x").await.unwrap(), expected, "{kind:?}: {tenant}");
        }
        assert!(is_cacheable(&alone, "b").await && !alone.depends_on_function(&TenantId::new("b").unwrap()));
        let over_pair = querier.external.view(Arc::new(store(&PAIR)), ViewScope::Query, Budget::default());
        for (tenant, expected) in [("a", 1), ("b", 2)] {
            assert_eq!(count(&over_pair, tenant, "x").await.unwrap(), expected, "{kind:?}: {tenant}");
        }
    }
}

#[tokio::test]
async fn only_buckets_are_cached_federated_and_served() {
    for kind in KINDS {
        let (querier, _folder) = start(kind, &[], &PAIR, with_replicas()).await;
        let view = |scope| view(&querier, scope, &Budget::default());
        assert_eq!(is_cacheable(&view(ViewScope::Query), "anonymous").await, kind == Kind::Bucket);
        for (scope, expected) in [(ViewScope::Federation, 1), (ViewScope::Served, 2)] {
            let expected = if kind == Kind::Bucket { expected } else { 0 };
            assert_eq!(count(&view(scope), "anonymous", "x").await.unwrap(), expected, "{kind:?}: {scope:?}");
        }
    }
}
