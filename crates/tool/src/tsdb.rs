//! `tsdb`: lists and prints the blocks in a data directory of Prometheus or Narthex, and creates blocks from text. It
//! does not read the WAL.

pub mod analyze;
pub mod backfill;
pub mod convert;
pub mod create;
pub mod dump;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, BlockMeta, LocalBlock, ReadError, WriteError};
use model::TimestampMs;
use model::text::{Columns, go_duration};
use promql::ParseErrors;
use ulid::Ulid;

use crate::console::{CommandOutcome, Console};

/// Why a command ends early.
enum Stop {
    /// Writing the output failed.
    Output(io::Error),
    /// An error for the user.
    Message(String),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Output(error)
    }
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Stop {
        Stop::Message(error.to_string())
    }
}

impl From<WriteError> for Stop {
    fn from(error: WriteError) -> Stop {
        Stop::Message(error.to_string())
    }
}

impl From<ParseErrors> for Stop {
    fn from(errors: ParseErrors) -> Stop {
        Stop::Message(errors.to_string())
    }
}

fn end(result: Result<(), Stop>, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    match result {
        Ok(()) => Ok(CommandOutcome::Good),
        Err(Stop::Output(error)) => Err(error),
        Err(Stop::Message(problem)) => {
            writeln!(console.err, "{problem}")?;
            Ok(CommandOutcome::Failed)
        }
    }
}

/// Prints a table of the blocks in `path`.
pub fn list(path: &Path, human_readable: bool, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    let listed = open_all(path).and_then(|blocks| {
        let rows = blocks.iter().map(|(folder, block)| row(folder, block.meta(), human_readable));
        Ok(write_rows(true, &rows.collect::<Vec<_>>(), console.out)?)
    });
    end(listed, console)
}

/// The folder with the blocks of a data directory. Narthex has a separate one.
fn folder_of(path: &Path) -> PathBuf {
    let own = path.join("bucket");
    if own.is_dir() { own } else { path.to_owned() }
}

/// The blocks in a folder. Their names are ULIDs.
fn names(path: &Path) -> Result<Vec<Ulid>, Stop> {
    let failed = |e: io::Error| Stop::Message(format!("opening the db dir: stat {}: {}", path.display(), reason(&e)));
    let mut found = Vec::new();
    for entry in fs::read_dir(folder_of(path)).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
        found.extend(entry.file_name().to_str().filter(|_| is_folder).and_then(|name| Ulid::from_string(name).ok()));
    }
    found.sort_unstable();
    Ok(found)
}

/// The text of Go's error.
fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => error.to_string(),
    }
}

fn open(folder: &Path) -> Result<Block, ReadError> {
    Block::open(Arc::new(LocalBlock::new(folder)))
}

/// Opens all blocks, sorted by time. A block without a readable `meta.json` is being written or deleted, and is
/// ignored. A corrupt block is an error, unless another block was compacted from it.
fn open_all(path: &Path) -> Result<Vec<(PathBuf, Block)>, Stop> {
    let folder = folder_of(path);
    let mut blocks = Vec::new();
    let mut corrupt = BTreeMap::new();
    for name in names(path)? {
        let folder = folder.join(name.to_string());
        if Block::read_meta(&LocalBlock::new(&folder)).is_err() {
            continue;
        }
        match open(&folder) {
            Ok(block) => blocks.push((folder, block)),
            Err(error) => {
                corrupt.insert(name, error);
            }
        }
    }
    for (_, block) in &blocks {
        block.meta().compaction.parents.iter().for_each(|parent| {
            corrupt.remove(&parent.ulid);
        });
    }
    if !corrupt.is_empty() {
        let texts: Vec<String> =
            corrupt.iter().map(|(name, error)| format!("corrupted block {name}: {error}")).collect();
        return Err(Stop::Message(texts.join("\n")));
    }
    blocks.sort_by_key(|(_, block)| block.meta().min_time);
    Ok(blocks)
}

type Row = [String; 8];

fn row(folder: &Path, meta: &BlockMeta, human_readable: bool) -> Row {
    let time = |ms: i64| if human_readable { time_text(ms) } else { ms.to_string() };
    let bytes = bytes_of(folder);
    [
        meta.ulid.to_string(),
        time(meta.min_time),
        time(meta.max_time),
        go_duration((meta.max_time - meta.min_time) * 1_000_000),
        meta.stats.num_samples.to_string(),
        meta.stats.num_chunks.to_string(),
        meta.stats.num_series.to_string(),
        if human_readable { bytes_text(bytes) } else { bytes.to_string() },
    ]
}

/// Formats a time like `2021-01-06 17:37:16 +0000 UTC`.
fn time_text(ms: i64) -> String {
    let whole = model::date::format(TimestampMs(ms / 1000 * 1000));
    format!("{} +0000 UTC", whole.trim_end_matches('Z').replace('T', " "))
}

/// Total length of the files in a folder. Unreadable files count as 0.
fn bytes_of(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(meta) if meta.is_dir() => bytes_of(&entry.path()),
            Ok(meta) => meta.len(),
            Err(_) => 0,
        })
        .sum()
}

fn bytes_text(bytes: u64) -> String {
    config::ByteSize(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()
}

/// Writes a table like Go's `text/tabwriter`, with cells of at least 13 characters and two spaces between them.
fn write_rows(with_header: bool, rows: &[Row], out: &mut dyn Write) -> io::Result<()> {
    const HEADER: [&str; 8] =
        ["BLOCK ULID", "MIN TIME", "MAX TIME", "DURATION", "NUM SAMPLES", "NUM CHUNKS", "NUM SERIES", "SIZE"];
    let header = with_header.then(|| HEADER.map(str::to_owned));
    let rows = Vec::from_iter(header.iter().chain(rows).cloned());
    out.write_all(Columns { width_min: 13, ..Columns::NARROW }.table(&rows).as_bytes())
}

#[cfg(test)]
mod tests;
