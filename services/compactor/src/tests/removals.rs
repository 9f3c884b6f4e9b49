//! When the gate lets a removal pass, and what it says before.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use config::ByteSize;
use health::{Problem, Severity};
use serde_json::Value;
use tower::ServiceExt;

use super::by_series::DAY;
use super::*;
use crate::BlockLocation;

const START: i64 = 100 * DAY;
const LIST: &str = r#"defaults: {retention_by_series: [{match: '{n="both"}', retention: 3d}]}"#;

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    OneProcess,
    Cluster,
}

/// A compactor with the default delay. Changes of `policy` and `bucket` take effect at a restart.
pub(super) struct Server {
    pub(super) place: Place,
    pub(super) policy: CompactorPolicy,
    pub(super) bucket: Bucket,
    compactor: Compactor,
    uptime_hours: Arc<AtomicI64>,
}

pub(super) fn days(days: i64) -> Option<DurationMs> {
    Some(DurationMs(days * DAY))
}

impl Server {
    /// With a block that has just ended, and blocks that are these days older. No round has run.
    pub(super) async fn new(shape: Shape, ages: &[i64]) -> Server {
        let mut place = Place::new();
        place.now.store(START, Ordering::SeqCst);
        for age in ages.iter().chain(&[0]) {
            place.put(cut((START - age * DAY) / HOUR - 2, 0)).await;
        }
        let config = config::StorageConfig {
            out_of_order_time_window: None,
            retention_time: None,
            retention_size: None,
            retention_percentage: None,
            max_exemplars: None,
        };
        let policy = match shape {
            Shape::OneProcess => CompactorPolicy::for_single_process(&config, BlockLocation::Disk, place.folder.path()),
            Shape::Cluster => CompactorPolicy::for_cluster(DurationMs::ZERO, ByteSize(0), DELAY, ByteSize(0)).unwrap(),
        };
        let policy = CompactorPolicy { retention: None, ..policy };
        let compactor = place.compactor(place.bucket(), "a", policy).0;
        Server { bucket: place.bucket(), place, policy, compactor, uptime_hours: Arc::default() }
    }

    /// One process whose retention of 15 days has just announced the blocks of 60 and 30 days ago.
    async fn with_waiting_blocks() -> Server {
        let mut server = Server::new(Shape::OneProcess, &[60, 30, 10]).await;
        server.policy.retention = days(15);
        server.restart().await;
        server
    }

    fn another_compactor(&self) -> Compactor {
        let mut compactor = self.place.compactor(self.bucket.clone(), "a", self.policy).0;
        let hours = self.uptime_hours.clone();
        compactor.gate.uptime = Box::new(move || Duration::from_secs(3600 * hours.load(Ordering::SeqCst) as u64));
        compactor
    }

    pub(super) async fn restart(&mut self) {
        self.compactor = self.another_compactor();
        self.work().await;
    }

    pub(super) async fn work(&mut self) {
        while self.compactor.run_round().await.unwrap() {}
    }

    pub(super) fn now(&self) -> i64 {
        self.place.now.load(Ordering::SeqCst)
    }

    pub(super) fn advance(&self, hours: i64) {
        self.place.now.fetch_add(hours * HOUR, Ordering::SeqCst);
        self.uptime_hours.fetch_add(hours, Ordering::SeqCst);
    }

    pub(super) async fn close_range(&mut self) {
        self.place.put(cut(self.now() / HOUR / 2 * 2 - 2, 0)).await;
    }

    pub(super) fn set_file(&self, text: &str) {
        self.place.tenants.set(Arc::new(config::tenants::parse_tenants(text, "").unwrap()));
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        self.compactor.config.progress.removals.problems()
    }

    /// Closes a range every two hours. Returns the severities of the problems meanwhile.
    pub(super) async fn severities_during(&mut self, hours: i64) -> Vec<Severity> {
        let mut severities = Vec::new();
        for _ in 0..hours / 2 {
            self.advance(2);
            self.close_range().await;
            self.work().await;
            severities.extend(self.problems().iter().map(|problem| problem.severity));
        }
        severities.dedup();
        severities
    }

