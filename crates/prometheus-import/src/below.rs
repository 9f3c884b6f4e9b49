//! Finds the data of a Prometheus in a folder of the data directory, where it is not imported. Debian's package has it
//! in `metrics2/`.

use std::path::{Path, PathBuf};

use health::{Problem, ProblemName, ProblemRegistry};
use tracing::warn;

use crate::{DirectoryContents, blocks};

/// Folders in which Narthex has blocks. Snapshots of Prometheus are in `snapshots`, too.
const OWN_FOLDERS: [&str; 5] = ["bucket", "cut", "merging", "snapshots", "uploads"];

/// Logs such a folder, and reports it as a problem until the process is started again.
pub fn point_out_data_below(storage: &Path, health: &ProblemRegistry) {
    let Some(folder) = data_below(storage) else { return };
    let what = format!("{} has the data of a Prometheus, which is not imported from there.", folder.display());
    let advice =
        format!("To take it over, start with --storage.tsdb.path={}. Otherwise move it away.", folder.display());
    warn!("{what} {advice}");
    health.add_source(move || Some(Problem::warning(ProblemName::PrometheusDataNotImported, "", &what, &advice)));
}

pub(crate) fn data_below(storage: &Path) -> Option<PathBuf> {
    let is_of_prometheus = |folder: &PathBuf| {
        // Blocks in a bucket have labels.
        let is_plain = |name: &ulid::Ulid| {
            let source = block::LocalBlock::new(folder.join(name.to_string()));
            block::Block::read_meta(&source).is_ok_and(|meta| meta.thanos.is_none_or(|thanos| thanos.labels.is_empty()))
        };
        let has_data = DirectoryContents::find(folder).is_ok_and(|contents| !contents.names().is_empty());
        has_data
            && (folder.join("wal").is_dir() || blocks::block_ids(folder).is_ok_and(|names| names.iter().all(is_plain)))
    };
    let entries = std::fs::read_dir(storage).ok()?.flatten();
    let others = entries.filter(|entry| !OWN_FOLDERS.iter().any(|own| entry.file_name() == *own));
    others.map(|entry| entry.path()).filter(|path| path.is_dir()).filter(is_of_prometheus).min()
}
