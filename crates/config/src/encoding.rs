//! Text encodings of files.

use std::borrow::Cow;
use std::io;

use encoding_rs::{Encoding, UTF_8};

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes.
pub fn text_of(bytes: Vec<u8>) -> io::Result<String> {
    let (encoding, mark_bytes) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    let bytes = &bytes[mark_bytes..];
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
    text.map(Cow::into_owned).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why_invalid(encoding, bytes)))
}

fn why_invalid(encoding: &'static Encoding, bytes: &[u8]) -> String {
    if encoding != UTF_8 {
        return "the file begins like UTF-16 and is not valid UTF-16".to_owned();
    }
    let (before, rest) = bytes.split_at(Encoding::utf8_valid_up_to(bytes));
    let line = before.iter().filter(|b| **b == b'\n').count() + 1;
    format!("line {line} has the byte 0x{:02X}, which is not UTF-8; save the file as UTF-8", rest[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_8_and_utf_16_are_decoded() {
        let text = "a: \u{fc} \u{1f600}\r\n";
        let marked = format!("\u{feff}{text}");
        let wide = |bytes_of: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes_of));
        for bytes in [text.into(), marked.clone().into_bytes(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(text_of(bytes.clone()).unwrap(), text, "{bytes:?}");
        }
        assert_eq!(text_of(Vec::new()).unwrap(), "");
    }

    #[test]
    fn the_error_names_the_line_that_is_not_utf_8() {
        let rejected = text_of(b"a: b\nc: caf\xe9\n".to_vec()).unwrap_err().to_string();
        assert_eq!(rejected, "line 2 has the byte 0xE9, which is not UTF-8; save the file as UTF-8");
        assert!(text_of(b"\xff\xfe\x00\xd8a\x00".to_vec()).is_err(), "half a pair");
    }
}
