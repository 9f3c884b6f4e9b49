//! The value of a flag that names an address to listen on.

use anyhow::{Result, bail, ensure};

pub(super) fn listen_address(text: &str) -> Result<String> {
    if let Ok(port) = text.parse::<u16>() {
        bail!("a port needs a colon: write :{port} for all interfaces, or 127.0.0.1:{port} for this host only");
    }
    ensure!(!text.contains("://"), "write HOST:PORT without a scheme");
    ensure!(text.contains(':'), "the port is missing: write HOST:PORT, or :PORT for all interfaces");
    Ok(text.to_owned())
}
