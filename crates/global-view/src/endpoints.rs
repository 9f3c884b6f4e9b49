//! All endpoints of a process, from flags, the endpoint file and `remote_read`. Discovers them, and keeps what they
//! announce.

mod call;
mod collect;
mod coverage;
mod endpoint;
mod history;
mod metrics;
mod oldest_block;
mod remote;
mod source;
mod status;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use active_config::{ReloadCause, ReloadCommit, ReloadReport, Reloader};
use config::{Config, EndpointConfig};
use discovery::MonitoringObject;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Labels, Matcher, TimeRange};
use parking_lot::Mutex;

use crate::ReplicaLabels;
use crate::source::is_blank;
use coverage::replaces;
use endpoint::Endpoint;
use metrics::CallMetrics;
pub use oldest_block::{OldestBlock, follow_oldest_block};
use remote::RemoteReadEndpoint;
pub use source::{AddressError, check_address};
use source::{EndpointSource, SourceDependencies, SourceSettings};

/// The settings from flags.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--endpoint`
    pub addresses: Vec<String>,
    /// `--endpoint-group`
    pub groups: Vec<String>,
    /// `--endpoint.config-file`. It is read at each reload of the configuration.
    pub file: Option<PathBuf>,
    pub limits: Limits,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of endpoints per address or discovery mechanism. Each has a connection and a task.
    pub listed_max: usize,
    /// An endpoint that sends nothing for this long has failed.
    pub silence_max: Duration,
    pub info_interval: Duration,
    /// How long an endpoint counts as failed after discovery has dropped it.
    pub dropped_for: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            listed_max: 1000,
            silence_max: Duration::from_secs(30),
            info_interval: Duration::from_secs(5),
            dropped_for: Duration::from_secs(15 * 60),
        }
    }
}

/// What endpoints need from the process.
pub struct Dependencies {
    pub discovery: discovery::Dependencies,
    pub replica_labels: ReplicaLabels,
    pub oldest_block: OldestBlock,
}

/// The endpoints of a process. There are none until it gets a configuration, as a [`Reloader`].
pub struct Endpoints {
    pub(crate) options: Options,
    pub(crate) dependencies: Dependencies,
    metrics: CallMetrics,
    configured: Mutex<Arc<ConfiguredSources>>,
    /// Spreads calls over the members of a group.
    turn: AtomicUsize,
}

#[derive(Default)]
pub(crate) struct ConfiguredSources {
    pub(crate) sources: Vec<Arc<EndpointSource>>,
    pub(crate) remotes: Vec<Arc<RemoteReadEndpoint>>,
    /// The file lists no endpoint, and has no explicit `[]`.
    pub(crate) is_file_blank: bool,
    /// False until the first configuration.
    is_loaded: bool,
}

/// The endpoints that could have series for a selector.
#[derive(Default)]
pub(crate) struct EndpointTargets {
    /// Each list is a group or a single endpoint. Its members are tried in order until one responds.
    pub(crate) stores: Vec<Vec<Arc<Endpoint>>>,
    pub(crate) remotes: Vec<(Arc<RemoteReadEndpoint>, TimeRange)>,
    /// Warnings about sources whose endpoints are not known.
    pub(crate) unlisted: Vec<String>,
}

impl EndpointTargets {
    pub(crate) fn is_empty(&self) -> bool {
        self.stores.is_empty() && self.remotes.is_empty() && self.unlisted.is_empty()
    }
}

impl Endpoints {
    /// Registers metrics and problems, so it must be called once per process.
    pub fn new(options: Options, dependencies: Dependencies, process: &process::Process) -> Arc<Endpoints> {
        let endpoints = Arc::new(Endpoints {
            options,
            dependencies,
            metrics: CallMetrics::register(&process.metrics),
            configured: Mutex::default(),
            turn: AtomicUsize::new(0),
        });
        let weak = Arc::downgrade(&endpoints);
        process.health.add_source(move || weak.upgrade().map(|endpoints| endpoints.problems()).unwrap_or_default());
        endpoints
    }

    pub(crate) fn configured(&self) -> Arc<ConfiguredSources> {
        self.configured.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        let configured = self.configured.lock();
        configured.sources.is_empty() && configured.remotes.is_empty()
    }

    pub(crate) fn has_stores(&self) -> bool {
        !self.configured.lock().sources.is_empty()
    }

    fn targets(&self, range: TimeRange, of_remotes: TimeRange, matchers: &[Matcher]) -> EndpointTargets {
        let configured = self.configured();
        let mut targets = EndpointTargets::default();
        let mut stores = configured.stores();
        stores.sort_by(|a, b| a.group.cmp(&b.group));
        let turn = self.turn.load(Ordering::Relaxed);
        for members in stores.chunk_by(|a, b| a.group.is_some() && a.group == b.group) {
            if members.iter().any(|member| member.could_match(range, matchers)) {
                let mut members = members.to_vec();
                let first = turn % members.len();
                members.rotate_left(first);
                targets.stores.push(members);
            }
        }
        for remote in configured.remotes.iter().filter(|remote| remote.has_required(matchers)) {
            targets
                .remotes
                .extend(remote.range(of_remotes, &self.dependencies.oldest_block).map(|range| (remote.clone(), range)));
        }
        targets.unlisted = configured.warnings();
        targets
    }

