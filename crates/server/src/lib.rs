//! The HTTP layer that all roles share: a listener, request bodies, and the response to `/metrics`.
//!
//! It has no logic of a role and no routes of an API. The only configuration file it reads is that of the listener.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod bind;
mod body;
mod client;
mod connections;
mod foreign_pages;
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod listen;
mod login;
mod metrics_page;
mod offload;
mod raw_target;
mod route_prefix;
mod stall;
mod throttle;
mod unknown_routes;
mod web;

pub use body::{BodyError, BodyReader, ReadTimeout, read_body, reserved_body};
pub use client::{RequestClient, TokenName, truncated_header};
pub use connections::{IdleTime, ListenerMetrics, default_connections_max};
pub use foreign_pages::reject_foreign_pages;
pub use host::{host_name, reachable_address};
pub use listen::{CONNECTION_AGE_MAX, Limits, ListenError, Probes, Server, status_only};
pub use login::{LoginStatus, TokenChecker};
pub use metrics_page::metrics_page;
pub use offload::Offload;
pub use route_prefix::RoutePrefix;
pub use throttle::Throttle;
pub use web::{Web, WebError};
