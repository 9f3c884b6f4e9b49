//! The roles of `narthex ROLE`. Each file has the flags of a role, and the function `add` that adds it to a node.

pub(crate) mod all;
pub(crate) mod compactor;
pub(crate) mod distributor;
pub(crate) mod ingester;
mod one_address;
pub(crate) mod querier;
pub(crate) mod read_path;
pub(crate) mod ruler;
pub(crate) mod scraper;
pub(crate) mod store;
pub(crate) mod wiring;
