//! `narthex tool certificate`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;

#[derive(Args, Debug, Clone)]
pub(super) struct CertificateFlags {
    /// Output directory for tls.crt, tls.key, ca.crt and grpc.yml. Existing files are kept.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl CertificateFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let text = tool::certificate::write(&self.folder, grpc::tls::SHARED_NAME, process::clock::now())?;
        Ok(io::stdout().write_all(text.as_bytes())?)
    }
}
