//! Reads a server's stored samples for a restore whose token lacks the permission `read`.

use std::collections::BTreeSet;
use std::path::Path;

use block::Block;
use bucket::{TenantBlock, TenantContents};
use deletions::DeletedRange;
use model::TimeRange;
use sample_transfer::RawSeries;

use crate::backup::{BackupServer, Error, files};
use crate::intake::{self, EachSeries, StoredSampleReader};

/// Downloads blocks by the routes of backups. It does not see the samples that are in no block yet.
pub(crate) struct StoredBlocks<'a> {
    pub(crate) server: &'a BackupServer,
    pub(crate) scratch: &'a Path,
}

impl StoredSampleReader for StoredBlocks<'_> {
    fn may_have_samples(&mut self, range: TimeRange) -> Result<bool, intake::Error> {
        Ok(self.server.contents().map_err(unreadable)?.blocks.iter().any(|block| block.meta.range().overlaps(&range)))
    }

    fn read(&mut self, _: &BTreeSet<&str>, range: TimeRange, each: &mut EachSeries<'_>) -> Result<(), intake::Error> {
        let contents = self.server.contents().map_err(unreadable)?;
        for listed in contents.blocks.iter().filter(|block| block.meta.range().overlaps(&range)) {
            let folder = files::scratch_in(self.scratch).map_err(unreadable)?;
            let block = self.download(listed, &contents, folder.path()).map_err(unreadable)?;
            for series in block.postings(&[])? {
                let (labels, chunks) = block.read_series_in(series, range)?;
                each(RawSeries { labels, chunks })?;
            }
        }
        Ok(())
    }
}

impl StoredBlocks<'_> {
    fn download(&self, listed: &TenantBlock, contents: &TenantContents, folder: &Path) -> Result<Block, Error> {
        for name in self.server.files(listed.meta.ulid)?.keys() {
            self.server.download(listed.meta.ulid, name, folder, |_| {})?;
        }
        let mut block = Block::open(files::source(folder)).map_err(intake::Error::Block)?;
        let deletions = contents.deletions.values().flatten().filter(|stored| listed.deletions.contains(&stored.id));
        for deleted in deletions.filter_map(|stored| DeletedRange::parse(&stored.deletion()?)) {
            block.hide(&deleted.matchers, deleted.range).map_err(intake::Error::Block)?;
        }
        Ok(block)
    }
}

fn unreadable(error: Error) -> intake::Error {
    intake::Error::ServerBlocks(Box::new(error))
}
