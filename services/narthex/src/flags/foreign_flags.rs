//! The flag for buckets of Thanos and Mimir.

use std::path::PathBuf;

use bucket::PageCache;
use clap::Args;
use global_view::{BucketMetrics, ForeignBuckets};

use crate::environment;

#[derive(Args, Debug, Clone)]
pub(crate) struct ForeignFlags {
    /// File that lists Thanos and Mimir buckets to query in place, read-only.
    #[arg(long = "objstore.foreign-config-file", value_name = "FILE")]
    objstore_foreign_config_file: Option<PathBuf>,
}

impl ForeignFlags {
    pub(crate) fn is_given(&self) -> bool {
        self.objstore_foreign_config_file.is_some()
    }

    /// The buckets of the file, if there is one. Sends no request yet.
    pub(crate) fn open(
        &self,
        cache: Option<&PageCache>,
        tenants: &tenants::Tenants,
        process: &process::Process,
    ) -> anyhow::Result<Option<ForeignBuckets>> {
        let Some(file) = &self.objstore_foreign_config_file else { return Ok(None) };
        let own_metrics = BucketMetrics::default();
        process.metrics.register(|registry| own_metrics.register(registry));
        let buckets =
            ForeignBuckets::from_file(file, &environment::variable, tenants, cache, &process.memory, &own_metrics)?;
        buckets.report_to(&process.health);
        Ok(Some(buckets))
    }
}
