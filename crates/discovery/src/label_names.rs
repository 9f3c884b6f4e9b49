//! Names of labels that are made of other names.

/// Replaces what a label name cannot contain. Source: `SanitizeLabelName` of `util/strutil/strconv.go`.
pub(crate) fn sanitized(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' }).collect()
}

/// Host and port as one text. Source: `net.JoinHostPort` of Go.
pub(crate) fn host_and_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Joins items as `,a,b,`, so that a pattern need not know the position of an item. Empty without items.
pub(crate) fn enclosed(items: &[String], separator: &str) -> String {
    if items.is_empty() { String::new() } else { format!("{separator}{}{separator}", items.join(separator)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_character_becomes_one() {
        assert_eq!(sanitized("a.b/c-d_é1"), "a_b_c_d__1");
        assert_eq!((host_and_port("::1", 80), host_and_port("a", 80)), ("[::1]:80".to_owned(), "a:80".to_owned()));
    }
}
