//! The blocks in a data directory of Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{Block, BlockMeta, CREATION_SUFFIX, Downsample, LocalBlock, ReadError, ThanosFile, ThanosMeta};
use model::{TenantId, TimestampMs};
use ulid::Ulid;

use crate::{Error, Links, PrometheusImport};

/// A hint in `meta.json`: the block has late samples only.
pub(crate) const LATE_HINT: &str = "from-out-of-order";
/// Blocks with one of these hints do not have all samples of their range. Source: Prometheus `tsdb/block.go`.
const PARTIAL_HINTS: [&str; 3] = [LATE_HINT, "from-stale-series", "from-selected-series"];

/// The blocks of a data directory.
#[derive(Default)]
pub(crate) struct SourceBlocks {
    /// The blocks, those with the most sources first. So a compacted block comes before its inputs.
    pub(crate) blocks: Vec<(PathBuf, BlockMeta)>,
    pub(crate) unreadable: Vec<(Ulid, ReadError)>,
}

/// The names of the blocks in `folder`. Folders without `meta.json` are being written or deleted, and are left out.
pub(crate) fn block_ids(folder: &Path) -> Result<BTreeSet<Ulid>, Error> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder).map_err(Error::read(folder))? {
        let path = entry.map_err(Error::read(folder))?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.parse::<Ulid>().ok());
        names.extend(name.filter(|_| path.join("meta.json").exists()));
    }
    Ok(names)
}

impl SourceBlocks {
    /// Opens these blocks of `folder`. Leaves out those that were replaced.
    pub(crate) fn open(folder: &Path, names: &BTreeSet<Ulid>) -> SourceBlocks {
        let mut found = SourceBlocks::default();
        for name in names {
            let path = folder.join(name.to_string());
            match Block::open(Arc::new(LocalBlock::new(&path))) {
                Ok(block) => found.blocks.push((path, block.meta().clone())),
                Err(e) => found.unreadable.push((*name, e)),
            }
        }
        let parents = |(_, meta): &(PathBuf, BlockMeta)| -> Vec<Ulid> {
            meta.compaction.parents.iter().map(|parent| parent.ulid).collect()
        };
        let replaced: BTreeSet<Ulid> = found.blocks.iter().flat_map(parents).collect();
        found.blocks.retain(|(_, meta)| !replaced.contains(&meta.ulid) && !meta.compaction.deletable);
        found.blocks.sort_by_key(|(_, meta)| (std::cmp::Reverse(sources(meta).len()), meta.ulid));
        found
    }

    /// The time before which the blocks have all samples that came in order.
    pub(crate) fn complete_until(&self) -> Option<TimestampMs> {
        let is_partial =
            |meta: &BlockMeta| meta.compaction.hints.iter().any(|hint| PARTIAL_HINTS.contains(&hint.as_str()));
        let whole = self.blocks.iter().filter(|(_, meta)| !is_partial(meta));
        whole.map(|(_, meta)| TimestampMs(meta.max_time)).max()
    }
}

/// The blocks of level 1 whose samples are in this block.
pub fn sources(meta: &BlockMeta) -> BTreeSet<Ulid> {
    if meta.compaction.sources.is_empty() {
        return [meta.ulid].into();
    }
    meta.compaction.sources.iter().copied().collect()
}

/// Another name for the same samples. Applied twice, it gives the name back. A salt of 0 changes nothing.
pub(crate) fn salted(name: Ulid, salt: u64) -> Ulid {
    Ulid(name.0 ^ u128::from(salt))
}

/// `meta` with other names, so that no block with the old ones replaces it or is replaced by it.
pub(crate) fn renamed(meta: &BlockMeta, salt: u64) -> BlockMeta {
    let mut meta = meta.clone();
    meta.ulid = salted(meta.ulid, salt);
    for source in &mut meta.compaction.sources {
        *source = salted(*source, salt);
    }
    for parent in &mut meta.compaction.parents {
        parent.ulid = salted(parent.ulid, salt);
    }
    meta
}

