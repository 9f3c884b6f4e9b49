//! The labels that all series of a block get. They replace stored labels of the same name, as in Thanos.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::BlockMeta;
use config::foreign_buckets::ForeignBucket;
use model::{Labels, Matcher};

use super::readers::{Reader, entry_of, is_undivided};

/// The label in which Thanos Receive stores the tenant of a block.
const TENANT_LABEL: &str = "tenant_id";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExternalLabels(Labels);

/// Which blocks of a folder are read, and with which labels.
pub(crate) struct Mapping {
    pub(crate) bucket: Arc<ForeignBucket>,
    /// The folder of Mimir. `None` for the top of Thanos' bucket.
    pub(crate) folder: Option<String>,
}

impl Mapping {
    /// The folder of Mimir, or the `tenant_id` of Thanos.
    pub(crate) fn source_of(&self, meta: &BlockMeta) -> String {
        let of_thanos = || meta.thanos.as_ref()?.labels.get(TENANT_LABEL);
        self.folder.as_ref().or_else(of_thanos).cloned().unwrap_or_default()
    }

    /// `None` if the block belongs to a source that is not read.
    pub(crate) fn labels_of(&self, meta: &BlockMeta) -> Option<ExternalLabels> {
        let of_block = meta.thanos.iter().filter(|_| self.folder.is_none()).flat_map(|thanos| &thanos.labels);
        let mut labels: BTreeMap<&str, &str> = of_block.map(|(name, value)| (&**name, &**value)).collect();
        if !is_undivided(&self.bucket) {
            labels.remove(TENANT_LABEL);
            match entry_of(&self.bucket, &self.source_of(meta)) {
                Some(entry) => labels.extend(entry.labels.iter().map(|(name, value)| (&**name, &**value))),
                None if self.bucket.by_name => {}
                None => return None,
            }
        }
        labels.remove("");
        Some(ExternalLabels(Labels::from_pairs(labels).expect("names are unique and not empty")))
    }

    /// Whether the folder may have blocks for a tenant.
    pub(crate) fn is_for(&self, reader: Reader<'_>) -> bool {
        self.folder.as_ref().map_or_else(|| reader.reads_any(&self.bucket), |folder| reader.reads(&self.bucket, folder))
    }

    /// The sources in this folder that the configuration names.
    pub(crate) fn configured_sources(&self) -> impl Iterator<Item = &str> {
        let all = self.bucket.tenants.iter().map(|entry| entry.source.as_str());
        all.filter(|source| self.folder.as_ref().is_none_or(|folder| folder == source))
    }
}

impl ExternalLabels {
    /// Whether no matcher contradicts these labels.
    pub(crate) fn satisfy(&self, matchers: &[Matcher]) -> bool {
        matchers.iter().all(|matcher| self.get(matcher.name()).is_none_or(|value| matcher.matches(value)))
    }

    /// The matchers that the stored labels have to satisfy.
    pub(crate) fn left_to_block(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers.iter().filter(|matcher| self.get(matcher.name()).is_none()).cloned().collect()
    }

    pub(crate) fn added_to(&self, stored: &Labels) -> Labels {
        if self.0.is_empty() {
            return stored.clone();
        }
        let all = stored.iter().filter(|label| self.get(label.name).is_none()).chain(self.0.iter());
        Labels::from_pairs(all.map(|label| (label.name, label.value))).expect("names are unique and not empty")
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|label| label.name.to_owned())
    }
}
