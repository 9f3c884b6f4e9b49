//! Metadata of a target's metric families. It is read from the remembered lines on request, and written when it
//! changes.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;

use exposition::{Entry, ExpositionFormat, Parser, ScrapeCache};
use foldhash::fast::RandomState;
use model::Metadata;

use crate::body::KnownLine;

/// The metadata of one target.
#[derive(Default)]
pub(crate) struct MetricFamilies {
    format: Option<ExpositionFormat>,
    count: usize,
    is_written: bool,
    /// Hashes of the written metadata. They take nine bytes per family, much less than the help texts.
    written: HashSet<u64, RandomState>,
    hasher: RandomState,
}

impl MetricFamilies {
    /// Whether any metadata was written.
    pub(crate) fn is_written(&self) -> bool {
        self.is_written
    }

    /// Number of families with metadata on the last body.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Writes all metadata again, because the last write may not have been stored.
    pub(crate) fn forget_written(&mut self) {
        self.written.clear();
        self.is_written = false;
    }

    /// The `wanted` family of the last bodies, or all, by name.
    pub(crate) fn list(&self, cache: &ScrapeCache<KnownLine>, wanted: Option<&str>) -> BTreeMap<String, Metadata> {
        self.format.map(|format| read(cache, format, wanted)).unwrap_or_default()
    }

    /// The families whose metadata has changed since it was written.
    pub(crate) fn changes(
        &mut self,
        cache: &ScrapeCache<KnownLine>,
        format: ExpositionFormat,
    ) -> Vec<(String, Metadata)> {
        self.format = Some(format);
        self.is_written = true;
        let all = read(cache, format, None);
        self.count = all.len();
        if self.written.len() > 2 * all.len() + 16 {
            // Most of these hashes are of outdated metadata.
            self.written.clear();
        }
        let hasher = &self.hasher;
        all.into_iter().filter(|family| self.written.insert(hasher.hash_one(family))).collect()
    }
}

fn read(cache: &ScrapeCache<KnownLine>, format: ExpositionFormat, wanted: Option<&str>) -> BTreeMap<String, Metadata> {
    let is_wanted = |family: &[u8]| wanted.is_none_or(|wanted| wanted.as_bytes() == family);
    let mut families: BTreeMap<String, Metadata> = BTreeMap::new();
    for line in cache.metadata_lines() {
        let mut parser = Parser::new(format, line);
        let name = |family: &[u8]| String::from_utf8_lossy(family).into_owned();
        match parser.next() {
            Ok(Some(Entry::Type { family, metric_type })) if is_wanted(family) => {
                families.entry(name(family)).or_default().metric_type = metric_type;
            }
            Ok(Some(Entry::Help { family, text })) if is_wanted(family) => {
                families.entry(name(family)).or_default().help = text.into_owned();
            }
            Ok(Some(Entry::Unit { family, unit })) if is_wanted(family) => {
                families.entry(name(family)).or_default().unit = String::from_utf8_lossy(unit).into_owned();
            }
            Ok(_) | Err(_) => {}
        }
    }
    families
}
