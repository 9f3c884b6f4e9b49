//! The roles of `narthex ROLE`. Each file has the flags of a role, and connects its parts.

pub(crate) mod all;
mod binding;
pub(crate) mod compactor;
pub(crate) mod distributor;
pub(crate) mod ingester;
mod pairs;
pub(crate) mod querier;
mod read_path;
pub(crate) mod ruler;
pub(crate) mod scraper;
pub(crate) mod store;
mod wiring;
