//! The folder of an export, and its record of the days that are done.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use model::{TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::export::{Error, ExportCounts};

/// The record and the scratch folder are hidden, so that tools that read the whole folder skip them.
const RECORD: &str = ".narthex-export.json";
const SCRATCH: &str = ".narthex-unfinished";

pub(crate) struct ExportFolder {
    path: PathBuf,
    /// Holds the lock on the folder.
    handle: File,
    record: Record,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    request: String,
    /// The exported days by date. Days without samples are omitted.
    days: BTreeMap<String, Day>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Day {
    /// The name of its file or block.
    pub(crate) file: String,
    pub(crate) mint: i64,
    pub(crate) maxt: i64,
    pub(crate) is_final: bool,
    pub(crate) counts: ExportCounts,
}

impl Day {
    pub(crate) fn range(&self) -> TimeRange {
        TimeRange::new(TimestampMs(self.mint), TimestampMs(self.maxt))
    }
}

impl ExportFolder {
    /// Opens and locks the folder. Rejects a folder with days of another `request`, or with unknown files that have
    /// `extension`.
    pub(crate) fn open(path: &Path, request: String, extension: Option<&str>) -> Result<ExportFolder, Error> {
        let handle = fs::create_dir_all(path).and_then(|()| File::open(path)).map_err(failed("open", path))?;
        // Some file systems have no locks.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(Error::InUse(path.to_owned()));
        }
        let record_path = path.join(RECORD);
        let record = read_record(&record_path).map_err(failed("read", &record_path))?;
        if !record.days.is_empty() && record.request != request {
            return Err(Error::OtherExport { folder: path.to_owned(), request: record.request });
        }
        for entry in fs::read_dir(path).map_err(failed("read", path))? {
            let found = entry.map_err(failed("read", path))?.path();
            let is_known = found.file_stem().and_then(|stem| record.days.get(stem.to_str()?)).is_some();
            if !is_known && found.extension().is_some_and(|found| found.to_str() == extension) {
                return Err(Error::OtherFile(found));
            }
        }
        let folder = ExportFolder { path: path.to_owned(), handle, record: Record { request, ..record } };
        folder.clear_scratch().map_err(failed("create", &folder.scratch()))?;
        Ok(folder)
    }

    /// Where a day is written before its commit.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.path.join(SCRATCH)
    }

    /// The record of a day, if its file exists.
    pub(crate) fn day(&self, date: &str) -> Option<&Day> {
        self.record.days.get(date).filter(|day| self.path.join(&day.file).exists())
    }

    /// Replaces the day with its new file.
    pub(crate) fn commit(&mut self, date: String, day: Day) -> Result<(), Error> {
        self.replace(date, day).and_then(|()| self.clear_scratch()).map_err(failed("write to", &self.path))
    }

    /// Replaces the file of a day. At each step, a visible file is the one that the record describes. The next run
    /// writes a missing file again.
    fn replace(&mut self, date: String, day: Day) -> io::Result<()> {
        let scratch = self.scratch();
        let before = self.day(&date).map(|day| self.path.join(&day.file));
        let new = day.file.clone();
        self.record.days.insert(date, day);
        let mut record = File::create(scratch.join(RECORD))?;
        record.write_all(&serde_json::to_vec(&self.record)?)?;
        record.sync_all()?;
        if let Some(before) = before {
            fs::rename(before, scratch.join("replaced"))?;
        }
        fs::rename(scratch.join(RECORD), self.path.join(RECORD))?;
        fs::rename(scratch.join(&new), self.path.join(&new))?;
        self.handle.sync_all()
    }

    fn clear_scratch(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.scratch()) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
            _ => fs::create_dir(self.scratch()),
        }
    }
}

impl Drop for ExportFolder {
    fn drop(&mut self) {
        // The next run removes any leftovers.
        fs::remove_dir_all(self.scratch()).ok();
    }
}

fn read_record(path: &Path) -> io::Result<Record> {
    let record: Record = match fs::read(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Record::default()),
        read => serde_json::from_slice(&read?)?,
    };
    // Validate the file names, because these files are removed when their days are replaced.
    if record.days.values().any(|day| Path::new(&day.file).file_name() != Some(day.file.as_ref())) {
        return Err(io::Error::new(ErrorKind::InvalidData, "it names a file outside of the folder"));
    }
    Ok(record)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| sample_transfer::Error::file(action, path)(source).into()
}
