//! `narthex tool backup` and `restore`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use backup_export::backup::{Backup, BackupReport, BackupServer, ExistingGroups, RestoreOptions, Vanished};
use clap::Args;
use model::{TenantId, TimestampMs};
use sample_transfer::AcceptedLoss;

use super::connection::ConnectionFlags;
use super::import::IntakeFlags;
use crate::environment;

#[derive(Args, Debug, Clone)]
pub(super) struct BackupFlags {
    /// The server: `narthex all`, or a querier.
    #[arg(long = "url", value_name = "URL", required_unless_present = "verify")]
    url: Option<String>,
    #[command(flatten)]
    common: CommonFlags,
    /// Remove from the backup what the server has deleted or expired. Data that the server has lost is kept.
    #[arg(long = "prune", requires = "url")]
    prune: bool,
    /// Read the whole backup at the end. Without --url, do only that.
    #[arg(long = "verify")]
    verify: bool,
}

#[derive(Args, Debug, Clone)]
pub(super) struct RestoreFlags {
    /// The server: `narthex all`, or a querier.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    #[command(flatten)]
    common: CommonFlags,
    /// Restore this tenant of the backup into the one of --tenant, or into the only one of the server.
    #[arg(long = "from-tenant", value_name = "NAME", value_parser = tenant)]
    from_tenant: Option<TenantId>,
    /// Restore the samples and rule groups that were deleted at this time or later, such as -2h.
    #[arg(long = "undo-deletions-since", value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    undo_deletions_since: Option<TimestampMs>,
    /// Overwrite rule groups that already exist on the server.
    #[arg(long = "replace-rule-groups")]
    replace_rule_groups: bool,
    #[command(flatten)]
    intake: IntakeFlags,
}

#[derive(Args, Debug, Clone)]
struct CommonFlags {
    /// The backup: a directory, or a bucket configuration file in Thanos' format.
    #[arg(value_name = "DESTINATION")]
    destination: PathBuf,
    /// A compactor, if the querier of --url does not proxy block requests.
    #[arg(long = "compactor-url", value_name = "URL")]
    compactor_url: Option<String>,
    #[command(flatten)]
    connection: ConnectionFlags,
}

pub(super) fn tenant(name: &str) -> anyhow::Result<TenantId> {
    TenantId::new(name).with_context(|| format!("{name:?} cannot name a tenant"))
}

fn time(text: &str) -> Result<TimestampMs, sample_transfer::TimeError> {
    sample_transfer::parse_time(text, process::clock::now())
}

impl BackupFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let destination = &self.common.destination;
        let (backup, tenants) = match &self.url {
            None => (Backup::open(destination, &environment::variable)?, self.common.tenant()?.map(|one| vec![one])),
            Some(url) => {
                let mut server = self.common.connect(url, None)?;
                let backup = Backup::create(destination, &environment::variable)?;
                let vanished = if self.prune { Vanished::Remove } else { Vanished::Keep };
                with_reports(
                    "the backup is not complete; once the cause is gone, the same command continues it",
                    |print| {
                        backup_export::backup::save(&mut server, &backup, vanished, print);
                        Ok(())
                    },
                )?;
                (backup, Some(server.tenants().to_vec()))
            }
        };
        if !self.verify {
            return Ok(());
        }
        with_reports("the backup has not passed the check", |print| {
            Ok(backup_export::backup::verify(&backup, tenants.as_deref(), print)?)
        })
    }
}

impl RestoreFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let backup = Backup::open(&self.common.destination, &environment::variable)?;
        // A backup keeps expired blocks. The restore warns about them, and they cost no other block.
        let loss = if self.intake.options().accepts_retention { AcceptedLoss::Any } else { AcceptedLoss::Age };
        let mut server = self.common.connect(&self.url, Some(loss))?;
        let options = RestoreOptions {
            from_tenant: self.from_tenant.clone(),
            undo_deletions_since: self.undo_deletions_since,
            existing_groups: if self.replace_rule_groups { ExistingGroups::Replace } else { ExistingGroups::Keep },
            intake: self.intake.options(),
        };
        with_reports("the restore is not complete; once the cause is gone, the same command continues it", |print| {
            Ok(backup_export::backup::restore(&mut server, &backup, &options, print)?)
        })
    }
}

impl CommonFlags {
    fn tenant(&self) -> anyhow::Result<Option<TenantId>> {
        self.connection.tenant.as_deref().map(tenant).transpose()
    }

    fn connect(&self, url: &str, loss: Option<AcceptedLoss>) -> anyhow::Result<BackupServer> {
        let mut blocks = self.connection.connect(self.compactor_url.as_deref().unwrap_or(url))?;
        if let Some(loss) = loss {
            blocks.accept_loss(loss);
        }
        Ok(BackupServer::connect(self.connection.connect(url)?, blocks, self.tenant()?.as_ref())?)
    }
}

/// Prints the reports of `work`, and fails with `failure` if one has an error.
fn with_reports(
    failure: &'static str,
    work: impl FnOnce(&mut dyn FnMut(BackupReport)) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut has_failed = false;
    // Ignore write errors: the work goes on even if nobody reads the output.
    work(&mut |BackupReport { tenant, done, warnings, errors }| {
        has_failed |= !errors.is_empty();
        for warning in warnings {
            writeln!(io::stderr(), "{tenant}: WARNING: {warning}").ok();
        }
        for error in errors {
            writeln!(io::stderr(), "{tenant}: ERROR: {}", storage::chain(&error)).ok();
        }
        writeln!(io::stdout(), "{tenant}: {done}").ok();
    })?;
    ensure!(!has_failed, failure);
    Ok(())
}
