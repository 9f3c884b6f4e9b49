//! Responses that are built as a whole. They count in the memory of queries until they are sent.

use bytes::Bytes;
use model::Labels;
use promql_engine::Reservation;
use tenant_access::Caller;

use super::Api;
use super::response::{ApiResponse, ApiResult, enveloped};

/// What the allocator and a growing list add to each item.
const ITEM_BYTES: usize = 48;

/// Responses up to this size get no reservation, which would not count them anyway.
const SMALL_BYTES_MAX: usize = 1 << 20;

pub(crate) fn text_bytes(text: &str) -> u64 {
    (ITEM_BYTES + text.len()) as u64
}

pub(crate) fn labels_bytes(labels: &Labels) -> u64 {
    (ITEM_BYTES + labels.as_packed().len()) as u64
}

/// A list in JSON. The caller has added the items to `memory` with [`Reservation::keep`].
pub(crate) fn list<T>(
    items: impl IntoIterator<Item = T>,
    warnings: &[String],
    memory: Reservation,
    put: impl Fn(&mut Vec<u8>, T),
) -> ApiResult {
    let mut outcome = Ok(());
    let json = enveloped(warnings, |out| {
        out.push(b'[');
        outcome = items.into_iter().enumerate().try_for_each(|(i, item)| {
            if i > 0 {
                out.push(b',');
            }
            put(out, item);
            memory.grow_to(out.len() as u64)
        });
        out.push(b']');
    });
    outcome?;
    Ok(ApiResponse::Held(json, memory))
}

/// Builds a response of about `bytes`. A large one is reserved first, and written on the pool.
pub(crate) async fn estimated(
    api: &Api,
    caller: &Caller,
    bytes: usize,
    warnings: Vec<String>,
    put: impl FnOnce(&mut Vec<u8>) + Send + 'static,
) -> ApiResult {
    estimated_in(api, api.reservation(caller), bytes, warnings, put).await
}

/// Like [`estimated`], for a request that already has `memory`.
pub(crate) async fn estimated_in(
    api: &Api,
    memory: Reservation,
    bytes: usize,
    warnings: Vec<String>,
    put: impl FnOnce(&mut Vec<u8>) + Send + 'static,
) -> ApiResult {
    if bytes <= SMALL_BYTES_MAX {
        return Ok(ApiResponse::with_warnings(warnings, put));
    }
    memory.grow_to(bytes as u64)?;
    let write = move || -> ApiResult {
        let json = enveloped(&warnings, |out| {
            out.reserve_exact(bytes);
            put(out);
        });
        memory.grow_to(json.len() as u64)?;
        Ok(ApiResponse::Held(json, memory))
    };
    api.compute(write).await?
}

/// Counts a response that was built without a reservation. Building it involves no await, so at most one response per
/// thread is uncounted.
pub(crate) fn count(api: &Api, caller: &Caller, response: ApiResponse) -> ApiResult {
    match response {
        ApiResponse::Data(json) if json.len() > SMALL_BYTES_MAX => {
            let memory = api.reservation(caller);
            memory.keep(json.len() as u64)?;
            Ok(ApiResponse::Held(json, memory))
        }
        other => Ok(other),
    }
}

/// A body that releases `memory` when it is sent, or when its connection ends.
pub(crate) fn body(bytes: Vec<u8>, memory: Reservation) -> Bytes {
    Bytes::from_owner(HeldBody { bytes, _memory: memory })
}

struct HeldBody {
    bytes: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for HeldBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
