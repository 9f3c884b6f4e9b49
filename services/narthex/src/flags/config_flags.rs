//! Flags of roles that read `prometheus.yml`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use active_config::{ActiveConfig, ConfigSource, ReloadError, SupportedParts};
use clap::Args;
use config::LoadError;
use process::Process;

use super::duration;
use crate::environment;

const FILE_DEFAULT: &str = "prometheus.yml";

#[derive(Args, Debug, Clone)]
pub(crate) struct ConfigFlags {
    /// Configuration in the format of prometheus.yml.
    #[arg(long = "config.file", value_name = "FILE", default_value = FILE_DEFAULT)]
    pub(crate) config_file: Option<PathBuf>,
    /// Reload the configuration when it, or a file that it references, changes.
    #[arg(long = "config.auto-reload")]
    pub(crate) auto_reload: bool,
    /// How often `--config.auto-reload` looks for changes.
    #[arg(long = "config.auto-reload-interval", value_name = "DURATION", default_value = "30s", value_parser = duration)]
    pub(crate) auto_reload_interval: Duration,
    /// Replace %{NAME} in the values of the configuration with the environment variable NAME.
    #[arg(long = "config.expand-env")]
    expand_env: bool,
    /// Allow POST /-/reload and /-/quit.
    #[arg(long = "web.enable-lifecycle")]
    pub(crate) enable_lifecycle: bool,
}

impl ConfigFlags {
    pub(crate) fn file(&self) -> &Path {
        self.config_file.as_deref().unwrap_or(Path::new(FILE_DEFAULT))
    }

    /// For a node of a cluster. Only flags of the compactor say how long its blocks are kept.
    pub(crate) fn source(&self) -> ConfigSource {
        let auto_reload = self.auto_reload.then_some(self.auto_reload_interval);
        let expanded_variable = self.expand_env.then_some(environment::expanded_variable as fn(&str) -> _);
        ConfigSource {
            auto_reload,
            expanded_variable,
            variable: environment::variable,
            ..ConfigSource::new(self.file())
        }
    }

    pub(crate) fn load_source(
        source: ConfigSource,
        supported: SupportedParts,
        process: &Process,
    ) -> anyhow::Result<Arc<ActiveConfig>> {
        ActiveConfig::load(source, supported, process).map_err(|e| match e {
            ReloadError::Load(LoadError::Read { .. }) => {
                anyhow::Error::new(e).context("--config.file names the configuration")
            }
            _ => e.into(),
        })
    }
}
