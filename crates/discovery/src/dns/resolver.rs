//! Looks names up as `resolv.conf` says. Source: `github.com/miekg/dns` and `discovery/dns/dns.go` of Prometheus.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use config::DnsRecordType;
use hickory_proto::op::ResponseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tracing::warn;

use super::message::{DnsQuery, DnsRecord, DnsResponse, UDP_BYTES_MAX};

/// Timeout for the response of one server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0:?} cannot be a name")]
    Name(String),
    #[error("no response within {} seconds", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the response is corrupt")]
    Corrupt,
    #[error("the server responds with the error \"{0}\"")]
    Code(ResponseCode),
    #[error("look up {0:?}: no server gives a valid response")]
    NoValidResponse(String),
}

/// The settings of `resolv.conf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resolver {
    pub(crate) servers: Vec<IpAddr>,
    pub(crate) port: u16,
    search: Vec<String>,
    /// Names with more parts than this are first looked up without a search domain.
    parts_min: usize,
}

impl Resolver {
    pub(crate) fn parse(text: &str, port: u16) -> Resolver {
        let mut resolver = Resolver { servers: Vec::new(), port, search: Vec::new(), parts_min: 1 };
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    resolver.servers.extend(words.next().and_then(|word| word.parse::<IpAddr>().ok()))
                }
                Some("domain") => resolver.search = words.next().map(str::to_owned).into_iter().collect(),
                Some("search") => resolver.search = words.map(str::to_owned).collect(),
                Some("options") => {
                    let dots = words.filter_map(|word| word.strip_prefix("ndots:")?.parse().ok()).next_back();
                    resolver.parts_min = dots.map_or(resolver.parts_min, |dots: usize| dots.min(15));
                }
                _ => {}
            }
        }
        resolver
    }

    /// Names to look up, in order, each with a dot at its end.
    fn names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let searched = self.search.iter().map(|domain| format!("{name}.{}.", domain.trim_end_matches('.')));
        let mut names: Vec<String> = searched.collect();
        let at = if name.split('.').count() > self.parts_min { 0 } else { names.len() };
        names.insert(at, format!("{name}."));
        names
    }

    /// The records of a name; none, if every server says that there is no such name.
    pub(crate) async fn look_up(&self, name: &str, record: DnsRecordType) -> Result<Vec<DnsRecord>, LookupError> {
        let mut is_known_missing = true;
        for full_name in self.names(name) {
            match self.query_any(&full_name, record).await {
                Some(DnsResponse { code: ResponseCode::NoError, records, .. }) => return Ok(records),
                Some(_) => {}
                None => is_known_missing = false,
            }
        }
        if is_known_missing { Ok(Vec::new()) } else { Err(LookupError::NoValidResponse(name.to_owned())) }
    }

    /// Queries the servers in order. Returns the first response with the code NOERROR or NXDOMAIN.
    async fn query_any(&self, name: &str, record: DnsRecordType) -> Option<DnsResponse> {
        for server in &self.servers {
            let server = SocketAddr::new(*server, self.port);
            match query_server(server, name, record).await {
                Ok(response) if matches!(response.code, ResponseCode::NoError | ResponseCode::NXDomain) => {
                    return Some(response);
                }
                Ok(response) => warn!(%server, name, error = %LookupError::Code(response.code), "DNS lookup failed"),
                Err(error) => warn!(%server, name, %error, "DNS lookup failed"),
            }
        }
        None
    }
}

/// Queries one server, over TCP if the response is too long for UDP.
async fn query_server(server: SocketAddr, name: &str, record: DnsRecordType) -> Result<DnsResponse, LookupError> {
    let no_name = || LookupError::Name(name.to_owned());
    let request = DnsQuery::new(rand::random(), name, record).ok_or_else(no_name)?;
    let query = request.encode(Some(UDP_BYTES_MAX)).ok_or_else(no_name)?;
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, by_udp(server, query, &request)).await;
    let response = response.map_err(|_| LookupError::Timeout)??;
    if !response.is_truncated {
        return Ok(response);
    }
    let message =
        tokio::time::timeout(RESPONSE_TIMEOUT, by_tcp(server, request.encode(None).ok_or_else(no_name)?)).await;
    let response = request.parse_response(&message.map_err(|_| LookupError::Timeout)??);
    response.filter(|response| !response.is_truncated).ok_or(LookupError::Corrupt)
}

async fn by_udp(server: SocketAddr, query: Vec<u8>, request: &DnsQuery) -> Result<DnsResponse, LookupError> {
    let local = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    socket.send(&query).await?;
    let mut buffer = vec![0; usize::from(UDP_BYTES_MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // Other packets are late responses, or do not come from the server.
        if let Some(response) = request.parse_response(&buffer[..length]) {
            return Ok(response);
        }
    }
}

async fn by_tcp(server: SocketAddr, query: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).expect("a query has a few hundred bytes");
    stream.write_all(&[&length.to_be_bytes()[..], &query].concat()).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_searched_as_the_file_says() {
        let resolver = |options| {
            Resolver::parse(&format!("# x\nnameserver 10.0.0.1\nnameserver ::1\nsearch a.b c.\noptions {options}"), 53)
        };
        let servers: Vec<String> = resolver("").servers.iter().map(IpAddr::to_string).collect();
        assert_eq!(servers, ["10.0.0.1", "::1"]);
        for (options, name, expected) in [
            ("", "x", "x.a.b. x.c. x."),
            ("", "x.y", "x.y. x.y.a.b. x.y.c."),
            ("rotate ndots:3", "x.y.z", "x.y.z.a.b. x.y.z.c. x.y.z."),
            ("ndots:3", "w.x.y.z", "w.x.y.z. w.x.y.z.a.b. w.x.y.z.c."),
            ("ndots:3", "x.", "x."),
        ] {
            assert_eq!(resolver(options).names(name).join(" "), expected, "{options}: {name}");
        }
    }
}
