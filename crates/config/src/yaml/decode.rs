//! Decodes a [`Document`] into existing values, like `UnmarshalStrict` of Go's `yaml.v2`. Missing keys keep their
//! values, which are the defaults. Null sets the zero value. Type errors are collected, and decoding continues. If a
//! value fails its own validation, decoding stops.

use std::collections::HashSet;

mod values;

pub(crate) use values::{Bytes, Int64, Uint64};

use super::scalar::Scalar;
use super::tree::{Document, NodeId, YamlNodeKind};
use crate::error::{TextPosition, TypeError};

/// The error that ended decoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fail {
    pub(crate) at: TextPosition,
    pub(crate) text: String,
}

/// Why a record rejects its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordRejection {
    place: Place,
    text: String,
}

/// The position of the cause.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Record,
    /// This key in the mapping of the record.
    Key(&'static str),
    At(TextPosition),
}

impl RecordRejection {
    /// Creates an error at a position within the record.
    pub(crate) fn placed(at: TextPosition, text: impl Into<String>) -> RecordRejection {
        RecordRejection { place: Place::At(at), text: text.into() }
    }

    /// The position, if it is known without the document.
    pub(crate) fn at(&self) -> Option<TextPosition> {
        match self.place {
            Place::At(at) => Some(at),
            Place::Record | Place::Key(_) => None,
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }

    /// Changes the position of the error.
    pub(crate) fn moved_to(self, at: TextPosition) -> RecordRejection {
        RecordRejection { place: Place::At(at), text: self.text }
    }
}

/// Rejects the complete mapping.
pub(crate) fn reject<T>(text: impl Into<String>) -> Result<T, RecordRejection> {
    Err(RecordRejection { place: Place::Record, text: text.into() })
}

/// Rejects the mapping because of a key.
pub(crate) fn reject_at<T>(key: &'static str, text: impl Into<String>) -> Result<T, RecordRejection> {
    Err(RecordRejection { place: Place::Key(key), text: text.into() })
}

impl From<String> for RecordRejection {
    fn from(text: String) -> RecordRejection {
        RecordRejection { place: Place::Record, text }
    }
}

/// A type that can be decoded from YAML. `Default` is Go's zero value, not the default of a missing key.
pub(crate) trait Decode: Default {
    /// The name of the Go type, for errors.
    fn type_name() -> String;

    /// The Go name of a list of this type.
    fn list_type_name() -> String {
        format!("[]{}", Self::type_name())
    }

    /// Decodes a scalar that is not null.
    fn scalar(&mut self, d: &mut Decoder<'_>, id: NodeId, scalar: &Scalar) -> Result<bool, Fail> {
        d.mismatch(id, scalar.tag(), &Self::type_name());
        Ok(false)
    }

    fn sequence(&mut self, d: &mut Decoder<'_>, id: NodeId, _items: &[NodeId]) -> Result<bool, Fail> {
        d.mismatch(id, "!!seq", &Self::type_name());
        Ok(false)
    }

    fn mapping(&mut self, d: &mut Decoder<'_>, id: NodeId, _pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        d.mismatch(id, "!!map", &Self::type_name());
        Ok(false)
    }

    /// Corresponds to Go's `UnmarshalYAML`. It is not called for null.
    fn unmarshal(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        d.fill_plain(id, self)
    }
}

/// What to do with unknown keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownKeys {
    /// Unknown keys are errors.
    Reject,
    Ignore,
}

/// The state of decoding a document.
pub(crate) struct Decoder<'d> {
    doc: &'d Document,
    unknown_keys: UnknownKeys,
    errors: Vec<TypeError>,
    /// The aliases that are currently being expanded.
    expanding: HashSet<NodeId>,
    steps: u64,
    alias_steps: u64,
    /// Length of the texts that aliases have repeated so far, and its limit.
    alias_bytes: usize,
    alias_bytes_max: usize,
}

/// Limit of the texts that the aliases of a document repeat. Each repetition is a copy in memory.
const ALIAS_BYTES_MAX: usize = 64 << 20;

impl<'d> Decoder<'d> {
    pub(crate) fn new(doc: &'d Document) -> Decoder<'d> {
        let unknown_keys = UnknownKeys::Reject;
        Decoder {
            doc,
            unknown_keys,
            errors: Vec::new(),
            expanding: HashSet::new(),
            steps: 0,
            alias_steps: 0,
            alias_bytes: 0,
            alias_bytes_max: ALIAS_BYTES_MAX,
        }
    }

    /// Lowers the limit of the texts that aliases repeat.
    pub(crate) fn with_alias_bytes_max(self, bytes_max: usize) -> Decoder<'d> {
        Decoder { alias_bytes_max: bytes_max.min(self.alias_bytes_max), ..self }
    }

