//! One aggregation over clusters of more and more groups: which node does the work, and what travels. First the samples
//! are in the heads, then in blocks, which Thanos reads as well.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use self::nodes::{Cost, Nodes};
use crate::fleet::{GENERATION_GRID_MS, SERIES_PER_TARGET};
use crate::phases::query::{Mode, Query};
use crate::phases::{Bench, History, Phase, STEP_MS};
use crate::report::{Report, Unit, median};
use crate::system::{Kind, System};

mod nodes;
mod peers;
mod size;

pub use size::GroupsSize;

pub(crate) const QUERIER_SHARE: &str = "worst: the querier's share of the CPU";
pub(crate) const BUSIEST_NODE: &str = "worst: busiest node, four groups to one";
pub(crate) const BYTES_PER_GROUP: &str = "worst: bytes to the querier per group";
pub(crate) const COLD_READS: &str = "worst: bucket reads to bytes of chunks, cold";
pub(crate) const REPEATED_READS: &str = "worst: bucket reads, repeated";
pub(crate) const REFRESH: &str = "worst: refresh of eight hours to first query";
pub(crate) const ONE_SERIES: &str = "worst: latency of one series, to the plain path";
pub(crate) const TO_THANOS: &str = "worst: CPU to Thanos' faster engine";

/// Selects 240 of a target's 1,000 series.
const AGGREGATION: &str = "sum by (route) (rate(http_request_duration_seconds_bucket[5m]))";
/// The window in which the compactor merges first.
const WINDOW_MINUTES: u64 = 8 * 60;
const RANGE_MINUTES: u64 = 2 * 60;
/// The compactor leaves younger windows alone.
const SETTLED_MS: i64 = 31 * 3_600_000;
/// Samples of each series that arrive between the first query of a dashboard and its refresh.
const LATE_STEPS: u64 = (GENERATION_GRID_MS / STEP_MS) as u64;
const ONE_SERIES_TURNS: usize = 100;

/// The measurements of one run.
struct Run<'a> {
    bench: &'a Bench,
    number: usize,
    system: System,
    report: &'a mut Report,
    folder: PathBuf,
    /// Begins the names of figures.
    title: String,
    /// The highest value of each figure that has an aim.
    worst: BTreeMap<&'static str, (f64, Unit)>,
}

pub(super) fn measure(bench: &Bench, number: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Groups);
    let folder = bench.work.join(Kind::Groups.id());
    let mut run = Run { bench, number, system, report, folder, title: String::new(), worst: BTreeMap::new() };
    for size in &bench.scale.groups_sizes {
        run.measure_size(*size)?;
    }
    for (metric, (value, unit)) in &run.worst {
        run.report.note(number, &run.system, Phase::Groups.id(), metric, *value, *unit)?;
    }
    // After a failure the logs stay.
    std::fs::remove_dir_all(&run.folder).context("remove the data")
}

