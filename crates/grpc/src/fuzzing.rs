//! Fuzz targets: messages from the network.

mod seeds;

use std::sync::Arc;

use bytes::Bytes;
use cluster::Replica;
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange, TimestampMs};
use replication::alone::Voucher;
use replication::manifest::BlockName;
use replication::replica::{ListReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{FetchRequest, IndexEntry, LabelRequest, ManifestReply, RulerStatus, SendingStatus, SnapshotReply};
use storage::{SelectError, SelectRequest, WantedLabels};

use crate::message_stream::{SeriesMessages, SeriesReader, StreamMessage, finished, items, read};
use crate::record::{PushResponse, ReadReplies, WireRecord, decode, encode};

pub use seeds::{requests, responses, streams};

/// A decoded value must be encoded to the same bytes.
fn one_encoding<R: WireRecord>(bytes: &Bytes) {
    if let Ok(value) = decode::<R>(bytes) {
        assert_eq!(encode(&value), *bytes, "a message has one encoding");
    }
}

/// Decodes the bytes as every type of request.
#[doc(hidden)]
pub fn fuzz_requests(bytes: &[u8]) {
    let bytes = &Bytes::copy_from_slice(bytes);
    one_encoding::<(Replica, GroupEntry, u64)>(bytes);
    one_encoding::<(GroupEntry, TimestampMs)>(bytes);
    one_encoding::<FetchRequest>(bytes);
    one_encoding::<SendingStatus>(bytes);
    one_encoding::<GroupEntry>(bytes);
    one_encoding::<(GroupEntry, SelectRequest)>(bytes);
    one_encoding::<(GroupEntry, Vec<SelectRequest>)>(bytes);
    one_encoding::<(GroupEntry, TimeRange, Position)>(bytes);
    one_encoding::<(GroupEntry, role_api::ChangesRequest)>(bytes);
    one_encoding::<(GroupEntry, LabelRequest)>(bytes);
    one_encoding::<(TenantId, TimeRange, Vec<Vec<Matcher>>)>(bytes);
    one_encoding::<TenantId>(bytes);
    one_encoding::<(Vec<BlockName>, SelectRequest)>(bytes);
    one_encoding::<(TenantId, String)>(bytes);
    one_encoding::<(GroupEntry, TenantId, TimeRange)>(bytes);
    one_encoding::<role_api::TaskRequest>(bytes);
    cluster::fuzzing::fuzz_group(bytes);
}

/// Decodes the bytes as every response of a single message.
#[doc(hidden)]
pub fn fuzz_responses(bytes: &[u8]) {
    let bytes = &Bytes::copy_from_slice(bytes);
    one_encoding::<PushResponse>(bytes);
    one_encoding::<(GroupEntry, Vec<Bytes>)>(bytes);
    one_encoding::<ListReply>(bytes);
    one_encoding::<SealReply>(bytes);
    one_encoding::<ReadReply>(bytes);
    one_encoding::<Vec<Vec<Bytes>>>(bytes);
    one_encoding::<Voucher>(bytes);
    one_encoding::<role_api::ChangesReply>(bytes);
    one_encoding::<SnapshotReply>(bytes);
    one_encoding::<ManifestReply>(bytes);
    one_encoding::<SelectError>(bytes);
    one_encoding::<role_api::TaskMessage>(bytes);
    one_encoding::<RulerStatus>(bytes);
    one_encoding::<crate::empty_selectors::FullStatus>(bytes);
    one_encoding::<role_api::TenantStatus>(bytes);
}

/// Decodes the bytes as a message of a streamed response.
#[doc(hidden)]
pub fn fuzz_messages(bytes: &[u8]) {
    fn read_stream<R: WireRecord>(bytes: &Bytes) {
        match read(bytes) {
            Ok(StreamMessage::Head(from)) => drop(finished::<R>(from)),
            Ok(StreamMessage::Fragment(from)) => drop(items::<R>(from, &mut Vec::new())),
            Ok(StreamMessage::Series(_) | StreamMessage::End(_) | StreamMessage::Failed(_)) | Err(_) => {}
        }
    }
    let bytes = &Bytes::copy_from_slice(bytes);
    read_stream::<Bytes>(bytes);
    read_stream::<String>(bytes);
    read_stream::<Bytes>(bytes);
    read_stream::<ExemplarSeries>(bytes);
    read_stream::<(String, Metadata)>(bytes);
    read_stream::<(String, Vec<(String, u64)>)>(bytes);
    read_stream::<IndexEntry>(bytes);
    read_stream::<(storage::ImportedBlock, storage::ForeignBlocks)>(bytes);
    read_stream::<ReadReply>(bytes);
    read_stream::<ReadReplies>(bytes);
    read_stream::<(ReadReply, storage::PartitionSet)>(bytes);
    read_stream::<(BlockName, role_api::BlockOutline)>(bytes);
    if let Ok(StreamMessage::Series(from)) = read(bytes)
        && let Ok(batch) = SeriesReader::default().fragment(from)
    {
        // Decoded series can be sent again.
        let fragments: Vec<Bytes> = SeriesMessages::new(batch.clone(), 0, Arc::new(WantedLabels::All)).collect();
        let mut reader = SeriesReader::default();
        let again = fragments.iter().flat_map(|fragment| match read(fragment) {
            Ok(StreamMessage::Series(from)) => reader.fragment(from).expect("encoded fragments can be decoded"),
            _ => unreachable!("the fragments contain series"),
        });
        assert!(again.map(|series| series.chunks).eq(batch.into_iter().map(|series| series.chunks)));
    }
}
