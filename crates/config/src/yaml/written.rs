//! Prints a document as it was written: without defaults, and without the values of variables.

use super::tree::Kind;
use super::{Document, NodeId, Out};
use crate::secret::SHOWN;

/// The document must have been decoded, which marks its secrets and rejects excessive or circular aliases.
pub(crate) fn as_written(doc: &Document, id: NodeId) -> Out {
    let id = doc.resolve(id);
    match &doc.node(id).kind {
        _ if doc.is_secret(id) => Out::Str(SHOWN.to_owned()),
        Kind::Scalar { value, plain } => match doc.written(id) {
            Some(written) => Out::Str(written.to_owned()),
            None if *plain && value.is_empty() => Out::null(),
            None if *plain && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.') => {
                Out::Plain(value.clone())
            }
            None => Out::Str(value.clone()),
        },
        Kind::Sequence(items) => Out::Seq(items.iter().map(|item| as_written(doc, *item)).collect()),
        Kind::Mapping(pairs) => Out::Map(entries(doc, pairs)),
        Kind::Alias(_) => unreachable!("an alias never refers to an alias"),
    }
}

/// Resolves `<<`, because secrets in headers and parameters are found by their keys.
fn entries(doc: &Document, pairs: &[(NodeId, NodeId)]) -> Vec<(String, Out)> {
    let mut entries = Vec::new();
    for (key, value) in pairs {
        let (Out::Str(key) | Out::Plain(key)) = as_written(doc, *key) else { continue };
        let merged = match as_written(doc, *value) {
            Out::Seq(maps) if key == "<<" => maps,
            map @ Out::Map(_) if key == "<<" => vec![map],
            value => vec![Out::Map(vec![(key, value)])],
        };
        for map in merged {
            if let Out::Map(more) = map {
                entries.extend(more);
            }
        }
    }
    entries
}
