//! The frames of a snapshot, and the fields within them.

use std::path::PathBuf;
use std::sync::Arc;

use disk::File;
use model::{Labels, PackedLabels, SeriesId, TenantId};
use zstd::zstd_safe;

use super::{MAGIC_BYTES, SnapshotFormat, kind};
use crate::Error;

const FRAME_HEADER_BYTES: usize = 9;
/// Twice as fast as level 1, for a tenth more bytes. A large head is written every few samples of a series.
const ZSTD_LEVEL: i32 = -1;
/// Limits the memory that a frame can require. A frame that would shrink more is not compressed.
const COMPRESSION_RATIO_MAX: usize = 256;

pub(super) type FrameCorruption = &'static str;

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).expect("far below 4 GiB").to_le_bytes());
    out.extend_from_slice(bytes);
}

pub(super) fn put_count(out: &mut Vec<u8>, n: usize) {
    out.extend_from_slice(&u32::try_from(n).expect("far below 2^32").to_le_bytes());
}

pub(super) fn put_frame_header(out: &mut Vec<u8>, kind: u8, body: &[u8]) {
    put_count(out, body.len() + 1);
    out.extend_from_slice(&crc32c::crc32c_append(crc32c::crc32c(&[kind]), body).to_le_bytes());
    out.push(kind);
}

pub(super) struct Writer {
    pub(super) file: Arc<dyn File>,
    pub(super) path: PathBuf,
    pub(super) at: u64,
    pub(super) frames: u32,
    pub(super) format: SnapshotFormat,
    /// Reusable buffer for a compressed body.
    pub(super) compressed: Vec<u8>,
}

impl Writer {
    pub(super) fn frame(&mut self, kind: u8, body: &[u8]) -> Result<(), Error> {
        let mut compressed = std::mem::take(&mut self.compressed);
        if self.format == SnapshotFormat::Compact && compress(body, &mut compressed) {
            self.write_frame(kind | kind::COMPRESSED, &compressed)?;
        } else {
            self.write_frame(kind, body)?;
        }
        self.compressed = compressed;
        Ok(())
    }

    fn write_frame(&mut self, kind: u8, body: &[u8]) -> Result<(), Error> {
        let mut header = Vec::with_capacity(FRAME_HEADER_BYTES);
        put_frame_header(&mut header, kind, body);
        self.frames += 1;
        self.write(&header)?;
        self.write(body)
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_at(bytes, self.at).map_err(Error::io("write", &self.path))?;
        self.at += bytes.len() as u64;
        Ok(())
    }
}

/// Replaces `out` by the compressed body. Returns whether the frame should use the compressed form.
fn compress(body: &[u8], out: &mut Vec<u8>) -> bool {
    // zstd fails if the result exceeds the capacity.
    ensure_capacity(out, body.len());
    let useful = body.len().div_ceil(COMPRESSION_RATIO_MAX)..body.len();
    zstd_safe::compress(out, body, ZSTD_LEVEL).is_ok_and(|bytes| useful.contains(&bytes))
}

/// Replaces `out` by the body.
fn decompress(compressed: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let bytes = usize::try_from(zstd_safe::get_frame_content_size(compressed).ok()??).ok()?;
    if bytes.div_ceil(COMPRESSION_RATIO_MAX) > compressed.len() {
        return None;
    }
    ensure_capacity(out, bytes);
    (zstd_safe::decompress(out, compressed) == Ok(bytes)).then_some(())
}

/// Gives a buffer this capacity, and may drop its content. The frames of partitions have nearly the same size, so with
/// some headroom the buffer is allocated once. New pages cost more than decompressing into them.
fn ensure_capacity(buffer: &mut Vec<u8>, bytes: usize) {
    if buffer.capacity() < bytes {
        *buffer = Vec::with_capacity(bytes + bytes / 8);
    }
}

