//! The frames of a snapshot, and the fields within them.

use std::path::PathBuf;
use std::sync::Arc;

use disk::File;
use model::{Labels, PackedLabels, SeriesId, TenantId};

use super::MAGIC;
use crate::Error;

const FRAME_HEADER_BYTES: usize = 9;

pub(super) type Damage = &'static str;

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
}

impl Writer {
    pub(super) fn frame(&mut self, kind: u8, body: &[u8]) -> Result<(), Error> {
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

/// Reads fields from the front of a frame. Returns `None` if it ends too early.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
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
pub(super) fn header_at(file: &dyn File, start: u64) -> Result<(u32, u32, u8), Damage> {
    let header = file.bytes(start, FRAME_HEADER_BYTES).map_err(|_| "it ends too early")?;
    let mut fields = Fields(&header);
    Ok((fields.u32().unwrap_or(0), fields.u32().unwrap_or(0), header[8]))
}

/// Reads the frame at `start` into `buffer`, and checks it. Returns its kind and body.
pub(super) fn frame_at<'a>(file: &dyn File, start: u64, buffer: &'a mut Vec<u8>) -> Result<(u8, &'a [u8]), Damage> {
    let (len, crc, kind) = header_at(file, start)?;
    let end = file.len().map_err(|_| "its length cannot be read")?;
    if len == 0 || start + 8 + u64::from(len) > end {
        return Err("it ends too early");
    }
    buffer.reserve_exact((len as usize).saturating_sub(buffer.len()));
    buffer.resize(len as usize, 0);
    file.read_at(buffer, start + 8).map_err(|_| "it cannot be read")?;
    if crc32c::crc32c(buffer) != crc {
        return Err("a checksum is wrong");
    }
    Ok((kind, &buffer[1..]))
}

/// For fuzzing only: corrects the checksums of all frames.
pub(crate) fn with_valid_checksums(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut at = MAGIC.len();
    while let Some(len) = bytes.get(at..at + 4) {
        let len = u32::from_le_bytes(len.try_into().expect("4 bytes")) as usize;
        let Some(body) = bytes.get(at + 8..at + 8 + len) else { break };
        let crc = crc32c::crc32c(body);
        bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
        at += 8 + len;
    }
    bytes
}
