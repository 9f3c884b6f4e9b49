//! Encodes values in the layout of `cluster::codec`: little-endian, with the length before texts and lists, and a
//! version byte at the start of each message.
//!
//! Each value has exactly one encoding. Decoding checks the invariants of all types, and never allocates more than
//! the remaining bytes can justify. Chunks and batches share memory with the message.

mod replies;
mod requests;
mod rules;
mod sending;
mod series;
mod tasks;

pub(crate) use replies::{PushResponse, ReadReplies, merge_neighbours, split_large};
pub(crate) use sending::{shards_of, with_shards};
pub(crate) use series::put_part;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::codec::{Decoder, Encoder};
use cluster::{DecodeError, GenerationNumber, Group, GroupId, Incarnation, NodeId, Replica};
use model::{SeriesId, TenantId, TimeRange, TimestampMs};

use crate::message_stream::finished;

/// A longer message is never quick to decode.
const QUICK_BYTES_MAX: usize = 2000;

/// Version of all messages in this crate.
pub(crate) const VERSION: u8 = 1;

/// A value that can be part of a message.
pub(crate) trait WireRecord: Sized {
    /// Minimum length of an encoded value, at least 1. The length of a list is checked against it.
    const BYTES_MIN: usize;

    fn put(&self, out: &mut Encoder);

    fn get(from: &mut RecordSource<'_>) -> Result<Self, DecodeError>;
}

/// A message while it is decoded.
pub(crate) struct RecordSource<'a> {
    pub(crate) decoder: Decoder<'a>,
    whole: &'a Bytes,
    /// Whether decoding fails for patterns that may be slow to compile.
    rejects_slow_patterns: bool,
}

impl<'a> RecordSource<'a> {
    pub(crate) fn new(whole: &'a Bytes) -> Result<RecordSource<'a>, DecodeError> {
        Ok(RecordSource { decoder: Decoder::new(whole, "message", VERSION)?, whole, rejects_slow_patterns: false })
    }

    pub(crate) fn text(&mut self, field: &'static str) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.decoder.bytes()?).map_err(|_| DecodeError::Text { field })
    }

    /// Reads bytes that share memory with the message.
    pub(crate) fn shared(&mut self) -> Result<Bytes, DecodeError> {
        let part = self.decoder.bytes()?;
        Ok(self.whole.slice_ref(part))
    }
}

/// Encodes a message that consists of one value.
pub(crate) fn encode<R: WireRecord>(value: &R) -> Bytes {
    let mut out = Encoder::new(VERSION);
    value.put(&mut out);
    Bytes::from(out.finish())
}

/// The inverse of [`encode`].
pub(crate) fn decode<R: WireRecord>(bytes: &Bytes) -> Result<R, DecodeError> {
    finished(RecordSource::new(bytes)?)
}

/// Like [`decode`], if that takes less time than waking another thread. `None` otherwise, and after an error.
pub(crate) fn decode_if_quick<R: WireRecord>(bytes: &Bytes) -> Option<R> {
    let from = RecordSource::new(bytes).ok().filter(|_| bytes.len() <= QUICK_BYTES_MAX)?;
    finished(RecordSource { rejects_slow_patterns: true, ..from }).ok()
}

/// An error for an invalid value.
pub(crate) fn impossible(field: &'static str, found: impl Into<u64>) -> DecodeError {
    DecodeError::Value { field, found: found.into() }
}

macro_rules! number {
    ($($type:ty, $bytes:expr, $call:ident);* $(;)?) => {$(
        impl WireRecord for $type {
            const BYTES_MIN: usize = $bytes;

            fn put(&self, out: &mut Encoder) {
                out.$call(*self);
            }

            fn get(from: &mut RecordSource<'_>) -> Result<$type, DecodeError> {
                from.decoder.$call()
            }
        }
    )*};
}

number! { u8, 1, u8; u32, 4, u32; u64, 8, u64; i64, 8, i64; u128, 16, u128 }

impl WireRecord for bool {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.bool(*self);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<bool, DecodeError> {
        from.decoder.bool("flag")
    }
}

impl WireRecord for usize {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut Encoder) {
        out.u64(u64::try_from(*self).expect("usize has at most 64 bits here"));
    }

    fn get(from: &mut RecordSource<'_>) -> Result<usize, DecodeError> {
        let found = from.decoder.u64()?;
        usize::try_from(found).map_err(|_| impossible("a size", found))
    }
}