    pub(crate) fn with_unknown_keys(self, unknown_keys: UnknownKeys) -> Decoder<'d> {
        Decoder { unknown_keys, ..self }
    }

    /// The collected type errors.
    pub(crate) fn into_errors(self) -> Vec<TypeError> {
        self.errors
    }

    pub(crate) fn doc(&self) -> &'d Document {
        self.doc
    }

    /// Decodes a node into `out`. Returns false after a type error.
    pub(crate) fn fill<T: Decode>(&mut self, id: NodeId, out: &mut T) -> Result<bool, Fail> {
        self.step(id)?;
        if let YamlNodeKind::Alias(target) = self.doc.node(id).kind {
            return self.through_alias(id, |d| d.fill(target, out));
        }
        if self.is_null(id) { self.fill_plain(id, out) } else { out.unmarshal(self, id) }
    }

    /// Like [`Decoder::fill`], but does not call `unmarshal` of the type.
    pub(crate) fn fill_plain<T: Decode>(&mut self, id: NodeId, out: &mut T) -> Result<bool, Fail> {
        let node = self.doc.node(id);
        match &node.kind {
            YamlNodeKind::Alias(target) => self.through_alias(id, |d| d.fill_plain(*target, out)),
            YamlNodeKind::Sequence(items) => out.sequence(self, id, items),
            YamlNodeKind::Mapping(pairs) => out.mapping(self, id, pairs),
            YamlNodeKind::Scalar { value, plain } => {
                self.count_text(id, value)?;
                let scalar = Scalar::resolve(node.tag.as_deref(), value, *plain).map_err(|e| self.yaml_fail(id, &e))?;
                if scalar == Scalar::Null {
                    *out = T::default();
                    return Ok(true);
                }
                out.scalar(self, id, &scalar)
            }
        }
    }

    /// Decodes a record with `UnmarshalYAML`: if there are no type errors, validates it with `check`.
    pub(crate) fn fill_then_check<T: Decode>(
        &mut self,
        id: NodeId,
        out: &mut T,
        check: impl FnOnce(&mut T) -> Result<(), RecordRejection>,
    ) -> Result<bool, Fail> {
        let before = self.errors.len();
        self.fill_plain(id, out)?;
        if self.errors.len() > before {
            return Ok(false);
        }
        check(out).map_err(|rejection| self.locate_rejection(id, rejection))?;
        Ok(true)
    }

    /// Decodes a text like Go's `unmarshal(&s)` within an `UnmarshalYAML`. Returns `None` after a type error.
    pub(crate) fn text(&mut self, id: NodeId) -> Result<Option<String>, Fail> {
        let mut text = String::new();
        Ok(self.fill(id, &mut text)?.then_some(text))
    }

    /// The source text of a scalar.
    pub(crate) fn source_text(&self, id: NodeId) -> &'d str {
        match &self.doc.node(self.doc.resolve(id)).kind {
            YamlNodeKind::Scalar { value, .. } => value,
            YamlNodeKind::Sequence(_) | YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_) => "",
        }
    }

    pub(crate) fn locate_rejection(&self, id: NodeId, rejection: RecordRejection) -> Fail {
        let whole = self.doc.node(id).at;
        let at = match rejection.place {
            Place::Record => whole,
            Place::Key(key) => self.doc.key_position(id, key).unwrap_or(whole),
            Place::At(at) => at,
        };
        Fail { at, text: rejection.text }
    }

    pub(crate) fn yaml_fail(&self, id: NodeId, text: &str) -> Fail {
        Fail { at: self.doc.node(id).at, text: format!("yaml: {text}") }
    }

    pub(crate) fn mismatch(&mut self, id: NodeId, tag: &str, wanted: &str) {
        let node = self.doc.node(id);
        let mut shown = String::new();
        let tag = node.tag.as_deref().unwrap_or(tag);
        if tag != "!!seq" && tag != "!!map" {
            shown = match self.doc.written(id).unwrap_or(self.source_text(id)) {
                // Go truncates bytes, so a truncated character is printed as a replacement character.
                text if text.len() > 10 => format!(" `{}...`", String::from_utf8_lossy(&text.as_bytes()[..7])),
                text => format!(" `{text}`"),
            };
        }
        self.note(id, format!("cannot unmarshal {tag}{shown} into {wanted}"));
    }

    /// Records an error for a key that is none of `keys`, unless such are ignored. Returns false, because nothing is
    /// decoded.
    pub(crate) fn unknown_key(&mut self, key: NodeId, name: &str, type_name: &str, keys: &[&str]) -> bool {
        match self.unknown_keys {
            UnknownKeys::Reject => {
                let hint = super::spelling::closest(name, keys).map(|key| format!("; did you mean {key}?"));
                self.note(key, format!("field {name} not found in type {type_name}{}", hint.unwrap_or_default()));
            }
            UnknownKeys::Ignore => {}
        }
        false
    }

    pub(crate) fn note(&mut self, id: NodeId, text: String) {
        self.errors.push(TypeError { at: self.doc.node(id).at, text });
    }

    /// Whether Go considers the node null and does not call `UnmarshalYAML`. This includes the quoted text `"null"`,
    /// which reaches [`Decode::scalar`] as a text.
    fn is_null(&self, id: NodeId) -> bool {
        let node = self.doc.node(id);
        match (&node.tag, &node.kind) {
            (Some(tag), _) => tag == "!!null",
            (None, YamlNodeKind::Scalar { value, plain }) => {
                value == "null" || value == "~" || (value.is_empty() && *plain)
            }
            (None, YamlNodeKind::Sequence(_) | YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_)) => false,
        }
    }

    /// Limits the expansion of aliases, with the same ratio as `yaml.v2`.
    fn step(&mut self, id: NodeId) -> Result<(), Fail> {
        const RATIO_FALLS_FROM: f64 = 400_000.0;
        const RATIO_FALLS_TO: f64 = 4_000_000.0;
        self.steps += 1;
        if !self.expanding.is_empty() {
            self.alias_steps += 1;
        }
        if self.alias_steps <= 100 || self.steps <= 1000 {
            return Ok(());
        }
        #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]
        let steps = self.steps as f64;
        let alias_steps = self.alias_steps as f64;
        let fallen = ((steps - RATIO_FALLS_FROM) / (RATIO_FALLS_TO - RATIO_FALLS_FROM)).clamp(0.0, 1.0);
        if alias_steps / steps > 0.99 - 0.89 * fallen {
            return Err(self.yaml_fail(id, "document contains excessive aliasing"));
        }
        Ok(())
    }

    /// Limits the expansion of aliases in bytes. `yaml.v2` needs no such limit, because Go shares the texts.
    fn count_text(&mut self, id: NodeId, text: &str) -> Result<(), Fail> {
        if !self.expanding.is_empty() {
            self.alias_bytes += text.len();
        }
        if self.alias_bytes > self.alias_bytes_max {
            let max = self.alias_bytes_max;
            return Err(self.yaml_fail(id, &format!("document contains excessive aliasing: more than {max} bytes")));
        }
        Ok(())
    }

    pub(crate) fn through_alias(
        &mut self,
        id: NodeId,
        then: impl FnOnce(&mut Decoder<'d>) -> Result<bool, Fail>,
    ) -> Result<bool, Fail> {
        if !self.expanding.insert(id) {
            return Err(self.yaml_fail(id, "anchor value contains itself"));
        }
        let good = then(self)?;
        self.expanding.remove(&id);
        Ok(good)
    }

    /// Whether this key is `<<`, which merges other mappings.
    pub(crate) fn is_merge(&self, id: NodeId) -> bool {
        let node = self.doc.node(id);
        matches!(&node.kind, YamlNodeKind::Scalar { value, plain } if value == "<<" && (*plain || node.tag.as_deref() == Some("!!merge")))
    }

    /// Decodes the mappings of a `<<` into `out`. The first one takes precedence.
    pub(crate) fn merge<T: Decode>(&mut self, id: NodeId, out: &mut T) -> Result<(), Fail> {
        let is_mapping = |d: &Decoder<'_>, id| matches!(d.doc.node(d.doc.resolve(id)).kind, YamlNodeKind::Mapping(_));
        let sources: Vec<NodeId> = match &self.doc.node(id).kind {
            YamlNodeKind::Sequence(items) => items.iter().rev().copied().collect(),
            YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_) | YamlNodeKind::Scalar { .. } => vec![id],
        };
        for source in sources {
            if !is_mapping(self, source) {
                return Err(self.yaml_fail(id, "map merge requires map or sequence of maps as the value"));
            }
            self.step(source)?;
            self.fill_plain(source, out)?;
        }
        Ok(())
    }

    /// Iterates over the keys of a mapping. Merges `<<` into `out`, and calls `each` for other keys.
    pub(crate) fn entries<T: Decode>(
        &mut self,
        pairs: &[(NodeId, NodeId)],
        out: &mut T,
        mut each: impl FnMut(&mut Decoder<'d>, &mut T, String, NodeId, NodeId) -> Result<(), Fail>,
    ) -> Result<(), Fail> {
        for (key, value) in pairs {
            if self.is_merge(*key) {
                self.merge(*value, out)?;
                continue;
            }
            let mut name = String::new();
            if self.fill(*key, &mut name)? {
                each(self, out, name, *key, *value)?;
            }
        }
        Ok(())
    }
}
