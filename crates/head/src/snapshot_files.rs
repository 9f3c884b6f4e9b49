//! Where the snapshots of the head are, and how they get there from the place where earlier versions have them.
//!
//! They are in `chunks/snapshots/`, so that whatever moves or deletes the chunk files takes the snapshots that refer to
//! them along. `snapshots/` belongs to the user, whose scripts empty it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::Disk;

use crate::Error;

/// The folder of the snapshots, within the data directory.
pub const SNAPSHOTS_FOLDER: &str = "chunks/snapshots";
const EARLIER_FOLDER: &str = "snapshots";
const KEPT: usize = 2;

#[derive(Clone)]
pub(crate) struct SnapshotFiles {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    earlier: PathBuf,
}

impl SnapshotFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>, data: &Path) -> SnapshotFiles {
        SnapshotFiles { disk, folder: data.join(SNAPSHOTS_FOLDER), earlier: data.join(EARLIER_FOLDER) }
    }

    pub(crate) fn path(&self, position: u64) -> PathBuf {
        self.folder.join(format!("{position:020}"))
    }

    /// The snapshots by position, oldest first.
    pub(crate) fn list(&self) -> Result<Vec<(u64, PathBuf)>, Error> {
        self.list_in(&self.folder)
    }

    /// Like [`SnapshotFiles::list`], in the folder that earlier versions use.
    pub(crate) fn list_earlier(&self) -> Result<Vec<(u64, PathBuf)>, Error> {
        self.list_in(&self.earlier)
    }

    /// Creates the folder, removes unfinished files, and takes over what an earlier version has written.
    pub(crate) fn prepare(&self) -> Result<(), Error> {
        for folder in [self.folder.parent().expect("it has two levels"), &self.folder] {
            self.disk.create_dir_durably(folder).map_err(Error::io("create", folder))?;
        }
        for folder in [&self.folder, &self.earlier] {
            let is_unfinished = |path: &PathBuf| {
                path.extension().is_some_and(|e| e == "tmp") && position(&path.with_extension("")).is_some()
            };
            self.files_in(folder)?.into_iter().filter(is_unfinished).try_for_each(|path| self.remove(&path))?;
        }
        let own = self.list()?;
        let earlier = self.list_earlier()?;
        let newest = |all: &[(u64, PathBuf)]| all.last().map(|(position, _)| *position);
        // If the snapshots in the earlier folder are older, they are leftovers or come from a backup.
        if newest(&earlier) >= newest(&own) {
            earlier.iter().try_for_each(|(_, path)| self.link(path, &self.folder))?;
        }
        Ok(())
    }

    /// Makes the snapshot that was just renamed durable, and keeps the newest two. Returns the position of
    /// the older one.
    pub(crate) fn commit(&self) -> Result<u64, Error> {
        self.disk.sync_dir(&self.folder).map_err(Error::io("sync", &self.folder))?;
        let all = self.list()?;
        let (old, kept) = all.split_at(all.len().saturating_sub(KEPT));
        self.list_earlier()?.iter().chain(old).try_for_each(|(_, path)| self.remove(path))?;
        Ok(kept.first().map_or(0, |(position, _)| *position))
    }

    /// Gives a snapshot the same name in another folder, durably. Replaces a file of that name.
    fn link(&self, from: &Path, folder: &Path) -> Result<(), Error> {
        let to = folder.join(from.file_name().expect("a snapshot has a name"));
        let unfinished = to.with_extension("tmp");
        let linked = self.disk.link(from, &unfinished).and_then(|()| self.disk.rename(&unfinished, &to));
        // A rename does nothing if both names are links to the same file.
        self.remove(&unfinished)?;
        linked.and_then(|()| self.disk.sync_dir(folder)).map_err(Error::io("link", &to))
    }

    fn list_in(&self, folder: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
        Ok(self.files_in(folder)?.into_iter().filter_map(|path| Some((position(&path)?, path))).collect())
    }

    fn files_in(&self, folder: &Path) -> Result<Vec<PathBuf>, Error> {
        self.disk.list(folder).map_err(Error::io("list", folder))
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove(path).map_err(Error::io("remove", path))
    }
}

/// The position that a file name stands for. Other files belong to the user.
fn position(path: &Path) -> Option<u64> {
    path.file_name()?.to_str().filter(|name| name.len() == 20)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use disk::SimDisk;

    use super::*;

    fn open(disk: &SimDisk) -> SnapshotFiles {
        let files = SnapshotFiles::new(Arc::new(disk.clone()), Path::new("/data"));
        files.prepare().unwrap();
        files
    }

    fn put(disk: &SimDisk, path: &Path, text: &str) {
        let file = disk.create(path).unwrap();
        file.write_at(text.as_bytes(), 0).unwrap();
        file.sync().unwrap();
    }

    fn put_earlier(disk: &SimDisk, position: u64, text: &str) {
        put(disk, Path::new(&format!("/data/snapshots/{position:020}")), text);
    }

    fn write(disk: &SimDisk, files: &SnapshotFiles, position: u64) {
        put(disk, &files.path(position), "new");
        files.commit().unwrap();
    }

    /// The positions in the own folder, and in that of earlier versions.
    fn positions(files: &SnapshotFiles) -> [Vec<u64>; 2] {
        [files.list(), files.list_earlier()].map(|all| all.unwrap().into_iter().map(|(at, _)| at).collect())
    }

    #[test]
    fn a_new_directory_has_nothing_in_the_folder_of_the_user() {
        let disk = SimDisk::new();
        let files = open(&disk);
        (1..=3).for_each(|position| write(&disk, &files, position));
        assert_eq!(positions(&open(&disk)), [vec![2, 3], vec![]]);
    }

    #[test]
    fn snapshots_of_an_earlier_version_move_out_of_the_folder_of_the_user() {
        let disk = SimDisk::new();
        put_earlier(&disk, 1, "old");
        put_earlier(&disk, 2, "old");
        put(&disk, Path::new("/data/snapshots/backup.tmp"), "of the user");
        let files = open(&disk);
        assert_eq!(positions(&files), [[1, 2], [1, 2]]);
        write(&disk, &files, 3);
        assert_eq!(positions(&files), [vec![2, 3], vec![]]);
        assert!(positions(&open(&disk.after_power_loss()))[0].ends_with(&[2, 3]));
        assert_eq!(disk.list(Path::new("/data/snapshots")).unwrap().len(), 1, "files of the user stay");
    }

    #[test]
    fn what_an_earlier_version_wrote_later_wins_and_an_old_backup_does_not() {
        let disk = SimDisk::new();
        write(&disk, &open(&disk), 5);
        put_earlier(&disk, 2, "old");
        assert_eq!(positions(&open(&disk))[0], [5]);
        put_earlier(&disk, 5, "old");
        assert_eq!(disk.open(&open(&disk).path(5)).unwrap().bytes(0, 3).unwrap(), "old");
    }
}
