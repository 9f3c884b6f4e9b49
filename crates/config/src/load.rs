//! Loads `prometheus.yml` and the files it imports.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::Path;

use model::scrape_protocol::Escaping;
use model::{DurationMs, Labels};

use crate::alerting::AlertingConfig;
use crate::error::{LoadError, TextError, TextPosition};
use crate::glob::GlobPattern;
use crate::go;
use crate::otlp::OtlpConfig;
use crate::raw::global::RawGlobal;
use crate::raw::scrape::RawScrapeConfig;
use crate::raw::storage::{RawExemplars, RawRetention};
use crate::raw::{RawConfig, RawScrapeConfigs, scrape};
use crate::read::{read_document, read_into};
use crate::remote_read::RemoteReadConfig;
use crate::remote_write::RemoteWriteConfig;
use crate::scheme::NameValidation;
use crate::scrape_config::{ScrapeConfig, ScrapeFeatures, ScrapeLimits, given};
use crate::size::ByteSize;
use crate::tracing::TracingConfig;
use crate::variables::{self, EnvironmentLookup, Mask};
use crate::yaml::decode::{Bytes, Int64};
use crate::yaml::record::Paths;
use crate::yaml::{Document, Encode, OutputValue, RecordRejection, as_written};

/// Defaults from the server's flags.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Defaults {
    /// Used without `storage.tsdb.retention` in the file. 0 is not set.
    pub retention_time: DurationMs,
    /// Used without `storage.tsdb.retention` in the file. 0 is not set.
    pub retention_size: ByteSize,
    /// Used without `storage.exemplars` in the file. `None` if exemplars are not stored.
    pub max_exemplars: Option<i64>,
    pub scrape_features: ScrapeFeatures,
}

/// Access to the system.
#[derive(Clone, Copy)]
pub struct FileAccess<'a> {
    /// Reads a file.
    pub read: &'a dyn Fn(&Path) -> io::Result<String>,
    /// Returns the files that match a pattern. [`crate::glob::expand`] implements this.
    pub glob: &'a dyn Fn(&str) -> Vec<String>,
    /// Reads an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads the variable of a `%{NAME}`. `None` without `--config.expand-env`.
    pub expanded_variable: Option<EnvironmentLookup<'a>>,
    /// The folder to which imported files are relative. Only used in errors.
    pub working_directory: &'a str,
}

#[derive(Clone, Debug)]
pub struct Config {
    /// Settings of the server, and defaults for jobs.
    pub global: GlobalConfig,
    /// The jobs of the main file, followed by those of imported files.
    pub scrape_configs: Vec<ScrapeConfig>,
    pub alerting: AlertingConfig,
    /// Where samples are sent.
    pub remote_write: Vec<RemoteWriteConfig>,
    /// Patterns for rule files, with `*` only in the last part of the path.
    pub rule_files: Vec<String>,
    /// Other servers that queries read.
    pub remote_read: Vec<RemoteReadConfig>,
    /// Patterns for imported files. Their jobs are in `scrape_configs`.
    pub scrape_config_files: Vec<String>,
    pub storage: StorageConfig,
    pub otlp: OtlpConfig,
    pub tracing: Option<TracingConfig>,
    /// The keys of valid blocks that not every process uses, such as `remote_write` or `runtime`. Sorted.
    pub unsupported: Vec<&'static str>,
    /// Variables in external labels that are empty or do not exist.
    pub empty_variables: Vec<String>,
    /// Masks messages that may quote the value of a `%{NAME}`.
    pub mask: Mask,
    scrape_features: ScrapeFeatures,
    raw: RawConfig,
    /// The main file as written, if it has a `%{NAME}`. Defaults would repeat its value.
    written: Option<OutputValue>,
}

