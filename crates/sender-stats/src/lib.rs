//! What the nodes that receive writes know about their senders.
//!
//! Each querier and distributor counts requests in its [`WriteTable`]. Other nodes fetch it through [`Receivers`]: queriers
//! to show connections, rulers to notice outages, and other receivers to share the rates of tenants. No leader takes
//! part, and nothing is stored.

mod connections;
mod fetch;
mod rates;
mod routed;
mod service;
mod table;
mod window;

pub use connections::{TIMED_OUT, TenantConnections, WriteConnection, WriteConnectionState};
pub use fetch::{ReceiverFetchError, ReceiverPeers, Receivers};
pub use proto::v1::RoutedRequest;
pub use service::ReceiverService;
pub use table::{THROTTLED, TenantWrites, WriteReport, WriteTable};
