//! Carries [`SelectRequest::narrowed_by`] and [`SelectRequest::cut`] in the fields of a request.

use model::Matcher;
use proto::v1::RequestFields;
use storage::{SelectRequest, WriteCut};
use tonic::Status;

use crate::cuts;
use crate::record::encode;
use crate::service::AdmittedCall;

/// Longer matchers are left out, so that they never make a request too large.
const BYTES_MAX: usize = 64 << 10;

pub(crate) fn encode_request_fields(requests: &[SelectRequest]) -> RequestFields {
    let fields = cuts::request_fields(requests.iter().map(|request| request.cut.and_then(WriteCut::time)));
    if requests.iter().all(|request| request.narrowed_by.is_empty()) {
        return fields;
    }
    let encoded = encode(&Vec::from_iter(requests.iter().map(|request| request.narrowed_by.clone())));
    RequestFields { narrowed_by: (encoded.len() <= BYTES_MAX).then(|| proto::seal(encoded)), ..fields }
}

/// Adds the matchers and cuts in the fields of `call` to its `requests`.
pub(crate) async fn read(mut call: AdmittedCall, requests: &mut [SelectRequest]) -> Result<AdmittedCall, Status> {
    for (at, request) in requests.iter_mut().enumerate() {
        request.cut = cuts::decode_at(&call.request_fields.cuts_ms, at).map(WriteCut::Time);
    }
    let Some(frame) = call.request_fields.narrowed_by.take() else {
        return Ok(call);
    };
    let (call, lists) = call.decode_matchers::<Vec<Vec<Matcher>>>(proto::open(Some(frame), BYTES_MAX)?).await?;
    for (request, matchers) in requests.iter_mut().zip(lists) {
        request.narrowed_by = matchers;
    }
    Ok(call)
}
