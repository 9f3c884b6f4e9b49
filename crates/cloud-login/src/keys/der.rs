//! Splits ASN.1 structures. Callers know the types by position, so tags are dropped.

use x509_parser::asn1_rs::{Any, FromBer};

use super::KeyError;

/// The content of each element.
pub(super) fn elements(mut bytes: &[u8]) -> Result<Vec<&[u8]>, KeyError> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let (rest, element) = Any::from_ber(bytes).map_err(|_| KeyError::Format)?;
        elements.push(element.data);
        bytes = rest;
    }
    Ok(elements)
}

/// The content of the first `N` elements.
pub(super) fn fields<const N: usize>(bytes: &[u8]) -> Result<[&[u8]; N], KeyError> {
    elements(bytes)?.first_chunk().copied().ok_or(KeyError::Format)
}

pub(super) fn first(bytes: &[u8]) -> Result<&[u8], KeyError> {
    fields(bytes).map(|[first]| first)
}
