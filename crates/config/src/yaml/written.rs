//! Prints a document as it was written: without defaults, and without the values of variables.

use super::tree::YamlNodeKind;
use super::{Document, NodeId, OutputValue};
use crate::secret::SHOWN;

/// The document must have been decoded, which marks its secrets and rejects excessive or circular aliases.
pub(crate) fn as_written(doc: &Document, id: NodeId) -> OutputValue {
    let id = doc.resolve(id);
    match &doc.node(id).kind {
        _ if doc.is_secret(id) => OutputValue::Str(SHOWN.to_owned()),
        YamlNodeKind::Scalar { value, plain } => match doc.written(id) {
            Some(written) => OutputValue::Str(written.to_owned()),
            None if *plain && value.is_empty() => OutputValue::null(),
            None if *plain && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.') => {
                OutputValue::Plain(value.clone())
            }
            None => OutputValue::Str(value.clone()),
        },
        YamlNodeKind::Sequence(items) => OutputValue::Seq(items.iter().map(|item| as_written(doc, *item)).collect()),
        YamlNodeKind::Mapping(pairs) => OutputValue::Map(entries(doc, pairs)),
        YamlNodeKind::Alias(_) => unreachable!("an alias never refers to an alias"),
    }
}

/// Resolves `<<`, because secrets in headers and parameters are found by their keys.
fn entries(doc: &Document, pairs: &[(NodeId, NodeId)]) -> Vec<(String, OutputValue)> {
    let mut entries = Vec::new();
    for (key, value) in pairs {
        let (OutputValue::Str(key) | OutputValue::Plain(key)) = as_written(doc, *key) else { continue };
        let merged = match as_written(doc, *value) {
            OutputValue::Seq(maps) if key == "<<" => maps,
            map @ OutputValue::Map(_) if key == "<<" => vec![map],
            value => vec![OutputValue::Map(vec![(key, value)])],
        };
        for map in merged {
            if let OutputValue::Map(more) = map {
                entries.extend(more);
            }
        }
    }
    entries
}
