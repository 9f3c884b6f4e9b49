//! The configuration, rules and discovered targets, and how they change.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use crate::random::config::replace;

/// Of rules, and of all jobs but [`SLOW`].
pub(super) const INTERVAL_MS: i64 = 2000;
/// Group `n` watches target `n`.
pub(super) const GROUPS: usize = 4;
/// This alert fires all the time.
pub(super) const STEADY: &str = "Steady";

/// The job whose targets, label and timeout change.
const APP: &str = "app";
/// The job whose interval is longer than a handover of targets takes.
const SLOW: &str = "slow";
/// The job with `file_sd_configs`.
const DISCOVERED: &str = "discovered";
/// The jobs that are added and removed begin with this.
const EXTRA: &str = "extra";

/// Each change takes the next value.
const LABELS: [Option<&str>; 3] = [None, Some("red"), Some("blue")];
const TIMEOUTS: [Option<&str>; 3] = [None, Some("1900ms"), Some("1800ms")];
const THRESHOLDS: [usize; 3] = [16, 6, 11];

pub(super) fn interval_ms(job: &str) -> i64 {
    if job == SLOW { 5000 } else { INTERVAL_MS }
}

#[derive(Debug, Default)]
pub(super) struct Files {
    /// The numbers of each job's targets. No number is used twice.
    jobs: BTreeMap<String, Vec<usize>>,
    next_target: usize,
    pub(super) label: usize,
    pub(super) timeout: usize,
    pub(super) threshold: usize,
}

impl Files {
    /// `variant` chooses the first label, timeout and threshold.
    pub(super) fn new(variant: usize) -> Files {
        let mut files = Files { label: variant, timeout: variant, threshold: variant, ..Files::default() };
        for (job, count) in [(APP, 9), (SLOW, 6), (DISCOVERED, 3), (EXTRA, 2)] {
            files.add(job, count);
        }
        files
    }

    pub(super) fn target_count(&self) -> usize {
        self.jobs.values().map(Vec::len).sum()
    }

    pub(super) fn add_job(&mut self) {
        self.add(&format!("{EXTRA}-{}", self.next_target), 6);
    }

    pub(super) fn remove_job(&mut self) {
        if let Some(job) = self.jobs.keys().find(|job| job.starts_with(EXTRA)).cloned() {
            self.jobs.remove(&job);
        }
    }

    pub(super) fn add_targets(&mut self) {
        self.add(APP, 4);
    }

    /// Keeps the targets that rule groups watch.
    pub(super) fn remove_targets(&mut self) {
        let targets = self.jobs.entry(APP.to_owned()).or_default();
        targets.truncate(targets.len().saturating_sub(3).max(GROUPS));
    }

    pub(super) fn replace_discovered_targets(&mut self) {
        self.jobs.entry(DISCOVERED.to_owned()).or_default().drain(..2);
        self.add(DISCOVERED, 3);
    }

    /// Writes the files that need a reload. `address` is that of the surroundings.
    pub(super) fn write(&self, folder: &Path, address: &str) -> Result<()> {
        let config = json!({
            "global": { "evaluation_interval": format!("{INTERVAL_MS}ms") },
            "scrape_configs": Vec::from_iter(self.jobs.keys().map(|job| self.job(job, address))),
            "rule_files": ["rules.yml"],
            "alerting": { "alertmanagers": [{ "static_configs": [{ "targets": [address] }] }] },
            "remote_write": [{
                "url": format!("http://{address}/api/v1/write"),
                // Shorter than an interval, as with the defaults.
                "queue_config": { "batch_send_deadline": "1s" },
            }],
        });
        let groups = Vec::from_iter((0..GROUPS).map(|number| self.group(number)));
        replace(&folder.join("rules.yml"), &json!({ "groups": groups }))?;
        replace(&folder.join("prometheus.yml"), &config)
    }

    pub(super) fn write_discovered(&self, folder: &Path, address: &str) -> Result<()> {
        replace(&folder.join("targets.json"), &self.targets(DISCOVERED, address))
    }

    fn add(&mut self, job: &str, count: usize) {
        self.jobs.entry(job.to_owned()).or_default().extend(self.next_target..self.next_target + count);
        self.next_target += count;
    }

    fn job(&self, name: &str, address: &str) -> Value {
        let mut job = json!({
            "job_name": name,
            "scrape_interval": format!("{}ms", interval_ms(name)),
            "fallback_scrape_protocol": "PrometheusText0.0.4",
        });
        if name == DISCOVERED {
            job["file_sd_configs"] = json!([{ "files": ["targets.json"], "refresh_interval": "1s" }]);
        } else {
            job["static_configs"] = self.targets(name, address);
        }
        if name == APP {
            if let Some(timeout) = TIMEOUTS[self.timeout % TIMEOUTS.len()] {
                job["scrape_timeout"] = json!(timeout);
            }
            if let Some(team) = LABELS[self.label % LABELS.len()] {
                job["relabel_configs"] = json!([{ "target_label": "team", "replacement": team }]);
            }
        }
        job
    }

    fn targets(&self, job: &str, address: &str) -> Value {
        let target = |number: &usize| {
            let labels = json!({ "instance": format!("t{number}"), "__metrics_path__": format!("/metrics/{number}") });
            json!({ "targets": [address], "labels": labels })
        };
        self.jobs[job].iter().map(target).collect()
    }

    fn group(&self, number: usize) -> Value {
        let target = format!("{{instance=\"t{number}\"}}");
        let threshold = THRESHOLDS[self.threshold % THRESHOLDS.len()];
        let rules = json!([
            { "alert": STEADY, "expr": format!("max by (instance) (weight{target})") },
            { "alert": "Periodic", "expr": format!("max by (instance) (fault{target}) == 1") },
            { "alert": "Heavy", "expr": format!("(max by (instance) (weight) > {threshold}) % {GROUPS} == {number}") },
            // The range and `for` together are longer than a failover, and shorter than a stop of all nodes.
            { "alert": "Gone", "expr": format!("absent_over_time(up{target}[8s])"), "for": "14s" },
        ]);
        json!({ "name": format!("group-{number}"), "rules": rules })
    }
}
