//! The labels that all series of a block get. They replace stored labels of the same name, as in Thanos.

use std::collections::BTreeMap;

use block::BlockMeta;
use config::foreign_buckets::{ForeignBucketLayout, ForeignTenant};
use model::{Labels, Matcher};

/// The label in which Thanos Receive stores the tenant of a block.
const TENANT_LABEL: &str = "tenant_id";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExternalLabels(Labels);

/// Which blocks of a folder are read, and with which labels.
pub(crate) struct Mapping {
    pub(crate) layout: ForeignBucketLayout,
    /// For Mimir, the one tenant of the folder.
    pub(crate) tenants: Vec<ForeignTenant>,
}

impl Mapping {
    /// `None` if the block belongs to a tenant that is not read.
    pub(crate) fn labels_of(&self, meta: &BlockMeta) -> Option<ExternalLabels> {
        let of_block =
            meta.thanos.iter().filter(|_| self.layout == ForeignBucketLayout::Thanos).flat_map(|thanos| &thanos.labels);
        let mut labels: BTreeMap<&str, &str> = of_block.map(|(name, value)| (&**name, &**value)).collect();
        if !self.tenants.is_empty() {
            let tenant = self.tenants.iter().find(|tenant| self.owns(tenant, meta))?;
            labels.remove(TENANT_LABEL);
            labels.extend(tenant.labels.iter().map(|(name, value)| (&**name, &**value)));
        }
        labels.remove("");
        Some(ExternalLabels(Labels::from_pairs(labels).expect("names are unique and not empty")))
    }

    pub(crate) fn owns(&self, tenant: &ForeignTenant, meta: &BlockMeta) -> bool {
        let named = meta.thanos.as_ref().and_then(|thanos| thanos.labels.get(TENANT_LABEL));
        self.layout == ForeignBucketLayout::Mimir || named.map_or("", String::as_str) == tenant.source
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
