//! Streams of the compact form. Each has bytes of one kind, so that zstd finds a short code for them.

use std::borrow::Cow;
use std::cell::RefCell;

use model::varint::put_uvarint;
use zstd::bulk::{Compressor, Decompressor};

use super::take_len;
use crate::parse::BatchCursor;

/// The zstd compression level. Higher levels save little here.
const LEVEL: i32 = 1;
/// Shorter streams are not worth the time of a call to zstd.
const COMPRESSED_BYTES_MIN: usize = 96;

// Creating a context runs CPUID, which traps in a virtual machine. That costs more than compressing a small batch.
thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(LEVEL).expect("a valid level"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Writes a stream without compression, for content that would not shrink.
pub(super) fn copy(stream: &[u8], out: &mut Vec<u8>) {
    put_uvarint(out, stream.len() as u64);
    out.push(0);
    out.extend_from_slice(stream);
}

pub(super) fn compress(stream: &[u8], out: &mut Vec<u8>) {
    let Some(frame) = frame(stream) else { return copy(stream, out) };
    put_uvarint(out, stream.len() as u64);
    put_uvarint(out, frame.len() as u64);
    out.extend_from_slice(&frame);
}

fn frame(stream: &[u8]) -> Option<Vec<u8>> {
    if stream.len() < COMPRESSED_BYTES_MIN {
        return None;
    }
    COMPRESSOR.with_borrow_mut(|zstd| zstd.compress(stream)).ok().filter(|frame| frame.len() < stream.len())
}

pub(super) struct StreamReader {
    /// Maximum length of each stream.
    bytes_max: usize,
}

impl StreamReader {
    pub(super) fn new(bytes_max: usize) -> StreamReader {
        StreamReader { bytes_max }
    }

    pub(super) fn take<'a>(&self, c: &mut BatchCursor<'a>) -> Option<Cow<'a, [u8]>> {
        let len = take_len(c).filter(|len| *len <= self.bytes_max)?;
        let frame = c.sized_by_uvarint()?;
        if frame.is_empty() {
            return c.take(len).map(Cow::Borrowed);
        }
        let mut stream = Vec::with_capacity(len);
        DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress_to_buffer(frame, &mut stream)).ok()?;
        (stream.len() == len).then_some(Cow::Owned(stream))
    }
}
