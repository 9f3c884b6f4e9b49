//! Keeps a table in a file, as one page of JSON.

use std::io;
use std::path::Path;

use disk::Disk;

use crate::UsageTable;
use crate::exchange::encode;

const FILE: &str = "usage.json";

#[derive(Debug, thiserror::Error)]
pub enum UsageFileError {
    #[error("{FILE}: {0}")]
    Io(#[from] io::Error),
    #[error("{FILE} is corrupt: {0}")]
    Corrupt(#[from] serde_json::Error),
}

impl UsageTable {
    /// Merges the file in `folder`, if there is one. After an error the table is as it was.
    pub fn load(&self, disk: &dyn Disk, folder: &Path) -> Result<(), UsageFileError> {
        let file = match disk.open(&folder.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
        let page = serde_json::from_slice(&file.bytes(0, len)?)?;
        self.0.lock().merge_page(page);
        Ok(())
    }

    /// Replaces the file in `folder` atomically.
    pub fn save(&self, disk: &dyn Disk, folder: &Path) -> Result<(), UsageFileError> {
        let page = self.0.lock().page(0, usize::MAX);
        Ok(disk.replace(&folder.join(FILE), &encode(&page))?)
    }
}
