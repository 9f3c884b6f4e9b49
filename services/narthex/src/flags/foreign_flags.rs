//! The flag for buckets of Thanos and Mimir.

use std::path::PathBuf;
use std::sync::Arc;

use bucket::PageCache;
use clap::Args;
use foreign_buckets::{ForeignBuckets, Limits, WithForeign};
use storage::Queryable;

use super::MemoryFlags;
use crate::environment;

#[derive(Args, Debug, Clone)]
pub(crate) struct ForeignFlags {
    /// Lists buckets of Thanos and Mimir that queries read in place. They are never written to.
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
        memory: &MemoryFlags,
        metrics: &server::Metrics,
    ) -> anyhow::Result<Foreign> {
        let Some(file) = &self.objstore_foreign_config_file else { return Ok(Foreign(None)) };
        let own_metrics = foreign_buckets::Metrics::default();
        let limits = Limits::within(memory.bytes());
        metrics.register(|registry| own_metrics.register(registry));
        let buckets = ForeignBuckets::from_file(file, &environment::variable, cache, limits, &own_metrics)?;
        buckets.report_to(metrics.health());
        Ok(Foreign(Some(buckets)))
    }
}

/// The foreign buckets of a process, if it has some.
pub(crate) struct Foreign(Option<ForeignBuckets>);

impl Foreign {
    /// Starts to list the buckets. Returns them and `own` as one store.
    pub(crate) async fn beside(self, own: Arc<dyn Queryable>) -> Arc<dyn Queryable> {
        let Some(mut buckets) = self.0 else { return own };
        buckets.start().await;
        Arc::new(WithForeign::new(own, buckets))
    }
}
