//! Extracts host and port from URLs like Go's HTTP client.

use std::borrow::Cow;

use config::url::Url;
use hyper::Uri;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::connect::ConnectError;

/// The host that Go dials for a URL with a port and no host.
const LOCALHOST: &str = "127.0.0.1";

/// Prefix of an IPv6 zone in the user part of a [`Uri`].
const ZONE: &str = "zone=";

/// The bytes of a query that hyper rejects. Go sends them unchanged.
const REJECTED_IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// Converts a URL for hyper: the host in ASCII, the query escaped, without user and password. Hyper's URLs have no IPv6
/// zone, so the zone goes into the user part, where [`host`] finds it. Errors have the text of Go's client.
pub(crate) fn uri_of(url: &Url) -> Result<Uri, String> {
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("unsupported protocol scheme {:?}", url.scheme()));
    }
    let (host, zone) = match url.hostname().split_once('%') {
        Some((host, zone)) => (host, format!("{ZONE}{zone}@")),
        None => (url.hostname(), String::new()),
    };
    let host = match (host, url.port()) {
        ("", None) => return Err("http: no Host in request URL".to_owned()),
        ("", Some(_)) => Cow::Borrowed(LOCALHOST),
        (address, _) if address.contains(':') => Cow::Owned(format!("[{address}]")),
        (name, _) if name.is_ascii() => Cow::Borrowed(name),
        (name, _) => Cow::Owned(idna::domain_to_ascii(name).map_err(|_| format!("{name:?} is not a valid host name"))?),
    };
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let path = if url.path().is_empty() { "/" } else { url.path() };
    let query =
        url.query().map(|query| format!("?{}", utf8_percent_encode(query, REJECTED_IN_QUERY))).unwrap_or_default();
    let text = format!("{}://{zone}{host}{port}{path}{query}", url.scheme());
    text.parse().map_err(|_| format!("{host:?} is not a valid host name"))
}

/// The host to resolve, without brackets and with its zone.
pub(crate) fn host(uri: &Uri) -> Result<Cow<'_, str>, ConnectError> {
    let host = uri.host().ok_or(ConnectError::NoHost)?;
    let Some(address) = host.strip_prefix('[').and_then(|inside| inside.strip_suffix(']')) else {
        return Ok(Cow::Borrowed(host));
    };
    let user = uri.authority().and_then(|authority| authority.as_str().split_once('@'));
    let zone = user.and_then(|(user, _)| user.strip_prefix(ZONE));
    Ok(zone.map_or(Cow::Borrowed(address), |zone| Cow::Owned(format!("{address}%{zone}"))))
}

/// Host and port as written, for the `Host` header.
pub(crate) fn host_and_port(uri: &Uri) -> &str {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    authority.rsplit_once('@').map_or(authority, |(_, behind)| behind)
}

/// The port to connect to. The default port of the scheme applies only to URLs without a port; an invalid port is an
/// error.
pub(crate) fn port(uri: &Uri) -> Result<u16, ConnectError> {
    let text = host_and_port(uri);
    let behind_address = text.rfind(']').map_or(0, |close| close + 1);
    match text[behind_address..].split_once(':') {
        None | Some((_, "")) if crate::socks::is_socks(uri) => Ok(1080),
        None | Some((_, "")) => Ok(if uri.scheme_str() == Some("https") { 443 } else { 80 }),
        Some((_, digits)) => digits.parse().map_err(|_| ConnectError::Port(digits.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_those_that_go_dials() {
        for (url, expected) in [
            ("http://a", "http://a/ a 80"),
            ("https://a?b", "https://a/?b a 443"),
            ("http://a:/", "http://a/ a 80"),
            ("http://u:p@a:1/x", "http://a:1/x a 1"),
            ("http://:9100/metrics", "http://127.0.0.1:9100/metrics 127.0.0.1 9100"),
            ("http://[::1]:9100/", "http://[::1]:9100/ ::1 9100"),
            ("http://[fe80::1%25eth0]:9100/", "http://zone=eth0@[fe80::1]:9100/ fe80::1%eth0 9100"),
            ("http://b\u{fc}cher.example/\u{fc} x", "http://xn--bcher-kva.example/%C3%BC%20x xn--bcher-kva.example 80"),
            ("http://a/?b=c d&e=\"\u{fc}\"|{}", "http://a/?b=c%20d&e=%22%C3%BC%22|{} a 80"),
            ("http://a:65535/", "http://a:65535/ a 65535"),
            ("http://a:91000/", "http://a:91000/ a dial tcp: address 91000: invalid port"),
            ("https://[::1]:65536/", "https://[::1]:65536/ ::1 dial tcp: address 65536: invalid port"),
            ("ftp://a/", "unsupported protocol scheme \"ftp\""),
            ("//a/", "unsupported protocol scheme \"\""),
            ("http:///x", "http: no Host in request URL"),
            ("http://:/x", "http: no Host in request URL"),
        ] {
            let found = match uri_of(&Url::parse(url).unwrap()) {
                Ok(uri) => {
                    let port = port(&uri).map_or_else(|e| e.to_string(), |port| port.to_string());
                    format!("{uri} {} {port}", host(&uri).unwrap())
                }
                Err(why) => why,
            };
            assert_eq!(found, expected, "{url}");
        }
    }
}
