//! `narthex tool import` and `adopt`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use cluster::ClusterId;
use model::TenantId;
use prometheus_import::Progress;

use crate::{environment, startup};

const PRINT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Clone)]
pub(super) struct ImportFlags {
    /// The data directory of a Prometheus that does not run. It is not changed.
    #[arg(long = "from", value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    target: TargetFlags,
    /// The tenant of the samples.
    #[arg(long = "tenant", value_name = "NAME", default_value = TenantId::ANONYMOUS)]
    tenant: String,
}

#[derive(Args, Debug, Clone)]
pub(super) struct TargetFlags {
    /// The bucket of the cluster, in Thanos' form.
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    objstore_config_file: PathBuf,
    /// The id of the cluster that merges and expires the blocks. Needed only if several have written to the bucket.
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster: Option<ClusterId>,
}

fn cluster_id(text: &str) -> anyhow::Result<ClusterId> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    id.map(ClusterId).context("the id of a cluster has 32 hexadecimal digits")
}

impl TargetFlags {
    fn bucket(&self) -> Result<bucket::Bucket, bucket::OpenError> {
        bucket::Bucket::from_file(&self.objstore_config_file, &environment::variable)
    }

    pub(super) fn adopt(&self) -> anyhow::Result<()> {
        startup::block_on(async {
            let blocks = prometheus_import::adopt(self.bucket()?, self.cluster).await?;
            Ok(writeln!(
                io::stderr(),
                "{blocks} imported blocks adopted: the retention of the cluster applies to them"
            )?)
        })
    }
}

impl ImportFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let tenant = TenantId::new(&self.tenant).with_context(|| format!("{:?} cannot name a tenant", self.tenant))?;
        startup::block_on(async {
            let bucket = self.target.bucket()?;
            let cluster = self.target.cluster;
            let imported =
                prometheus_import::into_bucket(&self.from, bucket, &tenant, cluster, print_progress()).await?;
            let mut out = io::stderr();
            for problem in &imported.problems {
                writeln!(out, "WARNING: {problem}")?;
            }
            writeln!(
                out,
                "{} blocks imported, {} samples from the write-ahead log",
                imported.blocks, imported.samples
            )?;
            Ok(())
        })
    }
}

/// Prints the progress once a second.
fn print_progress() -> impl FnMut(Progress) {
    let mut printed = Instant::now();
    move |progress| {
        if printed.elapsed() < PRINT_INTERVAL {
            return;
        }
        printed = Instant::now();
        let line = match progress {
            Progress::Blocks { done, total } => format!("blocks: {done} of {total}"),
            Progress::Log { done, total } => format!("write-ahead log: {} %", done * 100 / total.max(1)),
        };
        // The import does not depend on who reads this.
        writeln!(io::stderr(), "{line}").ok();
    }
}
