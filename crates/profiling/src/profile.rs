//! The format of pprof: `profile.proto` of github.com/google/pprof, with the names of functions but no addresses.
//!
//! The encoders of other crates either bring a second version of prost, or switch off its recursion limit for the whole
//! binary.

use std::collections::HashMap;
use std::time::Duration;

use protowire::write::{put_bytes, put_message, put_number};

pub(crate) struct Profile {
    pub(crate) kind: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) duration: Duration,
    pub(crate) samples: Vec<Sample>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Sample {
    /// The call stack, the innermost function first.
    pub(crate) functions: Vec<String>,
    pub(crate) value: u64,
}

impl Profile {
    /// The index of a function's name in the table of strings is also the id of the function and of its location.
    pub(crate) fn encode(&self) -> Vec<u8> {
        const SAMPLE_TYPE: u64 = 1;
        const SAMPLE: u64 = 2;
        const LOCATION: u64 = 4;
        const FUNCTION: u64 = 5;
        const STRING: u64 = 6;
        const DURATION_NANOS: u64 = 10;
        let mut out = Vec::new();
        let mut strings = vec!["", self.kind, self.unit];
        let first_function = strings.len() as u64;
        put_message(&mut out, SAMPLE_TYPE, |out| {
            put_number(out, 1, 1);
            put_number(out, 2, 2);
        });
        let mut ids = HashMap::new();
        for sample in &self.samples {
            put_message(&mut out, SAMPLE, |out| {
                for function in &sample.functions {
                    let id = ids.entry(function).or_insert_with(|| {
                        strings.push(function);
                        strings.len() as u64 - 1
                    });
                    put_number(out, 1, *id);
                }
                put_number(out, 2, sample.value);
            });
        }
        for id in first_function..strings.len() as u64 {
            put_message(&mut out, LOCATION, |out| {
                put_number(out, 1, id);
                put_message(out, 4, |line| put_number(line, 1, id));
            });
            put_message(&mut out, FUNCTION, |out| {
                put_number(out, 1, id);
                put_number(out, 2, id);
            });
        }
        for string in strings {
            put_bytes(&mut out, STRING, string.as_bytes());
        }
        put_number(&mut out, DURATION_NANOS, self.duration.as_nanos() as u64);
        out
    }
}
