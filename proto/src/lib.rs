//! The protocol between nodes: messages and gRPC services, generated from `narthex/v1/*.proto`, and frames, which
//! carry payloads in formats of our own.
//!
//! All generated code is in this crate. It does not depend on the model: payloads are bytes here, and the crate that
//! defines a format encodes and decodes it. Receivers validate the names in messages. This crate opens connections
//! ([`Dialer`]); `server` listens for them.

mod channel;
mod dial;
mod frame;
#[doc(hidden)]
pub mod fuzzing;
mod methods;
mod observed_call;
mod tls;

pub use channel::{Channel, Contact};
pub use dial::{DialError, Dialer};
pub use frame::{FrameError, LEADER_HEADER, SMALL_BYTES_MAX, open, seal};
pub use methods::{CallCounts, UnknownMethods};
pub use observed_call::{CallTimes, NodeTime};
pub use tls::ClientTls;

pub mod v1 {
    #![allow(
        unreachable_pub,
        clippy::all,
        clippy::allow_attributes_without_reason,
        reason = "generated; the .proto files hold the documentation"
    )]
    tonic::include_proto!("narthex.v1");
}
