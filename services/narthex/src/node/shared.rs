//! The parts that several roles need. A node has one of each; the first role that needs a part opens it.

use std::sync::Arc;

use anyhow::Context;
use bucket::{Binding, BindingAnnouncement, BucketMark, ManifestId, PageCache};
use cluster::Role;
use data_dir::SettledTime;
use fanout::{Cluster, ReadTimeouts};
use grpc::UsageService;
use limits::MemoryPurpose;
use process::clock::SettledClock;
use process::task;
use querier::UsageKeeper;
use role_api::TaskNode;
use scraper::ProcessSettings;
use sender_stats::{ReceiverPeers, Receivers};
use task_runner::{Runner, Runners, TaskSource};
use writer::Writer;

use super::{NodeMode, RunningNode};
use crate::flags::{ForeignFlags, KubernetesFlags, PageCacheFlags, QueryFlags};
use crate::roles::read_path::{OwnStorage, ReadInputs, ReadPath};
use crate::roles::wiring::{expect_scraper, scraper_environment, writer_reloader};
use crate::status::RecentSamples;

#[derive(Default)]
pub(super) struct SharedResources {
    binding: Option<Binding>,
    time: Option<SettledTime>,
    page_cache: Option<PageCache>,
    pub(super) writer: Option<Arc<Writer>>,
    pub(super) reads: Option<(RecentSamples, ReadPath)>,
    settings: Option<ProcessSettings>,
    usage: Option<Arc<UsageKeeper>>,
    task_metrics: task_runner::Metrics,
    pub(super) tasks: Option<Arc<dyn TaskNode>>,
}

impl RunningNode {
    /// Binds the data directory to the bucket that the leader names.
    pub(crate) fn binding(&mut self) -> Result<Binding, bucket::Error> {
        if let Some(binding) = &self.shared.binding {
            return Ok(binding.clone());
        }
        let map = self.map.clone();
        let replication = self.member().replication.clone();
        let own = self.member().own.replica.node.clone();
        let binding = Binding::open(&self.flags.storage.path, move || {
            let bound = replication.get()?.borrow().as_ref()?.bucket.clone();
            let map = map.borrow();
            // New rulers have a map without groups until they have restored the cluster's.
            let cluster = map.cluster().filter(|_| !map.groups().is_empty())?.to_string();
            let Some(bound) = bound else {
                return Some(BindingAnnouncement { cluster, ..BindingAnnouncement::default() });
            };
            let newest = bound.newest_start_ms.map(|start| ManifestId { start, group: bound.newest_group });
            let mark = Some(BucketMark { id: bound.mark, accepted: bound.accepted_ms });
            // A node that has got another bucket still reports the mark of its old one.
            let node = if bound.node == own.as_str() { String::new() } else { bound.node };
            Some(BindingAnnouncement { cluster, mark, newest, node })
        })?;
        binding.report_to(&self.process.health);
        Ok(self.shared.binding.insert(binding).clone())
    }

    /// An ingester keeps the settled clock of the data directory itself.
    pub(crate) fn set_settled_time(&mut self, time: SettledTime) {
        self.shared.time = Some(time);
    }

    pub(crate) fn settled_time(&mut self) -> anyhow::Result<SettledTime> {
        if let Some(time) = &self.shared.time {
            return Ok(time.clone());
        }
        let time = SettledTime::open(&self.flags.storage.path)?;
        time.report_to(&self.process.health);
        let keeping = time.clone().keep(self.stopped.clone());
        self.parts.await_at_stop(task::spawn_loop("settled clock", &self.stopped, keeping));
        Ok(self.shared.time.insert(time).clone())
    }

    /// A single process needs its cache before it is a node.
    pub(crate) fn set_page_cache(&mut self, cache: PageCache) {
        self.shared.page_cache = Some(cache);
    }

    pub(crate) fn page_cache(&mut self, flags: &PageCacheFlags, is_needed: bool) -> PageCache {
        self.shared.page_cache.get_or_insert_with(|| flags.open(&self.flags.storage, is_needed, &self.process)).clone()
    }

    /// Sends samples to the ingesters. The node is not ready while partitions have none, unless it is only a ruler.
    pub(crate) fn writer(&mut self) -> Arc<Writer> {
        if let Some(writer) = &self.shared.writer {
            return writer.clone();
        }
        let limits = writer::Limits { window: self.config().window(), ..writer::Limits::within(&self.process.memory) };
        let writer = Writer::new(rand::random(), self.map.clone(), self.member().connections.clone(), limits);
        let clock = SettledClock::new(None);
        let writer =
            Arc::new(writer.with_settled_clock(Arc::new(move || clock.now())).with_health(&self.process.health));
        self.process.metrics.register(|registry| writer.register(registry));
        self.reload(|reloaders| writer_reloader(reloaders, &writer));
        if self.roles != super::RULER {
            let map = self.map.clone();
            self.parts.not_ready_reasons.push(Box::new(move || {
                let map = map.borrow();
                let unplaced = map.unplaced().count();
                let waits = map.cluster().is_some() && (unplaced > 0 || map.groups().is_empty());
                Vec::from_iter(
                    waits.then(|| format!("{unplaced} partitions are not placed yet: writes to them are rejected")),
                )
            }));
        }
        self.shared.writer.insert(writer).clone()
    }

