//! The retention of tenants, mistakes in their file, and many tenants.

use ::tenants::{TenancyPause, TenantConfig, TenantLimits, TenantsFile};
use bucket::{BucketTenancy, tenant_of};
use health::Severity;

use super::*;

const DAY: i64 = 24 * HOUR;

/// The cluster keeps five days.
fn five_days() -> CompactorPolicy {
    CompactorPolicy { merges: false, retention: Some(DurationMs(5 * DAY)), expired_delay: DurationMs::ZERO, ..policy() }
}

/// Tenants with their retention in days.
fn file(tenants: &[(&str, Option<i64>)]) -> TenantsFile {
    let tenant = |(name, days): &(&str, Option<i64>)| {
        let limits = TenantLimits { retention: days.map(|days| DurationMs(days * DAY)), ..TenantLimits::default() };
        (TenantId::new(name).unwrap(), TenantConfig { limits, ..TenantConfig::default() })
    };
    let tenants = [("anonymous", None)].iter().chain(tenants).map(tenant).collect();
    TenantsFile { enabled: true, tenants, ..TenantsFile::default() }
}

impl Place {
    /// Each tenant has blocks that are 0, 3, 7 and 20 days older than the newest.
    async fn with_history(tenants: &[&str]) -> Place {
        let mut place = Place::new();
        for tenant in tenants {
            place.tenant = (*tenant).to_owned();
            for age in [0, 3, 7, 20] {
                place.put(cut((20 - age) * 24, 0)).await;
            }
        }
        place.now.store(21 * DAY, Ordering::SeqCst);
        place
    }

    /// After some hours, a new compactor with this file runs a round. Returns its problems.
    async fn round(&self, hours: i64, file: TenantsFile) -> Vec<health::Problem> {
        self.round_with(hours, file, five_days(), BucketTenancy::Off).await
    }

    async fn round_with(
        &self,
        hours: i64,
        file: TenantsFile,
        policy: CompactorPolicy,
        map: BucketTenancy,
    ) -> Vec<health::Problem> {
        self.now.fetch_add(hours * HOUR, Ordering::SeqCst);
        self.tenants.set(Arc::new(file));
        let (mut compactor, _) = self.compactor(self.bucket().with_tenancy(move || map), "a", policy);
        compactor.run_round().await.unwrap();
        compactor.config.progress.retention_problems()
    }

