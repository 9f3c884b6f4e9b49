//! Who has sent a request.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use axum::extract::ConnectInfo;
use axum::http::{Extensions, HeaderMap, header};

/// Limit of a header that is kept for people to read.
const HEADER_CHARS_MAX: usize = 128;

/// The other end of a request. Behind a proxy, the address is the proxy's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RequestClient {
    pub address: Option<IpAddr>,
    pub user_agent: Option<String>,
    /// The name of the client's token.
    pub token: Option<String>,
}

/// An extension of a request, for [`RequestClient::token`].
#[derive(Clone)]
pub struct TokenName(pub String);

impl RequestClient {
    pub fn from_request(headers: &HeaderMap, extensions: &Extensions) -> RequestClient {
        RequestClient {
            address: extensions.get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(peer)| peer.ip()),
            user_agent: truncated_header(headers, header::USER_AGENT.as_str()),
            token: extensions.get::<TokenName>().map(|TokenName(name)| name.clone()),
        }
    }
}

/// Formats as `10.0.0.7 (Prometheus/3.14.0) with the token eu`.
impl fmt::Display for RequestClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => write!(f, "{address}")?,
            None => f.write_str("an unknown address")?,
        }
        self.user_agent.as_ref().map_or(Ok(()), |agent| write!(f, " ({agent})"))?;
        let token = self.token.as_ref().filter(|name| !name.is_empty());
        token.map_or(Ok(()), |name| write!(f, " with the token {name}"))
    }
}

/// The beginning of a header that is not empty.
pub fn truncated_header(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name).filter(|value| !value.is_empty())?;
    Some(String::from_utf8_lossy(value.as_bytes()).chars().take(HEADER_CHARS_MAX).collect())
}