    /// One process whose retention of a day has held for longer than the delay.
    async fn with_settled_retention() -> Server {
        let mut server = Server::new(Shape::OneProcess, &[]).await;
        server.policy = CompactorPolicy { retention: days(1), merges: false, ..server.policy };
        server.restart().await;
        assert_eq!(server.severities_during(28).await, []);
        server
    }

    /// One process that has run a round before its first block.
    async fn with_first_settings(change: impl FnOnce(&mut CompactorPolicy)) -> Server {
        let mut server = Server::new(Shape::OneProcess, &[]).await;
        server.place.objects = Arc::default();
        server.bucket = server.place.bucket();
        change(&mut server.policy);
        server.restart().await;
        server
    }

    /// Moves the clock, and not the uptime.
    pub(super) fn skip(&self, hours: i64) {
        self.place.now.fetch_add(hours * HOUR, Ordering::SeqCst);
    }

    /// The number of blocks after some hours.
    async fn blocks_after(&mut self, hours: i64) -> usize {
        self.advance(hours);
        self.work().await;
        self.bucket.inventory().await.unwrap().len()
    }

    /// The number of ranges in which the series `both` has samples.
    async fn ranges_after(&mut self, hours: i64) -> usize {
        self.blocks_after(hours).await;
        read(&self.place.blocks().await).await.0["both"].len() / 30
    }

    async fn list(&self) -> Value {
        let request = Request::get("/api/v1/status/removals").body(Body::empty()).unwrap();
        let response = self.compactor.config.progress.removal_routes(false).oneshot(request).await.unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        serde_json::from_slice::<Value>(&body).unwrap()["data"].take()
    }

