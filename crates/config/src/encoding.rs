//! Text encodings of files.

use std::io;

/// Decodes UTF-8 and UTF-16, with or without a byte order mark. PowerShell writes UTF-16.
pub fn text_of(bytes: Vec<u8>) -> io::Result<String> {
    let units = |rest: &[u8], unit: fn([u8; 2]) -> u16| -> Vec<u16> {
        rest.as_chunks().0.iter().map(|pair| unit(*pair)).collect()
    };
    let wide = match bytes[..] {
        [0xff, 0xfe, ref rest @ ..] => units(rest, u16::from_le_bytes),
        [0xfe, 0xff, ref rest @ ..] => units(rest, u16::from_be_bytes),
        // Texts contain no zero bytes, and configuration files start with an ASCII character.
        [1..=0xff, 0, ..] => units(&bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => units(&bytes, u16::from_be_bytes),
        _ => return narrow(bytes),
    };
    String::from_utf16(&wide).map_err(|_| not_text("the file begins like UTF-16 and is not valid UTF-16".to_owned()))
}

fn narrow(bytes: Vec<u8>) -> io::Result<String> {
    let mut text = String::from_utf8(bytes).map_err(|e| {
        let (before, rest) = e.as_bytes().split_at(e.utf8_error().valid_up_to());
        let line = before.iter().filter(|b| **b == b'\n').count() + 1;
        not_text(format!("line {line} has the byte 0x{:02X}, which is not UTF-8; save the file as UTF-8", rest[0]))
    })?;
    if text.starts_with('\u{feff}') {
        text.drain(..'\u{feff}'.len_utf8());
    }
    Ok(text)
}

fn not_text(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_8_and_utf_16_are_decoded() {
        let text = "a: \u{fc} \u{1f600}\r\n";
        let wide = |bytes_of: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
            format!("{mark}{text}").encode_utf16().flat_map(bytes_of).collect()
        };
        for mark in ["\u{feff}", ""] {
            for bytes in
                [format!("{mark}{text}").into_bytes(), wide(u16::to_le_bytes, mark), wide(u16::to_be_bytes, mark)]
            {
                assert_eq!(text_of(bytes.clone()).unwrap(), text, "{bytes:?}");
            }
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
