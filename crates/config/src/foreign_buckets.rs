//! The file of `--objstore.foreign-config-file`: buckets of Thanos and Mimir that are read in place.

use std::collections::BTreeMap;

use model::{DurationMs, METRIC_NAME, TenantId};

use crate::error::TextError;
use crate::read::read_into;
use crate::yaml::{RecordRejection, record, reject, reject_at};

/// Maximum number of `tenants` of all buckets, where a bucket without any counts as one. Each is listed by itself.
const SOURCES_MAX: usize = 64;
const SYNC_INTERVAL: DurationMs = DurationMs::mins(5);
const SYNC_INTERVAL_MIN: DurationMs = DurationMs::secs(1);

/// A bucket that another system writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignBucket {
    /// The bucket's name in warnings and metrics. It is unique, and consists of letters, digits, `_`, `-` and `.`.
    pub name: String,
    /// A file in the format of `--objstore.config-file`, as the user wrote its name.
    pub objstore_config_file: String,
    pub layout: ForeignBucketLayout,
    /// Labels that tell the replicas of a series apart.
    pub replica_labels: Vec<String>,
    /// The tenants to read. Without any, and without `by_name`, the default tenant reads all blocks of Thanos.
    pub tenants: Vec<ForeignTenant>,
    /// Whether each tenant of the tenants file reads the source of its name, unless `tenants` has that source.
    pub by_name: bool,
    /// Time between two listings.
    pub sync_interval: DurationMs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignBucketLayout {
    /// Blocks are at the top of the bucket, and their labels belong to their series.
    Thanos,
    /// Each tenant has a folder, and the labels of blocks are internal.
    Mimir,
}

/// A tenant of the other system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignTenant {
    /// The tenant's folder in Mimir, or its `tenant_id` in Thanos. Empty for the blocks of Thanos without that label.
    pub source: String,
    /// The tenant that reads the source, as requests call it. `None` for the default tenant.
    pub reader: Option<TenantId>,
    /// Labels that are added to all of the tenant's series. They differ between the sources of one reader.
    pub labels: BTreeMap<String, String>,
}

record! {
    struct RawFile as "the list of foreign buckets" in "the list of foreign buckets" [reset = RawFile::default, check = RawFile::check] {
        buckets: Vec<Option<RawBucket>> = "buckets" [];
    }
}

record! {
    struct RawBucket as "foreign bucket" in "foreign bucket" [reset = RawBucket::defaults, check = RawBucket::check] {
        name: String = "name" [];
        objstore_config_file: String = "objstore_config_file" [];
        layout: String = "layout" [];
        replica_labels: Vec<String> = "replica_labels" [];
        tenants: Vec<Option<RawTenant>> = "tenants" [];
        by_name: bool = "by_name" [];
        sync_interval: DurationMs = "sync_interval" [];
    }
}

record! {
    struct RawTenant as "foreign tenant" in "foreign tenant" [reset = RawTenant::default, check = RawTenant::check] {
        source: String = "source" [];
        tenant: Option<String> = "tenant" [];
        labels: BTreeMap<String, String> = "labels" [];
    }
}

/// Parses and validates the text of the file.
pub fn parse_foreign_buckets(text: &str) -> Result<Vec<ForeignBucket>, TextError> {
    let mut raw = RawFile::default();
    read_into(text, &mut raw)?;
    let tenant = |raw: RawTenant| ForeignTenant {
        source: raw.source,
        reader: raw.tenant.as_deref().and_then(TenantId::new),
        labels: raw.labels,
    };
    let bucket = |raw: RawBucket| ForeignBucket {
        layout: if raw.is_mimir() { ForeignBucketLayout::Mimir } else { ForeignBucketLayout::Thanos },
        name: raw.name,
        objstore_config_file: raw.objstore_config_file,
        replica_labels: raw.replica_labels,
        tenants: raw.tenants.into_iter().flatten().map(tenant).collect(),
        by_name: raw.by_name,
        sync_interval: raw.sync_interval,
    };
    Ok(raw.buckets.into_iter().flatten().map(bucket).collect())
}

impl RawFile {
    fn check(&mut self) -> Result<(), RecordRejection> {
        let buckets: Vec<&RawBucket> = self.buckets.iter().flatten().collect();
        if buckets.iter().map(|bucket| bucket.tenants.len().max(1)).sum::<usize>() > SOURCES_MAX {
            return reject(format!("at most {SOURCES_MAX} buckets and tenants can be read"));
        }
        match pairs(&buckets).find(|(a, b)| a.name == b.name) {
            Some((_, again)) => {
                Err(RecordRejection::placed(again.at, format!("two buckets have the name {:?}", again.name)))
            }
            None => Ok(()),
        }
    }
}

impl RawBucket {
    fn defaults() -> RawBucket {
        RawBucket { sync_interval: SYNC_INTERVAL, ..RawBucket::default() }
    }

    fn is_mimir(&self) -> bool {
        self.layout == "mimir"
    }

