//! URLs with the syntax and output of Go's `net/url`. Passwords and tokens are printed as `xxxxx`.

use std::fmt;
use std::net::Ipv6Addr;

use model::percent::{IN_PATH, RESERVED, without};
use percent_encoding::{AsciiSet, percent_encode};

use crate::go;
use crate::secrets::{IN_URL, without_possible_secrets, without_secrets};
use crate::yaml::record::Paths;
use crate::yaml::{Decode, Decoder, Encode, Fail, NodeId, OutputValue, RecordRejection};

/// A parsed URL. It can be relative or empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    /// The text after `scheme:` if it does not start with `/`.
    opaque: String,
    user: Option<User>,
    host: String,
    /// Whether the URL has the form `scheme:/path`, without a host.
    omit_host: bool,
    /// Percent-encoded.
    path: String,
    query: Option<String>,
    /// Percent-encoded.
    fragment: String,
}

#[derive(Clone, PartialEq, Eq)]
struct User {
    name: Vec<u8>,
    password: Option<Vec<u8>>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<user>")
    }
}

/// Why a text is not a valid URL. The texts are Go's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("parse {}: {why}", go::quote(.text))]
pub struct ParseUrlError {
    text: String,
    why: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Host,
    Zone,
    Path,
    User,
    Fragment,
}

impl Url {
    /// Parses a URL like Go's `url.Parse`. The error has no secret of the text.
    pub fn parse(text: &str) -> Result<Url, ParseUrlError> {
        Url::parse_revealing(text).map_err(|_| {
            // The reason can quote a part of the password, too.
            let text = without_possible_secrets(text);
            Url::parse_revealing(&text)
                .err()
                .unwrap_or(ParseUrlError { text, why: "net/url: invalid userinfo".to_owned() })
        })
    }

    fn parse_revealing(text: &str) -> Result<Url, ParseUrlError> {
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut url = parse_before_fragment(before).map_err(|why| ParseUrlError { text: before.to_owned(), why })?;
        let unescaped =
            unescape(fragment, Part::Fragment).map_err(|why| ParseUrlError { text: text.to_owned(), why })?;
        url.fragment = encoded(fragment, &unescaped, Part::Fragment);
        Ok(url)
    }

    /// The scheme in lower case. Empty for a relative URL.
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// Host and port as written. Can be empty.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The host without port and without the brackets of an IPv6 address.
    pub fn hostname(&self) -> &str {
        let host = &self.host[..self.host.len() - self.port_text().len()];
        host.strip_prefix('[').and_then(|inside| inside.strip_suffix(']')).unwrap_or(host)
    }

    /// The port as written. It contains only digits, but can be too large.
    pub fn port(&self) -> Option<&str> {
        self.port_text().strip_prefix(':').filter(|digits| !digits.is_empty())
    }

    /// The port with its colon.
    fn port_text(&self) -> &str {
        let behind_address = self.host.rfind(']').map_or(0, |close| close + 1);
        self.host[behind_address..].rfind(':').map_or("", |colon| &self.host[behind_address + colon..])
    }

    /// The percent-encoded path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The query as written.
    pub fn query(&self) -> Option<&str> {
        self.query.as_deref()
    }

    /// Resolves a reference relative to this URL. Source: `URL.Parse` and `ResolveReference` of `net/url`.
    pub fn join(&self, reference: &str) -> Result<Url, ParseUrlError> {
        let reference = Url::parse(reference)?;
        let mut url = reference.clone();
        if url.scheme.is_empty() {
            url.scheme.clone_from(&self.scheme);
        }
        let has_authority = !reference.host.is_empty() || reference.user.is_some();
        if !reference.scheme.is_empty() || has_authority {
            url.path = resolve_path(&reference.path, "");
            return Ok(url);
        }
        if !reference.opaque.is_empty() {
            return Ok(url);
        }
        if reference.path.is_empty() && reference.query.is_none() {
            url.query.clone_from(&self.query);
            if reference.fragment.is_empty() {
                url.fragment.clone_from(&self.fragment);
            }
        }
        if reference.path.is_empty() && !self.opaque.is_empty() {
            url.opaque.clone_from(&self.opaque);
            return Ok(url);
        }
        (url.user, url.host) = (self.user.clone(), self.host.clone());
        url.path = resolve_path(&self.path, &reference.path);
        Ok(url)
    }

