//! `tsdb convert`: writes the blocks of one folder into another, in Prometheus' format or as Parquet.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use block::Format;
use block::{Block, BlockMeta, CREATION_SUFFIX, Directory, LocalBlock, LocalDirectory};
use bucket::{Bucket, ListedDeletions};
use compaction::BlockMerge;
use model::TimestampMs;
use ulid::Ulid;

use super::{Stop, bytes_of, bytes_text, end, folder_of, names, open, reason};
use crate::console::{CommandOutcome, Console};

const DELETIONS_WARNING: &str = "WARNING: this is the bucket of a server, and its list of deletions is missing or may \
    be out of date. Samples that were deleted with delete_series can return in the converted blocks. To be sure, \
    convert while the server and its compactor run, or convert a snapshot.";

#[derive(Clone, Debug)]
pub struct BlockConversion {
    pub from: PathBuf,
    pub to: PathBuf,
    /// Parquet is written in its newest version.
    pub format: Format,
    pub now: TimestampMs,
}

/// Converts each block into one with a new name from `name`, and changes nothing in `from`. A second run continues
/// where the first one ended.
pub fn run(
    conversion: &BlockConversion,
    name: &mut dyn FnMut() -> Ulid,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let converted = convert_all(conversion, name, console);
    end(converted, console)
}

fn convert_all(
    conversion: &BlockConversion,
    name: &mut dyn FnMut() -> Ulid,
    console: &mut Console<'_>,
) -> Result<(), Stop> {
    let from = folder_of(&conversion.from);
    let to = folder_of(&conversion.to);
    let found = metas(&conversion.from, console)?;
    if found.is_empty() {
        return Err(Stop::Message(format!("{} has no blocks: name the folder that contains them", from.display())));
    }
    fs::create_dir_all(&to).map_err(|e| Stop::Message(format!("create {}: {}", to.display(), reason(&e))))?;
    if fs::canonicalize(&from).ok() == fs::canonicalize(&to).ok() {
        return Err(Stop::Message("the converted blocks need a folder of their own".to_owned()));
    }
    // Only the bucket of a server has this folder.
    let is_bucket = from.join("closed").is_dir();
    let deletions = if is_bucket { read_deletions(&from)? } else { ListedDeletions::default() };
    if is_bucket && !found.iter().all(|meta| deletions.is_current(meta, conversion.now)) {
        writeln!(console.err, "{DELETIONS_WARNING}")?;
    }
    let merged = parents(found.iter());
    let format = if conversion.format.is_parquet() { Format::CompactParquet } else { conversion.format };
    // An earlier version may have begun the run.
    let done = parents(
        metas(&conversion.to, console)?.iter().filter(|meta| meta.format().is_parquet() == format.is_parquet()),
    );
    for meta in &found {
        let ulid = meta.ulid;
        let folder = from.join(ulid.to_string());
        if merged.contains(&ulid) || folder.join("deletion-mark.json").exists() {
            writeln!(console.out, "{ulid} is left out: it is replaced, or marked for deletion")?;
        } else if meta.thanos.as_ref().is_some_and(|thanos| thanos.downsample.resolution > 0) {
            writeln!(console.out, "{ulid} is left out: it is downsampled")?;
        } else if done.contains(&ulid) {
            writeln!(console.out, "{ulid} was converted before")?;
        } else if let Some(new) = convert(&folder, &to, format, name(), &deletions).map_err(|e| failed(ulid, &*e))? {
            let [before, after] = [folder, to.join(new.ulid.to_string())].map(|folder| bytes_text(bytes_of(&folder)));
            writeln!(console.out, "{ulid} ({before}) is now {} ({after})", new.ulid)?;
        } else {
            writeln!(console.out, "{ulid} is left out: all its samples are deleted")?;
        }
    }
    Ok(())
}

/// Unlike the other commands, `convert` must not skip a block silently: its user may delete the old folder.
fn metas(path: &Path, console: &mut Console<'_>) -> Result<Vec<BlockMeta>, Stop> {
    let mut metas = Vec::new();
    for ulid in names(path)? {
        let folder = folder_of(path).join(ulid.to_string());
        if folder.join("meta.json").exists() {
            let meta = Block::read_meta(&LocalBlock::new(folder)).map_err(|e| failed(ulid, &e))?;
            metas.push(BlockMeta { ulid, ..meta });
        } else {
            writeln!(console.out, "{ulid} is left out: it has no meta.json")?;
        }
    }
    Ok(metas)
}

fn read_deletions(folder: &Path) -> Result<ListedDeletions, Stop> {
    let failed = |e: bucket::Error| Stop::Message(format!("read the deletions of the bucket: {}", storage::chain(&e)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { ListedDeletions::read(&Bucket::local(folder)?).await }).map_err(failed)
}

fn parents<'a>(metas: impl Iterator<Item = &'a BlockMeta>) -> BTreeSet<Ulid> {
    metas.flat_map(|meta| &meta.compaction.parents).map(|parent| parent.ulid).collect()
}

fn convert(
    folder: &Path,
    to: &Path,
    format: Format,
    ulid: Ulid,
    deletions: &ListedDeletions,
) -> Result<Option<BlockMeta>, Box<dyn std::error::Error>> {
    let block = Arc::new(open(folder)?);
    // No reader may treat the new block as complete before it is checked. An interrupted run may have left the folder.
    let scratch = to.join(format!("converted{CREATION_SUFFIX}"));
    LocalDirectory.remove_dir(&scratch)?;
    LocalDirectory.create_dir(&scratch)?;
    // Thanos' compactor copies extensions that no longer hold. In a block that Narthex wrote they would count.
    let own = block.meta().thanos.as_ref().filter(|thanos| thanos.source == "narthex");
    let deleted = deletions.series(block.meta());
    let merge = BlockMerge {
        extensions: own.and_then(|thanos| thanos.extensions.clone()).unwrap_or_default(),
        blocks: &[block],
        ulid,
        folder: &scratch,
        format,
        deleted: &|_, labels| deleted.ranges(labels),
        progress: &|_| ControlFlow::Continue(()),
    };
    let merged = merge.run();
    if let Ok(Some(_)) = merged {
        LocalDirectory.rename(&scratch.join(ulid.to_string()), &to.join(ulid.to_string()))?;
        LocalDirectory.sync_dir(to)?;
    }
    LocalDirectory.remove_dir(&scratch)?;
    Ok(merged?)
}

fn failed(block: Ulid, error: &dyn std::error::Error) -> Stop {
    Stop::Message(format!("convert block {block}: {}", storage::chain(error)))
}
