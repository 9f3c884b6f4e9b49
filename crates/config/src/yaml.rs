//! Reads and writes YAML like Go's `yaml.v2`, which defines the format of Prometheus' configuration. [`tree`] parses a
//! text with positions, [`scalar`] determines the type of plain scalars, [`decode`] and [`record`] decode into structs
//! that contain the defaults, and [`emit`] prints them with the same bytes as Go.
//!
//! The parser is `granit-parser`, which `serde-saphyr` uses too. It supports YAML 1.2. [`tree`] rejects
//! syntax that libyaml's YAML 1.1 does not have, and `libyaml` rewrites syntax that only libyaml has.

pub(crate) mod decode;
pub(crate) mod emit;
mod key_order;
mod libyaml;
pub(crate) mod record;
pub(crate) mod scalar;
mod spelling;
pub(crate) mod tree;
mod written;

pub use decode::UnknownKeys;
pub(crate) use decode::{Decode, Decoder, Fail, RecordRejection, reject, reject_at};
pub(crate) use emit::{Encode, OutputValue};
pub(crate) use record::record;
pub(crate) use tree::{Document, NodeId};
pub(crate) use written::as_written;
