//! Cold queries over a month of merged blocks in an S3 with the latency of a cloud. Each query gets new processes with
//! empty caches. Also a merge in that S3.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::{Client, free_address};
use rig::process::{self, Process};
use s3mock::{MockS3, Request};

use super::samples::{BLOCK_MS, Samples};
use super::{COUNTER, HOUR_MS, MONTH_DAYS, NO_CHURN, Query, SETTLED_MS, WINDOW_MS, loading};
use crate::phases::{Bench, Phase};
use crate::report::{Report, Unit};
use crate::response::{ERROR, compare, run_query};
use crate::system::{Kind, Purpose, System};

pub(crate) const COLD_HOUR_IN_A_ROW: &str = "an hour: requests in a row";
pub(crate) const MONTH_MEMORY: &str = "a month of all samples: VmHWM in MiB";
pub(crate) const MERGE_IN_A_ROW: &str = "a merge of 16 blocks: requests in a row";

const MERGED_BLOCKS: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(600);

struct Run<'a> {
    bench: &'a Bench,
    number: usize,
    report: &'a mut Report,
    samples: &'a Samples<'a>,
}

pub(in crate::phases) fn measure(bench: &Bench, number: usize, report: &mut Report) -> Result<()> {
    let fleet = bench.fleet_with_churn(bench.scale.object_store_targets, NO_CHURN);
    let day_ms = bench.scale.day_hours * HOUR_MS;
    let end_ms = (harness::now_ms() - SETTLED_MS) / WINDOW_MS * WINDOW_MS;
    let templates = fleet.templates().iter().filter(|template| template.name == COUNTER).collect();
    let samples = Samples { fleet: &fleet, templates, time: end_ms - MONTH_DAYS * day_ms..end_ms };
    let blocks = bench.work.join("object-store-blocks");
    empty(&blocks)?;
    samples.write_blocks(&blocks, BLOCK_MS)?;
    let gateway = System::find(Kind::Gateway, &bench.narthex.binary);
    let mut gateway = gateway.inspect_err(|e| eprintln!("Thanos is left out: {e}")).ok();
    let mut queries = queries(end_ms, day_ms).map(|query| (query, None));
    let mut run = Run { bench, number, report, samples: &samples };
    let merged = run.merge();
    run.report.attempt("object-store: a merge", merged);
    for narthex in [Kind::Narthex, Kind::Parquet].map(|kind| bench.narthex.with_kind(kind)) {
        let s3 = MockS3::start()?;
        for block in &loading::load(bench, &narthex, &samples, &blocks)?.folders {
            s3.put_folder(&format!("{}/", block.file_name().context("a block")?.display()), block)?;
        }
        s3.change(|nature| nature.is_distant = true);
        // Thanos reads only the first format.
        for system in [narthex].into_iter().chain(gateway.take()) {
            for (query, expected) in &mut queries {
                let requested = run.run_query(&system, &s3, query, expected);
                run.report.attempt(&format!("object-store: {} of {}", query.name, system.kind.id()), requested);
            }
        }
    }
    std::fs::remove_dir_all(&blocks).context("remove the blocks")
}

fn queries(end_ms: i64, day_ms: i64) -> [Query; 3] {
    let query = |name: &str, text, length_ms, step_ms| Query {
        name: name.to_owned(),
        text,
        start_ms: end_ms - day_ms - length_ms,
        end_ms: end_ms - day_ms,
        step_ms: Some(step_ms),
    };
    [
        query("an hour", format!("sum by (route) (rate({COUNTER}[5m]))"), HOUR_MS, 60_000),
        query("a month of rates", format!("sum by (route) (rate({COUNTER}[1h15s]))"), 30 * day_ms, HOUR_MS),
        query("a month of all samples", format!("sum(changes({COUNTER}[1h]))"), 30 * day_ms, HOUR_MS),
    ]
}

