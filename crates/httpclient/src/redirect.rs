//! Rules for redirects.

use config::url::Url;
use hyper::{Method, StatusCode};

/// Whether `next` is on the host of `first` or on a subdomain of it. Scheme and port do not matter. Source:
/// `isCrossHostRedirect` of `prometheus/common`.
pub(crate) fn is_same_or_subdomain(first: &Url, next: &Url) -> bool {
    let first = first.hostname().to_ascii_lowercase();
    let next = next.hostname().to_ascii_lowercase();
    next.strip_suffix(&first).is_some_and(|before| before.is_empty() || before.ends_with('.'))
}

/// The method of the next request, and whether it has the body. `None` if the response is not a redirect. Source:
/// `redirectBehavior` of `net/http`.
pub(crate) fn next_method(status: StatusCode, method: &Method) -> Option<(Method, bool)> {
    match status.as_u16() {
        301..=303 if [Method::GET, Method::HEAD].contains(method) => Some((method.clone(), false)),
        301..=303 => Some((Method::GET, false)),
        307 | 308 => Some((method.clone(), true)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_is_a_host_with_its_subdomains() {
        for (next, expected) in [
            ("https://a.b:1/x", true),
            ("http://X.A.b", true),
            ("http://xa.b", false),
            ("http://b", false),
            ("http://a.b.c", false),
            ("http://[::1]", false),
            ("/no/host", false),
        ] {
            let [first, next] = ["http://A.b/", next].map(|url| Url::parse(url).unwrap());
            assert_eq!(is_same_or_subdomain(&first, &next), expected, "{next}");
        }
    }
}
