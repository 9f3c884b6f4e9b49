//! Relabelling like Prometheus' `model/relabel`: rules that change, keep or drop label sets. This crate has only pure
//! functions. The `config` crate parses YAML, and [`compile`] turns its rules into [`Rule`]s.

pub mod case;
mod configured;
#[doc(hidden)]
pub mod fuzzing;
mod meta_filter;
mod name_filter;
mod process;
mod pushed;
mod rule;

pub use config::NameValidation;
pub use configured::compile;
pub use meta_filter::MetaFilter;
pub use name_filter::NameFilter;
pub use process::{Verdict, dropping_rule, process, relabel};
pub use pushed::{drops_all_pushed, relabel_pushed};
pub use rule::{Draft, Fields, InvalidRule, ReadError, Rule};
