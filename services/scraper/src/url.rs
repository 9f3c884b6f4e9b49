//! Writes the URLs of targets like Go's `net/url`.

use std::collections::BTreeMap;

use model::percent::{IN_PATH, escape_query};
use percent_encoding::utf8_percent_encode;

/// `scheme://host/path?query`.
pub(crate) fn build(scheme: &str, host: &str, path: &str, params: &BTreeMap<String, Vec<String>>) -> String {
    let mut out = String::new();
    if !scheme.is_empty() {
        out.push_str(scheme);
        out.push(':');
    }
    out.push_str("//");
    // Escape the `%` before the zone of an IPv6 address. The rest of the host is not checked.
    out.push_str(&host.replace('%', "%25"));
    if !path.is_empty() && !path.starts_with('/') {
        out.push('/');
    }
    out.extend(utf8_percent_encode(path, &IN_PATH));
    let mut separator = '?';
    for (name, values) in params {
        for value in values {
            out.push(separator);
            separator = '&';
            out.push_str(&escape_query(name));
            out.push('=');
            out.push_str(&escape_query(value));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_written_as_in_go() {
        let params = |pairs: &[(&str, &[&str])]| -> BTreeMap<String, Vec<String>> {
            pairs.iter().map(|(n, v)| ((*n).to_owned(), v.iter().map(|v| (*v).to_owned()).collect())).collect()
        };
        for (path, pairs, expected) in [
            ("/metrics", &[][..], "http://a:1/metrics"),
            ("metrics", &[], "http://a:1/metrics"),
            ("", &[("b", &["1", "2"][..]), ("a", &["x y&z"])], "http://a:1?a=x+y%26z&b=1&b=2"),
            ("/m?x=1 é", &[("", &[""])], "http://a:1/m%3Fx=1%20%C3%A9?="),
        ] {
            assert_eq!(build("http", "a:1", path, &params(pairs)), expected);
        }
        assert_eq!(build("http", "[fe80::1%eth0]:1", "/m", &params(&[])), "http://[fe80::1%25eth0]:1/m");
    }
}
