//! Decodes the labels and float samples of a request, for fakes and proxies of tests.

use anyhow::{Context, Result, bail, ensure};

use super::Series;

/// The largest request that is decoded.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Decodes a compressed request of remote write 1.0 or 2.0, which share no field. Symbols must come first.
pub fn decode(body: &[u8]) -> Result<Vec<Series>> {
    let length = snap::raw::decompress_len(body).context("length of a request")?;
    ensure!(length <= MESSAGE_BYTES_MAX, "a request of {length} bytes");
    let message = snap::raw::Decoder::new().decompress_vec(body).context("decompress a request")?;
    let mut all = Vec::new();
    let mut symbols = Vec::new();
    for field in Fields(&message) {
        match field? {
            (1, Field::Bytes(series)) => all.push(decode_series(series, |label| Ok(vec![decode_label(label)?]))?),
            (4, Field::Bytes(symbol)) => symbols.push(std::str::from_utf8(symbol).context("a symbol")?),
            (5, Field::Bytes(series)) => all.push(decode_series(series, |refs| resolve_labels(refs, &symbols))?),
            _ => {}
        }
    }
    Ok(all)
}

fn decode_series(message: &[u8], labels: impl Fn(&[u8]) -> Result<Vec<(String, String)>>) -> Result<Series> {
    let mut series = Series::default();
    for field in Fields(message) {
        match field? {
            (1, Field::Bytes(encoded)) => series.labels.extend(labels(encoded)?),
            (2, Field::Bytes(sample)) => series.samples.push(decode_sample(sample)?),
            _ => {}
        }
    }
    Ok(series)
}

fn resolve_labels(packed: &[u8], symbols: &[&str]) -> Result<Vec<(String, String)>> {
    let resolve = |index: u64| symbols.get(index as usize).map(ToString::to_string).context("an unknown symbol");
    let mut refs = Fields(packed);
    let mut labels = Vec::new();
    while !refs.0.is_empty() {
        labels.push((resolve(refs.varint()?)?, resolve(refs.varint()?)?));
    }
    Ok(labels)
}

fn decode_label(message: &[u8]) -> Result<(String, String)> {
    let mut name = String::new();
    let mut value = String::new();
    for field in Fields(message) {
        match field? {
            (1, Field::Bytes(text)) => name = std::str::from_utf8(text).context("name of a label")?.to_string(),
            (2, Field::Bytes(text)) => value = std::str::from_utf8(text).context("value of a label")?.to_string(),
            _ => {}
        }
    }
    Ok((name, value))
}

fn decode_sample(message: &[u8]) -> Result<(i64, f64)> {
    let mut at_ms = 0;
    let mut value = 0.0;
    for field in Fields(message) {
        match field? {
            (1, Field::Fixed(bits)) => value = f64::from_bits(bits),
            (2, Field::Varint(number)) => at_ms = number.cast_signed(),
            _ => {}
        }
    }
    Ok((at_ms, value))
}

/// Iterates over the fields of a message.
struct Fields<'a>(&'a [u8]);

enum Field<'a> {
    Varint(u64),
    Fixed(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    fn field(&mut self) -> Result<(u64, Field<'a>)> {
        let tag = self.varint()?;
        let field = match tag & 7 {
            0 => Field::Varint(self.varint()?),
            1 => {
                let (bytes, rest) = self.0.split_first_chunk().context("a fixed field is cut short")?;
                self.0 = rest;
                Field::Fixed(u64::from_le_bytes(*bytes))
            }
            2 => {
                let length = usize::try_from(self.varint()?).context("length of a field")?;
                let (bytes, rest) = self.0.split_at_checked(length).context("a field is cut short")?;
                self.0 = rest;
                Field::Bytes(bytes)
            }
            other => bail!("wire type {other}"),
        };
        Ok((tag >> 3, field))
    }

    fn varint(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first().context("a varint is cut short")?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        bail!("a varint of more than ten bytes")
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u64, Field<'a>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}