    async fn end_wait(&self, has_admin_api: bool) -> u16 {
        let request = Request::post("/api/v1/admin/removals/now").body(Body::empty()).unwrap();
        self.compactor.config.progress.removal_routes(has_admin_api).oneshot(request).await.unwrap().status().as_u16()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delay_adds_up_over_restarts_without_the_downtime_and_leaves_no_trace_until_its_end() {
    let mut server = Server::with_waiting_blocks().await;
    let expected = "Samples of tenant anonymous between 1970-02-09T22:00:00Z and 1970-03-12T00:00:00Z, in 2 blocks, will \
                    be removed from 1970-04-12T00:00:00Z on, by storage.tsdb.retention.time of 15d.";
    assert_eq!(server.problems()[0].description, expected);
    server.blocks_after(12).await;
    server.advance(100);
    server.restart().await;
    assert_eq!(server.blocks_after(11).await, 4);
    assert!(!server.place.keys().await.iter().any(|key| key.ends_with("mark.json") || key.ends_with("expired.json")));
    assert_eq!((server.blocks_after(1).await, server.problems()), (2, vec![]));
    server.restart().await;
    let list = server.list().await;
    assert!(list["announcedCount"] == 0 && list["removed"][1]["maxt"] == 70 * DAY, "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_in_which_only_time_passes_is_written_at_doubling_intervals_of_up_to_ten_minutes() {
    let mut server = Server::with_waiting_blocks().await;
    let key = Key::from(format!("closed/{CLUSTER}/removals.json"));
    let mut written = Vec::new();
    for minute in 1..=40 {
        let before = server.place.objects.head(&key).await.unwrap().e_tag;
        server.compactor.gate.uptime = Box::new(move || Duration::from_secs(60 * minute));
        server.work().await;
        if server.place.objects.head(&key).await.unwrap().e_tag != before {
            written.push(minute);
        }
    }
    assert_eq!(written, [1, 2, 4, 8, 16, 26, 36]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_compactors_that_both_do_the_chores_count_no_time_twice() {
    let mut server = Server::with_waiting_blocks().await;
    let mut other = server.another_compactor();
    for _ in 0..23 {
        assert_eq!(server.blocks_after(1).await, 4);
        other.run_round().await.unwrap();
    }
    assert_eq!(server.blocks_after(1).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_and_a_corrupt_note_start_the_delay_again() {
    let mut server = Server::with_waiting_blocks().await;
    server.blocks_after(23).await;
    for retention in [None, days(15)] {
        server.policy.retention = retention;
        server.restart().await;
    }
    assert_eq!(server.blocks_after(23).await, 4);
    server.place.objects.put(&Key::from(format!("closed/{CLUSTER}/removals.json")), "{".into()).await.unwrap();
    for (hours, blocks) in [(1, 4), (23, 4), (1, 2)] {
        assert_eq!(server.blocks_after(hours).await, blocks);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_first_day_blocks_expire_on_time_and_without_a_problem() {
    for hours in [6, 24, 30] {
        let mut server = Server::new(Shape::OneProcess, &[]).await;
        server.policy = CompactorPolicy { retention: Some(DurationMs::hours(hours)), merges: false, ..server.policy };
        server.restart().await;
        for range in 1..20 {
            server.advance(2);
            server.close_range().await;
            let expected = if range < 12 { range + 1 } else { (range + 1).min(hours as usize / 2) };
            assert_eq!((server.blocks_after(0).await, server.problems()), (expected, vec![]), "{hours}h, {range}");
        }
        let blocks = server.blocks_after(0).await;
        server.place.now.fetch_add(DAY - 2 * HOUR, Ordering::SeqCst);
        server.close_range().await;
        assert_eq!(server.blocks_after(0).await, blocks + 1, "the clock has jumped");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_or_sleep_of_under_a_week_is_an_info_and_its_blocks_still_wait() {
    for (hours, restarts, expected) in
        [(64, true, Severity::Info), (64, false, Severity::Info), (170, true, Severity::Warning)]
    {
        let mut server = Server::with_settled_retention().await;
        server.skip(hours);
        if restarts {
            server.restart().await
        } else {
            server.work().await
        }
        assert_eq!(server.severities_during(12).await, [expected], "{hours}h, {restarts}");
        assert_eq!(server.blocks_after(0).await, 6 + 6, "the blocks since the stop, and those that wait");
        assert_eq!(server.severities_during(12).await, [expected], "{hours}h, {restarts}");
        assert_eq!((server.blocks_after(0).await, server.problems()), (12, vec![]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_explains_no_import_no_lowered_retention_and_no_jump_of_the_clock() {
    for mistake in ["import", "lowered", "jump"] {
        let mut server = Server::with_settled_retention().await;
        server.skip(64);
        server.restart().await;
        assert_eq!(server.severities_during(2).await, [Severity::Info]);
        match mistake {
            "import" => {
                server.place.put(cut(server.now() / HOUR - 60, 0)).await;
            }
            "lowered" => {
                server.policy.retention = Some(DurationMs::hours(2));
                server.restart().await;
            }
            _ => {
                // The settled clock follows in a later round.
                let wall = TimestampMs(server.now() + 64 * HOUR);
                server.compactor.config.wall_clock = Arc::new(move || wall);
                server.work().await;
                server.skip(64);
            }
        }
        assert_eq!(server.severities_during(4).await, [Severity::Warning], "{mistake}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_waits_and_a_merged_block_has_the_shortest_wait_of_its_sources() {
    let mut server = Server::with_waiting_blocks().await;
    server.policy.merges = false;
    server.restart().await;
    server.blocks_after(10).await;
    server.place.put(cut(70 * 24 - 4, 0)).await;
    server.blocks_after(0).await;
    server.blocks_after(10).await;
    server.policy.merges = true;
    server.restart().await;
    assert_eq!(server.compactor.config.metrics.merges.get(), 1);
    for (hours, ranges) in [(4, 4), (9, 4), (1, 2)] {
        assert_eq!(server.ranges_after(hours).await, ranges);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_that_has_held_acts_at_once_also_while_a_lower_one_waits() {
    let mut server = Server::new(Shape::OneProcess, &[60, 30, 10]).await;
    let bytes = server.bucket.inventory().await.unwrap().values().map(|listed| listed.bytes).max().unwrap() + 50;
    server.policy = CompactorPolicy { retention_bytes: Some(3 * bytes), merges: false, ..server.policy };
    server.restart().await;
    assert_eq!((server.blocks_after(23).await, server.problems()), (4, vec![]));
    assert_eq!(server.blocks_after(1).await, 3);
    server.policy.retention_bytes = Some(bytes);
    server.close_range().await;
    server.restart().await;
    assert_eq!((server.blocks_after(0).await, server.problems().len()), (3, 1));
    assert_eq!([server.blocks_after(23).await, server.blocks_after(1).await], [3, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_retention_holds_at_once_for_blocks_cut_under_it_and_a_lowered_one_waits() {
    let mut server = Server::with_first_settings(|policy| {
        *policy = CompactorPolicy { retention: Some(DurationMs::hours(6)), merges: false, ..*policy };
    })
    .await;
    let imported = serde_json::json!({ "narthex": { "cluster": CLUSTER, "imported": true } });
    server.place.put_with(&server.bucket, START / HOUR - 2, 0, imported).await;
    server.place.put(Cut { cluster: "earlier", ..cut(START / HOUR - 4, 0) }).await;
    server.work().await;
    server.restart().await;
    assert_eq!((server.severities_during(12).await, server.blocks_after(0).await), (vec![], 2 + 3));
    server.policy.retention = Some(DurationMs::hours(2));
    server.restart().await;
    assert_eq!((server.severities_during(4).await, server.blocks_after(0).await), (vec![Severity::Warning], 2 + 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_size_holds_at_once_for_a_merged_block_unless_it_has_imported_samples() {
    for has_import in [false, true] {
        let mut server = Server::with_first_settings(|policy| policy.retention_bytes = Some(1 << 20)).await;
        if has_import {
            let imported = serde_json::json!({ "narthex": { "cluster": CLUSTER, "imported": true } });
            server.place.put_with(&server.bucket, START / HOUR, 1, imported).await;
        }
        server.severities_during(8).await;
        // Blocks are merged on their second day, and a stop does not count for the delay.
        server.skip(40);
        server.restart().await;
        assert!(server.compactor.config.metrics.merges.get() > 0);
        server.policy.other_bytes = 1 << 20;
        server.restart().await;
        let left = read(&server.place.blocks().await).await.0;
        assert_eq!([left.contains_key("of group 1"), !left.is_empty()], [has_import; 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_file_waits_one_day_or_until_the_operator_ends_the_wait() {
    for file in ["enabled: true\ndefaults: {retention: 3d}", LIST] {
        for is_hastened in [false, true] {
            let mut server = Server::new(Shape::OneProcess, &[60, 30]).await;
            server.policy.expires_series = true;
            server.set_file(file);
            server.restart().await;
            assert_eq!((server.end_wait(false).await, server.ranges_after(23).await), (403, 3));
            if is_hastened {
                assert_eq!(server.end_wait(true).await, 200);
            }
            assert_eq!(server.ranges_after(i64::from(!is_hastened)).await, 1, "{file}");
            assert_eq!(server.list().await["removed"].as_array().unwrap().len(), 2);

            server.place.put(cut(0, 0)).await;
            for (hours, ranges) in [(0, 2), (23, 2), (1, 1)] {
                assert_eq!(server.ranges_after(hours).await, ranges, "an import with {file}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ending_the_wait_spares_what_was_not_announced() {
    let mut server = Server::with_waiting_blocks().await;
    server.end_wait(true).await;
    let lower = CompactorPolicy { retention: days(2), retention_bytes: Some(1), ..server.policy };
    server.compactor.config.policy = Arc::new(move || lower);
    assert_eq!([server.blocks_after(0).await, server.blocks_after(1).await], [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_moment_after_a_start_in_which_tenants_are_unknown_does_not_start_the_delay_again() {
    let mut server = Server::with_waiting_blocks().await;
    server.set_file("enabled: true");
    server.blocks_after(23).await;
    server.place.tenants.set(Arc::default());
    server.restart().await;
    server.set_file("enabled: true");
    assert_eq!(server.blocks_after(1).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mark_goes_when_the_retention_is_raised() {
    let mut server = Server::new(Shape::Cluster, &[60]).await;
    for (retention, marks) in [(days(3), 1), (None, 0)] {
        server.policy = CompactorPolicy { retention, removal_delay: DurationMs::ZERO, ..server.policy };
        server.restart().await;
        assert_eq!(server.place.keys().await.iter().filter(|key| key.ends_with("mark.json")).count(), marks);
    }
    assert_eq!(server.blocks_after(3).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_leaves_the_blocks_of_a_cluster_that_still_writes_its_state() {
    let mut server = Server::with_waiting_blocks().await;
    server.place.put(Cut { cluster: "other", ..cut(0, 0) }).await;
    for _ in 0..3 {
        let written = server.now() + DAY;
        let state = bucket::ClusterState { cluster: "other".to_owned(), written, ..Default::default() };
        server.bucket.set_state(&state).await.unwrap();
        assert_eq!(server.blocks_after(24).await, 3);
    }
    assert_eq!([server.blocks_after(1).await, server.blocks_after(24).await], [3, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_takes_the_oldest_waiting_blocks_that_make_room() {
    for (freed_bytes, expected) in [(600 << 20, vec![0, 3, 4]), (1 << 20, vec![0, 4]), (0, vec![0, 4])] {
        let mut server = Server::new(Shape::OneProcess, &[]).await;
        let root = server.place.folder.path().join("bucket");
        server.bucket = Bucket::local(&root).unwrap();
        let mut folders = Vec::new();
        for day in [10, 20, 30, 40, 99] {
            folders.push(root.join(server.place.put_into(&server.bucket, cut(day * 24, 0)).await.to_string()));
        }
        std::fs::hard_link(folders[0].join("chunks/000001"), root.with_file_name("snapshot")).unwrap();
        server.policy.retention = days(15);
        for _ in 0..2 {
            let folders = folders.clone();
            let mut compactor = server.another_compactor();
            compactor.gate.disk_space = Arc::new(move |_| {
                Ok((folders.iter().filter(|one| !one.exists()).count() as u64 * freed_bytes, 1 << 40))
            });
            compactor.run_round().await.unwrap();
        }
        assert_eq!(Vec::from_iter((0..5).filter(|at| folders[*at].exists())), expected);
    }
}

/// Seven of eight blocks are due. Also returns the size of a disk whose reserve is one and a half blocks.
async fn server_on_a_small_disk() -> (Server, u64) {
    let mut server = Server::new(Shape::OneProcess, &[]).await;
    server.bucket = Bucket::local(&server.place.folder.path().join("bucket")).unwrap();
    for day in [10, 20, 30, 40, 50, 60, 70, 99] {
        server.place.put_into(&server.bucket, cut(day * 24, 0)).await;
    }
    let block_bytes = server.bucket.inventory().await.unwrap().values().map(|listed| listed.bytes).max().unwrap();
    server.policy = CompactorPolicy { retention: days(15), merges: false, ..server.policy };
    (server, 30 * block_bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_bytes_that_the_disk_does_not_show_count_for_less_as_time_passes() {
    let (mut server, disk_bytes) = server_on_a_small_disk().await;
    server.compactor = server.another_compactor();
    server.compactor.gate.disk_space = Arc::new(move |_| Ok((0, disk_bytes)));
    for (hours, blocks) in [(0, 6), (4, 6), (8, 5), (4, 5)] {
        assert_eq!(server.blocks_after(hours).await, blocks);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_shows_no_freed_space_loses_one_reserve_of_blocks_and_more_while_the_log_has_no_space() {
    let (mut server, disk_bytes) = server_on_a_small_disk().await;
    for (free_bytes, is_log_out_of_space, blocks) in
        [(0, false, 6), (0, false, 6), (0, true, 4), (0, false, 4), (disk_bytes, true, 4), (0, false, 2), (0, true, 1)]
    {
        server.policy.is_wal_out_of_space = is_log_out_of_space;
        let mut compactor = server.another_compactor();
        compactor.gate.disk_space = Arc::new(move |_| Ok((free_bytes, disk_bytes)));
        compactor.run_round().await.unwrap();
        assert_eq!(server.bucket.inventory().await.unwrap().len(), blocks);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_stay_if_their_merged_block_is_corrupt_while_they_wait() {
    let mut server = Server::new(Shape::Cluster, &[60, 60]).await;
    // History has expired beyond them, as before an import.
    let mut expired = bucket::ExpiryTimes::default();
    expired.add(TenantId::ANONYMOUS, START);
    server.bucket.set_expired(CLUSTER, &expired).await.unwrap();
    server.restart().await;
    let merged = *server.place.blocks().await.superseded().values().next().unwrap();
    let key = Key::from(format!("{merged}/chunks/000001"));
    let mut bytes = server.place.objects.get(&key).await.unwrap().bytes().await.unwrap().to_vec();
    bytes[20] ^= 1;
    server.place.objects.put(&key, bytes.into()).await.unwrap();
    assert_eq!([server.blocks_after(3).await, server.blocks_after(3).await], [4, 4]);
    assert_eq!(server.compactor.config.progress.report().corrupt[0].ulid, merged);
    assert!(!server.place.keys().await.iter().any(|key| key.ends_with("mark.json")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_rejects_deletions_does_not_have_its_merged_blocks_read_in_each_round() {
    let mut server = Server::new(Shape::Cluster, &[60, 60]).await;
    let store = Store::new(server.place.objects.clone());
    server.bucket = Bucket::from_store(Arc::new(store.clone()));
    server.restart().await;
    store.lock_blocks(true);
    assert_eq!([server.blocks_after(2).await, server.blocks_after(2).await], [4, 4]);
    store.lock_blocks(false);
    assert_eq!([server.blocks_after(3).await, server.blocks_after(1).await], [4, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_was_marked_by_a_clock_that_was_ahead_is_deleted_after_the_usual_delay() {
    let mut server = Server::new(Shape::Cluster, &[60, 60]).await;
    server.place.now.store(START + 1500 * DAY, Ordering::SeqCst);
    server.restart().await;
    server.place.now.store(START, Ordering::SeqCst);
    server.restart().await;
    assert_eq!([server.blocks_after(1).await, server.blocks_after(1).await], [4, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_erases_its_labels_says_so_and_is_forgotten_after_the_delay() {
    let mut server = Server::new(Shape::OneProcess, &[]).await;
    server.place.put(cut(0, 7)).await;
    server.place.map.send_replace(map_with(r#"{n="of group 7"}"#, 0, 8));
    server.policy.merges = false;
    server.restart().await;
    assert_eq!(server.problems()[0].name, "NarthexDeletionNotErased");
    server.policy.merges = true;
    server.restart().await;
    for (hours, state, is_forgotten) in
        [(0, "hidden", false), (1, "erased", false), (23, "erased", false), (1, "erased", true)]
    {
        server.blocks_after(hours).await;
        let mut has_label = false;
        for key in server.place.keys().await.into_iter().filter(|key| !key.starts_with("closed/")) {
            let bytes = server.place.objects.get(&Key::from(key)).await.unwrap().bytes().await.unwrap();
            has_label |= String::from_utf8_lossy(&bytes).contains("of group 7");
        }
        assert_eq!(
            (server.list().await["deletions"][0]["state"].as_str(), has_label),
            (Some(state), state == "hidden")
        );
        assert_eq!((server.place.forgotten.lock().contains(&5), server.problems()), (is_forgotten, vec![]));
    }
}

#[tokio::test]
async fn without_a_delay_a_cluster_keeps_a_deletion_until_stores_have_listed_the_bucket() {
    let mut server = Server::new(Shape::Cluster, &[]).await;
    server.place.put(cut(0, 7)).await;
    server.place.map.send_replace(map_with(r#"{n="of group 7"}"#, 0, 8));
    server.policy.removal_delay = DurationMs::ZERO;
    server.policy.merged_delay = DurationMs::ZERO;
    server.restart().await;
    server.work().await;
    assert_eq!(server.list().await["deletions"][0]["state"], "erased");
    assert!(server.place.forgotten.lock().is_empty());
    server.blocks_after(1).await;
    assert!(server.place.forgotten.lock().contains(&5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marked_block_waits_again_after_a_raised_retention_but_not_after_a_grace() {
    let mut server = Server::new(Shape::Cluster, &[39]).await;
    server.policy = CompactorPolicy { retention: days(40), expires_series: true, ..server.policy };
    server.set_file("enabled: false");
    server.restart().await;
    let marks = async |server: &mut Server, hours| {
        server.advance(hours);
        server.close_range().await;
        server.work().await;
        server.bucket.inventory().await.unwrap().values().filter(|listed| listed.has_deletion_mark).count()
    };
    assert_eq!(marks(&mut server, 26).await, 1);
    server.set_file(LIST);
    server.restart().await;
    assert_eq!(marks(&mut server, 9).await, 0);
    server.set_file("enabled: false");
    assert_eq!(marks(&mut server, 16).await, 1, "a day after the list came");
    assert_eq!(server.problems(), []);

    for retention in [400, 40] {
        server.policy.retention = days(retention);
        server.restart().await;
    }
    assert_eq!(marks(&mut server, 23).await, 0);
    assert_eq!(marks(&mut server, 1).await, 1);
}
