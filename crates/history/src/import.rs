//! `narthex tool import --url`: brings samples from a folder, a text or a server into a running Narthex.
//!
//! Each source yields local blocks, one at a time. A block is compared with the destination, what is missing there is
//! uploaded, and it is compared again once queries can see it. No state outlasts a run: the next one finds what is done
//! by the first comparison.
//!
//! All functions block, and must not be called inside an async runtime.

mod compare;
mod destination;
mod error;
mod external_labels;
mod import;
mod retention;
mod server;
mod text;
mod victoria;

pub use destination::Summary;
pub use error::{Error, TextFault};
pub use import::{Import, Source};
pub use server::ServerSource;
