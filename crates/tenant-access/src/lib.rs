//! Decides whose a request is and what it may do, by `--tenants.file`.
//!
//! One guard stands in front of all routes. Handlers take their tenant from the [`Caller`] that it adds to a request.

mod access;
mod caller;

pub use access::{Access, Need};
pub use caller::{Caller, Denied};