/// Reads fields from the front of a frame. Returns `None` if it ends too early.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }
    pub(super) fn arrays<const N: usize>(
        &mut self,
        count: usize,
    ) -> Option<impl Iterator<Item = [u8; N]> + use<'a, N>> {
        Some(self.0.split_off(..count.checked_mul(N)?)?.as_chunks().0.iter().copied())
    }
    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }
    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
    pub(super) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }
    pub(super) fn id(&mut self) -> Option<SeriesId> {
        self.array().map(|b| SeriesId(u128::from_le_bytes(b)))
    }
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let n = usize::try_from(self.u32()?).ok()?;
        let (head, rest) = self.0.split_at_checked(n)?;
        self.0 = rest;
        Some(head)
    }
    pub(super) fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }
    pub(super) fn tenant(&mut self) -> Option<TenantId> {
        TenantId::new(self.text()?)
    }
    pub(super) fn packed(&mut self) -> Option<PackedLabels<'a>> {
        PackedLabels::check(self.bytes()?)
    }
    pub(super) fn labels(&mut self) -> Option<Labels> {
        self.packed().map(PackedLabels::to_labels)
    }
}

/// The length of the frame at `start` without length and checksum, its checksum, and its kind.
pub(super) fn header_at(file: &dyn File, start: u64) -> Result<(u32, u32, u8), FrameCorruption> {
    let header = file.bytes(start, FRAME_HEADER_BYTES).map_err(|_| "it ends too early")?;
    let mut fields = Fields(&header);
    Ok((fields.u32().unwrap_or(0), fields.u32().unwrap_or(0), header[8] & !kind::COMPRESSED))
}

#[derive(Default)]
pub(super) struct FrameBuffers {
    stored: Vec<u8>,
    decompressed: Vec<u8>,
}

/// Reads the frame at `start`, and checks it. Returns its kind and body.
pub(super) fn frame_at<'a>(
    file: &dyn File,
    start: u64,
    buffers: &'a mut FrameBuffers,
) -> Result<(u8, &'a [u8]), FrameCorruption> {
    let (len, crc, kind) = header_at(file, start)?;
    let end = file.len().map_err(|_| "its length cannot be read")?;
    if len == 0 || start + 8 + u64::from(len) > end {
        return Err("it ends too early");
    }
    let buffer = &mut buffers.stored;
    ensure_capacity(buffer, len as usize);
    buffer.resize(len as usize, 0);
    file.read_at(buffer, start + 8).map_err(|_| "it cannot be read")?;
    if crc32c::crc32c(buffer) != crc {
        return Err("a checksum is wrong");
    }
    if buffer[0] & kind::COMPRESSED == 0 {
        return Ok((kind, &buffer[1..]));
    }
    decompress(&buffer[1..], &mut buffers.decompressed).ok_or("a frame cannot be decompressed")?;
    Ok((kind, &buffers.decompressed))
}

/// For fuzzing only: a valid snapshot without compression, in which a changed byte is a changed field.
pub(crate) fn decompressed(file: &dyn File) -> Vec<u8> {
    let mut out = file.bytes(0, MAGIC_BYTES).expect("it is valid").to_vec();
    let mut at = MAGIC_BYTES as u64;
    let mut buffers = FrameBuffers::default();
    while let Ok((len, ..)) = header_at(file, at) {
        let (kind, body) = frame_at(file, at, &mut buffers).expect("it is valid");
        put_frame_header(&mut out, kind, body);
        out.extend_from_slice(body);
        at += 8 + u64::from(len);
    }
    out
}

/// For fuzzing only: corrects the checksums of all frames.
pub(crate) fn with_valid_checksums(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut at = MAGIC_BYTES;
    while let Some(len) = bytes.get(at..at + 4) {
        let len = u32::from_le_bytes(len.try_into().expect("4 bytes")) as usize;
        let Some(body) = bytes.get(at + 8..at + 8 + len) else { break };
        let crc = crc32c::crc32c(body);
        bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
        at += 8 + len;
    }
    bytes
}