impl Run<'_> {
    /// Stores the first result in `expected`. Later results must equal it.
    fn run_query(&mut self, system: &System, s3: &MockS3, query: &Query, expected: &mut Option<Vec<u8>>) -> Result<()> {
        let folder = self.bench.work.join("object-store");
        empty(&folder)?;
        let address = free_address()?;
        let processes = self.start(system, s3, &folder, &address)?;
        s3.take_requests();
        let began = Instant::now();
        let reply =
            run_query(&mut Client::new(&address, TIMEOUT), &query.text, query.start_ms, query.end_ms, query.step_ms);
        let seconds = began.elapsed().as_secs_f64();
        let response = reply?.with_series()?;
        let mut requests = s3.take_requests();
        // A process that has just started sends other requests, too.
        requests.retain(|request| !request.header("range").is_empty());
        let peak_bytes = processes.iter().map(|process| Ok(process.memory()?.rss_peak)).sum::<Result<u64>>()?;
        for (figure, value, unit) in [
            ("time", seconds, Unit::Seconds),
            ("requests", requests.len() as f64, Unit::Number),
            ("requests in a row", in_a_row(&requests), Unit::Number),
            ("MiB read", (requests.iter().filter_map(range_bytes).sum::<u64>() >> 20) as f64, Unit::Number),
            ("VmHWM in MiB", (peak_bytes >> 20) as f64, Unit::Number),
        ] {
            self.report.note(
                self.number,
                system,
                Phase::ObjectStore.id(),
                &format!("{}: {figure}", query.name),
                value,
                unit,
            )?;
        }
        if let Some(difference) = compare(&response, expected.get_or_insert_with(|| response.clone()), ERROR)? {
            bail!("unlike the first answer: {difference}");
        }
        drop(processes);
        std::fs::remove_dir_all(&folder).context("remove the caches")
    }

    /// One process uploads the blocks of eight hours. The next merges them, from their `meta.json` to that of the result.
    fn merge(&mut self) -> Result<()> {
        let folder = self.bench.work.join("object-store");
        empty(&folder)?;
        let system = &self.bench.narthex;
        let fleet = self.samples.fleet;
        let s3 = MockS3::start()?;
        let bucket = bucket_flag(&s3, &folder)?;
        let command = |flags| {
            let mut all = system.command(&folder, &free_address()?, fleet, &Purpose { flags, ..Purpose::default() })?;
            all.args([&bucket, "--memory.limit=512MiB", "--storage.tsdb.retention.time=2y"]);
            anyhow::Ok(all)
        };
        let until_blocks = |count: usize, command| {
            let mut process = Process::start(command, &folder.join("log"))?;
            rig::wait::until("the blocks are uploaded", TIMEOUT, || {
                process.ensure_running()?;
                Ok((s3.keys().iter().filter(|key| key.ends_with("/meta.json")).count() >= count).then_some(()))
            })
        };
        let upload = command(&[])?;
        let length_ms = 8 * HOUR_MS;
        let end_ms = self.samples.time.end;
        let samples = Samples { fleet, templates: self.samples.templates.clone(), time: end_ms - length_ms..end_ms };
        samples.write_blocks(&folder.join("storage"), length_ms / MERGED_BLOCKS as i64)?;
        until_blocks(MERGED_BLOCKS, upload)?;
        s3.change(|nature| nature.is_distant = true);
        s3.take_requests();
        until_blocks(MERGED_BLOCKS + 1, command(&["--objstore.compact"])?)?;
        let mut requests = s3.take_requests();
        requests.retain(|request| request.key.starts_with('0'));
        let sources =
            BTreeSet::from_iter(requests.iter().filter(|one| range_bytes(one).is_some()).map(|one| &one.key[..26]));
        ensure!(sources.len() >= MERGED_BLOCKS, "only {} blocks were merged", sources.len());
        self.report.note(
            self.number,
            system,
            Phase::ObjectStore.id(),
            MERGE_IN_A_ROW,
            in_a_row(&requests),
            Unit::Number,
        )
    }

    /// Starts a system that listens at `address`, and waits until it has listed the blocks.
    fn start(&self, system: &System, s3: &MockS3, folder: &Path, address: &str) -> Result<Vec<Process>> {
        let bucket = bucket_flag(s3, folder)?;
        let mut processes = Vec::new();
        let mut start = |command, address: &str| {
            let mut process = Process::start(command, &folder.join(format!("log-{}", processes.len())))?;
            process.until_ready(address, "/-/ready", TIMEOUT).map(|()| processes.push(process))
        };
        if system.kind == Kind::Gateway {
            let http = free_address()?;
            let grpc = free_address()?;
            let mut store = process::command(&system.binary);
            store.args(["store", &bucket, "--http-address", &http, "--grpc-address", &grpc, "--data-dir"]).arg(folder);
            start(store, &http)?;
            let mut querier = process::command(&system.binary);
            querier.args(["query", "--query.timeout=10m", "--endpoint", &grpc, "--http-address", address]);
            querier.args(["--grpc-address", &free_address()?]);
            start(querier, address)?;
        } else {
            let flags = &["--memory.limit=512MiB", "--storage.tsdb.retention.time=2y"];
            // It only reads, so it gets no flag for the format.
            let reader = system.with_kind(Kind::Narthex);
            let mut all =
                reader.command(folder, address, self.samples.fleet, &Purpose { flags, ..Purpose::default() })?;
            all.arg(&bucket);
            start(all, address)?;
        }
        let mut client = Client::new(address, TIMEOUT);
        // Thanos has read the headers of the indexes at its start, and Narthex reads them for this request.
        rig::wait::until("the blocks are listed", TIMEOUT, || {
            let names = client.get("/api/v1/labels?partial_response=false")?;
            Ok((names.status == 200 && names.excerpt().contains("route")).then_some(()))
        })?;
        Ok(processes)
    }
}

fn bucket_flag(s3: &MockS3, folder: &Path) -> Result<String> {
    let file = folder.join("bucket.yml");
    std::fs::write(&file, s3.config("region: test"))?;
    Ok(format!("--objstore.config-file={}", file.display()))
}

/// The steps of the longest chain of requests that have one of these.
fn in_a_row(requests: &[Request]) -> f64 {
    BTreeSet::from_iter(requests.iter().map(|request| request.in_a_row)).len() as f64
}

fn range_bytes(request: &Request) -> Option<u64> {
    let (first, last) = request.header("range").strip_prefix("bytes=")?.split_once('-')?;
    (last.parse::<u64>().ok()? + 1).checked_sub(first.parse().ok()?)
}

fn empty(folder: &Path) -> Result<()> {
    // It is there only after a failure.
    std::fs::remove_dir_all(folder).ok();
    std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))
}