    /// Starts new sources and `remote_read` entries, and keeps unchanged ones with their state.
    fn configure(&self, config: &Config) -> Result<(ConfiguredSources, ReloadReport), ReloadCause> {
        let before = self.configured();
        let (entries, is_file_blank) = self.entries()?;
        if is_file_blank && before.is_loaded && !before.is_file_blank {
            return Err("--endpoint.config-file lists no endpoint. If that is meant, write `endpoints: []`".into());
        }
        let mut next = ConfiguredSources { is_file_blank, is_loaded: true, ..ConfiguredSources::default() };
        let discovery = &self.dependencies.discovery;
        let replica_labels = self.dependencies.replica_labels.clone();
        let shared = SourceDependencies { limits: self.options.limits, metrics: self.metrics.clone(), replica_labels };
        for (name, entry) in entries {
            for (name, settings) in SourceSettings::from_entry(entry, &name)? {
                if next.sources.iter().any(|source| source.settings == settings) {
                    continue;
                }
                next.sources.push(match before.sources.iter().find(|source| source.settings == settings) {
                    Some(source) => source.clone(),
                    None => {
                        let started = EndpointSource::start(name.clone(), settings, discovery, shared.clone());
                        Arc::new(started.map_err(|e| format!("{name}: {e}"))?)
                    }
                });
            }
        }
        let mut report = ReloadReport::default();
        for entry in &config.remote_read {
            let labels =
                if entry.filter_external_labels { config.global.external_labels.clone() } else { Labels::empty() };
            let is_same =
                |remote: &&Arc<RemoteReadEndpoint>| remote.config == *entry && remote.external_labels == labels;
            let kept = before.remotes.iter().find(is_same).cloned();
            let create =
                || RemoteReadEndpoint::new(entry.clone(), labels, config.mask.clone(), discovery, self.metrics.clone());
            match kept.map_or_else(|| create().map(Arc::new), Ok) {
                Ok(remote) => next.remotes.push(remote),
                Err(e) => report.entries.push(format!("remote_read from {}: {e}", entry.url).into()),
            }
        }
        Ok((next, report))
    }

    /// The endpoint entries from flags and from the file, each with a name for messages. Also returns whether the file
    /// is blank.
    fn entries(&self) -> Result<(Vec<(String, EndpointConfig)>, bool), String> {
        let Options { addresses, groups, file, .. } = &self.options;
        let single = addresses.iter().map(|address| (address, None));
        let of_flags = single.chain(groups.iter().map(|address| (address, Some(address.clone()))));
        let entry = |(address, group): (&String, _)| {
            (address.clone(), EndpointConfig { group, ..EndpointConfig::from_address(address) })
        };
        let mut entries: Vec<_> = of_flags.map(entry).collect();
        let mut is_file_blank = false;
        if let Some(file) = file {
            let name = file.display();
            let folder = file.parent().map(|folder| folder.to_string_lossy()).unwrap_or_default();
            let text = std::fs::read(file).and_then(config::text_of);
            let text = text.map_err(|e| format!("read {name} (--endpoint.config-file): {e}"))?;
            let parsed = config::parse_endpoints(&text, &folder).map_err(|e| format!("{name}:{}: {e}", e.at()))?;
            is_file_blank = is_blank(&text, parsed.len());
            entries.extend((1..).zip(parsed).map(|(number, entry)| (format!("entry {number} of {name}"), entry)));
        }
        Ok((entries, is_file_blank))
    }
}

impl ConfiguredSources {
    /// All servers of StoreAPI. Forgets those that discovery has dropped and that others have replaced.
    pub(crate) fn stores(&self) -> Vec<Arc<Endpoint>> {
        let of_source =
            |(at, source): (usize, &Arc<EndpointSource>)| source.list.endpoints().into_iter().map(move |e| (at, e));
        let listed: Vec<(usize, Arc<Endpoint>)> = self.sources.iter().enumerate().flat_map(of_source).collect();
        let mut stores = Vec::with_capacity(listed.len());
        for (at, endpoint) in &listed {
            let is_dropped = endpoint.state.lock().dropped.is_some();
            if is_dropped && listed.iter().any(|(other_at, other)| replaces(other, endpoint, other_at == at)) {
                self.sources[*at].list.forget_dropped(&endpoint.address);
            } else {
                stores.push(endpoint.clone());
            }
        }
        stores
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.sources.iter().filter_map(|source| source.list.warning()).collect()
    }
}

impl Reloader for Endpoints {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        _: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        let commit = move |(next, report): (ConfiguredSources, ReloadReport)| {
            async move {
                *self.configured.lock() = Arc::new(next);
                report
            }
            .boxed()
        };
        async move { self.configure(config).map(commit) }.boxed()
    }
}
