//! Opens a connection through a SOCKS5 proxy. Source: RFC 1928, and RFC 1929 for passwords.
//!
//! No library behaves like Go here. The client of hyper-util offers only one way to log in, so a proxy cannot ignore the
//! password. `tokio-socks` rejects an empty password, and panics if a proxy requests one that was not offered.

use std::io;
use std::net::IpAddr;

use hyper::Uri;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const VERSION: u8 = 5;
const NO_LOGIN: u8 = 0;
const PASSWORD: u8 = 2;
const PASSWORD_VERSION: u8 = 1;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;

/// As in Go, the proxy resolves names with both schemes.
pub(crate) fn is_socks(proxy: &Uri) -> bool {
    matches!(proxy.scheme_str(), Some("socks5" | "socks5h"))
}

/// Requests a connection from `proxy`, to which `stream` leads. All later bytes belong to the target.
pub(crate) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proxy: &Uri,
    host: &str,
    port: u16,
) -> io::Result<()> {
    log_in(stream, proxy).await?;
    let address = match host.parse() {
        Ok(IpAddr::V4(ip)) => [&[IPV4][..], &ip.octets()].concat(),
        Ok(IpAddr::V6(ip)) => [&[IPV6][..], &ip.octets()].concat(),
        Err(_) => [vec![NAME], with_length(host.bytes())?].concat(),
    };
    stream.write_all(&[&[VERSION, CONNECT, 0][..], &address, &port.to_be_bytes()].concat()).await?;
    match stream.read_u16().await?.to_be_bytes() {
        [VERSION, 0] => {}
        [_, code] => return Err(io::Error::other(reason(code))),
    }
    // The reply ends with an address and a port of the proxy.
    let address_bytes = match stream.read_u16().await?.to_be_bytes() {
        [_, IPV4] => 4,
        [_, IPV6] => 16,
        [_, NAME] => stream.read_u8().await?,
        _ => return Err(io::Error::other("unknown address type")),
    };
    stream.read_exact(&mut vec![0; usize::from(address_bytes) + 2]).await.map(drop)
}

async fn log_in(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), proxy: &Uri) -> io::Result<()> {
    let user = proxy.authority().and_then(|authority| authority.as_str().rsplit_once('@')).map(|(user, _)| user);
    stream.write_all(if user.is_some() { &[VERSION, 2, NO_LOGIN, PASSWORD] } else { &[VERSION, 1, NO_LOGIN] }).await?;
    let user = match (stream.read_u16().await?.to_be_bytes(), user) {
        ([VERSION, NO_LOGIN], _) => return Ok(()),
        ([VERSION, PASSWORD], Some(user)) => user,
        ([VERSION, _], _) => return Err(io::Error::other("no acceptable authentication methods")),
        _ => return Err(io::Error::other("the proxy does not speak SOCKS5")),
    };
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let name = with_length(percent_decode_str(name))?;
    let password = with_length(percent_decode_str(password))?;
    stream.write_all(&[vec![PASSWORD_VERSION], name, password].concat()).await?;
    match stream.read_u16().await?.to_be_bytes() {
        [_, 0] => Ok(()),
        _ => Err(io::Error::other("the proxy rejects the user and password")),
    }
}

fn with_length(bytes: impl Iterator<Item = u8>) -> io::Result<Vec<u8>> {
    let mut field = Vec::from_iter(bytes);
    let length = u8::try_from(field.len()).map_err(|_| io::Error::other("a name or password has over 255 bytes"))?;
    field.insert(0, length);
    Ok(field)
}

fn reason(code: u8) -> &'static str {
    match code {
        2 => "connection not allowed by ruleset",
        3 => "network unreachable",
        4 => "host unreachable",
        5 => "connection refused",
        _ => "general SOCKS server failure",
    }
}
