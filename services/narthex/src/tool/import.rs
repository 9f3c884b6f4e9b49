//! `narthex tool import`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use model::TenantId;
use prometheus_import::Progress;

use crate::{environment, startup};

const PRINT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Clone)]
pub(super) struct ImportFlags {
    /// The data directory of a Prometheus that does not run. It is not changed.
    #[arg(long = "from", value_name = "DIR")]
    from: PathBuf,
    /// The bucket of the cluster, in Thanos' form.
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    objstore_config_file: PathBuf,
    /// The tenant of the samples.
    #[arg(long = "tenant", value_name = "NAME", default_value = TenantId::ANONYMOUS)]
    tenant: String,
}

impl ImportFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let tenant = TenantId::new(&self.tenant).with_context(|| format!("{:?} cannot name a tenant", self.tenant))?;
        startup::block_on(async {
            let bucket = bucket::Bucket::from_file(&self.objstore_config_file, &environment::variable)?;
            let imported = prometheus_import::into_bucket(&self.from, bucket, &tenant, print_progress()).await?;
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