/// The `global` block. Jobs already contain its values where they do not override them.
#[derive(Clone, Debug, PartialEq)]
pub struct GlobalConfig {
    /// The default for jobs.
    pub scrape_interval: DurationMs,
    /// The default for jobs.
    pub scrape_timeout: DurationMs,
    /// The default for rule groups, and the default step of subqueries.
    pub evaluation_interval: DurationMs,
    /// How far back in time rules are evaluated by default.
    pub rule_query_offset: DurationMs,
    pub query_log_file: Option<String>,
    pub scrape_failure_log_file: Option<String>,
    /// Labels for data that is sent to other systems, with expanded variables.
    pub external_labels: Labels,
    /// The defaults for jobs.
    pub limits: ScrapeLimits,
    /// The rules for names of metrics and labels.
    pub name_validation: NameValidation,
    /// How targets must escape invalid names by default.
    pub name_escaping: Escaping,
}

/// The `storage` block.
#[derive(Clone, Debug, PartialEq)]
pub struct StorageConfig {
    /// How much older than the newest sample of a series a new sample can be. `None` if the file does not specify it.
    pub out_of_order_time_window: Option<DurationMs>,
    /// `None` if the file does not specify it.
    pub retention_time: Option<DurationMs>,
    /// `None` if the file does not specify it.
    pub retention_size: Option<ByteSize>,
    /// Maximum usage of the disk in per cent. `None` if the file does not specify it.
    pub retention_percentage: Option<f64>,
    /// 0 or less disables exemplars. `None` if the file does not specify it.
    pub max_exemplars: Option<i64>,
}

