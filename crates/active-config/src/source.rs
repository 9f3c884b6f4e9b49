//! Reads `prometheus.yml` and the files that it names.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::{ByteSize, Config, Defaults, EnvironmentLookup, FileAccess, LoadError, ScrapeFeatures};
use model::DurationMs;

/// The configuration file, and the values of flags that the file can override.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    pub file: PathBuf,
    /// `--storage.tsdb.retention.time`. Zero keeps blocks forever.
    pub retention: DurationMs,
    /// `--storage.tsdb.retention.size`. Zero sets no limit.
    pub retention_size: ByteSize,
    pub scrape_features: ScrapeFeatures,
    /// Interval between checks for changed files. `None` disables automatic reloads.
    pub auto_reload: Option<Duration>,
    /// Reads an environment variable.
    pub variable: fn(&str) -> Option<String>,
    /// Reads the variable of a `%{NAME}`. `None` without `--config.expand-env`.
    pub expanded_variable: Option<fn(&str) -> Option<String>>,
}

impl ConfigSource {
    /// A file without defaults for the retention, without automatic reloads and without environment variables.
    pub fn new(file: &Path) -> ConfigSource {
        let retention = DurationMs::ZERO;
        let retention_size = ByteSize(0);
        ConfigSource {
            file: file.to_owned(),
            retention,
            retention_size,
            scrape_features: ScrapeFeatures::default(),
            auto_reload: None,
            variable: |_| None,
            expanded_variable: None,
        }
    }

    /// Loads the configuration. An error includes file, line and column.
    pub(crate) fn load(&self) -> Result<Config, LoadError> {
        self.load_with(&files, self.lookup())
    }

    /// The patterns in `rule_files` and `scrape_config_files`, even if the files that they match are invalid. `None` if
    /// the main file is invalid.
    pub(crate) fn patterns(&self) -> Option<Vec<String>> {
        let config = self.load_with(&|_| Vec::new(), self.lookup()).ok()?;
        Some([config.rule_files, config.scrape_config_files].concat())
    }

    /// The name in the first `%{NAME}` that stays as written because `--config.expand-env` is off.
    pub fn unexpanded_variable(&self) -> Option<String> {
        if self.expanded_variable.is_some() {
            return None;
        }
        let first = OnceCell::new();
        let record = |name: &str| -> Option<String> {
            first.get_or_init(|| name.to_owned());
            None
        };
        self.load_with(&files, Some(&record)).err()?;
        first.into_inner()
    }

    fn lookup(&self) -> Option<EnvironmentLookup<'_>> {
        self.expanded_variable.as_ref().map(|lookup| lookup as EnvironmentLookup<'_>)
    }

    fn load_with(
        &self,
        glob: &dyn Fn(&str) -> Vec<String>,
        expanded_variable: Option<EnvironmentLookup<'_>>,
    ) -> Result<Config, LoadError> {
        let directory = std::env::current_dir().unwrap_or_default();
        let access = FileAccess {
            read: &|path| config::text_of(std::fs::read(path)?),
            glob,
            variable: &self.variable,
            expanded_variable,
            working_directory: &directory.to_string_lossy(),
        };
        let retention_time = self.retention;
        let retention_size = self.retention_size;
        let defaults = Defaults {
            retention_time,
            retention_size,
            max_exemplars: Some(100_000),
            scrape_features: self.scrape_features,
        };
        config::load(&self.file.to_string_lossy(), &defaults, &access)
    }
}

/// The files that a pattern matches.
pub fn files(pattern: &str) -> Vec<String> {
    config::glob::expand(pattern, &names, &|path| Path::new(path).exists()).unwrap_or_default()
}

/// Names in a folder; empty if it cannot be read.
fn names(folder: &str) -> Vec<String> {
    let entries = std::fs::read_dir(if folder.is_empty() { "." } else { folder });
    let mut names: Vec<String> =
        entries.into_iter().flatten().flatten().map(|e| e.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_that_is_a_url_is_rejected_with_advice() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yml");
        let job = "scrape_configs: [{job_name: a, static_configs: [{targets: ['http://a:1/metrics']}]}]";
        std::fs::write(&file, job).unwrap();
        let text = storage::chain(&ConfigSource::new(&file).load().unwrap_err());
        assert!(text.contains("leave out the scheme and the path"), "{text}");
        assert_eq!(text.matches("is not a valid hostname").count(), 1, "{text}");
    }
}
