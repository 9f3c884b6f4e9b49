//! Parquet files in which each row is one page, so that an index can refer to a row by its offset.
//!
//! The first column is a list, whose pages [`Page`] writes and reads. The crate `parquet` writes the other columns and
//! the footer, which only SQL needs. This module does no I/O.

mod columns;
mod file;
mod page;

pub(crate) mod fuzzing;

pub use file::{FileWriter, Row};
pub use page::{HEADER_BYTES_MAX, Page, PageError};

/// The content of the lists of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PageKind {
    Integers,
    Floats,
    Times,
}

impl PageKind {
    pub const ALL: [PageKind; 3] = [PageKind::Integers, PageKind::Floats, PageKind::Times];

    /// The start of the names of its files.
    pub fn name(self) -> &'static str {
        match self {
            PageKind::Integers => "integers",
            PageKind::Floats => "floats",
            PageKind::Times => "times",
        }
    }
}

#[cfg(test)]
mod tests;
