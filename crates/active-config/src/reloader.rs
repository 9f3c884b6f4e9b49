//! The contract between a configuration and the components that it configures.

use std::sync::Arc;

use config::Config;
use discovery::{MonitorRejection, MonitoringObject};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tokio::sync::watch;

/// Why a reloader rejects a configuration, or a part of it.
pub type ReloadCause = Box<dyn std::error::Error + Send + Sync>;

/// Applies a checked configuration when it is awaited. Dropping it changes nothing.
pub type ReloadCommit<'a> = BoxFuture<'a, ReloadReport>;

/// The parts of a configuration that a reloader skipped.
#[derive(Debug, Default)]
pub struct ReloadReport {
    /// Monitoring objects without effect.
    pub objects: Vec<MonitorRejection>,
    /// Entries of the reloader's block that do nothing.
    pub entries: Vec<ReloadCause>,
}

/// A component that gets its settings from the configuration.
pub trait Reloader: Send + Sync {
    /// Checks a configuration without changing anything. An invalid monitoring object is no error, but is reported.
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>>;

    /// Applies changed monitoring objects in addition to the current configuration. Returns the rejected objects with
    /// the reasons.
    fn apply_objects<'a>(
        &'a self,
        _config: &'a Config,
        _objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Vec<MonitorRejection>> {
        ready(Vec::new()).boxed()
    }
}

/// The reloaders of a process with their names, in the order in which they apply a configuration.
#[derive(Default)]
pub struct Reloaders(pub(crate) Vec<(&'static str, Arc<dyn Reloader>)>);

impl Reloaders {
    /// Appends a reloader.
    #[must_use]
    pub fn with(mut self, name: &'static str, reloader: Arc<impl Reloader + 'static>) -> Reloaders {
        self.0.push((name, reloader));
        self
    }

    /// Appends a reloader that accepts every configuration.
    #[must_use]
    pub fn with_fn(self, name: &'static str, apply: impl Fn(&Arc<Config>) + Send + Sync + 'static) -> Reloaders {
        self.with_entries(name, move |config| {
            apply(config);
            Vec::new()
        })
    }

    /// Like [`Reloaders::with_fn`], for a block whose entries are applied one by one. `apply` returns an error for each
    /// entry that has no effect.
    #[must_use]
    pub fn with_entries(
        self,
        block: &'static str,
        apply: impl Fn(&Arc<Config>) -> Vec<ReloadCause> + Send + Sync + 'static,
    ) -> Reloaders {
        self.with(block, Arc::new(Function(apply)))
    }

    /// Appends a reloader that only validates configurations.
    #[must_use]
    pub fn with_check(self, name: &'static str, check: fn(&Config) -> Result<(), ReloadCause>) -> Reloaders {
        self.with(name, Arc::new(Check(check)))
    }

    /// Appends a reloader for components that read the configuration when they need it.
    #[must_use]
    pub fn with_channel(self, name: &'static str, channel: watch::Sender<Arc<Config>>) -> Reloaders {
        self.with_fn(name, move |config| drop(channel.send_replace(config.clone())))
    }
}

struct Function<F>(F);

impl<F: Fn(&Arc<Config>) -> Vec<ReloadCause> + Send + Sync> Reloader for Function<F> {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        _: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        let commit = async move { ReloadReport { entries: (self.0)(config), ..ReloadReport::default() } };
        ready(Ok(commit.boxed())).boxed()
    }
}

struct Check(fn(&Config) -> Result<(), ReloadCause>);

impl Reloader for Check {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        _: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        ready((self.0)(config).map(|()| ready(ReloadReport::default()).boxed())).boxed()
    }
}
