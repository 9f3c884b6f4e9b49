//! `LabelMatcher` and time ranges, which both protocols encode alike.

use model::{MatchOp, Matcher, TimeRange, TimestampMs};
use protowire::{Content, Fields};

use crate::error::{DecodeError, at_most, text};
use crate::write::{put_bytes, put_int, put_message};

/// Limits of the matchers in a request, and of their compiled patterns, which take much more memory than their text.
const MATCHERS_MAX: usize = 10_000;
const PATTERN_BYTES_MAX: usize = 64 << 20;

/// The match operators, indexed by their protobuf numbers.
const OPERATORS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

pub(crate) fn put_matchers(out: &mut Vec<u8>, number: u64, matchers: &[Matcher]) {
    for matcher in matchers {
        put_message(out, number, |out| {
            put_int(out, 1, OPERATORS.iter().take_while(|op| **op != matcher.op()).count() as i64);
            put_bytes(out, 2, matcher.name().as_bytes());
            put_bytes(out, 3, matcher.value().as_bytes());
        });
    }
}

/// A callback that reserves more bytes while a request is decoded. Decoding fails if it returns false.
pub type Reserve<'a> = &'a dyn Fn(usize) -> bool;

/// Reads the matchers of one request.
pub(crate) struct MatcherReader<'a> {
    reserve: Reserve<'a>,
    count: usize,
    pattern_bytes: usize,
    /// Memory that was reserved to compile a pattern, and is free for the next one.
    spare_bytes: usize,
}

impl<'a> MatcherReader<'a> {
    pub(crate) fn new(reserve: Reserve<'a>) -> MatcherReader<'a> {
        MatcherReader { reserve, count: 0, pattern_bytes: 0, spare_bytes: 0 }
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), DecodeError> {
        if (self.reserve)(bytes) { Ok(()) } else { Err(DecodeError::Memory) }
    }

    pub(crate) fn read(&mut self, message: &[u8]) -> Result<Matcher, DecodeError> {
        self.count += 1;
        at_most(self.count, MATCHERS_MAX, "matchers")?;
        let (name, op, value) = read_fields(message)?;
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        self.ensure_capacity(message.len() + if is_regex { regexp::compiling_bytes(value.as_bytes()) } else { 0 })?;
        let matcher = Matcher::new(name, op, value)?;
        self.ensure_capacity(matcher.memory())?;
        self.spare_bytes -= matcher.memory();
        self.pattern_bytes += matcher.regexp().map_or(0, regexp::Regexp::memory);
        at_most(self.pattern_bytes, PATTERN_BYTES_MAX, "bytes of compiled regular expressions")?;
        Ok(matcher)
    }

    fn ensure_capacity(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.reserve(bytes.saturating_sub(self.spare_bytes))?;
        self.spare_bytes = self.spare_bytes.max(bytes);
        Ok(())
    }
}

fn read_fields(message: &[u8]) -> Result<(&str, MatchOp, &str), DecodeError> {
    let mut op = 0;
    let mut name = "";
    let mut value = "";
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Content::Varint(n)) => op = n,
            (2, Content::Bytes(bytes)) => name = text(bytes)?,
            (3, Content::Bytes(bytes)) => value = text(bytes)?,
            _ => {}
        }
    }
    let op = usize::try_from(op).ok().and_then(|op| OPERATORS.get(op)).ok_or(DecodeError::MatcherType)?;
    Ok((name, *op, value))
}

/// On the wire, both ends are inclusive.
pub(crate) fn put_range(out: &mut Vec<u8>, [start, end]: [u64; 2], range: TimeRange) {
    put_int(out, start, range.mint.0);
    put_int(out, end, if range.maxt == TimestampMs::MAX { i64::MAX } else { range.maxt.0.saturating_sub(1) });
}

pub(crate) fn range_of([start, end]: [u64; 2]) -> TimeRange {
    TimeRange::new(TimestampMs(start.cast_signed()), TimestampMs(end.cast_signed().saturating_add(1)))
}