impl Run<'_> {
    fn measure_size(&mut self, size: GroupsSize) -> Result<()> {
        let window_ms = WINDOW_MINUTES as i64 * 60_000;
        let start_ms = ((harness::now_ms() - SETTLED_MS) / window_ms - 1) * window_ms;
        let history = History { start_ms, steps: size.minutes * 60_000 / STEP_MS as u64 };
        let mut query = Query::over(AGGREGATION, history);
        let mut busiest_of_one = BTreeMap::new();
        for (at, &groups) in self.bench.scale.groups.iter().enumerate() {
            let began = Instant::now();
            let title = format!("{} series, groups: {groups}", size.targets * SERIES_PER_TARGET);
            if self.folder.exists() {
                std::fs::remove_dir_all(&self.folder).context("remove the data")?;
            }
            let bucket = peers::start_bucket(&self.folder)?;
            self.title = format!("{title}, head");
            let mut writing = Nodes::start_cluster(&self.system, &self.folder.join("writing"), &bucket.file, groups)?;
            let mut costs = vec![("head", self.measure_head(&writing, size, history, &mut query)?)];
            if bucket.is_remote() {
                writing.close_and_merge(size.minutes.div_ceil(RANGE_MINUTES))?;
                // Ingesters keep closed ranges for half an hour, so another cluster reads the blocks.
                drop(writing);
                self.title = format!("{title}, blocks");
                let reading = Nodes::start_cluster(&self.system, &self.folder.join("reading"), &bucket.file, groups)?;
                let cost = self.measure_blocks(&reading, &mut query)?;
                drop(reading);
                if at == 0 {
                    self.measure_thanos(&bucket, &mut query, &cost)?;
                }
                costs.push(("blocks", cost));
            }
            for (place, cost) in costs {
                self.title = format!("{title}, {place}");
                if groups == 1 {
                    busiest_of_one.insert(place, cost.busiest_ms());
                } else if let Some(of_one) = busiest_of_one.get(place) {
                    let aim = (groups == 4 && place == "head").then_some(BUSIEST_NODE);
                    self.note("busiest node, to one group", cost.busiest_ms() / of_one, Unit::Number, aim)?;
                }
            }
            eprintln!("{}: {title}: {:.0} s", Phase::Groups.id(), began.elapsed().as_secs_f64());
        }
        Ok(())
    }

    /// Writes the history, and returns the cost of the query with tasks.
    fn measure_head(&mut self, nodes: &Nodes, size: GroupsSize, history: History, query: &mut Query) -> Result<Cost> {
        let early = History { steps: history.steps - LATE_STEPS, ..history };
        let late = History { start_ms: early.end_ms() + STEP_MS, steps: LATE_STEPS };
        let repeats = self.bench.scale.groups_repeats;
        let mut client = nodes.client()?;
        // Each dashboard has other steps, so it has an entry of its own in the result cache.
        let dashboard = |history: History, n: usize| Query::over(AGGREGATION, history).later(n as i64);
        self.bench.send(&nodes.first("distributor")?.http, size.targets, early, LATE_STEPS as usize)?;
        nodes.settle()?;
        dashboard(early, 0).send(&mut client, Mode::Tasks)?;
        let first = nodes.cost(repeats, |n| dashboard(early, n).send(&mut client, Mode::Cached))?;
        self.bench.send(&nodes.first("distributor")?.http, size.targets, late, LATE_STEPS as usize)?;
        nodes.settle()?;
        let mut refreshes: Vec<Query> = (0..repeats).map(|n| dashboard(history, n).without_first_steps(2)).collect();
        let refresh = nodes.cost(repeats, |n| refreshes[n].send(&mut client, Mode::Cached))?;
        refreshes[0].send(&mut client, Mode::Plain)?;
        self.note("CPU of a dashboard's first query", first.total_ms(), Unit::Millis, None)?;
        let aim = (size.minutes == WINDOW_MINUTES).then_some(REFRESH);
        self.note("CPU of its refresh, to that", refresh.total_ms() / first.total_ms(), Unit::Number, aim)?;

        let (tasks, _) = self.measure_modes(nodes, query)?;
        self.keep_worst(QUERIER_SHARE, tasks.querier_share(), Unit::Number);
        self.keep_worst(BYTES_PER_GROUP, tasks.bytes / nodes.count("ingester") as f64, Unit::Bytes);
        self.measure_one_series(nodes, history)?;
        Ok(tasks)
    }

    /// Returns the cost with tasks, and on the plain path.
    fn measure_modes(&mut self, nodes: &Nodes, query: &mut Query) -> Result<(Cost, Cost)> {
        let repeats = self.bench.scale.groups_repeats;
        let mut client = nodes.client()?;
        let mut measure = |mode: Mode, name: &str| {
            let cost = nodes.cost(repeats, |_| query.send(&mut client, mode))?;
            self.note(&format!("{name}: CPU"), cost.total_ms(), Unit::Millis, None)?;
            self.note(&format!("{name}: the querier's share"), cost.querier_share(), Unit::Number, None)?;
            self.note(&format!("{name}: CPU of the busiest node"), cost.busiest_ms(), Unit::Millis, None)?;
            self.note(&format!("{name}: bytes to the querier"), cost.bytes, Unit::Bytes, None)?;
            anyhow::Ok(cost)
        };
        Ok((measure(Mode::Tasks, "tasks")?, measure(Mode::Plain, "pushdown=false")?))
    }

    fn measure_one_series(&mut self, nodes: &Nodes, history: History) -> Result<()> {
        let selector = format!("node_load1{{instance=\"{}\"}}", self.bench.fleet(1).instance(0));
        let mut query = Query::over(&selector, history);
        let mut client = nodes.client()?;
        let mut times_ms = [Vec::new(), Vec::new()];
        for _ in 0..ONE_SERIES_TURNS {
            for (mode, times_ms) in [Mode::Cached, Mode::Plain].into_iter().zip(&mut times_ms) {
                query.send(&mut client, mode)?;
                times_ms.push(query.latency.as_secs_f64() * 1e3);
            }
        }
        let [usual, plain] = times_ms.map(|times_ms| median(&times_ms));
        self.note("one series: latency", usual, Unit::Millis, None)?;
        self.note("one series: to the plain path", usual / plain, Unit::Number, Some(ONE_SERIES))
    }

    /// Returns the cost of the query with tasks, once its bytes are cached.
    fn measure_blocks(&mut self, nodes: &Nodes, query: &mut Query) -> Result<Cost> {
        let mut client = nodes.client()?;
        let read = |metric: &str| nodes.metric("store", metric);
        let cold = nodes.cost(1, |_| query.send(&mut client, Mode::Tasks))?;
        // Since the start of the stores, so with index headers.
        let cold_bytes = read("narthex_store_range_read_bytes_total")?;
        self.note("cold: CPU", cold.total_ms(), Unit::Millis, None)?;
        self.note("cold: bucket requests", read("narthex_store_range_reads_total")?, Unit::Number, None)?;
        self.note("cold: bucket reads", cold_bytes, Unit::Bytes, None)?;
        query.send(&mut client, Mode::Tasks)?;
        let repeated_bytes = read("narthex_store_range_read_bytes_total")? - cold_bytes;
        self.note("repeated: bucket reads", repeated_bytes, Unit::Bytes, Some(REPEATED_READS))?;
        // The plain path may place blocks on other stores.
        query.send(&mut client, Mode::Plain)?;
        let (tasks, plain) = self.measure_modes(nodes, query)?;
        // On the plain path, the chunks are what stores send. In a short history the index outweighs them.
        let aim = query.spans_most_of(WINDOW_MINUTES).then_some(COLD_READS);
        self.note("cold: bucket reads to bytes of chunks", cold_bytes / plain.bytes, Unit::Number, aim)?;
        Ok(tasks)
    }

    fn measure_thanos(&mut self, bucket: &peers::Bucket, query: &mut Query, ours: &Cost) -> Result<()> {
        let Some((thanos, name)) = peers::start_thanos(&self.folder.join("thanos"), bucket)? else { return Ok(()) };
        let mut client = thanos.client()?;
        let mut least_ms = f64::INFINITY;
        let cold = thanos.cost(1, |_| query.send(&mut client, Mode::Thanos("prometheus")))?;
        self.note(&format!("{name}, cold: CPU"), cold.total_ms(), Unit::Millis, None)?;
        let fetched = || thanos.metric("store", "thanos_objstore_bucket_operation_fetched_bytes_total");
        self.note(&format!("{name}, cold: bucket reads"), fetched()?, Unit::Bytes, None)?;
        let repeats = self.bench.scale.groups_repeats.div_ceil(2);
        for engine in ["prometheus", "thanos"] {
            let before = fetched()?;
            let cost = thanos.cost(repeats, |_| query.send(&mut client, Mode::Thanos(engine)))?;
            self.note(&format!("{name}, engine {engine}: CPU"), cost.total_ms(), Unit::Millis, None)?;
            let bytes = (fetched()? - before) / repeats as f64;
            self.note(&format!("{name}, engine {engine}: bucket reads"), bytes, Unit::Bytes, None)?;
            least_ms = least_ms.min(cost.total_ms());
        }
        self.note("CPU with tasks, to Thanos' faster engine", ours.total_ms() / least_ms, Unit::Number, Some(TO_THANOS))
    }

    fn note(&mut self, figure: &str, value: f64, unit: Unit, aim: Option<&'static str>) -> Result<()> {
        let metric = format!("{}: {figure}", self.title);
        ensure!(value.is_finite(), "{metric} is {value}");
        aim.into_iter().for_each(|aim| self.keep_worst(aim, value, unit));
        self.report.note(self.number, &self.system, Phase::Groups.id(), &metric, value, unit)
    }

    fn keep_worst(&mut self, aim: &'static str, value: f64, unit: Unit) {
        let (worst, _) = self.worst.entry(aim).or_insert((value, unit));
        *worst = worst.max(value);
    }
}
