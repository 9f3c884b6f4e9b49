//! All endpoints of a process, from flags, their file and `remote_read`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use active_config::{Cause, Commit, Reloader, Report};
use config::{Config, EndpointConfig};
use deletions::Deletions;
use discovery::MonitoringObject;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Labels, Matcher, TimeRange};
use parking_lot::Mutex;
use promql_engine::MemoryBudget;

use crate::OldestBlock;
use crate::budget::Pool;
use crate::coverage::replaces;
use crate::endpoint::Endpoint;
use crate::metrics::CallMetrics;
use crate::remote::Remote;
use crate::source::{Settings, Source};

/// What flags say.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--endpoint`
    pub addresses: Vec<String>,
    /// `--endpoint-group`
    pub groups: Vec<String>,
    /// `--endpoint.config-file`. It is read at each reload of the configuration.
    pub file: Option<PathBuf>,
    /// `--query.replica-label`
    pub replica_labels: Vec<String>,
    pub limits: Limits,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Responses for one query. They are in memory whole.
    pub query_bytes_max: usize,
    /// Responses for all queries.
    pub all_bytes_max: usize,
    /// Endpoints of one address or mechanism. Each has a connection and a task.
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
            query_bytes_max: 1 << 30,
            all_bytes_max: 4 << 30,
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
    /// They apply to endpoints, too.
    pub deletions: Option<Deletions>,
    /// That of all queries.
    pub memory: MemoryBudget,
    pub oldest_block: OldestBlock,
}

/// It has no endpoints until it is given a configuration, as a [`Reloader`].
pub struct Endpoints {
    pub(crate) options: Options,
    pub(crate) dependencies: Dependencies,
    pub(crate) all_responses: Pool,
    metrics: CallMetrics,
    configured: Mutex<Arc<ConfiguredSources>>,
    /// Spreads calls over the members of a group.
    turn: AtomicUsize,
}

#[derive(Default)]
pub(crate) struct ConfiguredSources {
    pub(crate) sources: Vec<Arc<Source>>,
    pub(crate) remotes: Vec<Arc<Remote>>,
}

/// What could have series for a selector.
#[derive(Default)]
pub(crate) struct Targets {
    /// One of each list is asked: the first that answers.
    pub(crate) stores: Vec<Vec<Arc<Endpoint>>>,
    pub(crate) remotes: Vec<(Arc<Remote>, TimeRange)>,
    /// Warnings about sources whose endpoints are not known.
    pub(crate) unlisted: Vec<String>,
}

impl Targets {
    pub(crate) fn is_empty(&self) -> bool {
        self.stores.is_empty() && self.remotes.is_empty() && self.unlisted.is_empty()
    }
}

impl Endpoints {
    /// Registers metrics and problems, so it must be called once per process.
    pub fn new(options: Options, dependencies: Dependencies, metrics: &server::Metrics) -> Arc<Endpoints> {
        let endpoints = Arc::new(Endpoints {
            all_responses: Pool::new(options.limits.all_bytes_max),
            options,
            dependencies,
            metrics: CallMetrics::register(metrics),
            configured: Mutex::default(),
            turn: AtomicUsize::new(0),
        });
        let weak = Arc::downgrade(&endpoints);
        metrics.health().add_source(move || weak.upgrade().map(|endpoints| endpoints.problems()).unwrap_or_default());
        endpoints
    }

    pub(crate) fn configured(&self) -> Arc<ConfiguredSources> {
        self.configured.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        let configured = self.configured.lock();
        configured.sources.is_empty() && configured.remotes.is_empty()
    }

    pub(crate) fn targets(&self, range: TimeRange, matchers: &[Matcher]) -> Targets {
        let configured = self.configured();
        let mut targets = Targets::default();
        let mut stores = configured.stores();
        stores.sort_by(|a, b| a.group.cmp(&b.group));
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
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
                .extend(remote.range(range, &self.dependencies.oldest_block).map(|range| (remote.clone(), range)));
        }
        targets.unlisted = configured.warnings();
        targets
    }

    /// Starts what is new, and keeps the rest with all that it knows.
    fn configure(&self, config: &Config) -> Result<(ConfiguredSources, Report), Cause> {
        let before = self.configured();
        let mut next = ConfiguredSources::default();
        let discovery = &self.dependencies.discovery;
        for (name, entry) in self.entries()? {
            for (name, settings) in Settings::of_entry(entry, &name)? {
                if next.sources.iter().any(|source| source.settings == settings) {
                    continue;
                }
                next.sources.push(match before.sources.iter().find(|source| source.settings == settings) {
                    Some(source) => source.clone(),
                    None => {
                        let started =
                            Source::start(name.clone(), settings, discovery, self.options.limits, self.metrics.clone());
                        Arc::new(started.map_err(|e| format!("{name}: {e}"))?)
                    }
                });
            }
        }
        let mut report = Report::default();
        for entry in &config.remote_read {
            let labels =
                if entry.filter_external_labels { config.global.external_labels.clone() } else { Labels::empty() };
            let is_same = |remote: &&Arc<Remote>| remote.config == *entry && remote.external_labels == labels;
            let kept = before.remotes.iter().find(is_same).cloned();
            match kept
                .map_or_else(|| Remote::new(entry.clone(), labels, discovery, self.metrics.clone()).map(Arc::new), Ok)
            {
                Ok(remote) => next.remotes.push(remote),
                Err(e) => report.entries.push(format!("remote_read from {}: {e}", entry.url).into()),
            }
        }
        Ok((next, report))
    }

    /// Those of flags and of the file, each with a name for messages.
    fn entries(&self) -> Result<Vec<(String, EndpointConfig)>, String> {
        let Options { addresses, groups, file, .. } = &self.options;
        let single = addresses.iter().map(|address| (address, None));
        let of_flags = single.chain(groups.iter().map(|address| (address, Some(address.clone()))));
        let entry = |(address, group): (&String, _)| {
            (address.clone(), EndpointConfig { group, ..EndpointConfig::of_address(address) })
        };
        let mut entries: Vec<_> = of_flags.map(entry).collect();
        if let Some(file) = file {
            let name = file.display();
            let folder = file.parent().map(|folder| folder.to_string_lossy()).unwrap_or_default();
            let text = std::fs::read(file).and_then(config::text_of);
            let text = text.map_err(|e| format!("read {name} (--endpoint.config-file): {e}"))?;
            let parsed = config::parse_endpoints(&text, &folder).map_err(|e| format!("{name}:{}: {e}", e.at()))?;
            entries.extend((1..).zip(parsed).map(|(number, entry)| (format!("entry {number} of {name}"), entry)));
        }
        Ok(entries)
    }
}

impl ConfiguredSources {
    /// All servers of StoreAPI. Forgets those that discovery has dropped and that others have replaced.
    pub(crate) fn stores(&self) -> Vec<Arc<Endpoint>> {
        let of_source = |(at, source): (usize, &Arc<Source>)| source.list.endpoints().into_iter().map(move |e| (at, e));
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
    ) -> BoxFuture<'a, Result<Commit<'a>, Cause>> {
        let commit = move |(next, report): (ConfiguredSources, Report)| {
            async move {
                *self.configured.lock() = Arc::new(next);
                report
            }
            .boxed()
        };
        async move { self.configure(config).map(commit) }.boxed()
    }
}
