//! A dashboard refreshes while its samples change. Each result equals the one without the result cache.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::api::{self, Range, seconds};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::narthex::Setup;
use e2e::wait;
use e2e::write::{self, Series};
use harness::{Client, Random, now_ms};

use crate::deleting::backfill;
use crate::object_store::{HOUR_MS, LONG_WINDOW, NO_WINDOW};

const MINUTE_MS: i64 = 60_000;
const STEP_MS: i64 = 5 * MINUTE_MS;
const FLAGS: [&str; 3] = ["--query.cache-min-samples=0", "--web.enable-admin-api", "--web.enable-lifecycle"];
/// The second has an info. Of the last, the cache keeps the buckets, and the infos are computed anew.
const PANELS: [&str; 4] = [
    "sum(sum_over_time(sales[10m]))",
    "rate(sales{n='0'}[20m])",
    "sales - sales offset 10m",
    "histogram_quantile(0.5, sum by (le) (label_replace(label_replace(sales{n!=''}, 'le', '$1', 'n', '(.)'), 'le', '+Inf', 'n', '3')))",
];

struct Dashboard {
    client: Client,
    range: Range,
    random: Random,
}

impl Dashboard {
    fn new(address: &str, hours: i64) -> Dashboard {
        let end_ms = now_ms() / STEP_MS * STEP_MS;
        let range = Range { start_ms: end_ms - hours * HOUR_MS, end_ms, step_ms: STEP_MS };
        let random = Random::new(harness::seed("refreshes"));
        Dashboard { client: Client::new(address, Duration::from_secs(120)), range, random }
    }

    fn write(&mut self, series: &[Series]) -> Result<()> {
        wait::until_ok("the samples are stored", PATIENCE, || write::push(&mut self.client, series))
    }

    fn write_history(&mut self, hours: i64) -> Result<()> {
        let samples: Vec<_> = (0..=hours * 12).rev().map(|n| (self.range.end_ms - n * STEP_MS, 1.0)).collect();
        let one = |n: i64| Series { samples: samples.clone(), ..Series::new("sales", &[("n", &n.to_string())]) };
        self.write(&(0..4).map(one).collect::<Vec<_>>())
    }

    /// Writes a late sample or deletes some, within the last `minutes`.
    fn change(&mut self, minutes: i64) -> Result<()> {
        let at_ms = self.range.end_ms - self.random.between(1, minutes * MINUTE_MS);
        let n = self.random.between(1, 3).to_string();
        if !self.random.one_in(3) {
            return self.write(&[Series { samples: vec![(at_ms, 100.0)], ..Series::new("sales", &[("n", &n)]) }]);
        }
        let selector = format!("sales{{n='{n}'}}");
        let start = seconds(at_ms);
        let end = seconds(at_ms + 2 * STEP_MS);
        let form = [("match[]", &*selector), ("start", &start), ("end", &end)];
        wait::until_ok("the deletion is taken", PATIENCE, || {
            self.client.post_form("/api/v1/admin/tsdb/delete_series", &form)?.success("delete").map(drop)
        })
    }

    /// Queries each panel once. An attempt counts if the results are complete, and nothing changes meanwhile.
    fn refresh(&mut self) -> Result<()> {
        for panel in PANELS {
            let client = &mut self.client;
            let range = &self.range;
            let (found, plain) = wait::until_ok("complete answers", PATIENCE, || {
                let before = api::plain_query_range(client, panel, range)?;
                let found = api::query_range(client, panel, range)?;
                let after = api::plain_query_range(client, panel, range)?;
                let is_complete = found.annotations.iter().chain(&after.annotations).all(|a| a.contains("PromQL info"));
                ensure!(before == after && is_complete, "{:?}", [before, found, after].map(|one| one.annotations));
                Ok((found, after))
            })?;
            ensure!(found == plain, "{panel}:\n{found:?}\nwithout the cache:\n{plain:?}");
        }
        Ok(())
    }

