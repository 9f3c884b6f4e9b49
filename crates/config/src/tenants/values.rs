//! Scalars of the tenants file.

use std::cmp::Ordering;

use crate::error::TextPosition;
use crate::yaml::record::no_paths;
use crate::yaml::scalar::Scalar;
use crate::yaml::{Decode, Decoder, Encode, Fail, NodeId, OutputValue, RecordRejection};

/// A text with its position, which comparisons ignore.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct PositionedText {
    pub(crate) text: String,
    pub(crate) at: TextPosition,
}

/// The value of a limit. Go's YAML would read `1.000` as 1, `0.5` as 0 and `0100` as 64; these are rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LimitValue(pub(crate) u64);

/// A list of texts, or one text without brackets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TextList(pub(crate) Vec<PositionedText>);

no_paths!(PositionedText, TextList, LimitValue);

impl Decode for PositionedText {
    fn type_name() -> String {
        "string".to_owned()
    }
    fn scalar(&mut self, d: &mut Decoder<'_>, id: NodeId, scalar: &Scalar) -> Result<bool, Fail> {
        self.at = d.doc().node(id).at;
        self.text.scalar(d, id, scalar)
    }
}

impl Encode for PositionedText {
    fn is_zero(&self) -> bool {
        self.text.is_empty()
    }
    fn encode(&self) -> OutputValue {
        self.text.encode()
    }
}

impl AsRef<[u8]> for PositionedText {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl PartialEq for PositionedText {
    fn eq(&self, other: &PositionedText) -> bool {
        self.text == other.text
    }
}

impl Ord for PositionedText {
    fn cmp(&self, other: &PositionedText) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl PartialOrd for PositionedText {
    fn partial_cmp(&self, other: &PositionedText) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Decode for TextList {
    fn type_name() -> String {
        "a string or a list of strings".to_owned()
    }
    fn scalar(&mut self, d: &mut Decoder<'_>, id: NodeId, scalar: &Scalar) -> Result<bool, Fail> {
        self.0 = vec![PositionedText::default()];
        self.0[0].scalar(d, id, scalar)
    }
    fn sequence(&mut self, d: &mut Decoder<'_>, id: NodeId, items: &[NodeId]) -> Result<bool, Fail> {
        self.0.sequence(d, id, items)
    }
}

impl Encode for TextList {
    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }
    fn encode(&self) -> OutputValue {
        match &self.0[..] {
            [one] => one.encode(),
            _ => self.0.encode(),
        }
    }
}

impl Decode for LimitValue {
    fn type_name() -> String {
        "a whole number".to_owned()
    }
    fn scalar(&mut self, d: &mut Decoder<'_>, id: NodeId, scalar: &Scalar) -> Result<bool, Fail> {
        let written = d.source_text(id);
        let number = match scalar {
            // Helm writes a million as 1e+06.
            Scalar::Float(value) if written.contains(['e', 'E']) => value.to_string().parse().ok(),
            _ if written.len() > 1 && written.starts_with('0') => None,
            _ => written.replace('_', "").parse().ok(),
        };
        let advice = || format!("{written:?} is not a limit: write a whole number such as 1500000, or 0 for none");
        self.0 = number.ok_or_else(|| d.locate_rejection(id, RecordRejection::from(advice())))?;
        Ok(true)
    }
}

impl Encode for LimitValue {
    fn is_zero(&self) -> bool {
        self.0 == 0
    }
    fn encode(&self) -> OutputValue {
        self.0.encode()
    }
}