/// Declares that a type is encoded like another one.
macro_rules! like {
    ($($type:ty, $as:ty, $value:ident => $put:expr, $from:ident => $get:expr);* $(;)?) => {$(
        impl WireRecord for $type {
            const BYTES_MIN: usize = <$as>::BYTES_MIN;

            fn put(&self, out: &mut Encoder) {
                let $value = self;
                <$as>::put(&$put, out);
            }

            fn get(from: &mut RecordSource<'_>) -> Result<$type, DecodeError> {
                let $from = <$as>::get(from)?;
                Ok($get)
            }
        }
    )*};
}

like! {
    TimestampMs, i64, t => t.0, n => TimestampMs(n);
    TimeRange, (TimestampMs, TimestampMs), r => (r.mint, r.maxt), r => TimeRange::new(r.0, r.1);
    SeriesId, u128, id => id.0, n => SeriesId(n);
    GroupId, u32, id => id.0, n => GroupId(n);
    GenerationNumber, u64, g => g.0, n => GenerationNumber(n);
    Duration, u64, d => u64::try_from(d.as_millis()).unwrap_or(u64::MAX), n => Duration::from_millis(n);
}

impl WireRecord for String {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.bytes(self.as_bytes());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<String, DecodeError> {
        from.text("text").map(str::to_owned)
    }
}

impl WireRecord for Arc<str> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.bytes(self.as_bytes());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Arc<str>, DecodeError> {
        from.text("text").map(Arc::from)
    }
}

impl WireRecord for Bytes {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.bytes(self);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Bytes, DecodeError> {
        from.shared()
    }
}

impl WireRecord for TenantId {
    const BYTES_MIN: usize = 5;

    fn put(&self, out: &mut Encoder) {
        out.bytes(self.as_str().as_bytes());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TenantId, DecodeError> {
        TenantId::new(from.text("tenant")?).ok_or(DecodeError::Text { field: "tenant" })
    }
}

impl WireRecord for Replica {
    const BYTES_MIN: usize = 11;

    fn put(&self, out: &mut Encoder) {
        out.text(self.node.as_str());
        out.u64(self.incarnation.0);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Replica, DecodeError> {
        let node = NodeId::new(from.decoder.text("node id")?).ok_or(DecodeError::Text { field: "node id" })?;
        Ok(Replica { node, incarnation: Incarnation(from.decoder.u64()?) })
    }
}

impl WireRecord for Arc<Group> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.bytes(&self.encode());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Arc<Group>, DecodeError> {
        Ok(Arc::new(Group::decode(from.decoder.bytes()?)?))
    }
}

impl<R: WireRecord> WireRecord for Option<R> {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.bool(self.is_some());
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Option<R>, DecodeError> {
        if from.decoder.bool("presence")? { R::get(from).map(Some) } else { Ok(None) }
    }
}

impl<R: WireRecord> WireRecord for Vec<R> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.count(self.len());
        self.iter().for_each(|value| value.put(out));
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Vec<R>, DecodeError> {
        let count = from.decoder.count(R::BYTES_MIN)?;
        // The remaining bytes allow this many values, but these may take more memory than their encoding. So the list
        // grows as it is decoded.
        let mut values = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            values.push(R::get(from)?);
        }
        Ok(values)
    }
}

/// Keys are in ascending order.
impl<K: WireRecord + Ord, V: WireRecord> WireRecord for BTreeMap<K, V> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut Encoder) {
        out.count(self.len());
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn get(from: &mut RecordSource<'_>) -> Result<BTreeMap<K, V>, DecodeError> {
        let mut map = BTreeMap::new();
        for _ in 0..from.decoder.count(K::BYTES_MIN + V::BYTES_MIN)? {
            let key = K::get(from)?;
            let value = V::get(from)?;
            if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(DecodeError::Rule { rule: "keys are in ascending order" });
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}

macro_rules! tuple {
    ($($name:ident $at:tt),+) => {
        impl<$($name: WireRecord),+> WireRecord for ($($name,)+) {
            const BYTES_MIN: usize = 0 $(+ $name::BYTES_MIN)+;

            fn put(&self, out: &mut Encoder) {
                $(self.$at.put(out);)+
            }

            fn get(from: &mut RecordSource<'_>) -> Result<Self, DecodeError> {
                Ok(($($name::get(from)?,)+))
            }
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
