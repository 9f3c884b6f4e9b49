//! Splits JSON lists and event streams while they arrive, because a list of all pods of a cluster has many megabytes.

use serde::Deserialize;

/// Maximum size of an object. The API server stores none above 1.5 MiB, unless etcd's limit was raised.
const OBJECT_BYTES_MAX: usize = 16 << 20;

/// The metadata of a list.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct ListMetadata {
    #[serde(rename = "resourceVersion")]
    pub(crate) version: Box<str>,
    /// The token that requests the next page. Empty on the last page.
    #[serde(rename = "continue")]
    pub(crate) next_page: Box<str>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SplitError {
    #[error("an object has more than {OBJECT_BYTES_MAX} bytes")]
    TooLong,
    #[error("not a list: {0}")]
    Json(#[from] serde_json::Error),
}

/// Splits `{"metadata": …, "items": [a, b, …]}`.
#[derive(Default)]
pub(crate) struct ListSplitter {
    /// The list without its items.
    outside_items: Vec<u8>,
    /// The bytes of the current, incomplete item.
    item: Vec<u8>,
    depth: usize,
    is_in_items: bool,
    is_in_text: bool,
    is_escaped: bool,
    /// Where the last JSON string in `dependencies` begins, after its opening quote.
    text_start: usize,
    is_items_key: bool,
}

impl ListSplitter {
    /// Takes the next bytes and gives every item that is complete to `each`.
    pub(crate) fn push(&mut self, bytes: &[u8], each: &mut dyn FnMut(&[u8])) -> Result<(), SplitError> {
        for &byte in bytes {
            if self.is_in_text {
                match byte {
                    _ if self.is_escaped => self.is_escaped = false,
                    b'\\' => self.is_escaped = true,
                    b'"' => {
                        self.is_in_text = false;
                        self.is_items_key =
                            self.depth == 1 && self.outside_items.get(self.text_start..) == Some(b"items".as_slice());
                    }
                    _ => {}
                }
                self.keep(byte)?;
                continue;
            }
            match byte {
                b'"' => {
                    self.keep(byte)?;
                    self.is_in_text = true;
                    self.text_start = self.outside_items.len();
                }
                b'{' | b'[' => {
                    self.keep(byte)?;
                    self.is_in_items |= self.depth == 1 && byte == b'[' && self.is_items_key;
                    self.depth += 1;
                }
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    self.is_in_items &= self.depth > 1;
                    self.keep(byte)?;
                    if self.is_in_items && self.depth == 2 {
                        each(&self.item);
                        self.item.clear();
                    }
                }
                // Between items.
                b',' | b' ' | b'\n' | b'\r' | b'\t' if self.is_in_items && self.depth == 2 => {}
                _ => self.keep(byte)?,
            }
        }
        Ok(())
    }

    fn keep(&mut self, byte: u8) -> Result<(), SplitError> {
        let kept = if self.is_in_items { &mut self.item } else { &mut self.outside_items };
        if kept.len() >= OBJECT_BYTES_MAX {
            return Err(SplitError::TooLong);
        }
        kept.push(byte);
        Ok(())
    }

    /// Returns the list's metadata, or an error if the list is incomplete.
    pub(crate) fn finish(self) -> Result<ListMetadata, SplitError> {
        #[derive(Deserialize)]
        struct Rest {
            metadata: ListMetadata,
        }
        let rest: Rest = serde_json::from_slice(&self.outside_items)?;
        Ok(rest.metadata)
    }
}

/// Splits events, one in each line.
#[derive(Default)]
pub(crate) struct LineSplitter {
    line: Vec<u8>,
}

impl LineSplitter {
    /// Takes the next bytes and gives every line that is complete to `each`.
    pub(crate) fn push(&mut self, mut bytes: &[u8], each: &mut dyn FnMut(&[u8])) -> Result<(), SplitError> {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            self.line.extend_from_slice(&bytes[..end]);
            if !self.line.trim_ascii().is_empty() {
                each(&self.line);
            }
            self.line.clear();
            bytes = &bytes[end + 1..];
        }
        if self.line.len() + bytes.len() > OBJECT_BYTES_MAX {
            return Err(SplitError::TooLong);
        }
        self.line.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, piece_bytes: usize) -> Result<(Vec<String>, ListMetadata), SplitError> {
        let mut splitter = ListSplitter::default();
        let mut items = Vec::new();
        for piece in text.as_bytes().chunks(piece_bytes) {
            splitter.push(piece, &mut |item| items.push(String::from_utf8(item.to_vec()).unwrap()))?;
        }
        Ok((items, splitter.finish()?))
    }

    #[test]
    fn items_come_out_however_the_list_is_split() {
        let metadata = ListMetadata { version: "7".into(), next_page: "x\"]".into() };
        for (text, expected) in [
            (r#"{"metadata": {"resourceVersion": "7", "continue": "x\"]"}, "items": [{"a": "]}\\"}, {"b": [{}]}]}"#, 2),
            (r#"{"items": [], "kind": "items", "metadata": {"resourceVersion": "7", "continue": "x\"]"}}"#, 0),
            (r#"{"items":null,"x":[{"items":[{}]}],"metadata":{"resourceVersion":"7","continue":"x\"]"}}"#, 0),
            ("{\"metadata\":{\"resourceVersion\":\"7\",\"continue\":\"x\\\"]\"},\"items\":[\n {\"a\":1}\n]\n}", 1),
        ] {
            for piece_bytes in [1, 2, 7, text.len()] {
                let (items, found) = split(text, piece_bytes).unwrap();
                assert_eq!((items.len(), &found), (expected, &metadata), "{text}");
                assert!(items.iter().all(|item| serde_json::from_str::<serde_json::Value>(item).is_ok()), "{items:?}");
            }
        }
    }

    #[test]
    fn a_list_that_breaks_off_is_an_error() {
        let text = r#"{"metadata": {"resourceVersion": "7"}, "items": [{"a": 1}]}"#;
        for length in 0..text.len() {
            assert!(split(&text[..length], 10).is_err(), "{length}");
        }
        assert!(split(text, 10).is_ok());
    }

    #[test]
    fn an_object_beyond_the_limit_is_an_error() {
        let object = format!(r#"{{"a": "{}"}}"#, "x".repeat(OBJECT_BYTES_MAX));
        assert!(matches!(split(&format!(r#"{{"items": [{object}]}}"#), 1 << 20), Err(SplitError::TooLong)));
        assert!(matches!(LineSplitter::default().push(object.as_bytes(), &mut |_| {}), Err(SplitError::TooLong)));
    }

    #[test]
    fn lines_come_out_however_they_are_split() {
        for piece_bytes in [1, 3, 100] {
            let mut splitter = LineSplitter::default();
            let mut lines = 0;
            for piece in b"{\"a\": 1}\n\n{}\n{\"cut".chunks(piece_bytes) {
                splitter.push(piece, &mut |_| lines += 1).unwrap();
            }
            assert_eq!(lines, 2);
        }
    }
}