    /// The complete URL with its password.
    pub fn reveal(&self) -> String {
        let mut out = String::new();
        if !self.scheme.is_empty() {
            out.push_str(&self.scheme);
            out.push(':');
        }
        if self.opaque.is_empty() {
            let any_authority = !self.host.is_empty() || self.user.is_some();
            let omitted = self.omit_host && !any_authority;
            if !omitted && (any_authority || (!self.scheme.is_empty() && !self.path.is_empty())) {
                out.push_str("//");
            }
            if let Some(user) = &self.user {
                out.push_str(&escape(&user.name, Part::User));
                if let Some(password) = &user.password {
                    out.push(':');
                    out.push_str(&escape(password, Part::User));
                }
                out.push('@');
            }
            out.push_str(&escape(self.host.as_bytes(), Part::Host));
            let first_segment = self.path.split('/').next().unwrap_or("");
            if out.is_empty() && first_segment.contains(':') {
                out.push_str("./");
            }
            out.push_str(&self.path);
        } else {
            out.push_str(&self.opaque);
        }
        if let Some(query) = &self.query {
            out.push('?');
            out.push_str(query);
        }
        if !self.fragment.is_empty() {
            out.push('#');
            out.push_str(&self.fragment);
        }
        out
    }
}

impl fmt::Display for Url {
    /// Prints the URL without its secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_secrets(&self.reveal(), IN_URL))
    }
}

/// Resolves the path of a reference and removes `.` and `..`. Source: `resolvePath` of `net/url`.
fn resolve_path(base: &str, reference: &str) -> String {
    let full = match reference {
        "" => base.to_owned(),
        absolute if absolute.starts_with('/') => absolute.to_owned(),
        relative => format!("{}{relative}", &base[..base.rfind('/').map_or(0, |slash| slash + 1)]),
    };
    if full.is_empty() {
        return full;
    }
    let mut out = "/".to_owned();
    let mut is_first = true;
    for segment in full.split('/') {
        match segment {
            "." => is_first = false,
            ".." => {
                out.truncate(out[1..].rfind('/').map_or(1, |slash| slash + 1));
                is_first = out.len() == 1;
            }
            segment => {
                if !is_first {
                    out.push('/');
                }
                out.push_str(segment);
                is_first = false;
            }
        }
    }
    if matches!(full.rsplit('/').next(), Some("." | "..")) {
        out.push('/');
    }
    // The first slash was added at the start, the second belongs to the path.
    if out.starts_with("//") { out.split_off(1) } else { out }
}

fn parse_before_fragment(text: &str) -> Result<Url, String> {
    let mut url = Url::default();
    if text.bytes().any(|b| b < 0x20 || b == 0x7f) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    if text == "*" {
        url.path = "*".to_owned();
        return Ok(url);
    }
    let (scheme, rest) = split_scheme(text)?;
    url.scheme = scheme.to_ascii_lowercase();
    let mut rest = match rest.split_once('?') {
        None => rest,
        Some((rest, query)) => {
            url.query = (!query.is_empty() || !rest.contains('?')).then(|| query.to_owned());
            rest
        }
    };
    if !rest.starts_with('/') {
        if !url.scheme.is_empty() {
            url.opaque = rest.to_owned();
            return Ok(url);
        }
        if rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
            return Err("first path segment in URL cannot contain colon".to_owned());
        }
    }
    if let Some(after) = rest.strip_prefix("//").filter(|_| !url.scheme.is_empty() || !rest.starts_with("///")) {
        let slash = after.find('/').unwrap_or(after.len());
        let (authority, path) = after.split_at(slash);
        (url.user, url.host) = parse_authority(&url.scheme, authority)?;
        rest = path;
    } else if !url.scheme.is_empty() {
        url.omit_host = true;
    }
    url.path = encoded(rest, &unescape(rest, Part::Path)?, Part::Path);
    Ok(url)
}

fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    for (i, b) in text.bytes().enumerate() {
        match b {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if i > 0 => {}
            b':' if i == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((&text[..i], &text[i + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

fn parse_authority(scheme: &str, authority: &str) -> Result<(Option<User>, String), String> {
    let Some((userinfo, host)) = authority.rsplit_once('@') else {
        return Ok((None, parse_host(scheme, authority)?));
    };
    let host = parse_host(scheme, host)?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c);
    if !userinfo.chars().all(allowed) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    let user = match userinfo.split_once(':') {
        None => User { name: unescape(userinfo, Part::User)?, password: None },
        Some((name, password)) => {
            User { name: unescape(name, Part::User)?, password: Some(unescape(password, Part::User)?) }
        }
    };
    Ok((Some(user), host))
}

fn parse_host(scheme: &str, host: &str) -> Result<String, String> {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    match host.rfind('[') {
        Some(0) => return parse_ip_literal(host),
        Some(_) => return Err("invalid IP-literal".to_owned()),
        None => {}
    }
    // Only http URLs must have a single colon. Other schemes allow lists of hosts.
    let colon = if matches!(scheme, "http" | "https") { host.find(':') } else { host.rfind(':') };
    if let Some(colon) = colon {
        check_port(&host[colon..])?;
    }
    Ok(text(unescape(host, Part::Host)?))
}

fn parse_ip_literal(host: &str) -> Result<String, String> {
    let Some(close) = host.rfind(']') else { return Err("missing ']' in host".to_owned()) };
    let port = &host[close + 1..];
    check_port(port)?;
    let inside = &host[1..close];
    let (address, zone) = inside.split_at(inside.find("%25").unwrap_or(inside.len()));
    let mut name = unescape(address, Part::Host)?;
    name.extend(unescape(zone, Part::Zone)?);
    let name = String::from_utf8_lossy(&name).into_owned();
    let without_zone = name.split('%').next().unwrap_or("");
    if without_zone.parse::<Ipv6Addr>().is_err() {
        if without_zone.parse::<std::net::Ipv4Addr>().is_ok() {
            return Err("invalid IP-literal".to_owned());
        }
        return Err(format!("invalid host: ParseAddr({}): unable to parse IP", go::quote(&name)));
    }
    Ok(format!("[{name}]{port}"))
}

fn check_port(port: &str) -> Result<(), String> {
    let valid = match port.strip_prefix(':') {
        None => port.is_empty(),
        Some(digits) => digits.bytes().all(|b| b.is_ascii_digit()),
    };
    if valid { Ok(()) } else { Err(format!("invalid port {} after host", go::quote(port))) }
}

/// Whether Go percent-encodes this byte.
fn needs_escape(b: u8, part: Part) -> bool {
    percent_encode(&[b], escaped_in(part)).next().is_some_and(|written| written.len() > 1)
}

fn escaped_in(part: Part) -> &'static AsciiSet {
    match part {
        Part::Host | Part::Zone => const { &without(RESERVED, b"!$&'()*+,;=:[]<>\"") },
        Part::Path => &IN_PATH,
        Part::User => const { &without(RESERVED, b"$&+,;=") },
        Part::Fragment => const { &without(RESERVED, b"$&+,/:;=?@!()*") },
    }
}

fn escape(bytes: &[u8], part: Part) -> String {
    percent_encode(bytes, escaped_in(part)).collect()
}

/// Follows Go's rules for escapes in hosts and zones, and reports the first error of any kind.
fn unescape(text: &str, part: Part) -> Result<Vec<u8>, String> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut i = 0;
    while let Some(b) = bytes.get(i) {
        if *b != b'%' {
            if matches!(part, Part::Host | Part::Zone) && *b < 0x80 && needs_escape(*b, part) {
                return Err(format!("invalid character {} in host name", go::quote_bytes(&[*b])));
            }
            out.push(*b);
            i += 1;
            continue;
        }
        let bad = || {
            let end = bytes.len().min(i + 3);
            format!("invalid URL escape {}", go::quote_bytes(&bytes[i..end]))
        };
        let hex = |at: usize| bytes.get(at).and_then(|b| char::from(*b).to_digit(16));
        let (Some(high), Some(low)) = (hex(i + 1), hex(i + 2)) else { return Err(bad()) };
        let byte = u8::try_from(high * 16 + low).expect("two hexadecimal digits");
        let is_percent = byte == b'%';
        if part == Part::Host && high < 8 && !is_percent {
            return Err(bad());
        }
        if part == Part::Zone && !is_percent && byte != b' ' && needs_escape(byte, Part::Host) {
            return Err(bad());
        }
        out.push(byte);
        i += 3;
    }
    Ok(out)
}

/// Returns a path or fragment as written if its encoding is valid, otherwise with a new encoding.
fn encoded(written: &str, unescaped: &[u8], part: Part) -> String {
    let fine = |b: u8| b"!$&'()*+,;=:@[]%".contains(&b) || !needs_escape(b, part);
    if written.bytes().all(fine) { written.to_owned() } else { escape(unescaped, part) }
}

impl Decode for Url {
    fn type_name() -> String {
        "config.URL".to_owned()
    }
    fn unmarshal(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        let Some(text) = d.text(id)? else { return Ok(false) };
        *self = Url::parse(&text).map_err(|e| d.locate_rejection(id, RecordRejection::from(e.to_string())))?;
        Ok(true)
    }
}

impl Encode for Url {
    /// Only a missing URL (`None`) is zero.
    fn is_zero(&self) -> bool {
        false
    }
    fn encode(&self) -> OutputValue {
        OutputValue::Str(self.to_string())
    }
}

impl Paths for Url {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_print_as_go_prints_them_without_the_password() {
        for (text, printed) in [
            ("http://a.example:80/x?y=1#z", "http://a.example:80/x?y=1#z"),
            ("HTTP://u:secret@h/", "http://u:xxxxx@h/"),
            ("http://u@h", "http://u@h"),
            ("/only/path", "/only/path"),
            ("", ""),
            ("http://h/a b", "http://h/a%20b"),
            ("http://h/a%2Fb", "http://h/a%2Fb"),
            ("mailto:x@y", "mailto:x@y"),
            ("http://[fe80::1%25en0]:80/", "http://[fe80::1%25en0]:80/"),
            ("http://h?", "http://h?"),
            ("file:/x", "file:/x"),
        ] {
            assert_eq!(Url::parse(text).unwrap().to_string(), printed, "{text}");
        }
        assert_eq!(Url::parse("http://u:s@h/").unwrap().reveal(), "http://u:s@h/");
    }

    #[test]
    fn hosts_and_ports_are_told_apart() {
        for (text, hostname, port) in [
            ("http://a.b:80/", "a.b", Some("80")),
            ("http://a.b:/", "a.b", None),
            ("http://a.b", "a.b", None),
            ("http://:91000", "", Some("91000")),
            ("http://[::1]", "::1", None),
            ("http://[fe80::1%25en0]:80", "fe80::1%en0", Some("80")),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.hostname(), url.port()), (hostname, port), "{text}");
        }
    }

    /// The expected values were computed with Go 1.26.
    #[test]
    fn references_are_resolved_as_in_go() {
        for (base, reference, expected) in [
            ("http://a:1/b/c?d", "https://x/y", "https://x/y"),
            ("http://a:1/b/c?d", "//x/y", "http://x/y"),
            ("http://a:1/b/c?d", "/y?z=http://q/", "http://a:1/y?z=http://q/"),
            ("http://a:1/b/c?d", "y", "http://a:1/b/y"),
            ("http://a:1/b/c?d", "../y/./z/", "http://a:1/y/z/"),
            ("http://a:1/b/c?d", "?e", "http://a:1/b/c?e"),
            ("http://a:1/b/c?d", "#e", "http://a:1/b/c?d#e"),
            ("http://a:1/b/c?d", "/../../y", "http://a:1/y"),
            ("http://a:1/b/c?d", "/y/a b/\u{e9}?x=y z", "http://a:1/y/a%20b/%C3%A9?x=y z"),
            ("http://a:1/b/c?d", "mailto:x", "mailto:x"),
            ("http://u:p@a:1", "y#f", "http://u:p@a:1/y#f"),
            ("http://a:1/b/", "..", "http://a:1/"),
            ("http://a:1/b/", "c/..", "http://a:1/b/"),
            ("http://a:1/b//c", "./d//e", "http://a:1/b//d//e"),
            ("http://a:1/b//c", "//x/../..", "http://x/"),
            ("http://a", ".//b", "http://a//b"),
            ("http://a/b", "///c", "http://a///c"),
            ("http://a/b/c/d", "../../..", "http://a/"),
            ("http://a/b/c/d", "/..//x/.//", "http://a/x//"),
        ] {
            assert_eq!(Url::parse(base).unwrap().join(reference).unwrap().reveal(), expected, "{base} {reference}");
        }
        assert!(Url::parse("http://a").unwrap().join("http://b:c/").is_err());
    }

    #[test]
    fn what_is_no_url_is_rejected_in_gos_words() {
        for (text, expected) in [
            ("://invalid", r#"parse "://invalid": missing protocol scheme"#),
            ("http://a b/", r#"parse "http://a b/": invalid character " " in host name"#),
            ("http://a:b/", r#"parse "http://a:b/": invalid port ":b" after host"#),
            ("http://h/%zz", r#"parse "http://h/%zz": invalid URL escape "%zz""#),
            ("a:b:c\u{7f}", r#"parse "a:b:c\x7f": net/url: invalid control character in URL"#),
            ("1a:b", r#"parse "1a:b": first path segment in URL cannot contain colon"#),
            ("http://[::1", r#"parse "http://[::1": missing ']' in host"#),
        ] {
            assert_eq!(Url::parse(text).unwrap_err().to_string(), expected);
        }
    }
}
