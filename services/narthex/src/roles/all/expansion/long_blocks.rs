//! Queries over blocks of eight days in a distant object store: a small form of the benchmark's phase `object-store`.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use block::{Format, LocalDirectory, Origin, RowBuilder, SymbolsBuilder, Writer, WriterLimits};
use e2e::cluster::PATIENCE;
use e2e::expansion::{ForeignBucket, GREEDY, Site};
use e2e::{api, wait};
use model::{Labels, SampleValue, TimeRange, TimestampMs};
use s3mock::MockS3;

use super::{CountedServer, check_memory, describe};

const SERIES: usize = 400;
const BLOCK_MS: i64 = 8 * 86_400_000;
const STEP_MS: i64 = 60_000;

#[test]
fn reads_of_long_blocks_and_their_episodes_reserve_their_memory() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let end_ms = (harness::now_ms() / BLOCK_MS - 1) * BLOCK_MS;
    write_block(folder.path(), end_ms - 2 * BLOCK_MS, Format::Prometheus)?;
    write_block(folder.path(), end_ms - BLOCK_MS, Format::Parquet)?;
    let s3 = MockS3::start()?;
    s3.put_folder("", folder.path())?;
    let mut site = Site::new(folder.path(), &ForeignBucket::new()?)?;
    let config = folder.path().join("s3.yml");
    std::fs::write(&config, s3.config("region: test"))?;
    site.setup.flags.push(format!("--objstore.config-file={}", config.display()));
    let server = CountedServer::start(&site, folder.path())?;
    let mut client = site.client(GREEDY);
    wait::until("the blocks are listed", PATIENCE, || {
        Ok(api::query(&mut client, "none", end_ms)?.annotations.is_empty().then_some(()))
    })?;
    s3.change(|nature| nature.is_distant = true);
    let check = |what: &str| {
        let reading = server.read()?;
        eprintln!("{what}: {}, {} requests", describe(reading), s3.take_requests().len());
        check_memory(reading).context(what.to_owned())
    };

    for (window_ms, at_ms) in [(60 * STEP_MS, end_ms - BLOCK_MS - 1), (2 * BLOCK_MS, end_ms - 1)] {
        let query = format!("sum(changes(ALERTS[{window_ms}ms]) + 1)");
        let found = api::query(&mut client, &query, at_ms)?;
        ensure!(found.result.number() == Some((SERIES as i64 * window_ms / STEP_MS) as f64), "{query}: {found:?}");
        check(&query)?;
    }
    // Each sample is an episode.
    let response = client
        .get(&format!("/api/v1/episodes?end={}&lookback_delta=1s&limit=2000000000", (end_ms - BLOCK_MS) / 1000))?;
    // The request's own block reads must not count as other queries, for which a client would wait and retry.
    ensure!(response.status == 422 && response.excerpt().contains("memory"), "{}", response.excerpt());
    check("episodes")
}

/// Each series has 90 kB.
fn write_block(folder: &Path, start_ms: i64, format: Format) -> Result<()> {
    let mut random = harness::Random::new(1);
    let times = (start_ms..start_ms + BLOCK_MS).step_by(STEP_MS as usize);
    let chunks = storage::chunks::encode(Vec::from_iter(
        times.map(|at| (at, SampleValue::Float(f64::from_bits(random.bits() >> 2)))),
    ));
    let chunks = if format == Format::Parquet { RowBuilder::default().pack(&chunks)? } else { chunks };
    let labels =
        |n| Labels::from_pairs([("__name__", "ALERTS"), ("alertstate", "firing"), ("n", &format!("{n:0100}"))]);
    let all = (0..SERIES).map(|n| labels(n).context("valid labels")).collect::<Result<Vec<_>>>()?;
    let mut symbols = SymbolsBuilder::new();
    all.iter().try_for_each(|labels| symbols.add_labels(labels))?;
    let range = TimeRange::new(TimestampMs(start_ms), TimestampMs(start_ms + BLOCK_MS));
    let disk = Arc::new(LocalDirectory);
    let writer =
        Writer::create(disk, folder, ulid::Ulid::generate(), range, symbols.finish(), WriterLimits::default())?;
    let mut writer = writer.with_format(format);
    all.iter().try_for_each(|labels| writer.add_series(labels, &chunks))?;
    writer.finish(Origin::default())?;
    Ok(())
}
