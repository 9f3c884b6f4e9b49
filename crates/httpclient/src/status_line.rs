//! Corrects status lines: some devices write `HTTP/1.1  200 OK` or `HTTP/2.0 200 OK`. Go accepts that; hyper has no option
//! for it.

/// The current position in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StatusLine {
    /// In the HTTP version: the number of bytes of [`VERSION`] that matched.
    Version(usize),
    /// After the first space after the version.
    Spaces,
    /// After these spaces, or in bytes that are not a status line.
    #[default]
    Passed,
    /// The connection speaks HTTP/2. It has no status lines, and its data may look like one.
    Never,
}

/// The expected version. Any digit matches each of its two digits.
const VERSION: &[u8] = b"HTTP/1.1";

impl StatusLine {
    /// Expects a response.
    pub(crate) fn begin(&mut self) {
        if *self != StatusLine::Never {
            *self = StatusLine::Version(0);
        }
    }

    /// Corrects bytes that were read. Returns the number of bytes that remain, at the front.
    pub(crate) fn clean(&mut self, read: &mut [u8]) -> usize {
        let mut at = 0;
        while let Some(byte) = read.get_mut(at) {
            match *self {
                StatusLine::Version(seen) if seen == VERSION.len() && *byte == b' ' => *self = StatusLine::Spaces,
                StatusLine::Version(seen)
                    if VERSION
                        .get(seen)
                        .is_some_and(|v| *v == *byte || v.is_ascii_digit() && byte.is_ascii_digit()) =>
                {
                    // Rewrite the version to 1.1, but keep a minor version of 0.
                    if (seen + 1, *byte) != (VERSION.len(), b'0') {
                        *byte = VERSION[seen];
                    }
                    *self = StatusLine::Version(seen + 1);
                }
                StatusLine::Spaces if *byte == b' ' => {
                    let spaces = read[at..].iter().take_while(|b| **b == b' ').count();
                    read.copy_within(at + spaces.., at);
                    let left = read.len() - spaces;
                    if at < left {
                        *self = StatusLine::Passed;
                    }
                    return left;
                }
                StatusLine::Never => return read.len(),
                _ => {
                    *self = StatusLine::Passed;
                    return read.len();
                }
            }
            at += 1;
        }
        read.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_spaces_are_removed_however_the_response_is_split() {
        for (sent, expected) in [
            ("HTTP/1.1 200 OK\r\nA:  b\r\n", "HTTP/1.1 200 OK\r\nA:  b\r\n"),
            ("HTTP/1.1  200  OK\r\nA:  b\r\n", "HTTP/1.1 200  OK\r\nA:  b\r\n"),
            ("HTTP/1.0    404\r\n  x", "HTTP/1.0 404\r\n  x"),
            ("HTTP/2.0  200", "HTTP/1.0 200"),
            ("HTTP/1.2 200", "HTTP/1.1 200"),
            ("HTTP/x.1  200", "HTTP/x.1  200"),
            ("a  b", "a  b"),
            ("HTTP/1.1  ", "HTTP/1.1 "),
        ] {
            for piece in 1..=sent.len() {
                let mut line = StatusLine::default();
                let mut got = Vec::new();
                line.begin();
                for read in sent.as_bytes().chunks(piece) {
                    let mut read = read.to_vec();
                    let left = line.clean(&mut read);
                    got.extend(&read[..left]);
                }
                assert_eq!(String::from_utf8(got).unwrap(), expected, "in pieces of {piece}");
            }
        }
    }
}
