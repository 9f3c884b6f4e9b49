//! `narthex tool import --url`: brings samples from folders, files or a server into a running Narthex.
//!
//! `server`, `files` and `folder` turn a source into origins, which yield local blocks. `naming` decides which labels
//! their series get, and [`crate::intake`] does the rest.
//!
//! All functions block, and must not be called inside an async runtime.

mod error;
mod external_labels;
mod files;
mod folder;
mod naming;
mod parquet;
mod run;
mod server;
mod text;

pub use error::{Error, TextDefect};
pub use naming::LabelFlag;
pub use run::{HistoryImport, ImportSource, ImportTotals};
pub use server::ServerSource;
