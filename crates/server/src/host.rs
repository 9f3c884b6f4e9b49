//! The name of this host.

use std::net::SocketAddr;

/// The host name, as the kernel has it.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The address under which other hosts reach a listener: with the host's name if it listens on all interfaces.
pub fn reachable_address(listen: &str) -> String {
    let port = match listen.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_unspecified().then(|| address.port().to_string()),
        Err(_) => listen.strip_prefix(':').map(str::to_owned),
    };
    port.map_or_else(|| listen.to_owned(), |port| format!("{}:{port}", host_name()))
}
