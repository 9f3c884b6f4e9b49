//! Tests calls over real sockets, with fake implementations of the traits.

mod calls;
mod compact;
mod connections;
mod layout;
mod refusals;
mod streams;
mod support;
