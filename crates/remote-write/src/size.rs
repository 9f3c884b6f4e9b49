//! Estimates the memory that a request takes while it is decoded and written, without allocating any.
//!
//! Two bytes of a request can become a label of 32, and a reference of remote write 2.0 a symbol of any length.

use model::METRIC_NAME;
use protowire::{Content, Fields, Malformed};

use crate::v2::Symbols;

/// The memory of a label, sample or symbol in a decoder's list, or of a sample in a batch.
const ITEM_BYTES: usize = 32;
/// The memory of a series, histogram, exemplar or metric family, without its texts and buckets.
const GROUP_BYTES: usize = 96;
/// A text is in a batch builder, and then in the batch.
const TEXT_COPIES: usize = 2;
/// A bucket takes one byte or more in a request, and eight when it is decoded.
const BUCKET_BYTES: usize = 8;

/// Estimates the memory of a remote write 1.0 request. A malformed request counts up to its error, where decoding ends
/// too.
pub(crate) fn estimate_v1(request: &[u8]) -> usize {
    let mut bytes = 0;
    each_field(request, |number, content| match (number, content) {
        (1, Content::Bytes(series)) => {
            bytes += GROUP_BYTES;
            each_field(series, |number, content| {
                bytes += match (number, content) {
                    (1, Content::Bytes(label)) => ITEM_BYTES + TEXT_COPIES * label.len(),
                    (3 | 4, Content::Bytes(exemplar_or_histogram)) => nested(exemplar_or_histogram),
                    _ => ITEM_BYTES,
                };
            });
        }
        (3, Content::Bytes(metadata)) => bytes += GROUP_BYTES + TEXT_COPIES * metadata.len(),
        _ => {}
    });
    bytes
}

/// Estimates the memory of a remote write 2.0 request. With `unit_is_label`, each series has a copy of its unit.
pub(crate) fn estimate_v2(request: &[u8], symbols: &Symbols<'_>, unit_is_label: bool) -> usize {
    let text = |reference: u64| symbols.get(reference & u64::from(u32::MAX)).map_or(&[][..], |symbol| symbol.bytes());
    let referenced = |reference: u64| ITEM_BYTES + TEXT_COPIES * text(reference).len();
    let mut bytes = symbols.len() * ITEM_BYTES;
    let mut last_family = None;
    each_field(request, |number, content| {
        let (5, Content::Bytes(series)) = (number, content) else { return };
        let mut of_series = GROUP_BYTES;
        let mut name = 0;
        let mut is_name = false;
        let mut is_value = false;
        let mut texts = [0; 2];
        each_field(series, |number, content| match (number, content) {
            (1, content) => each_varint(content, |reference| {
                of_series += referenced(reference);
                if is_value && is_name {
                    name = reference;
                }
                (is_name, is_value) = (text(reference) == METRIC_NAME.as_bytes(), !is_value);
            }),
            (3, Content::Bytes(histogram)) => of_series += nested(histogram),
            (4, Content::Bytes(exemplar)) => {
                of_series += GROUP_BYTES;
                each_field(exemplar, |number, content| {
                    if number == 1 {
                        each_varint(content, |reference| of_series += referenced(reference));
                    }
                });
            }
            (5, Content::Bytes(metadata)) => each_field(metadata, |number, content| match (number, content) {
                (3, Content::Varint(help)) => texts[0] = help,
                (4, Content::Varint(unit)) => texts[1] = unit,
                _ => {}
            }),
            _ => of_series += ITEM_BYTES,
        });
        if unit_is_label {
            of_series += referenced(texts[1]);
        }
        // Metadata is written once for a family.
        if last_family.replace((name, texts)) != Some((name, texts)) {
            of_series += texts.into_iter().map(referenced).sum::<usize>();
        }
        bytes = bytes.saturating_add(of_series);
    });
    bytes
}

fn nested(message: &[u8]) -> usize {
    GROUP_BYTES + BUCKET_BYTES * message.len()
}

fn each_field<'a>(message: &'a [u8], mut on_field: impl FnMut(u64, Content<'a>)) {
    let mut fields = Fields::new(message);
    while let Ok(Some((number, content))) = fields.next() {
        on_field(number, content);
    }
}

fn each_varint(content: Content<'_>, on_varint: impl FnMut(u64)) {
    let _reported_by_the_decoder: Result<(), Malformed> = content.varints(on_varint);
}
