//! `prometheus.yml` with the structure of Prometheus' Go structs: all keys that Prometheus 3.14 knows, with their
//! defaults, checks and output format. These types are private. [`crate::load`] converts the values that Narthex uses
//! to public types.

pub(crate) mod alerting;
pub(crate) mod discovery;
pub(crate) mod global;
pub(crate) mod http_client;
pub(crate) mod otlp;
pub(crate) mod remote;
pub(crate) mod scrape;
pub(crate) mod storage;
pub(crate) mod text;
pub(crate) mod tracing;

use std::collections::HashSet;

use crate::go;
use crate::yaml::{Encode, RecordRejection, record, reject_at};
use alerting::RawAlerting;
use global::RawGlobal;
use otlp::RawOtlp;
use remote::{RawRemoteRead, RawRemoteWrite};
use scrape::RawScrapeConfig;
use storage::RawStorage;
use tracing::RawTracing;

record! {
    /// The complete file.
    pub(crate) struct RawConfig as "config.Config" in "config.plain" [reset = RawConfig::defaults, check = RawConfig::check] {
        global: RawGlobal = "global" [];
        runtime: RawRuntime = "runtime" [omit];
        alerting: RawAlerting = "alerting" [omit];
        rule_files: Vec<String> = "rule_files" [omit, path];
        scrape_config_files: Vec<String> = "scrape_config_files" [omit, path];
        scrape_configs: Vec<Option<RawScrapeConfig>> = "scrape_configs" [omit];
        storage: RawStorage = "storage" [omit];
        tracing: RawTracing = "tracing" [omit];
        remote_write: Vec<Option<RawRemoteWrite>> = "remote_write" [omit];
        remote_read: Vec<Option<RawRemoteRead>> = "remote_read" [omit];
        otlp: RawOtlp = "otlp" [omit];
    }
}

record! {
    /// Settings of the Go runtime.
    pub(crate) struct RawRuntime as "config.RuntimeConfig" in "config.RuntimeConfig" [] {
        gogc: i64 = "gogc" [omit];
    }
}

record! {
    /// A file that `scrape_config_files` names.
    pub(crate) struct RawScrapeConfigs as "config.ScrapeConfigs" in "config.ScrapeConfigs" [] {
        scrape_configs: Vec<Option<RawScrapeConfig>> = "scrape_configs" [omit];
    }
}

impl RawConfig {
    pub(crate) fn defaults() -> RawConfig {
        RawConfig { global: RawGlobal::defaults(), otlp: RawOtlp::defaults(), ..RawConfig::default() }
    }

    /// Checks that depend on several blocks. Errors have the position of the block's key, or a more exact one within
    /// lists.
    pub(crate) fn check(&mut self) -> Result<(), RecordRejection> {
        // An empty block has replaced the defaults.
        if self.global.is_zero() {
            self.global = RawGlobal::defaults();
        }
        for file in &self.rule_files {
            if !is_file_pattern(file) {
                return reject_at("rule_files", format!("invalid rule file path {}", go::quote(file)));
            }
        }
        for file in &self.scrape_config_files {
            if !is_file_pattern(file) {
                let text = format!("invalid scrape config file path {}", go::quote(file));
                return reject_at("scrape_config_files", text);
            }
        }
        let mut seen = HashSet::new();
        for job in &mut self.scrape_configs {
            let job = scrape::validate(job.as_mut(), &self.global)?;
            if !seen.insert(job.job_name.clone()) {
                let text = format!("found multiple scrape configs with job name {}", go::quote(&job.job_name));
                return Err(RecordRejection::placed(job.at, text));
            }
        }
        self.alerting.validate(self.global.metric_name_validation_scheme)?;
        self.check_remotes()
    }

    fn check_remotes(&mut self) -> Result<(), RecordRejection> {
        let scheme = self.global.metric_name_validation_scheme;
        let mut names = Vec::new();
        for remote in &mut self.remote_write {
            let Some(remote) = remote else {
                return reject_at("remote_write", "empty or null remote write config section");
            };
            if !remote.name.is_empty() && names.contains(&remote.name) {
                let name = go::quote(&remote.name);
                return Err(RecordRejection::placed(
                    remote.at,
                    format!("found multiple remote write configs with job name {name}"),
                ));
            }
            remote.validate(scheme)?;
            names.push(remote.name.clone());
        }
        names.clear();
        for remote in &self.remote_read {
            let Some(remote) = remote else {
                return reject_at("remote_read", "empty or null remote read config section");
            };
            if !remote.name.is_empty() && names.contains(&remote.name) {
                let name = go::quote(&remote.name);
                return Err(RecordRejection::placed(
                    remote.at,
                    format!("found multiple remote read configs with job name {name}"),
                ));
            }
            names.push(remote.name.clone());
        }
        Ok(())
    }
}

/// Whether `*` occurs only in the last part of a path: `[^*]*(\*[^/]*)?`.
fn is_file_pattern(path: &str) -> bool {
    path.split_once('*').is_none_or(|(_, behind)| !behind.contains('/'))
}
