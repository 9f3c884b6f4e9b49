//! Limits of tenants, and how tenants share the limits of an ingester.

use std::ops::Range;
use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use disk::SimDisk;
use limits::{Memory, MemoryPlan, MemoryRole};
use model::{Labels, Metadata, MetricType, SeriesId, TenantId};
use replication::replica::PushReply;
use tenants::{TenantConfig, TenantLimits, Tenants, TenantsFile};

use super::test_group::NOW;
use crate::{Config, Ingester};

fn named(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

/// The default tenant is called `main`, and has this limit.
fn file(max_series: Option<u64>) -> TenantsFile {
    let limited =
        TenantConfig { limits: TenantLimits { max_series, ..TenantLimits::default() }, ..TenantConfig::default() };
    let tenants = [(TenantId::anonymous(), limited), (named("other"), TenantConfig::default())].into();
    TenantsFile { enabled: true, default_tenant: Some(named("main")), tenants, ..TenantsFile::default() }
}

fn open(tenants: &Tenants, memory: Memory) -> Arc<Ingester> {
    let disk = Arc::new(SimDisk::new());
    let tenants = tenants.clone();
    Ingester::open(Config { disk, tenants, memory, ..Config::new("/data".into()) }).unwrap()
}

/// Writes series of a job, again without those that are rejected. Returns how many are stored, and why not all.
async fn write(ingester: &Ingester, tenant: &str, job: &str, numbers: Range<u32>) -> (usize, String) {
    let tenant = named(tenant);
    let labels = |n: u32| Labels::from_pairs([("__name__", "m"), ("job", job), ("n", &format!("{n:04}"))]).unwrap();
    let mut series: Vec<_> =
        numbers.map(labels).map(|l| (SeriesId::compute(&tenant, &l, &mut Vec::new()), l)).collect();
    let mut rejection = String::new();
    while !series.is_empty() {
        let mut builder = BatchBuilder::new();
        let mut bytes = Vec::new();
        for (id, labels) in &series {
            builder.define(id.partition(16), *id, labels.as_packed());
            builder.push(id.partition(16), *id, NOW, 1.0);
        }
        builder.finish(BatchHeader { group: 0, generation: 1, writer: rand::random(), seq: 1 }, &tenant, &mut bytes);
        match ingester.submit_batch(&ingester.entry(), Batch::parse(bytes.into()).unwrap()).wait().await {
            PushReply::Ok(_) => break,
            PushReply::Limited { ids, why } => {
                series.retain(|(id, _)| !ids.contains(id));
                rejection = why;
            }
            PushReply::NotNow(_) => return (0, "not now".to_owned()),
            other => panic!("{other:?}"),
        }
    }
    // Series count as pending until the apply thread has dropped the reply's reservation.
    ingester.change(|_| Default::default()).await.unwrap();
    (series.len(), rejection)
}

#[tokio::test(flavor = "multi_thread")]
async fn max_series_stops_the_largest_metric_of_its_tenant_and_follows_reloads() {
    let tenants = Tenants::new(file(Some(100)));
    let ingester = open(&tenants, Memory::default());
    assert_eq!(write(&ingester, "other", "api", 0..1000).await, (1000, String::new()));
    let why = "too many series: new ones of metric \"m\" of job \"api\" of tenant \"main\" are rejected at its \
               max_series of 100. Its label \"n\" has the most values";
    assert_eq!(write(&ingester, "anonymous", "api", 0..1000).await, (100, why.to_owned()));
    assert_eq!(write(&ingester, "anonymous", "node", 0..10).await.0, 10);
    let status = ingester.tenant_status(Vec::new());
    let shown: Vec<_> = status.iter().map(|of| (of.tenant.as_str(), of.series, of.rejected.len())).collect();
    assert_eq!((shown, status[0].rejected[0].series), (vec![("anonymous", 110, 1), ("other", 1000, 0)], 100));
    assert_eq!(ingester.admission.rejections(), [(TenantId::anonymous(), "max_series", 900)]);
    let problems: Vec<_> = ingester.limit_problems().into_iter().map(|problem| problem.description).collect();
    assert_eq!(problems, ["Tenant \"main\" uses 110 % of its max_series of 100. Its new series are rejected."]);
    tenants.set(Arc::new(file(Some(2000))));
    assert_eq!(write(&ingester, "anonymous", "api", 0..1000).await.0, 1000);
    tenants.set(Arc::new(file(Some(10))));
    assert_eq!(write(&ingester, "anonymous", "api", 0..1001).await.0, 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_tenant_leaves_memory_to_others_however_many_jobs_it_has() {
    let memory = Memory::new(MemoryPlan::new(Some(1_000_000), MemoryRole::Ingester));
    let ingester = open(&Tenants::new(file(None)), memory);
    for job in 0..100 {
        write(&ingester, "anonymous", &format!("j{job:02}"), 0..10).await;
    }
    let status = ingester.limit_status();
    assert_eq!(status.bytes * 100 / status.bytes_max, 88);
    assert_eq!(write(&ingester, "other", "new", 0..50).await.0, 50);
    let (_, why) = write(&ingester, "other", "ids", 0..500).await;
    assert!(why.contains("job \"ids\" of tenant \"other\"") && why.contains("--memory.limit"), "{why}");
    let rejected = ingester.tenant_status(vec![named("other")]).remove(0).rejected;
    assert_eq!(rejected.iter().map(|metric| metric.job.as_str()).collect::<Vec<_>>(), ["ids"]);
}

#[tokio::test]
async fn series_stop_before_their_budget_while_the_memory_stays_high() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    static MEASURED: AtomicUsize = AtomicUsize::new(850_000);
    let plan = MemoryPlan::new(Some(1_000_000), MemoryRole::Ingester);
    let ingester = open(&Tenants::default(), Memory::measured_by(plan, || MEASURED.load(Ordering::Relaxed)));
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    let deletions = deletions::Deletions::new(tokio::sync::watch::channel(Arc::default()).1);
    tokio::spawn(ingester.clone().limits_loop(deletions, stopped));
    // About 430 of these series fit into the budget with copies of their labels.
    let job = "j".repeat(400);
    for (measured, minutes, sent, stored) in [
        (850_000, 0, 300, 300),
        (850_000, 6, 500, 500),
        (850_000, 1, 550, 500),
        (700_000, 1, 550, 550),
        (850_000, 1, 560, 560),
    ] {
        MEASURED.store(measured, Ordering::Relaxed);
        tokio::time::pause();
        tokio::time::sleep(Duration::from_mins(minutes)).await;
        tokio::time::resume();
        let (count, why) = write(&ingester, "anonymous", &job, 0..sent).await;
        assert_eq!((count, why.contains("over 80 %")), (stored, stored < sent as usize));
    }
}

#[tokio::test]
async fn only_memory_that_a_purge_does_not_free_stops_writes() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    static USED: AtomicUsize = AtomicUsize::new(0);
    static FREED: AtomicUsize = AtomicUsize::new(0);
    let measure = || USED.load(Ordering::Relaxed) + FREED.load(Ordering::Relaxed);
    let memory = Memory::measured_by(MemoryPlan::new(Some(1_000_000), MemoryRole::Ingester), measure);
    let ingester = open(&Tenants::default(), memory.with_purge(|| FREED.store(0, Ordering::Relaxed)));
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    let deletions = deletions::Deletions::new(tokio::sync::watch::channel(Arc::default()).1);
    tokio::spawn(ingester.clone().limits_loop(deletions, stopped));
    tokio::time::pause();
    for (used, freed, expected) in
        [(500_000, 200_000, (200_000, false)), (500_000, 450_000, (0, false)), (950_000, 10_000, (0, true))]
    {
        USED.store(used, Ordering::Relaxed);
        FREED.store(freed, Ordering::Relaxed);
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        assert_eq!((FREED.load(Ordering::Relaxed), ingester.is_out_of_memory()), expected, "{used} {freed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_counts_only_partitions_that_do_not_move_away() {
    let ingester = open(&Tenants::new(file(Some(1000))), Memory::default());
    assert_eq!(write(&ingester, "anonymous", "api", 0..800).await.0, 800);
    ingester.follow_owners(super::owners::moved(12));
    let series = ingester.tenant_status(Vec::new())[0].series;
    assert!(
        (170..230).contains(&series) && ingester.admission.shares.shown_of_cluster(ingester.head(), 1000) == 250,
        "{series}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn exemplars_and_metadata_follow_the_share_of_their_tenant() {
    let tenant = named("other");
    let mut file = file(None);
    let limits = TenantLimits { max_exemplars: Some(8), max_metadata: Some(12), ..TenantLimits::default() };
    file.tenants.insert(tenant.clone(), TenantConfig { limits, ..TenantConfig::default() });
    let ingester = open(&Tenants::new(file), Memory::default());
    let mut plane = writer::testing::ControlPlaneModel::new(4, 1, 16);
    plane.place();
    ingester.follow_owners(plane.map());
    let labels = Labels::from_pairs([("__name__", "m")]).unwrap();
    let mut builder = BatchBuilder::new();
    let mut bytes = vec![];
    let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
    builder.define(id.partition(16), id, labels.as_packed());
    for n in 0..20 {
        let metadata = Metadata { metric_type: MetricType::Gauge, help: String::new(), unit: String::new() };
        builder.exemplar(id.partition(16), id, NOW + n, 1.0, &Labels::empty());
        builder.metadata(id.partition(16), &format!("m{n}"), &metadata);
    }
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 1, seq: 1 }, &tenant, &mut bytes);
    ingester.submit_batch(&ingester.entry(), Batch::parse(bytes.into()).unwrap()).wait().await;
    let status = ingester.tenant_status(vec![tenant]).remove(0);
    assert_eq!((status.exemplars, status.metadata), (2, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_file_lacks_a_tenant_admits_none_of_its_new_series() {
    let tenants = Tenants::new(file(None));
    let ingester = open(&tenants, Memory::default());
    assert_eq!(write(&ingester, "other", "api", 0..10).await.0, 10);
    for lacking in [
        TenantsFile { enabled: true, ..TenantsFile::default() },
        TenantsFile { pause: Some(tenants::TenancyPause::FileMissing), ..TenantsFile::default() },
    ] {
        tenants.set(Arc::new(lacking));
        assert_eq!(write(&ingester, "other", "api", 0..10).await.0, 10);
        assert_eq!(write(&ingester, "other", "api", 10..20).await, (0, "not now".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn max_series_holds_on_a_replica_that_learns_late_that_tenants_are_on() {
    let waiting = TenantsFile { enabled: false, pause: Some(tenants::TenancyPause::Waiting), ..file(Some(100)) };
    let ingester = open(&Tenants::new(waiting), Memory::default());
    let (stored, why) = write(&ingester, "anonymous", "api", 0..1000).await;
    assert!(stored == 100 && why.contains("of tenant \"main\" are rejected at its max_series"), "{stored}: {why}");
    assert_eq!(write(&ingester, "other", "api", 0..10).await, (0, "not now".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_home_has_the_whole_limit_and_a_former_group_rejects_the_tenant() {
    let mut file = file(None);
    file.tenants.get_mut(&named("other")).unwrap().limits.max_series = Some(100);
    let ingester = open(&Tenants::new(file), Memory::default());
    let mut plane = writer::testing::ControlPlaneModel::new(4, 1, 16);
    plane.place();
    plane.set_home(&named("other"), &[0]);
    ingester.follow_owners(plane.map());
    assert_eq!(write(&ingester, "other", "api", 0..1000).await.0, 100);
    let memory = ingester.series_memory(&plane.map());
    assert!(memory.home_bytes > 0 && memory.bytes == [0; 16] && memory.freed_at_ms.is_none(), "{memory:?}");
    assert_eq!(ingester.usage().series, 100);

    for tenant in ["other", "unused"] {
        plane.set_home(&named(tenant), &[1]);
    }
    ingester.follow_owners(plane.map());
    assert_eq!(write(&ingester, "other", "api", 0..1).await.1, "not now");
    assert_eq!(ingester.usage().series, 0);
    assert_eq!(ingester.homes_report().await.unwrap().vacated, ["unused"]);
}
