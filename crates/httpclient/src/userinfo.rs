//! User and password in URLs.

use std::ops::Range;

use percent_encoding::percent_decode_str;

use crate::client::base64;

/// The position of user and password, without the `@` after them.
fn place(url: &str) -> Option<Range<usize>> {
    let start = url.find("://")? + 3;
    let end = url[start..].find(['/', '?', '#']).map_or(url.len(), |at| start + at);
    Some(start..start + url[start..end].rfind('@')?)
}

/// Returns the URL without user and password, and the `Authorization` header for them.
pub(crate) fn split(url: &str) -> (String, Option<String>) {
    match place(url) {
        Some(user) => (format!("{}{}", &url[..user.start], &url[user.end + 1..]), Some(basic(&url[user]))),
        None => (url.to_owned(), None),
    }
}

/// Replaces the password with `***` for output, like Go, and tokens too.
pub fn without_password(url: &str) -> String {
    config::without_secrets(url, "***")
}

/// Creates the header for basic authentication from `user:password` or a user.
pub(crate) fn basic(user: &str) -> String {
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    let text = [name, password].map(|part| Vec::from_iter(percent_decode_str(part))).join(&b':');
    format!("Basic {}", base64(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_taken_out_of_urls() {
        for (url, bare, authorization, shown) in [
            ("http://a:1/b@c", "http://a:1/b@c", None, "http://a:1/b@c"),
            ("http://u:p%3A@a/b", "http://a/b", Some("u:p:"), "http://u:***@a/b"),
            ("https://u%40x@a?b", "https://a?b", Some("u@x:"), "https://u%40x@a?b"),
            ("http://u:@a", "http://a", Some("u:"), "http://u:***@a"),
            ("a:b@c", "a:b@c", None, "a:b@c"),
        ] {
            let authorization = authorization.map(|text| format!("Basic {}", base64(text.as_bytes())));
            assert_eq!((split(url), without_password(url)), ((bare.to_owned(), authorization), shown.to_owned()));
        }
    }
}
