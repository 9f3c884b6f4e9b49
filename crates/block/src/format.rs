//! The formats of blocks.

use std::fmt;
use std::str::FromStr;

use crate::parquet_pages::PageKind;

use crate::BlockFile;

/// The two highest bits of a chunk reference select the kind of file. They are 0 for Prometheus' chunk files.
const KIND_SHIFT: u32 = 30;
const FILES_MAX: u32 = 1 << KIND_SHIFT;

/// The format of a block, ordered by version. A binary that reads a format also reads all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    #[default]
    Prometheus,
    /// Floats are in Parquet files.
    Parquet,
    /// Index and skeletons are compressed too, and the headers of pages have no binary field. Users know both versions as
    /// `parquet`.
    CompactParquet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected prometheus or parquet")]
pub struct UnknownFormat;

impl Format {
    pub const ALL: [Format; 3] = [Format::Prometheus, Format::Parquet, Format::CompactParquet];

    /// The version in `meta.json`. Tools that know only Prometheus' format reject any version other than 1.
    pub const fn version(self) -> u32 {
        match self {
            Format::Prometheus => 1,
            Format::Parquet => 2,
            Format::CompactParquet => 3,
        }
    }

    pub fn from_version(version: u32) -> Option<Format> {
        Format::ALL.into_iter().find(|format| format.version() == version)
    }

    /// Whether this is either version of the Parquet format.
    pub fn is_parquet(self) -> bool {
        self != Format::Prometheus
    }

    /// Whether the index and the skeletons are compressed.
    pub(crate) fn compresses(self) -> bool {
        self == Format::CompactParquet
    }

    /// The file that the upper half of a chunk reference stands for.
    pub(crate) fn file(self, number: u32) -> BlockFile {
        let kind = (number >> KIND_SHIFT).checked_sub(1).filter(|_| self.is_parquet());
        match kind {
            Some(kind) => BlockFile::Pages(PageKind::ALL[kind as usize], number % FILES_MAX + 1),
            None => BlockFile::Segment(number.saturating_add(1)),
        }
    }
}

/// The chunk reference of a page. `key` has the index of the file among those of its kind, and the offset.
pub(crate) fn page_reference(kind: PageKind, key: u64) -> u64 {
    (kind as u64 + 1) << (32 + KIND_SHIFT) | key & (u64::MAX >> 2)
}

impl BlockFile {
    /// The kind and the number of the Parquet file with this path within a block.
    pub fn pages(rel_path: &str) -> Option<(PageKind, u32)> {
        let (name, number) = rel_path.strip_prefix("chunks/")?.strip_suffix(".parquet")?.split_once('-')?;
        let kind = PageKind::ALL.into_iter().find(|kind| kind.name() == name)?;
        let number = number.parse().ok().filter(|number| (1..=FILES_MAX).contains(number))?;
        (BlockFile::Pages(kind, number).to_string() == rel_path).then_some((kind, number))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Prometheus => "prometheus",
            Format::Parquet | Format::CompactParquet => "parquet",
        })
    }
}

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(text: &str) -> Result<Format, UnknownFormat> {
        [Format::Prometheus, Format::Parquet].into_iter().find(|format| format.to_string() == text).ok_or(UnknownFormat)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_and_paths_name_the_same_files() {
        for kind in PageKind::ALL {
            let number = (page_reference(kind, 4 << 32 | 9) >> 32) as u32;
            let file = Format::Parquet.file(number);
            assert_eq!(BlockFile::pages(&file.to_string()), Some((kind, 5)));
            assert!(matches!(Format::Prometheus.file(number), BlockFile::Segment(_)));
        }
        assert_eq!(Format::Parquet.file(0), BlockFile::Segment(1));
        for other in ["chunks/000001", "chunks/times-1.parquet", "chunks/times-000000.parquet", "times-000001.parquet"]
        {
            assert_eq!(BlockFile::pages(other), None, "{other}");
        }
    }
}