    /// Returns the read path over this cluster and other systems.
    pub(crate) async fn reads(
        &mut self,
        flags: &QueryFlags,
        foreign: &ForeignFlags,
    ) -> anyhow::Result<(RecentSamples, ReadPath)> {
        if let Some(reads) = &self.shared.reads {
            return Ok(reads.clone());
        }
        let config = self.config();
        let (recent, own) = match &self.mode {
            NodeMode::Single(local) => (RecentSamples::Local(local.clone()), local.own.clone()),
            NodeMode::Cluster(member) => {
                let metrics = fanout::Metrics::default();
                self.process.metrics.register(|registry| metrics.register(registry));
                let cluster =
                    self.cluster_reader(ReadTimeouts { recent: config.window(), ..ReadTimeouts::default() }, metrics);
                if flags.prefer_own_zone {
                    cluster.prefer_zone_of(member.own.replica.node.clone());
                }
                expect_scraper(self.map.clone(), &self.process, &config);
                (RecentSamples::Cluster(cluster.clone()), OwnStorage::from_cluster(cluster, self.map.clone()))
            }
        };
        let inputs = ReadInputs {
            own,
            buckets: foreign.open(self.shared.page_cache.as_ref(), self.access.tenants(), &self.process)?,
            flags,
            folder: &self.flags.storage.path,
            active_config: &config,
            tenants: self.access.tenants(),
            process: &self.process,
        };
        let mut reads = ReadPath::open(inputs).await?;
        if !self.is_agent() {
            let sites = self.open_sites(flags, reads.evaluator.store().clone());
            reads.evaluator = reads.evaluator.with_sites(sites);
        }
        let external = reads.external.clone();
        self.parts.status.push(Box::new(move |status| status.reads_other_systems = Some(external.has_other_systems())));
        self.reload(|reloaders| reloaders.with("endpoints", reads.endpoints.clone()));
        Ok(self.shared.reads.insert((recent, reads)).clone())
    }

    pub(crate) fn cluster_reader(&self, timing: ReadTimeouts, metrics: fanout::Metrics) -> Cluster {
        let nodes = self.member().connections.clone();
        let cluster = Cluster::new(self.map.clone(), nodes.clone(), nodes, timing, self.process.clock.clone(), metrics);
        cluster.follow_imports(self.member().held.import_ends());
        cluster
    }

    /// The nodes that receive writes.
    pub(crate) fn receivers(&self) -> Receivers {
        let peers = self.mode.member().map(|member| {
            let connections = member.connections.clone();
            Arc::new(ReceiverPeers {
                cluster: member.own.cluster.clone(),
                own: member.own.replica.node.clone(),
                map: self.map.clone(),
                channel: Box::new(move |node| connections.channel(node)),
            })
        });
        Receivers { table: self.access.writes().clone(), peers }
    }

    /// What the discovery of targets and Alertmanagers needs. Follows the monitoring objects of Kubernetes.
    pub(crate) async fn scraper_settings(&mut self, flags: &KubernetesFlags) -> anyhow::Result<ProcessSettings> {
        if let Some(settings) = &self.shared.settings {
            return Ok(settings.clone());
        }
        let settings = scraper_environment(self.access.tenants());
        flags.follow(&self.config(), &settings.discovery).await?;
        Ok(self.shared.settings.insert(settings).clone())
    }

    /// The table of used selectors. A ruler saves it, and a querier gives it to the rulers.
    pub(crate) fn usage(&mut self) -> Arc<UsageKeeper> {
        if let Some(usage) = &self.shared.usage {
            return usage.clone();
        }
        let is_ruler = self.has(Role::Ruler);
        let folder = (is_ruler && !self.is_agent()).then_some(self.flags.storage.path.as_path());
        let usage = UsageKeeper::open(folder, &self.process.memory);
        if let NodeMode::Cluster(member) = &self.mode {
            let role = if is_ruler { Role::Ruler } else { Role::Querier };
            usage.join(member.own.replica.node.clone(), role, member.connections.clone());
            self.parts.services.add_service(UsageService::server(member.own.clone(), usage.clone()));
        }
        task::spawn_loop("usage", &self.stopped, usage.clone().run(self.stopped.clone()));
        let last = usage.clone();
        self.parts.stop.push(Box::pin(async move {
            if is_ruler {
                last.save().await
            } else {
                last.hand_over().await
            }
            Ok(())
        }));
        self.shared.usage.insert(usage).clone()
    }

    /// Runs the tasks of queriers over `source`. An ingester is added before a store.
    pub(crate) fn run_tasks(
        &mut self,
        source: TaskSource,
        limits: fn(usize) -> task_runner::Limits,
    ) -> anyhow::Result<()> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let memory = self.process.memory.budget(MemoryPurpose::Queries);
        let metrics = self.shared.task_metrics.clone();
        let runner = Runner::start(source, limits(cores), memory, self.access.tenants().clone(), metrics.clone());
        let runner = Arc::new(runner.context("start threads for tasks")?);
        self.shared.tasks = Some(match self.shared.tasks.take() {
            Some(head) => Arc::new(Runners { head, blocks: runner }),
            None => {
                self.process.metrics.register(|registry| metrics.register(registry));
                runner
            }
        });
        Ok(())
    }
}