    /// Refreshes until every panel comes from the cache. On a busy machine, validation may time out.
    fn refresh_until_cached(&mut self) -> Result<()> {
        wait::until("every panel comes from the cache", PATIENCE, || {
            let before = self.metric("hits")?;
            self.refresh()?;
            Ok((self.metric("hits")? >= before + PANELS.len()).then_some(()))
        })
    }

    fn metric(&mut self, name: &str) -> Result<usize> {
        let page = String::from_utf8(self.client.get("/metrics")?.body)?;
        let name = format!("narthex_querier_cache_{name}_total ");
        Ok(page.lines().find_map(|line| line.strip_prefix(&name)).context(name.clone())?.parse()?)
    }

    /// Waits until the first panel has a value of at least `value`, or no longer has one.
    fn until_shown(&mut self, value: f64, expected: bool) -> Result<()> {
        wait::until_ok(&format!("{value} is shown: {expected}"), PATIENCE, || {
            let plain = api::plain_query_range(&mut self.client, PANELS[0], &self.range)?;
            let is_shown = plain.result.series().iter().flat_map(|series| &series.samples).any(|s| s.1 >= value);
            ensure!(plain.annotations.is_empty() && is_shown == expected, "{plain:?}");
            Ok(())
        })
    }
}

#[test]
fn one_process_is_never_stale_through_late_samples_deletions_closing_and_retention() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = FLAGS.iter().fold(Setup::narthex(folder.path())?, |setup, flag| setup.with_flag(flag));
    let setup = setup.with_config(LONG_WINDOW).with_flag("--storage.removal-delay=0s");
    backfill(&setup.data(), &[now_ms() - 40 * HOUR_MS], 1_000_000)?;
    let server = setup.start()?;
    let mut dashboard = Dashboard::new(&setup.address(), 48);
    dashboard.write_history(12)?;
    for _ in 0..12 {
        dashboard.refresh_until_cached()?;
        dashboard.change(12 * 60)?;
    }
    dashboard.refresh_until_cached()?;
    dashboard.until_shown(1e6, true)?;

    // Ranges are closed into blocks, and the backfill expires.
    std::fs::write(setup.config_file(), "storage: {tsdb: {retention: {time: 1d}}}")?;
    dashboard.client.request("POST", "/-/reload", &[], &[])?.success("reload")?;
    dashboard.until_shown(1e6, false)?;
    dashboard.refresh_until_cached()?;

    let counts = |dashboard: &mut Dashboard| anyhow::Ok([dashboard.metric("hits")?, dashboard.metric("misses")?]);
    let before = counts(&mut dashboard)?;
    let [start, end] = [dashboard.range.start_ms, dashboard.range.end_ms].map(seconds);
    let path = format!("/api/v1/query_range?query=sum(sales)&start={start}&end={end}&step=300");
    dashboard.client.get(&format!("{path}&stats=true"))?.success("query")?;
    dashboard.client.request("GET", &path, &[("Cache-Control", "max-age=0, No-Store")], &[])?.success("query")?;
    ensure!(counts(&mut dashboard)? == before, "a request did not bypass the cache");
    server.stop()
}

#[test]
fn a_querier_is_never_stale_through_late_samples_deletions_imports_and_restarts() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 3)?;
    cluster.config = NO_WINDOW.to_owned();
    FLAGS.iter().for_each(|flag| cluster.flag("querier-1", (*flag).to_owned()));
    let store = cluster.add("store", "z1")?;
    cluster.start_all()?;
    let mut dashboard = Dashboard::new(cluster.http("querier-1"), 24);
    dashboard.write_history(2)?;
    let away = format!("ingester-{}", dashboard.random.between(1, 3));
    for round in 0..12 {
        dashboard.refresh_until_cached()?;
        if round == 3 {
            cluster.kill(&away)?;
        }
        dashboard.change(120)?;
        if round == 6 {
            cluster.start(&away)?;
        }
    }
    dashboard.refresh_until_cached()?;
    backfill(&cluster.bucket(), &[now_ms() - 8 * HOUR_MS], 1_000_000)?;
    // It lists the bucket when it starts.
    cluster.stop(&store)?;
    cluster.start(&store)?;
    dashboard.until_shown(1e6, true)?;
    dashboard.refresh_until_cached()
}