    /// Numbers of blocks.
    async fn kept<const N: usize>(&self, tenants: [&str; N]) -> [usize; N] {
        let metas = self.blocks().await.metas();
        tenants.map(|tenant| metas.iter().filter(|meta| tenant_of(meta) == tenant).count())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_expires_by_its_own_retention_a_day_after_it_was_announced() {
    let names = ["anonymous", "short", "long", "plain", "for-ever", "unlisted"];
    let place = Place::with_history(&names).await;
    let listed = || file(&[("short", Some(2)), ("long", Some(10)), ("plain", None), ("for-ever", Some(0))]);
    let problems = place.round(0, listed()).await;
    assert_eq!(place.kept(names).await, [2, 4, 4, 4, 4, 4]);
    let short = problems.iter().find(|problem| problem.subject == "short").unwrap();
    let expected = "The retention of tenant short changes from unlimited to 2d at 1970-01-23T00:00:00Z. Blocks that this deletes: 3.";
    assert_eq!((short.severity, short.description.as_str()), (Severity::Warning, expected));
    place.round(23, listed()).await;
    assert_eq!(place.kept(names).await, [2, 4, 4, 4, 4, 4]);
    let problems = place.round(1, listed()).await;
    assert_eq!(place.kept(names).await, [2, 1, 3, 2, 4, 4]);
    let shown: Vec<_> = problems.iter().map(|problem| (problem.name.as_str(), problem.subject.as_str())).collect();
    assert_eq!(shown, [("NarthexRetentionSuspended", "unlisted")]);
    let expired = place.bucket().expired(CLUSTER).await.unwrap();
    let week_old = 13 * DAY + 2 * HOUR;
    assert_eq!(names.map(|tenant| expired.covers(tenant, week_old)), [true, true, false, true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_of_a_tenant_without_earlier_blocks_is_not_announced() {
    let mut place = Place::with_history(&["old"]).await;
    let listed = || file(&[("old", Some(30)), ("new", None), ("idle", Some(2))]);
    let first = place.round(0, listed()).await;
    place.tenant = "new".to_owned();
    place.put(cut(21 * 24, 0)).await;
    for problems in [first, place.round(6, listed()).await] {
        let shown: Vec<_> = problems.iter().map(|problem| (problem.subject.as_str(), problem.severity)).collect();
        assert_eq!(shown, [("old", Severity::Info)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_that_is_corrected_within_a_day_deletes_nothing() {
    let right = || file(&[("anonymous", Some(30)), ("a", Some(30))]);
    let mistakes = [
        file(&[("anonymous", Some(1)), ("a", Some(1))]),
        file(&[("a", None)]),
        file(&[]),
        TenantsFile { enabled: false, switched_off: true, ..file(&[]) },
        TenantsFile { enabled: false, ..right() },
        TenantsFile::default(),
    ];
    let place = Place::with_history(&["anonymous", "a"]).await;
    place.round(0, right()).await;
    place.round(24, right()).await;
    // Twice, because the time of the first mistake must not count for the second.
    for mistake in mistakes.iter().flat_map(|mistake| [mistake, mistake]) {
        for hours in [2, 23] {
            let problems = place.round(hours, mistake.clone()).await;
            assert!(problems.iter().any(|problem| problem.severity == Severity::Warning), "{mistake:?}");
        }
        place.round(0, right()).await;
        assert_eq!(place.kept(["anonymous", "a"]).await, [4, 4], "{mistake:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_that_does_not_know_the_tenants_expires_nothing_by_age() {
    let waiting = TenantsFile { enabled: false, pause: Some(TenancyPause::Waiting), ..file(&[("a", Some(1))]) };
    for file in [TenantsFile::default(), waiting] {
        let place = Place::with_history(&["anonymous", "a"]).await;
        for hours in [0, 100] {
            let problems = place.round_with(hours, file.clone(), five_days(), BucketTenancy::On).await;
            assert_eq!(problems[0].name, "NarthexRetentionSuspended");
        }
        assert_eq!(place.kept(["anonymous", "a"]).await, [4, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_data_directory_gives_the_tenants_of_an_earlier_one_a_day_with_the_file() {
    let policy = CompactorPolicy { expiring: ExpiryScope::All, ..five_days() };
    for hours_without_file in [None, Some(100)] {
        let mut place = Place::new();
        for tenant in ["anonymous", "a"] {
            place.tenant = tenant.to_owned();
            for age in [0, 3, 7, 20] {
                place.put(Cut { cluster: "lost", ..cut((20 - age) * 24, 0) }).await;
            }
        }
        place.now.store(21 * DAY, Ordering::SeqCst);
        place.bucket().set_retentions("lost", &bucket::Retentions::default()).await.unwrap();
        if let Some(hours) = hours_without_file {
            let problems = place.round_with(hours, TenantsFile::default(), policy, BucketTenancy::Off).await;
            assert_eq!(problems[0].name, "NarthexRetentionSuspended");
        }
        for (hours, kept) in [(0, [4, 4]), (23, [4, 4]), (1, [2, 2])] {
            place.round_with(hours, file(&[("a", None)]), policy, BucketTenancy::Off).await;
            assert_eq!(place.kept(["anonymous", "a"]).await, kept, "{hours_without_file:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_tenants_are_switched_off_only_the_default_tenant_expires() {
    let place = Place::with_history(&["anonymous", "a"]).await;
    place.round(0, file(&[("anonymous", Some(30)), ("a", Some(2))])).await;
    for hours in [1, 24] {
        place.round(hours, TenantsFile { enabled: false, switched_off: true, ..file(&[]) }).await;
    }
    assert_eq!(place.kept(["anonymous", "a"]).await, [2, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_day_starts_by_the_wall_clock_if_the_settled_one_is_behind() {
    let place = Place::with_history(&["a"]).await;
    place.tenants.set(Arc::new(file(&[("a", Some(2))])));
    let (mut compactor, _) = place.compactor(place.bucket(), "a", five_days());
    compactor.config.wall_clock = Arc::new(|| TimestampMs(25 * DAY));
    for (day, kept) in [(21, 4), (25, 4), (26, 1)] {
        place.now.store(day * DAY, Ordering::SeqCst);
        compactor.run_round().await.unwrap();
        assert_eq!(place.kept(["a"]).await, [kept], "{day}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_note_of_retentions_starts_the_day_again() {
    let place = Place::with_history(&["anonymous", "a"]).await;
    place.objects.put(&Key::from(format!("closed/{CLUSTER}/retention.json")), "{".into()).await.unwrap();
    for (hours, kept) in [(0, [4, 4]), (24, [2, 1])] {
        place.round(hours, file(&[("a", Some(2))])).await;
        assert_eq!(place.kept(["anonymous", "a"]).await, kept);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_of_a_cluster_keeps_the_blocks_that_ingesters_still_name() {
    let place = Place::with_history(&["a"]).await;
    let policy = CompactorPolicy { kept_at_least: DurationMs(4 * DAY), ..five_days() };
    for hours in [0, 24] {
        place.round_with(hours, file(&[("a", Some(1))]), policy, BucketTenancy::On).await;
    }
    assert_eq!(place.kept(["a"]).await, [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_limit_takes_the_oldest_blocks_of_any_tenant_after_those_that_have_expired() {
    let names = ["short", "long", "unlisted"];
    let place = Place::with_history(&names).await;
    let listed = || file(&[("short", Some(2)), ("long", Some(30))]);
    place.round(0, listed()).await;
    let largest = place.bucket().inventory().await.unwrap().values().map(|listed| listed.bytes).max().unwrap();
    place
        .round_with(
            24,
            listed(),
            CompactorPolicy { retention_bytes: Some(7 * largest), ..five_days() },
            BucketTenancy::On,
        )
        .await;
    assert_eq!(place.kept(names).await, [1, 3, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_block_follows_the_retention_of_its_tenant() {
    let mut place = Place::new();
    for tenant in ["short", "plain", "long"] {
        place.tenant = tenant.to_owned();
        for hour in [0, 2, 8, 50] {
            place.put(cut(hour, 0)).await;
        }
    }
    place.now.store(10 * DAY, Ordering::SeqCst);
    place.tenants.set(Arc::new(file(&[("short", Some(3)), ("plain", None), ("long", Some(60))])));
    place.compact(CompactorPolicy { retention: Some(DurationMs(15 * DAY)), ..policy() }).await;
    assert_eq!(place.kept(["short", "plain", "long"]).await, [3, 2, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_round_merges_the_blocks_of_all_tenants() {
    let mut place = Place::new();
    for tenant in 0..20 {
        place.tenant = format!("t{tenant}");
        for group in 0..3 {
            place.put(cut(0, group)).await;
        }
    }
    let (mut compactor, metrics) = place.compactor(place.bucket(), "a", policy());
    assert!(compactor.run_round().await.unwrap());
    assert_eq!((metrics.merges.get(), metrics.pending_merges.get()), (20, 0));
    assert!(!compactor.run_round().await.unwrap());
}
