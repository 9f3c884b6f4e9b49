//! The functions `stripPort` and `stripDomain`.

use std::net::IpAddr;

use super::{CallResult, text};
use crate::execute::Context;
use crate::value::Value;

/// Splits host and port like Go's `net.SplitHostPort`. `None` is an error.
fn split(address: &str) -> Option<(&str, &str)> {
    let (before, port) = address.rsplit_once(':')?;
    let host = match before.strip_prefix('[') {
        Some(bracketed) => bracketed.strip_suffix(']')?,
        None if before.contains(':') => return None,
        None => before,
    };
    (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
}

/// Removes the port from addresses such as `example.com:80`.
pub(super) fn strip_port(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let address = text(args, 0);
    let host = split(&address).map_or(&*address, |(host, _)| host);
    context.text(Ok(host.as_bytes().to_vec()))
}

/// Returns the first part of a host name, with the port if there is one. IP addresses do not change.
pub(super) fn strip_domain(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let address = text(args, 0);
    let (host, port) = split(&address).unwrap_or((&address, ""));
    if host.parse::<IpAddr>().is_ok() {
        return context.text(Ok(address.as_bytes().to_vec()));
    }
    let name = host.split('.').next().unwrap_or_default();
    let stripped = match (port, name.contains(':')) {
        ("", _) => name.to_owned(),
        (port, true) => format!("[{name}]:{port}"),
        (port, false) => format!("{name}:{port}"),
    };
    context.text(Ok(stripped.into_bytes()))
}
