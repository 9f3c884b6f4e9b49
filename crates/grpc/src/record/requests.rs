//! Requests of readers and other members.

use cluster::DecodeError;
use cluster::codec::Encoder;
use model::{MatchOp, Matcher, TenantId, TimeRange};
use role_api::{FetchRequest, LabelRequest};
use storage::{LabelQuery, SelectRequest, Shard, WantedLabels, WantedSamples};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use super::{RecordSource, WireRecord, impossible};

/// A pattern up to this size is compiled in less than a millisecond.
const SMALL_PATTERN_BYTES: usize = 128 << 10;

const INVALID_PATTERN: DecodeError = DecodeError::Text { field: "a regular expression" };

impl WireRecord for Matcher {
    const BYTES_MIN: usize = 9;

    fn put(&self, out: &mut Encoder) {
        out.u8(match self.op() {
            MatchOp::Equal => 0,
            MatchOp::NotEqual => 1,
            MatchOp::Regex => 2,
            MatchOp::NotRegex => 3,
        });
        out.bytes(self.name().as_bytes());
        out.bytes(self.value().as_bytes());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Matcher, DecodeError> {
        let matcher = get_matcher(from)?;
        if matcher.regexp().is_none() || matcher.memory() <= SMALL_PATTERN_BYTES {
            return Ok(matcher);
        }
        // Compiles the pattern now. Otherwise matching the first label would compile it, under a lock of the head.
        let compile = || Matcher::new(matcher.name(), matcher.op(), matcher.value()).map_err(|_| INVALID_PATTERN);
        let has_other_threads = Handle::try_current().is_ok_and(|h| h.runtime_flavor() == RuntimeFlavor::MultiThread);
        if has_other_threads { block_in_place(compile) } else { compile() }
    }
}

/// A matcher of a deletion. Each task carries them, so their patterns are compiled only if a label needs it.
pub(super) struct StoredMatcher(pub(super) Matcher);

impl WireRecord for StoredMatcher {
    const BYTES_MIN: usize = Matcher::BYTES_MIN;

    fn put(&self, out: &mut Encoder) {
        self.0.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<StoredMatcher, DecodeError> {
        get_matcher(from).map(StoredMatcher)
    }
}

/// Parses the pattern without compiling it. The sender has accepted it.
fn get_matcher(from: &mut RecordSource<'_>) -> Result<Matcher, DecodeError> {
    let op = match from.decoder.u8()? {
        0 => MatchOp::Equal,
        1 => MatchOp::NotEqual,
        2 => MatchOp::Regex,
        3 => MatchOp::NotRegex,
        found => return Err(impossible("a matcher's operator", found)),
    };
    let name = from.text("a matcher's name")?;
    let value = from.text("a matcher's value")?;
    // Classes, flags and counted repetitions can make a short pattern large.
    let may_be_slow = || matches!(op, MatchOp::Regex | MatchOp::NotRegex) && value.contains(['[', '\\', '(', '{']);
    if from.rejects_slow_patterns && may_be_slow() {
        return Err(DecodeError::Rule { rule: "a pattern is quick to compile" });
    }
    Matcher::stored(name, op, value).map_err(|_| INVALID_PATTERN)
}

impl WireRecord for Shard {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut Encoder) {
        out.u32(self.index);
        out.u32(self.count);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Shard, DecodeError> {
        let index = from.decoder.u32()?;
        let count = from.decoder.u32()?;
        if !count.is_power_of_two() || index >= count {
            return Err(impossible("a shard's count", count));
        }
        Ok(Shard { index, count })
    }
}

impl WireRecord for WantedSamples {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.u8(match self {
            WantedSamples::None => 0,
            WantedSamples::All | WantedSamples::For(_) | WantedSamples::Windows(_) => 1,
            WantedSamples::Newest => 2,
        });
    }

    fn get(from: &mut RecordSource<'_>) -> Result<WantedSamples, DecodeError> {
        match from.decoder.u8()? {
            0 => Ok(WantedSamples::None),
            1 => Ok(WantedSamples::All),
            2 => Ok(WantedSamples::Newest),
            found => Err(impossible("wanted samples", found)),
        }
    }
}

impl WireRecord for WantedLabels {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        match self {
            WantedLabels::All => out.u8(0),
            WantedLabels::Named { names, whole } => {
                out.u8(1);
                names.put(out);
                whole.put(out);
            }
        }
    }

    fn get(from: &mut RecordSource<'_>) -> Result<WantedLabels, DecodeError> {
        match from.decoder.u8()? {
            0 => Ok(WantedLabels::All),
            1 => {
                let names: Vec<String> = WireRecord::get(from)?;
                if !names.is_sorted_by(|a, b| a < b) {
                    return Err(DecodeError::Rule { rule: "names of wanted labels are sorted and unique" });
                }
                Ok(WantedLabels::Named { names, whole: WireRecord::get(from)? })
            }
            found => Err(impossible("wanted labels", found)),
        }
    }
}

impl WireRecord for SelectRequest {
    const BYTES_MIN: usize = TenantId::BYTES_MIN + TimeRange::BYTES_MIN + 4 + Shard::BYTES_MIN + 1 + 1 + 8;

    fn put(&self, out: &mut Encoder) {
        self.tenant.put(out);
        self.range.put(out);
        self.matchers.put(out);
        self.shard.put(out);
        self.samples.put(out);
        self.labels.put(out);
        self.series_max.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<SelectRequest, DecodeError> {
        Ok(SelectRequest {
            tenant: WireRecord::get(from)?,
            range: WireRecord::get(from)?,
            matchers: WireRecord::get(from)?,
            shard: WireRecord::get(from)?,
            samples: WireRecord::get(from)?,
            labels: WireRecord::get(from)?,
            series_max: WireRecord::get(from)?,
            // The call itself has a timeout.
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        })
    }
}

impl WireRecord for LabelRequest {
    const BYTES_MIN: usize = 1 + TenantId::BYTES_MIN + TimeRange::BYTES_MIN + 4;

    fn put(&self, out: &mut Encoder) {
        self.name.put(out);
        self.query.tenant.put(out);
        self.query.range.put(out);
        self.query.matcher_sets.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<LabelRequest, DecodeError> {
        let name = WireRecord::get(from)?;
        let query = LabelQuery {
            tenant: WireRecord::get(from)?,
            range: WireRecord::get(from)?,
            matcher_sets: WireRecord::get(from)?,
            limit: None,
        };
        Ok(LabelRequest { name, query })
    }
}

impl WireRecord for FetchRequest {
    const BYTES_MIN: usize = 12;

    fn put(&self, out: &mut Encoder) {
        self.group.put(out);
        self.positions.put(out);
        self.define.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<FetchRequest, DecodeError> {
        Ok(FetchRequest {
            group: WireRecord::get(from)?,
            positions: WireRecord::get(from)?,
            define: WireRecord::get(from)?,
        })
    }
}
