//! Decodes YAML texts.

use crate::error::TextError;
use crate::yaml::{Decode, Decoder, Document};

/// Decodes the first YAML document of `text` into `out`. Without a document, `out` does not change. Errors in types are
/// collected, but an invalid value ends decoding.
pub(crate) fn read_into<T: Decode>(text: &str, out: &mut T) -> Result<(), TextError> {
    let doc = Document::parse(text).map_err(|e| TextError::Syntax { at: e.at, text: e.text })?;
    read_document(&doc, out)
}

/// Like [`read_into`], for a parsed document.
pub(crate) fn read_document<T: Decode>(doc: &Document, out: &mut T) -> Result<(), TextError> {
    let Some(root) = doc.root() else { return Ok(()) };
    let mut decoder = Decoder::new(doc);
    decoder.fill(root, out).map_err(|fail| TextError::Value { at: fail.at, text: fail.text })?;
    match decoder.into_errors() {
        errors if errors.is_empty() => Ok(()),
        errors => Err(TextError::Types(errors)),
    }
}
