//! An ingester or store in another process, as a node that runs tasks.

use std::sync::Arc;

use futures::stream::{BoxStream, unfold};
use futures::{FutureExt, StreamExt};
use proto::v1::tasks_client::TasksClient;
use role_api::{TaskMessage, TaskNode, TaskRequest};
use tokio::time::Instant;

use super::{Messages, NodeLink, ReadError};
use crate::MESSAGE_BYTES_MAX;
use crate::record::decode;

/// Calls the service `Tasks` of one node.
pub(crate) struct RemoteTaskNode(pub(crate) Arc<NodeLink>);

impl TaskNode for RemoteTaskNode {
    fn run(&self, request: TaskRequest) -> BoxStream<'static, TaskMessage> {
        let link = self.0.clone();
        let response = async move {
            let timeout = link.time_until(request.deadline);
            let deadline = Instant::now() + timeout;
            let mut client = TasksClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let fields = crate::cuts::request_fields([request.cut.and_then(storage::WriteCut::time)]);
            let reason = match client.run(link.framed_with(&request, fields, timeout)).await {
                Ok(response) => {
                    return task_messages(Messages::Stream { stream: Box::new(response.into_inner()), deadline });
                }
                Err(status) => ReadError::from(status).to_string(),
            };
            futures::stream::iter([TaskMessage::Rejected(reason)]).boxed()
        };
        response.flatten_stream().boxed()
    }
}

/// Decodes the messages of a task. A stream that breaks ends with a rejection.
fn task_messages(messages: Messages) -> BoxStream<'static, TaskMessage> {
    let next = |messages: Option<Messages>| async move {
        let mut messages = messages?;
        let read = messages.next().await.and_then(|bytes| Ok(decode::<TaskMessage>(&bytes)?));
        let message = read.unwrap_or_else(|error| TaskMessage::Rejected(error.to_string()));
        let continues = matches!(message, TaskMessage::Progress(_) | TaskMessage::State(_));
        Some((message, continues.then_some(messages)))
    };
    unfold(Some(messages), next).boxed()
}
