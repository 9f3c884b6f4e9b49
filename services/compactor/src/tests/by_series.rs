//! `retention_by_series`: what goes, when, and what is said before.

use ::tenants::TenantsFile;
use axum::body::Body;
use axum::http::Request;
use health::{Problem, Severity};
use tower::ServiceExt;

use super::*;

pub(super) const DAY: i64 = 24 * HOUR;
const ALL: [&[i64]; 2] = [&[0, 4, 12, 30], &[0, 4, 12, 30]];
const SHORT: &str = r#"{match: '{n="of group 0"}', retention: 3d}"#;
const LONG: &str = r#"{match: '{n="both"}', retention: 20d}"#;
const TYPO: &str = "{match: typo, retention: 20d}";

/// The cluster keeps ten days.
pub(super) fn ten_days() -> CompactorPolicy {
    CompactorPolicy { retention: Some(DurationMs(10 * DAY)), expires_series: true, ..policy() }
}

fn keep_all() -> CompactorPolicy {
    CompactorPolicy { retention: None, ..ten_days() }
}

fn file(entries: &[&str]) -> TenantsFile {
    config::tenants::parse_tenants(&format!("defaults:\n  retention_by_series: [{}]", entries.join(",")), "").unwrap()
}

impl Place {
    /// Blocks that are 0, 4, 12 and 30 days older than the newest.
    async fn with_month() -> Place {
        Place::with_month_of(CLUSTER).await
    }

    async fn with_month_of(cluster: &'static str) -> Place {
        let mut place = Place::new();
        for age in ALL[0] {
            place.put(Cut { cluster, ..cut((32 - age) * 24, 0) }).await;
        }
        place.now.store(32 * DAY + 2 * HOUR, Ordering::SeqCst);
        place
    }

    async fn adopt_lost(&self) {
        let cluster = CLUSTER.to_owned();
        let adoption =
            bucket::Adoption { cluster, time: 0, state_written: None, has_deletions: true, has_rule_groups: true };
        self.bucket().set_adoption("lost", &adoption).await.unwrap();
    }

    /// The same, a day after a first list that matches no series.
    async fn with_month_and_list() -> Place {
        let place = Place::with_month().await;
        place.follow(-24, file(&[TYPO]), ten_days()).await;
        place.now.fetch_add(DAY, Ordering::SeqCst);
        place
    }

    /// After some hours, a new compactor with this file does what is due.
    async fn follow(&self, hours: i64, file: TenantsFile, policy: CompactorPolicy) -> (Vec<Problem>, Metrics) {
        self.now.fetch_add(hours * HOUR, Ordering::SeqCst);
        self.tenants.set(Arc::new(file));
        let at_once = CompactorPolicy { merged_delay: DurationMs::ZERO, expired_delay: DurationMs::ZERO, ..policy };
        let (mut compactor, metrics) = self.compactor(self.bucket(), "a", at_once);
        while compactor.run_round().await.unwrap() {}
        (compactor.config.progress.retention_problems(), metrics)
    }

    /// The ages in days of the samples of `both` and of `of group 0`. The results must have no warning.
    async fn ages(&self) -> [Vec<i64>; 2] {
        let blocks = self.blocks().await;
        assert!(blocks.missing(&TenantId::anonymous(), TimeRange::new(TimestampMs(0), TimestampMs::MAX)).is_empty());
        let found = read(&blocks).await.0;
        ["both", "of group 0"].map(|n| {
            let times = found.get(n).into_iter().flat_map(BTreeMap::keys);
            let mut ages: Vec<i64> = times.rev().map(|t| 32 - t / DAY).collect();
            ages.dedup();
            ages
        })
    }
}