    fn check(&mut self) -> Result<(), RecordRejection> {
        if self.name.is_empty() || !self.name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c)) {
            return reject_at("name", "a bucket needs a name of letters, digits, '_', '-' and '.'");
        }
        if self.objstore_config_file.is_empty() {
            return reject(format!("bucket {} has no objstore_config_file", self.name));
        }
        if !self.is_mimir() && self.layout != "thanos" {
            return reject_at("layout", "layout must be thanos or mimir");
        }
        if self.sync_interval < SYNC_INTERVAL_MIN {
            return reject_at("sync_interval", format!("sync_interval must be at least {SYNC_INTERVAL_MIN}"));
        }
        if self.replica_labels.iter().any(|name| name.is_empty() || name == METRIC_NAME) {
            return reject_at("replica_labels", "a replica label cannot be empty or the name of the metric");
        }
        self.check_tenants()
    }

    fn check_tenants(&self) -> Result<(), RecordRejection> {
        let tenants: Vec<&RawTenant> = self.tenants.iter().flatten().collect();
        if tenants.len() != self.tenants.len() || tenants.len() > SOURCES_MAX {
            return reject_at("tenants", format!("tenants must have at most {SOURCES_MAX} entries, and no empty one"));
        }
        if self.is_mimir()
            && (tenants.is_empty() && !self.by_name || tenants.iter().any(|tenant| tenant.source.is_empty()))
        {
            return reject_at(
                "layout",
                "the layout mimir needs the folders to read, such as tenants: [{source: anonymous}], or by_name: true",
            );
        }
        if let Some(entry) = tenants.iter().find(|entry| self.by_name && entry.tenant.is_none()) {
            let text = format!("with by_name, the entry of the source {:?} must name its tenant", entry.source);
            return Err(RecordRejection::placed(entry.at, text));
        }
        for (first, second) in pairs(&tenants) {
            let a = &first.source;
            let b = &second.source;
            if a == b {
                return Err(RecordRejection::placed(second.at, format!("the tenant {a:?} is listed twice")));
            }
            if first.labels == second.labels && first.reader() == second.reader() {
                let text =
                    format!("the series of the tenants {a:?} and {b:?} would be mixed: give them different labels");
                return Err(RecordRejection::placed(second.at, text));
            }
        }
        Ok(())
    }
}

impl RawTenant {
    fn reader(&self) -> &str {
        self.tenant.as_deref().unwrap_or(TenantId::ANONYMOUS)
    }

    fn check(&mut self) -> Result<(), RecordRejection> {
        if !self.source.is_empty() && TenantId::new(&self.source).is_none() {
            return reject_at("source", format!("{:?} is not the name of a tenant", self.source));
        }
        if TenantId::new(self.reader()).is_none() {
            return reject_at("tenant", format!("{:?} is not the name of a tenant", self.reader()));
        }
        if self.labels.iter().any(|(name, value)| name.is_empty() || name == METRIC_NAME || value.is_empty()) {
            return reject_at("labels", "a label needs a name and a value, and cannot be the name of the metric");
        }
        Ok(())
    }
}

/// Pairs each item with each later one.
fn pairs<T>(items: &[T]) -> impl Iterator<Item = (&T, &T)> {
    items.iter().enumerate().flat_map(|(at, first)| items[at + 1..].iter().map(move |second| (first, second)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_would_mix_or_miss_series_is_rejected() {
        let entry = |more: &str| format!("- {{name: old, objstore_config_file: f, {more}}}\n");
        let many: String =
            (0..65).map(|n| format!("- {{name: b{n}, objstore_config_file: f, layout: thanos}}\n")).collect();
        for (entries, expected) in [
            (entry("layout: cortex"), "layout must be thanos or mimir"),
            (entry("layout: mimir"), "needs the folders to read"),
            (entry("layout: mimir, tenants: [{source: ../a}]"), "\"../a\" is not the name of a tenant"),
            (entry("layout: mimir, tenants: [{source: a}, {source: b}]"), "\"a\" and \"b\" would be mixed"),
            (entry("layout: thanos, tenants: [{source: a}, {source: a, labels: {a: b}}]"), "listed twice"),
            (entry("layout: mimir, tenants: [{source: a, tenant: t}, {source: b, tenant: t}]"), "would be mixed"),
            (entry("layout: mimir, tenants: [{source: a, tenant: ''}]"), "is not the name of a tenant"),
            (entry("layout: mimir, by_name: true, tenants: [{source: a}]"), "must name its tenant"),
            (entry("layout: thanos, tenants: [null]"), "no empty one"),
            (entry("layout: thanos, replica_labels: [__name__]"), "a replica label cannot be"),
            (entry("layout: thanos, sync_interval: 0s"), "at least 1s"),
            (entry("layout: thanos, replica_label: [r]"), "did you mean replica_labels?"),
            (entry("layout: thanos").repeat(2), "two buckets have the name \"old\""),
            (many, "at most 64 buckets and tenants"),
        ] {
            let error = parse_foreign_buckets(&format!("buckets:\n{entries}")).unwrap_err();
            assert!(error.to_string().contains(expected) && error.at().line > 0, "{entries}: {error}");
        }
    }
}
