//! The service `Tasks`: runs tasks of queriers.

use std::sync::Arc;

use futures::StreamExt;
use proto::v1::PeerRequest;
use proto::v1::tasks_server::{Tasks, TasksServer};
use role_api::{TaskNode, TaskRequest};
use tonic::{Request, Response, Status};

use super::{CallGate, ReplyStream, ServingNode};
use crate::MESSAGE_BYTES_MAX;
use crate::record::encode;

/// Serves a [`TaskNode`].
pub struct TasksService {
    gate: CallGate,
    node: Arc<dyn TaskNode>,
}

impl TasksService {
    /// Creates the service of this node.
    pub fn server(own: ServingNode, node: Arc<dyn TaskNode>) -> TasksServer<TasksService> {
        TasksServer::new(TasksService { gate: CallGate::new(own), node })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Tasks for TasksService {
    type RunStream = ReplyStream;

    async fn run(&self, request: Request<PeerRequest>) -> Result<Response<ReplyStream>, Status> {
        let (call, task) = self.gate.admit_matchers::<TaskRequest>(request).await?;
        let cut = crate::cuts::decode_at(&call.request_fields.cuts_ms, 0).map(storage::WriteCut::Time);
        let task = TaskRequest { deadline: call.deadline.map(tokio::time::Instant::into_std), cut, ..task };
        Ok(call.stream(self.node.run(task).map(|message| encode(&message))))
    }
}
