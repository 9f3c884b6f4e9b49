//! Builds the query strings and paths of URLs.

use model::percent::escape;

/// `?a=b&c=d`, escaped; nothing if there are no pairs.
pub(crate) fn query<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::new();
    for (name, value) in pairs {
        out.push(if out.is_empty() { '?' } else { '&' });
        out.push_str(&escape(name));
        out.push('=');
        out.push_str(&escape(value));
    }
    out
}

/// A path of several parts, escaped.
pub(crate) fn path(text: &str) -> String {
    Vec::from_iter(text.split('/').map(escape)).join("/")
}

/// Appends to the path of a URL, and keeps its query string.
pub(crate) fn with_path(url: &str, path: &str) -> String {
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    format!("{}/{path}{query}", base.trim_end_matches('/'))
}

/// Splits a URL before its path. The second part is empty or starts with a slash.
pub(crate) fn split_at_path(url: &str) -> (&str, &str) {
    let host = url.find("://").map_or(0, |scheme_end| scheme_end + 3);
    url.split_at(url[host..].find('/').map_or(url.len(), |length| host + length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_a_meaning_is_escaped() {
        assert_eq!(query([]), "");
        assert_eq!(query([("a", "x in (y, z)"), ("b/", "é&=+")]), "?a=x%20in%20%28y%2C%20z%29&b%2F=%C3%A9%26%3D%2B");
    }
}
