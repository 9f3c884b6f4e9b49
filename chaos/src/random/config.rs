//! The files and flags of the cluster: every feature, with short timers.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;

use super::Run;
use super::check::alerts::{NEVER, PERIODIC, SCRAPED, STEADY};
use super::history::{History, RETENTION_DAYS, SERIES, Stream};
use super::schedule::{RESEND_DELAY_MS, Role, SCRAPED_WINDOW_MS};
use super::surroundings::Surroundings;

/// Each round has the next window, so that ranges are closed into blocks during faults. The first one takes all old
/// samples.
const WINDOWS: [&str; 4] = ["10d", "4d", "1d", "1h"];

/// The queriers' limit. The reads of a run of several hours stay below it.
pub(super) const QUERY_SAMPLES_MAX: usize = 500_000;

/// The access key by which the bucket tells the requests of stores from others.
pub(super) const STORES_KEY: &str = "key-of-stores";

/// The flags of a role, besides names, addresses and the files that it needs. Paths are relative to the folder of the run.
pub(super) fn flags(role: Role) -> Vec<String> {
    let reload = "--config.auto-reload --config.auto-reload-interval=2s";
    let flags = match role {
        Role::Ruler => format!(
            "--config.file=prometheus.yml {reload} --cluster.replace-after=15s --cluster.move-after=5s \
             --cluster.downgrade-window=0s --rules.alert.resend-delay={RESEND_DELAY_MS}ms"
        ),
        Role::Store => String::new(),
        Role::Compactor => {
            format!("--compactor.delete-delay=5s --storage.tsdb.retention.time={RETENTION_DAYS}d")
        }
        Role::Querier => format!(
            "{reload} --web.enable-admin-api --query.max-samples={QUERY_SAMPLES_MAX} --query.cache-min-samples=0"
        ),
        Role::Ingester | Role::Distributor | Role::Scraper => reload.to_owned(),
    };
    flags.split_whitespace().map(str::to_owned).collect()
}

/// The same for a node with all roles, in a cluster that begins with `count` of them.
pub(super) fn flags_of_equal_node(count: usize) -> Vec<String> {
    let all = Role::COUNTS.into_iter().flat_map(|(role, _)| flags(role));
    let all = BTreeSet::from_iter(all.filter(|flag| !flag.starts_with("--config.file")));
    all.into_iter().chain([format!("--cluster.bootstrap-ingesters={count}")]).collect()
}

/// Writes the configuration, without rules so far.
pub(super) fn write_files(folder: &Path, surroundings: &Surroundings) -> Result<()> {
    let endpoint = surroundings.bucket_proxy.address();
    for (file, key) in [("bucket.yml", "a"), ("bucket-of-stores.yml", STORES_KEY)] {
        let bucket = json!({
            "bucket": "blocks", "endpoint": endpoint, "insecure": true, "region": "chaos", "access_key": key, "secret_key": "b",
        });
        replace(&folder.join(file), &json!({ "type": "S3", "config": bucket }))?;
    }
    replace(&folder.join("rules.yml"), &json!({ "groups": [] }))?;
    write_config(folder, surroundings, WINDOWS[0])
}

/// Sets the `out_of_order_time_window` of a round.
pub(super) fn narrow_window(folder: &Path, surroundings: &Surroundings, round: usize) -> Result<()> {
    write_config(folder, surroundings, WINDOWS[round.min(WINDOWS.len() - 2) + 1])
}

fn write_config(folder: &Path, surroundings: &Surroundings, window: &str) -> Result<()> {
    let own = surroundings.address();
    let target = |i: u32| json!({ "targets": [own], "labels": { "i": i.to_string(), "instance": i.to_string(), "__metrics_path__": format!("/metrics/{i}") } });
    let targets = Vec::from_iter((0..SERIES).map(target));
    let job =
        json!({ "job_name": "chaos", "fallback_scrape_protocol": "PrometheusText0.0.4", "static_configs": targets });
    // Prometheus would reject the many old samples of the dense stream, which would hold up the other samples.
    let not_dense = json!({ "source_labels": ["__name__"], "regex": Stream::Dense.metric(), "action": "drop" });
    let config = json!({
        "global": { "scrape_interval": "2s", "scrape_timeout": "2s", "evaluation_interval": "2s" },
        "storage": { "tsdb": { "out_of_order_time_window": window } },
        "scrape_configs": [job],
        "rule_files": ["rules.yml"],
        "alerting": { "alertmanagers": [{ "static_configs": [{ "targets": [own, surroundings.alertmanager] }] }] },
        "remote_write": [{ "url": format!("http://{own}/api/v1/write"), "write_relabel_configs": [not_dense] }],
    });
    replace(&folder.join("prometheus.yml"), &config)
}

/// Adds the rules. They expect samples of [`Stream::Live`].
pub(super) fn write_rules(run: &Run) -> Result<()> {
    let group = |i: u32| {
        let live = format!("{}{{i=\"{i}\"}}", Stream::Live.metric());
        // The series is there also if writes have stalled for longer than the lookback.
        let present = format!("last_over_time({live}[8m])");
        let period = format!("count_values(\"period\", floor(vector(time()) / 10)) and on () {present}");
        let mut rules = vec![
            json!({ "record": Stream::Recorded.metric(), "expr": format!("vector(time()) and on () {present}") }),
            json!({ "alert": STEADY, "expr": present }),
            json!({ "alert": PERIODIC, "expr": period, "for": "2s" }),
            json!({ "alert": NEVER, "expr": format!("absent({present})") }),
        ];
        if run.cuts_links() {
            let scraped = format!("last_over_time({}{{i=\"{i}\"}}[{SCRAPED_WINDOW_MS}ms])", Stream::Scraped.metric());
            rules.push(json!({ "alert": SCRAPED, "expr": scraped }));
        }
        json!({ "name": format!("group-{i}"), "labels": { "i": i.to_string() }, "rules": rules })
    };
    replace(&run.folder.join("rules.yml"), &json!({ "groups": Vec::from_iter((0..SERIES).map(group)) }))
}

pub(super) fn are_rules_firing(history: &History) -> bool {
    history.pages.iter().filter(|page| page.name == STEADY).count() >= SERIES as usize
}

/// Nodes read their files at any time, so a file is replaced at once. JSON is YAML.
pub(crate) fn replace(file: &Path, content: &(impl Display + ?Sized)) -> Result<()> {
    let unfinished = file.with_extension("new");
    std::fs::write(&unfinished, format!("{content:#}\n")).with_context(|| format!("write {}", unfinished.display()))?;
    std::fs::rename(unfinished, file).with_context(|| format!("replace {}", file.display()))
}