/// Creates the block `meta` in the scratch folder of `import` from the files in `folder`, with another origin. Returns its
/// folder and the new content of `meta.json`.
pub(crate) fn link(folder: &Path, meta: &BlockMeta, import: &PrometheusImport) -> Result<(PathBuf, BlockMeta), Error> {
    let PrometheusImport { scratch, origin, links, .. } = import;
    let extensions = import.extensions.get(&meta.ulid).or(origin.extensions.as_ref());
    let new = scratch.join(format!("{}{CREATION_SUFFIX}", meta.ulid));
    remove(&new)?;
    fs::create_dir_all(new.join("chunks")).map_err(Error::write(&new))?;
    let mut names = vec!["index".to_owned()];
    let chunks = folder.join("chunks");
    for entry in fs::read_dir(&chunks).map_err(Error::read(&chunks))? {
        let name = entry.map_err(Error::read(&chunks))?.file_name();
        let path = format!("chunks/{}", name.to_string_lossy());
        // Other files are leftovers.
        if bucket::is_block_file(&path) {
            names.push(path);
        }
    }
    names.sort_unstable();
    let mut files = Vec::new();
    for name in names {
        let size_bytes = link_file(&folder.join(&name), &new.join(&name), *links)?;
        files.push(ThanosFile { rel_path: name, size_bytes });
    }
    files.push(ThanosFile { rel_path: "meta.json".to_owned(), size_bytes: 0 });
    if folder.join("tombstones").exists() {
        link_file(&folder.join("tombstones"), &new.join("tombstones"), *links)?;
    }
    let thanos = ThanosMeta {
        version: 1,
        labels: named_tenant(meta).unwrap_or(&origin.labels).clone(),
        downsample: Downsample::default(),
        source: origin.source.clone(),
        files,
        index_stats: None,
        extensions: extensions.cloned().map(|extensions| bucket::imported_again(extensions, meta)),
    };
    let meta = BlockMeta { thanos: Some(thanos), ..meta.clone() };
    let text = serde_json::to_vec_pretty(&meta).map_err(io::Error::from);
    let path = new.join("meta.json");
    let written = text.and_then(|text| {
        let mut file = File::create(&path)?;
        file.write_all(&text)?;
        file.sync_all()?;
        File::open(new.join("chunks"))?.sync_all()?;
        File::open(&new)?.sync_all()
    });
    written.map_err(Error::write(&path))?;
    let block = scratch.join(meta.ulid.to_string());
    remove(&block)?;
    fs::rename(&new, &block).map_err(Error::write(&block))?;
    Ok((block, meta))
}

/// The labels of a block that Narthex wrote for another tenant than the default one. It keeps them: a snapshot has the
/// blocks of all tenants.
pub(crate) fn named_tenant(meta: &BlockMeta) -> Option<&BTreeMap<String, String>> {
    let thanos = meta.thanos.as_ref().filter(|thanos| thanos.source == "narthex")?;
    (bucket::tenant_of(meta) != TenantId::ANONYMOUS).then_some(&thanos.labels)
}

/// Returns the size of the file.
fn link_file(from: &Path, to: &Path, links: Links) -> Result<u64, Error> {
    let linked = match links {
        // Linking fails across file systems, and on those without hard links.
        Links::Hard => fs::hard_link(from, to).or_else(|_| {
            fs::copy(from, to)?;
            File::open(to)?.sync_all()
        }),
        Links::Symbolic => from.canonicalize().and_then(|from| std::os::unix::fs::symlink(from, to)),
    };
    linked.map_err(Error::write(to))?;
    Ok(fs::metadata(to).map_err(Error::read(to))?.len())
}

/// Removes what an earlier import has left.
pub(crate) fn remove(folder: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(folder) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::write(folder)(e)),
        _ => Ok(()),
    }
}
