//! The gRPC service `Receiver`.

use model::{DurationMs, TenantId};
use proto::v1::receiver_server::{Receiver, ReceiverServer};
use proto::v1::{ConnectionsReply, ConnectionsRequest, WritesReply, WritesRequest};
use proto::{SMALL_BYTES_MAX, v1};
use tonic::{Request, Response, Status};

use crate::{TenantWrites, WriteReport, WriteTable};

pub struct ReceiverService {
    cluster: String,
    table: WriteTable,
}

impl ReceiverService {
    pub fn server(cluster: String, table: WriteTable) -> ReceiverServer<ReceiverService> {
        ReceiverServer::new(ReceiverService { cluster, table }).max_decoding_message_size(SMALL_BYTES_MAX)
    }

    fn check_cluster(&self, cluster: &str) -> Result<(), Status> {
        if cluster == self.cluster { Ok(()) } else { Err(Status::permission_denied("it belongs to another cluster")) }
    }
}

#[tonic::async_trait]
impl Receiver for ReceiverService {
    async fn writes(&self, request: Request<WritesRequest>) -> Result<Response<WritesReply>, Status> {
        self.check_cluster(&request.get_ref().cluster)?;
        let encode = |(tenant, writes): (TenantId, TenantWrites)| v1::TenantWrites {
            tenant: tenant.to_string(),
            idle_ms: writes.idle.0,
            lag_ms: writes.lag.map(|lag| lag.0),
            is_throttled: writes.is_throttled,
            samples_per_second: writes.samples_per_second,
            unavailable_age_ms: writes.unavailable_age.map(|age| age.0),
            routed: writes.routed,
        };
        Ok(Response::new(WritesReply { tenants: self.table.report().into_iter().map(encode).collect() }))
    }

    async fn connections(&self, request: Request<ConnectionsRequest>) -> Result<Response<ConnectionsReply>, Status> {
        let request = request.into_inner();
        self.check_cluster(&request.cluster)?;
        let tenant = TenantId::new(&request.tenant).ok_or_else(|| Status::invalid_argument("the tenant is invalid"))?;
        Ok(Response::new(ConnectionsReply { connections: self.table.connections(&tenant) }))
    }
}

pub(crate) fn decode_report(reply: WritesReply) -> WriteReport {
    let decode = |sent: v1::TenantWrites| {
        let writes = TenantWrites {
            idle: DurationMs(sent.idle_ms),
            lag: sent.lag_ms.map(DurationMs),
            is_throttled: sent.is_throttled,
            samples_per_second: sent.samples_per_second.max(0.0),
            unavailable_age: sent.unavailable_age_ms.map(DurationMs),
            routed: sent.routed,
        };
        Some((TenantId::new(&sent.tenant)?, writes))
    };
    reply.tenants.into_iter().filter_map(decode).collect()
}
