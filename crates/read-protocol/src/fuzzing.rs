//! Fuzz targets: bytes of clients and of endpoints. What is accepted must be safe to merge.

use bytes::Bytes;
use model::varint::put_uvarint;

use crate::grpc::{self, GrpcCompression};
use crate::store_api::{self, ResponseItem, StoreAnnouncement, StoreApiMethod};
use crate::{DecodeError, RawSeries, remote_read};

/// Uses the bytes as a request and as both responses of remote read, with and without their envelope.
pub fn fuzz_remote_read(bytes: &[u8]) {
    let mut framed = Vec::new();
    put_uvarint(&mut framed, bytes.len() as u64);
    framed.extend(crc32c::crc32c(bytes).to_be_bytes());
    framed.extend(bytes);
    for body in [bytes.to_vec(), remote_write::compress(bytes), framed] {
        drop(remote_read::RemoteReadRequest::decode(&body));
        drop(remote_read::read_samples(&body, |_, series| merge(series)));
        drop(remote_read::read_frames(&body.into(), 1 << 20, |_, series| merge(series)));
    }
}

/// Uses the bytes as each request and response of StoreAPI, with and without the framing of gRPC.
pub fn fuzz_store_api(bytes: &[u8]) {
    let mut framed = Vec::new();
    grpc::put_frame(&mut framed, bytes, GrpcCompression::Identity);
    for body in [Bytes::copy_from_slice(bytes), framed.into()] {
        drop(StoreAnnouncement::decode(&body));
        drop(store_api::read_downsampled::<DecodeError>(&body, |_| Ok(())));
        for method in StoreApiMethod::ALL {
            let message = grpc::read_request(&body, GrpcCompression::Snappy);
            drop(message.and_then(|message| store_api::StoreApiRequest::decode(method, &message)));
            drop(store_api::read_response(method, &body, |item| match item {
                ResponseItem::Series(series) => merge(series),
                ResponseItem::Downsampled(..) | ResponseItem::Text(_) | ResponseItem::Warning(_) => Ok(()),
            }));
        }
    }
    let text = String::from_utf8_lossy(bytes);
    grpc::unescape(&text);
    assert_eq!(grpc::unescape(&grpc::escape(&text)), text);
}

fn merge(series: RawSeries) -> Result<(), DecodeError> {
    let merged = storage::chunks::disjoint(series.chunks, &|_| Ok(())).expect("chunks were checked");
    assert!(merged.windows(2).all(|pair| pair[0].maxt < pair[1].mint));
    Ok(())
}
