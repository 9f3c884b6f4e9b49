//! `narthex tool sql-view`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;

use bucket::SqlView;
use clap::Args;
use model::TenantId;
use process::clock;

use super::backup::tenant;
use crate::{environment, startup};

#[derive(Args, Debug, Clone)]
pub(super) struct SqlViewFlags {
    /// The bucket: a directory such as data/bucket, or a configuration file in Thanos' format. It is not modified.
    #[arg(value_name = "BUCKET")]
    bucket: PathBuf,
    /// The tenant whose samples the view shows. The default tenant is stored as `anonymous`.
    #[arg(long = "tenant", value_name = "NAME", default_value = TenantId::ANONYMOUS, value_parser = tenant)]
    tenant: TenantId,
}

impl SqlViewFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        startup::block_on(async {
            let view = SqlView::collect(&self.bucket, &self.tenant, clock::now(), &environment::variable).await?;
            for warning in &view.warnings {
                writeln!(io::stderr(), "WARNING: {warning}")?;
            }
            if let Some(secret) = &view.secret {
                writeln!(io::stderr(), "DuckDB needs credentials first: {secret}")?;
            }
            Ok(io::stdout().write_all(view.sql.as_bytes())?)
        })
    }
}