fn names(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_retention_holds_at_once_and_a_shorter_one_a_day_after_it_was_announced() {
    let place = Place::with_month_and_list().await;
    let (problems, _) = place.follow(0, file(&[SHORT, LONG]), ten_days()).await;
    assert_eq!(place.ages().await, [vec![0, 4, 12], vec![0, 4]]);
    let [Problem { severity: Severity::Warning, description, .. }] = &problems[..] else { panic!("{problems:?}") };
    assert!(description.contains("at 1970-02-03T02:00:00Z. That removes at least 1 series and about"), "{description}");
    assert!(description.ends_with("B from 1 blocks."), "{description}");
    place.follow(23, file(&[SHORT, LONG]), ten_days()).await;
    assert_eq!(place.ages().await, [vec![0, 4, 12], vec![0, 4]]);
    let (problems, metrics) = place.follow(1, file(&[SHORT, LONG]), ten_days()).await;
    assert_eq!((place.ages().await, problems), ([vec![0, 4, 12], vec![0]], vec![]));
    assert_eq!(metrics.merges.get(), 1, "a block without expired series stays as it is");
    assert_eq!(place.follow(1, file(&[SHORT, LONG]), ten_days()).await.1.merges.get(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_that_is_taken_back_within_a_day_removes_a_series() {
    let first = "{match: m, retention: 0s}";
    let right = || file(&[first, SHORT]);
    let place = Place::with_month().await;
    place.follow(0, right(), ten_days()).await;
    let mistakes = [file(&[SHORT, first]), file(&[SHORT]), file(&[]), file(&["{match: m, retention: 1d}"])];
    // Twice, because the time of the first mistake must not count for the second.
    for mistake in mistakes.iter().flat_map(|mistake| [mistake, mistake]) {
        for hours in [25, 23] {
            let (problems, _) = place.follow(hours, mistake.clone(), ten_days()).await;
            assert_eq!(names(&problems)[0], "NarthexSeriesRetentionShortened");
            assert_eq!(problems[0].severity, Severity::Warning);
        }
        place.follow(0, right(), ten_days()).await;
        assert_eq!(place.ages().await, ALL, "{mistake:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_retention_of_the_process_waits_for_a_day_if_there_is_a_list() {
    for before in [file(&[]), file(&["{match: other, retention: 1y}"]), file(&[TYPO])] {
        for expires_series in [true, false] {
            let place = Place::with_month().await;
            for hours in [0, 25] {
                place.follow(hours, before.clone(), CompactorPolicy { expires_series, ..keep_all() }).await;
            }
            place.follow(0, file(&[TYPO]), CompactorPolicy { expires_series, ..ten_days() }).await;
            let (problems, _) = place.follow(23, file(&[TYPO]), ten_days()).await;
            assert_eq!(place.ages().await, ALL, "{before:?}");
            assert_eq!(names(&problems)[0], "NarthexSeriesRetentionShortened");
            assert_eq!(problems[0].severity, Severity::Warning);
            for hours in [0, 24] {
                place.follow(hours, file(&[LONG]), ten_days()).await;
            }
            assert_eq!(place.ages().await, [vec![0, 4, 12], vec![0, 4]]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_suspends_the_retention_without_starting_a_day_of_grace() {
    let place = Place::with_month_and_list().await;
    place.follow(0, file(&[TYPO]), CompactorPolicy { recorded_retention: ten_days().retention, ..keep_all() }).await;
    assert_eq!(place.ages().await, ALL);
    place.follow(0, file(&[TYPO]), ten_days()).await;
    assert_eq!(place.ages().await, [vec![0, 4], vec![0, 4]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_retention_of_the_process_acts_at_once_without_a_list_and_a_removal_delay() {
    for file in [TenantsFile::default(), file(&[])] {
        let place = Place::with_month().await;
        for policy in [keep_all(), ten_days()] {
            place.follow(0, file.clone(), CompactorPolicy { expires_series: false, ..policy }).await;
        }
        assert_eq!(place.ages().await, [[0, 4], [0, 4]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_series_have_the_longest_retention_until_a_day_after_the_feature_is_enabled() {
    let place = Place::with_month().await;
    for hours in [0, 100] {
        let (problems, _) =
            place.follow(hours, file(&[SHORT, LONG]), CompactorPolicy { expires_series: false, ..ten_days() }).await;
        assert_eq!(names(&problems), ["NarthexRetentionSuspended"]);
    }
    for (hours, of_group) in [(0, vec![0, 4, 12]), (23, vec![0, 4, 12]), (1, vec![0])] {
        place.follow(hours, file(&[SHORT, LONG]), ten_days()).await;
        assert_eq!(place.ages().await, [vec![0, 4, 12], of_group]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_without_the_file_deletes_nothing_by_age_once_the_feature_is_enabled() {
    let place = Place::with_month().await;
    for hours in [0, 100] {
        let (problems, _) = place.follow(hours, TenantsFile::default(), ten_days()).await;
        assert_eq!(names(&problems), ["NarthexRetentionSuspended"]);
    }
    place.follow(0, file(&[]), ten_days()).await;
    assert_eq!(place.ages().await, ALL);
    place.follow(24, file(&[]), ten_days()).await;
    assert_eq!(place.ages().await, [[0, 4], [0, 4]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_without_the_file_deletes_nothing_by_age_if_an_earlier_one_had_a_list() {
    for expiring in [ExpiryScope::All, ExpiryScope::OwnCluster] {
        let place = Place::with_month_of("lost").await;
        let lists = r#"{"tenants": {"anonymous": {"current": [{"match": "m", "retention_ms": 0}]}}}"#;
        place.objects.put(&Key::from("closed/lost/retention-by-series.json"), lists.into()).await.unwrap();
        let policy = CompactorPolicy { expiring, expires_series: false, expired_delay: DurationMs::ZERO, ..ten_days() };
        let (mut running, _) = place.compactor(place.bucket(), "a", policy);
        running.run_round().await.unwrap();
        if expiring == ExpiryScope::OwnCluster {
            place.adopt_lost().await;
            running.run_round().await.unwrap();
        }
        let (problems, _) = place.follow(100, TenantsFile::default(), policy).await;
        assert_eq!(names(&problems), ["NarthexRetentionSuspended"]);
        let (problems, _) = place.follow(0, file(&[]), policy).await;
        assert_eq!(names(&problems), ["NarthexSeriesRetentionShortened"]);
        assert_eq!(problems[0].severity, Severity::Warning);
        assert_eq!(place.ages().await, ALL);
        place.follow(24, file(&[]), policy).await;
        assert_eq!(place.ages().await, [[0, 4], [0, 4]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_problem_asks_to_adopt_the_blocks_of_an_earlier_data_directory() {
    let place = Place::with_month_of("lost").await;
    let policy = CompactorPolicy { expiring: ExpiryScope::All, ..keep_all() };
    assert_eq!(place.follow(0, file(&[]), policy).await.0, []);
    place.follow(0, file(&[SHORT]), policy).await;
    let (problems, _) = place.follow(24, file(&[SHORT]), policy).await;
    assert_eq!(names(&problems), ["NarthexRetentionSuspended"]);
    assert!(problems[0].advice.contains(&format!("adopt --from-cluster=lost --cluster={CLUSTER} ")), "{problems:?}");
    assert_eq!(place.ages().await, ALL);
    place.adopt_lost().await;
    let (problems, _) = place.follow(0, file(&[SHORT]), policy).await;
    assert_eq!((place.ages().await, problems), ([ALL[0].to_vec(), vec![0]], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_of_an_earlier_data_directory_stays_if_its_merged_block_is_missing() {
    let place = Place::with_month_of("lost").await;
    let names = place.names().await;
    let details = format!("narthex lost: merged into {}", Ulid::nil());
    place.bucket().mark_for_deletion(names[0], details, 0).await.unwrap();
    place
        .follow(0, file(&[]), CompactorPolicy { expiring: ExpiryScope::All, expires_series: false, ..keep_all() })
        .await;
    assert_eq!(place.names().await, names);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_note_of_the_lists_starts_the_day_again() {
    let place = Place::with_month().await;
    let key = Key::from(format!("closed/{CLUSTER}/retention-by-series.json"));
    place.objects.put(&key, "{".into()).await.unwrap();
    place.follow(0, file(&[SHORT]), ten_days()).await;
    assert_eq!(place.ages().await, ALL);
    place.follow(24, file(&[SHORT]), ten_days()).await;
    assert_eq!(place.ages().await, [vec![0, 4], vec![0]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_during_a_rewrite_discards_it() {
    let place = Place::with_month().await;
    place.follow(0, file(&[SHORT]), keep_all()).await;
    place.now.fetch_add(DAY, Ordering::SeqCst);
    let (mut compactor, _) = place.compactor(place.bucket(), "a", keep_all());
    let tenants = place.tenants.clone();
    // The compactor reads the wall clock after it has taken the file for the round.
    compactor.config.wall_clock = Arc::new(move || {
        tenants.set(Arc::new(file(&[])));
        TimestampMs::MIN
    });
    while compactor.run_round().await.unwrap() {}
    assert_eq!(place.ages().await, ALL);
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_of_other_systems_and_tenants_are_not_changed_and_an_emptied_block_is_noted() {
    let mut place = Place::with_month().await;
    let own = place.names().await;
    let foreign = place.put(Cut { cluster: "another", ..cut(0, 0) }).await;
    place.tenant = "other".to_owned();
    let of_other = place.put(cut(0, 0)).await;
    for hours in [0, 24] {
        let policy = CompactorPolicy { expiring: ExpiryScope::All, ..keep_all() };
        place.follow(hours, file(&["{match: m, retention: 3d}"]), policy).await;
    }
    assert_eq!(place.names().await, [own[0], foreign, of_other]);
    assert!(place.bucket().is_deleted_on_purpose(CLUSTER, "anonymous", own[1], 0).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_limit_deletes_whole_blocks_whatever_the_entries_say() {
    let place = Place::with_month().await;
    let largest = place.bucket().inventory().await.unwrap().values().map(|listed| listed.bytes).max().unwrap();
    let policy = CompactorPolicy { retention_bytes: Some(2 * largest), ..ten_days() };
    place.follow(0, file(&["{match: m, retention: 0s}"]), policy).await;
    assert_eq!(place.ages().await, [[0, 4], [0, 4]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_rewritten_once_for_each_retention_and_what_is_left_is_merged_further() {
    let mut place = Place::new();
    let mut merges = 0;
    for hour in (0..13 * 24).step_by(8) {
        place.put(cut(hour, 0)).await;
        place.now.store((hour + 2) * HOUR, Ordering::SeqCst);
        merges += place.follow(0, file(&[SHORT]), keep_all()).await.1.merges.get();
    }
    let mut metas = place.blocks().await.metas();
    metas.sort_by_key(|meta| meta.min_time);
    let hours: Vec<i64> = metas.iter().map(|meta| (meta.max_time - meta.min_time) / HOUR).collect();
    assert_eq!(hours, [[186].as_slice(), &[2; 15]].concat());
    assert_eq!(merges, 30 + 4 + 1, "blocks of 3 days and more, windows of 2 days, and one of 8");
    assert_eq!((metas[0].stats.num_series, bucket::expired_series(&metas[0]).is_some()), (1, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_decides_for_no_series_is_a_problem() {
    let place = Place::with_month().await;
    let entries = [LONG, r#"{match: '{n=~"bo.+"}', retention: 1y}"#, "{match: typo, retention: 1y}", SHORT];
    let (problems, _) = place.follow(0, file(&entries), keep_all()).await;
    let unused = problems.iter().filter(|problem| problem.name == "NarthexSeriesRetentionUnused");
    let subjects: Vec<&str> = unused.map(|problem| problem.subject.as_str()).collect();
    assert_eq!(subjects, ["line 2: typo", r#"line 2: {n=~"bo.+"}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_counts_what_a_list_would_remove_and_changes_nothing() {
    let place = Place::with_month().await;
    let (mut compactor, _) =
        place.compactor(place.bucket(), "a", CompactorPolicy { expires_series: false, ..keep_all() });
    let routes = compactor.config.progress.routes();
    let query = async |selector: &str| {
        let entries =
            [selector, "typo"].map(|selector| serde_json::json!({"match": selector, "retention_ms": 6 * DAY}));
        let body = serde_json::json!({"tenant": "anonymous", "retention_by_series": entries}).to_string();
        let request = Request::post("/api/v1/status/retention").body(Body::from(body)).unwrap();
        let response = routes.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice::<serde_json::Value>(&body).unwrap()["data"].take())
    };
    assert_eq!(query("m").await.0, 503);
    compactor.run_round().await.unwrap();
    let keys = place.keys().await;
    for (selector, series) in [("m", 2), (r#"{n="both"}"#, 1)] {
        let (status, data) = query(selector).await;
        assert_eq!((status, data["series"].as_u64(), data["blocks"].as_u64()), (200, Some(series), Some(2)), "{data}");
        assert!(data["bytes"].as_u64() > Some(0) && data["unusedEntries"] == serde_json::json!([1]), "{data}");
    }
    assert_eq!((query("{").await.0, query("").await.0, place.keys().await), (400, 400, keys));
}

#[tokio::test(flavor = "multi_thread")]
async fn series_expire_from_parquet_blocks_as_from_others() {
    let place = Place::with_month_and_list().await;
    place.follow(0, file(&[SHORT, LONG]), CompactorPolicy { format: Some(block::Format::Parquet), ..ten_days() }).await;
    assert_eq!(place.ages().await, [vec![0, 4, 12], vec![0, 4]]);
    place.follow(24, file(&[SHORT, LONG]), ten_days()).await;
    assert_eq!(place.ages().await, [vec![0, 4, 12], vec![0]]);
    let metas = place.blocks().await.metas();
    assert_eq!(metas.iter().filter(|meta| meta.format() == block::Format::Parquet).count(), 2);
}