/// A block that an agent cannot have. The text is Prometheus'.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field {0} is not allowed in agent mode")]
pub struct NotForAgent(&'static str);

/// Loads `file` and the files that it imports. Errors contain Prometheus' text and the position.
pub fn load(file: &str, defaults: &Defaults, outside: &FileAccess<'_>) -> Result<Config, LoadError> {
    let Some(lookup) = outside.expanded_variable else { return load_files(file, defaults, outside) };
    let mask = RefCell::new(Mask::new());
    let recording = |name: &str| lookup(name).inspect(|value| mask.borrow_mut().add(name, value));
    let loaded = load_files(file, defaults, &FileAccess { expanded_variable: Some(&recording), ..*outside });
    let mask = mask.into_inner();
    match loaded {
        Ok(config) => Ok(Config { mask, ..config }),
        Err(error) => Err(error.masked(&mask)),
    }
}

fn load_files(file: &str, defaults: &Defaults, outside: &FileAccess<'_>) -> Result<Config, LoadError> {
    let text = (outside.read)(Path::new(file)).map_err(|source| LoadError::Read { file: file.to_owned(), source })?;
    let main = |source| LoadError::Main { file: file.to_owned(), source };
    let loading = MainFile::parse(&text, &go::dir_of(file), defaults, outside).map_err(main)?;
    let imported = loading.imported(outside)?;
    loading.finish(imported).map_err(|rejection| main(unplaced(rejection)))
}

/// Parses the text of a main file in the folder `dir`, without importing other files.
pub fn parse(
    text: &str,
    dir: &str,
    defaults: &Defaults,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Config, TextError> {
    let outside = FileAccess {
        read: &|_| Err(io::ErrorKind::Unsupported.into()),
        glob: &|_| Vec::new(),
        variable,
        expanded_variable: None,
        working_directory: "",
    };
    MainFile::parse(text, dir, defaults, &outside)?.finish(Vec::new()).map_err(unplaced)
}

fn unplaced(rejection: RecordRejection) -> TextError {
    TextError::Value { at: rejection.at().unwrap_or(TextPosition { line: 1, column: 1 }), text: rejection.into_text() }
}

/// A valid main file before its imports.
struct MainFile {
    raw: RawConfig,
    written: Option<OutputValue>,
    runtime_given: bool,
    empty_variables: Vec<String>,
    scrape_features: ScrapeFeatures,
}

impl MainFile {
    fn parse(text: &str, dir: &str, defaults: &Defaults, outside: &FileAccess<'_>) -> Result<MainFile, TextError> {
        let mut raw = RawConfig::defaults();
        let doc = variables::parse(text, outside.expanded_variable)?;
        read_document(&doc, &mut raw)?;
        let written = doc.root().filter(|_| doc.rewritten().next().is_some()).map(|root| as_written(&doc, root));
        // A null document resets all values, including intervals. It is treated like an empty file.
        if raw.global.is_zero() {
            raw = RawConfig::defaults();
        }
        let runtime_given = !raw.runtime.is_zero();
        fill(&mut raw, defaults, outside.variable);
        let empty_variables = expand_labels(&mut raw.global, &doc, outside);
        raw.otlp.check_strategy(raw.global.metric_name_validation_scheme).map_err(unplaced)?;
        raw.set_directory(dir);
        Ok(MainFile { raw, written, runtime_given, empty_variables, scrape_features: defaults.scrape_features })
    }

    /// Loads the jobs of the files in `scrape_config_files`.
    fn imported(&self, outside: &FileAccess<'_>) -> Result<Vec<RawScrapeConfig>, LoadError> {
        let jobs = self.raw.scrape_configs.iter().flatten();
        let mut first_in: HashMap<String, String> =
            jobs.map(|job| (job.job_name.clone(), "main config file".to_owned())).collect();
        let mut imported = Vec::new();
        for pattern in &self.raw.scrape_config_files {
            GlobPattern::parse(pattern).map_err(|source| LoadError::Pattern { pattern: pattern.clone(), source })?;
            for file in (outside.glob)(pattern) {
                let absolute = go::join_dir(outside.working_directory, &file);
                let text = (outside.read)(Path::new(&file))
                    .map_err(|source| LoadError::ReadImported { file: absolute.clone(), source })?;
                let rejected = |source| LoadError::Imported { file: absolute.clone(), source };
                let mut jobs = RawScrapeConfigs::default();
                let doc = variables::parse(&text, outside.expanded_variable).map_err(rejected)?;
                read_document(&doc, &mut jobs).map_err(rejected)?;
                for mut job in jobs.scrape_configs {
                    scrape::validate(job.as_mut(), &self.raw.global).map_err(|r| rejected(unplaced(r)))?;
                    let Some(mut job) = job else { continue };
                    if let Some(first) = first_in.get(&job.job_name) {
                        let name = go::quote(&job.job_name);
                        let text =
                            format!("found multiple scrape configs with job name {name}, first found in {first}");
                        return Err(rejected(TextError::Value { at: job.at, text }));
                    }
                    first_in.insert(job.job_name.clone(), go::quote(&absolute));
                    job.set_directory(&go::dir_of(&file));
                    imported.push(job);
                }
            }
        }
        Ok(imported)
    }

    fn finish(self, imported: Vec<RawScrapeConfig>) -> Result<Config, RecordRejection> {
        let MainFile { raw, written, runtime_given, empty_variables, scrape_features } = self;
        let jobs = raw.scrape_configs.iter().flatten().chain(&imported);
        let scrape_configs =
            jobs.map(|job| ScrapeConfig::from_raw(job, scrape_features)).collect::<Result<Vec<_>, _>>()?;
        let unsupported = unsupported(&raw, runtime_given);
        Ok(Config {
            global: GlobalConfig::from_raw(&raw.global),
            scrape_configs,
            alerting: AlertingConfig::from_raw(&raw.alerting, raw.global.metric_name_validation_scheme)?,
            remote_write: RemoteWriteConfig::all(&raw.remote_write, raw.global.metric_name_validation_scheme)?,
            rule_files: raw.rule_files.clone(),
            remote_read: raw.remote_read.iter().flatten().map(RemoteReadConfig::from_raw).collect(),
            scrape_config_files: raw.scrape_config_files.clone(),
            storage: StorageConfig::from_raw(&raw),
            otlp: OtlpConfig::from_raw(&raw.otlp),
            tracing: TracingConfig::from_raw(&raw.tracing),
            unsupported,
            empty_variables,
            mask: Mask::new(),
            scrape_features,
            raw,
            written,
        })
    }
}

impl Config {
    /// The main file with defaults and without secrets, as `/api/v1/status/config` returns it. A file with a
    /// `%{NAME}` is shown as written.
    pub fn to_yaml(&self) -> String {
        self.to_yaml_with(std::iter::empty())
    }

    /// Like [`Config::to_yaml`], with the jobs of further texts. Leaves out texts that [`Config::more_jobs`] rejects,
    /// and jobs whose name is taken.
    pub fn to_yaml_with<'a>(&self, more_jobs: impl Iterator<Item = &'a str>) -> String {
        let is_free = |job: &RawScrapeConfig| self.scrape_configs.iter().all(|own| own.job_name != job.job_name);
        let jobs = more_jobs.filter_map(|text| self.read_jobs(text).ok()).flatten();
        let jobs = jobs.map(|(job, _)| job).filter(is_free);
        let mut out = match self.written.clone() {
            Some(OutputValue::Map(mut blocks)) => {
                let mut more = Vec::from_iter(jobs.map(|job| job.encode()));
                match blocks.iter_mut().find(|(key, _)| key == "scrape_configs") {
                    Some((_, OutputValue::Seq(own))) => own.append(&mut more),
                    Some((_, empty)) => *empty = OutputValue::Seq(more),
                    None => blocks.push(("scrape_configs".to_owned(), OutputValue::Seq(more))),
                }
                OutputValue::Map(blocks)
            }
            _ => {
                let mut raw = self.raw.clone();
                raw.scrape_configs.extend(jobs.map(Some));
                raw.encode()
            }
        };
        crate::secrets::hide(&mut out);
        out.print()
    }

    /// Reads more jobs, as in a file of `scrape_config_files`, with the defaults of this configuration.
    pub fn more_jobs(&self, text: &str) -> Result<Vec<ScrapeConfig>, TextError> {
        Ok(self.read_jobs(text)?.into_iter().map(|(_, job)| job).collect())
    }

    /// Rejects the blocks that an agent cannot have, because it only scrapes and sends.
    pub fn check_for_agent(&self) -> Result<(), NotForAgent> {
        let alerting = &self.raw.alerting;
        let blocks = [
            ("alerting", !alerting.alertmanagers.is_empty() || !alerting.alert_relabel_configs.is_empty()),
            ("rule_files", !self.rule_files.is_empty()),
            ("remote_read", !self.raw.remote_read.is_empty()),
        ];
        blocks.into_iter().find(|(_, is_set)| *is_set).map_or(Ok(()), |(block, _)| Err(NotForAgent(block)))
    }

    fn read_jobs(&self, text: &str) -> Result<Vec<(RawScrapeConfig, ScrapeConfig)>, TextError> {
        let mut jobs = RawScrapeConfigs::default();
        read_into(text, &mut jobs)?;
        let jobs = jobs.scrape_configs.iter_mut().map(|job| {
            let job = scrape::validate(job.as_mut(), &self.raw.global)?;
            job.fill_protocols(self.scrape_features);
            Ok((job.clone(), ScrapeConfig::from_raw(job, self.scrape_features)?))
        });
        jobs.collect::<Result<Vec<_>, _>>().map_err(unplaced)
    }
}

impl GlobalConfig {
    fn from_raw(raw: &RawGlobal) -> GlobalConfig {
        let labels = raw.external_labels.0.iter().filter_map(|(name, value)| {
            // Name and value were validated. A file without a `global` block has no external labels.
            Some((str::from_utf8(&name.0).ok()?, str::from_utf8(&value.0).ok()?))
        });
        GlobalConfig {
            scrape_interval: raw.scrape_interval,
            scrape_timeout: raw.scrape_timeout,
            evaluation_interval: raw.evaluation_interval,
            rule_query_offset: raw.rule_query_offset,
            query_log_file: given(&raw.query_log_file),
            scrape_failure_log_file: given(&raw.scrape_failure_log_file),
            external_labels: Labels::from_pairs(labels).expect("keys of a map, and none is empty"),
            limits: ScrapeLimits {
                body_size: raw.body_size_limit,
                samples: raw.sample_limit,
                targets: raw.target_limit,
                labels: raw.label_limit,
                label_name_length: raw.label_name_length_limit,
                label_value_length: raw.label_value_length_limit,
                native_histogram_buckets: 0,
                native_histogram_min_bucket_factor: 0.0,
                keep_dropped_targets: raw.keep_dropped_targets,
            },
            name_validation: raw.metric_name_validation_scheme,
            name_escaping: Escaping::from_word(&raw.metric_name_escaping_scheme).unwrap_or(
                match raw.metric_name_validation_scheme {
                    NameValidation::Legacy => Escaping::Underscores,
                    NameValidation::Utf8 | NameValidation::Unset => Escaping::AllowUtf8,
                },
            ),
        }
    }
}

impl StorageConfig {
    fn from_raw(raw: &RawConfig) -> StorageConfig {
        let tsdb = raw.storage.tsdb.clone().unwrap_or_default();
        let retention = tsdb.retention.unwrap_or_default();
        StorageConfig {
            out_of_order_time_window: tsdb.out_of_order_time_window.0,
            retention_time: Some(retention.time).filter(|t| !t.is_zero()),
            retention_size: Some(retention.size).filter(|s| !s.is_zero()),
            retention_percentage: Some(retention.percentage).filter(|p| !p.is_zero()),
            max_exemplars: raw.storage.exemplars.as_ref().map(|e| e.max_exemplars.0),
        }
    }
}

/// Sets values that neither the file nor its defaults specify.
fn fill(raw: &mut RawConfig, defaults: &Defaults, variable: &dyn Fn(&str) -> Option<String>) {
    let extra_metrics = *raw.global.extra_scrape_metrics.get_or_insert(defaults.scrape_features.extra_metrics);
    for job in raw.scrape_configs.iter_mut().flatten() {
        job.fill_protocols(defaults.scrape_features);
        job.extra_scrape_metrics.get_or_insert(extra_metrics);
    }
    if raw.runtime.is_zero() {
        raw.runtime.gogc = gogc(variable);
    }
    raw.storage.tsdb.get_or_insert_default().retention.get_or_insert_with(|| RawRetention {
        time: defaults.retention_time,
        size: defaults.retention_size,
        ..RawRetention::default()
    });
    if let Some(max_exemplars) = defaults.max_exemplars {
        raw.storage
            .exemplars
            .get_or_insert_with(|| RawExemplars { max_exemplars: Int64(max_exemplars), ..RawExemplars::default() });
    }
}

/// The default of `GOGC`.
const GOGC_DEFAULT: i64 = 75;

/// Parses `GOGC` like Go.
fn gogc(variable: &dyn Fn(&str) -> Option<String>) -> i64 {
    match variable("GOGC") {
        Some(text) if text.eq_ignore_ascii_case("off") => -1,
        Some(text) => text.parse().unwrap_or(GOGC_DEFAULT),
        None => GOGC_DEFAULT,
    }
}

/// Expands variables in external labels. Returns the names of empty variables.
fn expand_labels(global: &mut RawGlobal, doc: &Document, outside: &FileAccess<'_>) -> Vec<String> {
    // A `$` in the value of a `%{NAME}` is not expanded again.
    let escaping = |name: &str| Some(outside.expanded_variable?(name)?.replace('$', "$$"));
    let mut empty = Vec::new();
    for Bytes(value) in global.external_labels.0.values_mut() {
        let Ok(text) = str::from_utf8(value) else { continue };
        let written = doc.rewritten().find(|(_, new)| *new == text);
        let escaped = written.and_then(|(written, _)| variables::expand(written, &escaping).ok());
        let expanded = go::expand(escaped.as_deref().unwrap_or(text), |name| match (outside.variable)(name) {
            _ if name == "$" => "$".to_owned(),
            Some(text) if !text.is_empty() => text,
            _ => {
                empty.push(name.to_owned());
                String::new()
            }
        });
        *value = expanded.into_bytes();
    }
    empty
}

/// Returns the blocks that are not empty and that Narthex does not use.
fn unsupported(raw: &RawConfig, runtime_given: bool) -> Vec<&'static str> {
    let tsdb = raw.storage.tsdb.clone().unwrap_or_default();
    let blocks = [
        ("alerting", !raw.alerting.is_zero()),
        ("remote_write", !raw.remote_write.is_empty()),
        ("runtime", runtime_given),
        ("storage.tsdb.chunk_encoding", !tsdb.chunk_encoding.is_zero()),
        ("storage.tsdb.stale_series_compaction_threshold", !tsdb.stale_series_compaction_threshold.is_zero()),
    ];
    blocks.into_iter().filter(|(_, is_set)| *is_set).map(|(block, _)| block).collect()
}

#[cfg(test)]
mod tests;
