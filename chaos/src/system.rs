//! Finds binaries, and their names for the table of results.

use std::path::PathBuf;

use anyhow::Result;
use benches::system::{Kind, System};

use crate::scenario::BinaryKind;

#[derive(Clone, Debug)]
pub struct FoundBinary {
    pub path: PathBuf,
    /// Name, version and year.
    pub title: String,
    /// Whether it is a released version of Narthex, to be upgraded.
    pub is_released: bool,
}

/// Finds Narthex by `NARTHEX_BIN` or beside this binary, and other binaries by their variables or `tools/peers.sh`.
pub fn find(binary: BinaryKind) -> Result<FoundBinary> {
    let (kind, narthex) = match binary {
        BinaryKind::Narthex => (Kind::Narthex, rig::process::binary()?),
        BinaryKind::Prometheus => (Kind::Prometheus, PathBuf::new()),
        BinaryKind::VictoriaMetrics => (Kind::VictoriaMetrics, PathBuf::new()),
    };
    let system = System::find(kind, &narthex)?;
    let title = system.title();
    Ok(FoundBinary { path: system.binary, title, is_released: false })
}
