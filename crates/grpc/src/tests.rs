//! Tests calls over real sockets, with fake implementations of the traits.

mod calls;
mod compact;
mod connections;
mod layout;
mod rejections;
mod status;
mod streams;
mod support;
