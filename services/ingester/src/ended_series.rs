//! Keeps the labels of series that leave the head while `remote_write` holds the WAL. Batches name series only by id.
//!
//! ```text
//! log/ended-LAST = series *, xxh3 u64        LAST is where the WAL ended when the series left
//! series         = id u128, length u32, packed labels
//! ```

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::{Disk, File};
use model::{Labels, PackedLabels, SeriesId};
use replication::Position;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

const PREFIX: &str = "ended-";

pub(crate) struct EndedSeries {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// The location of each series in the files. Built when a series is first missed, which only happens after a
    /// restart or a takeover during a backlog of hours.
    index: Option<HashMap<SeriesId, Place>>,
}

struct Place {
    file: Arc<dyn File>,
    offset: u64,
    len: u32,
}

/// The content of a file, without its checksum.
#[derive(Default)]
pub(crate) struct EndedLabels(pub(crate) Vec<u8>);

impl EndedLabels {
    pub(crate) fn push(&mut self, id: SeriesId, labels: PackedLabels<'_>) {
        let len = u32::try_from(labels.as_bytes().len()).expect("labels fit into a batch");
        self.0.extend_from_slice(&id.0.to_le_bytes());
        self.0.extend_from_slice(&len.to_le_bytes());
        self.0.extend_from_slice(labels.as_bytes());
    }
}

impl EndedSeries {
    pub(crate) fn new(disk: Arc<dyn Disk>, folder: PathBuf) -> EndedSeries {
        EndedSeries { disk, folder, index: None }
    }

    /// Adds series whose samples are in the WAL up to `last`, and deletes the files that no batch from `held_from` on
    /// needs.
    pub(crate) fn update(&mut self, ended: EndedLabels, last: Position, held_from: Position) -> io::Result<()> {
        self.index = None;
        let files = self.files()?;
        for (_, path) in files.iter().filter(|(position, _)| *position < held_from) {
            self.disk.remove(path)?;
        }
        let EndedLabels(mut bytes) = ended;
        if bytes.is_empty() || last < held_from {
            return Ok(());
        }
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        let position = files.iter().map(|(position, _)| position + 1).fold(last, Position::max);
        self.disk.replace(&self.folder.join(format!("{PREFIX}{position:020}")), &bytes)
    }

    /// The labels of these series, as far as they are known.
    pub(crate) fn find<'a>(&mut self, ids: impl Iterator<Item = &'a SeriesId>) -> Vec<(SeriesId, Labels)> {
        let index = self.index.take().unwrap_or_else(|| self.read_index());
        let index = self.index.insert(index);
        let labels = |id: &SeriesId| {
            let Place { file, offset, len } = index.get(id)?;
            let bytes = file.bytes(*offset, *len as usize).ok()?;
            Some((*id, PackedLabels::check(&bytes)?.to_labels()))
        };
        ids.filter_map(labels).collect()
    }

    fn files(&self) -> io::Result<Vec<(Position, PathBuf)>> {
        let position = |path: &Path| path.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok();
        Ok(self.disk.list(&self.folder)?.into_iter().filter_map(|path| Some((position(&path)?, path))).collect())
    }

    fn read_index(&self) -> HashMap<SeriesId, Place> {
        let mut index = HashMap::new();
        for (_, path) in self.files().unwrap_or_default() {
            if let Err(error) = self.read_file(&path, &mut index) {
                warn!(file = %path.display(), %error, "remote write cannot send the backlog of the series in this file");
            }
        }
        index
    }

    fn read_file(&self, path: &Path, index: &mut HashMap<SeriesId, Place>) -> io::Result<()> {
        let corrupt = || io::Error::other("the file is corrupt");
        let file = self.disk.open(path)?;
        let bytes = file.bytes(0, usize::try_from(file.len()?).map_err(io::Error::other)?)?;
        let (all, checksum) = bytes.split_last_chunk().ok_or_else(corrupt)?;
        if xxh3_64(all) != u64::from_le_bytes(*checksum) {
            return Err(corrupt());
        }
        let mut rest = all;
        while let Some((id, after_id)) = rest.split_first_chunk() {
            let (len, labels) = after_id.split_first_chunk().ok_or_else(corrupt)?;
            let len = u32::from_le_bytes(*len);
            let place = Place { file: file.clone(), offset: (all.len() - labels.len()) as u64, len };
            index.insert(SeriesId(u128::from_le_bytes(*id)), place);
            rest = labels.get(len as usize..).ok_or_else(corrupt)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use disk::SimDisk;

    use super::*;

    #[test]
    fn labels_are_kept_until_the_held_log_has_passed_them() {
        let disk = Arc::new(SimDisk::new());
        disk.create_dir_all(Path::new("/log")).unwrap();
        let open = || EndedSeries::new(disk.clone(), "/log".into());
        let labels = |n: u128| Labels::from_pairs([("n", n.to_string().as_str())]).unwrap();
        for (n, last) in [(1, 10), (2, 10), (3, 20)] {
            let mut ended = EndedLabels::default();
            ended.push(SeriesId(n), labels(n).packed());
            open().update(ended, last, 5).unwrap();
        }
        let found = || open().find([1, 2, 3, 4].map(SeriesId).iter());
        assert_eq!(found(), [1, 2, 3].map(|n| (SeriesId(n), labels(n))));
        open().update(EndedLabels::default(), 30, 12).unwrap();
        assert_eq!(found(), [(SeriesId(3), labels(3))]);
        disk.open(&open().files().unwrap()[0].1).unwrap().write_at(b"x", 22).unwrap();
        assert_eq!(found(), [], "damaged labels are not sent");
    }
}
