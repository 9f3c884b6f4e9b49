//! Reads OpenMetrics text of any size and order.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use exposition::{Entry, Format, LabelsScratch, Parser};
use model::{DurationMs, Labels, SampleValue, TimeRange, TimestampMs};
use storage::chunks::{Sample, encode};
use transfer::{BlockBuilder, DAY, Progress, RawSeries};

use crate::import::Error;
use crate::import::error::TextFault;

/// Text that is parsed at once, and the longest line. Its samples take a few times as much memory.
const PIECE_BYTES: usize = 8 << 20;
/// What the server accepts.
const AHEAD_MAX: DurationMs = DurationMs::mins(10);
const END: &[u8] = b"# EOF\n";

/// The text files of a source: itself, or those that `narthex tool export` has written into it.
pub(crate) fn files(from: &Path) -> Vec<PathBuf> {
    let Ok(entries) = from.read_dir() else { return vec![from.to_owned()] };
    let paths = entries.flatten().map(|entry| entry.path());
    let sorted: BTreeSet<_> = paths.filter(|path| path.extension().is_some_and(|end| end == "om")).collect();
    sorted.into_iter().collect()
}

pub(crate) struct TextReader {
    now: TimestampMs,
    piece_bytes: usize,
    /// The days with samples, counted from 1970.
    days: BTreeSet<i64>,
}

impl TextReader {
    pub(crate) fn new(now: TimestampMs) -> TextReader {
        TextReader { now, piece_bytes: PIECE_BYTES, days: BTreeSet::new() }
    }

    /// The days in which the files so far have samples.
    pub(crate) fn days(&self) -> Vec<TimeRange> {
        self.days.iter().map(|day| TimeRange::new(TimestampMs(day * DAY.0), TimestampMs((day + 1) * DAY.0))).collect()
    }

    /// `progress` advances by bytes, and counts lines.
    pub(crate) fn read(&mut self, path: &Path, into: &mut BlockBuilder, progress: &mut Progress) -> Result<(), Error> {
        let mut file = BufReader::new(File::open(path).map_err(transfer::Error::file("read", path))?);
        let at_line = |line, fault| Error::Text { path: path.to_owned(), line, fault };
        let mut piece = Vec::new();
        let mut line = Vec::new();
        // The type decides how `le` and `quantile` are spelled, so each piece begins with the last one.
        let mut last_type = Vec::new();
        let mut lines_before = 0;
        for number in 1.. {
            line.clear();
            let read = (&mut file).take(PIECE_BYTES as u64).read_until(b'\n', &mut line);
            let bytes = read.map_err(transfer::Error::file("read", path))?;
            progress.advance(bytes as u64, 1);
            if bytes == PIECE_BYTES {
                return Err(at_line(number, TextFault::TooLong));
            }
            if bytes == 0 || piece.len() >= self.piece_bytes {
                // The last piece must bring its own end, or the file is cut off.
                if bytes > 0 {
                    piece.extend_from_slice(END);
                }
                let parsed = self.parse(&piece).map_err(|(line, fault)| at_line(lines_before + line, fault))?;
                for (labels, samples) in parsed {
                    into.add(RawSeries { labels, chunks: encode(samples) })?;
                }
                piece.clone_from(&last_type);
                lines_before = number - 1 - usize::from(!last_type.is_empty());
            }
            if bytes == 0 {
                break;
            }
            if line.ends_with(b"\r\n") {
                line.remove(bytes - 2);
            }
            if number == 1 {
                let text = str::from_utf8(&line).map_err(|_| at_line(1, TextFault::NoText))?;
                line = text.trim_start_matches('\u{feff}').into();
            }
            if line.starts_with(b"# TYPE ") {
                last_type.clone_from(&line);
            }
            piece.extend_from_slice(&line);
        }
        Ok(())
    }

    /// An error has its line.
    fn parse(&mut self, piece: &[u8]) -> Result<HashMap<Labels, Vec<Sample>>, (usize, TextFault)> {
        let mut parsed: HashMap<Labels, Vec<Sample>> = HashMap::new();
        let mut parser = Parser::new(Format::OpenMetrics, piece);
        let mut scratch = LabelsScratch::new();
        // OpenMetrics has an entry in each line.
        let mut line = 0;
        while let Some(entry) = parser.next().map_err(|e| (e.line, e.into()))? {
            line += 1;
            let Entry::Series(series) = entry else { continue };
            let at = series.sample.timestamp.ok_or((line, TextFault::NoTime))?;
            self.check(at).map_err(|fault| (line, fault))?;
            let labels = series.labels(&mut scratch).and_then(|()| scratch.to_labels());
            let samples = parsed.entry(labels.map_err(|e| (line, e.into()))?).or_default();
            samples.push((at.0, SampleValue::Float(series.sample.value)));
            self.days.insert(at.0 / DAY.0);
        }
        Ok(parsed)
    }

    fn check(&self, at: TimestampMs) -> Result<(), TextFault> {
        if at.0 / 100 > self.now.0 {
            Err(TextFault::Milliseconds)
        } else if at.0 < 0 || at > self.now + AHEAD_MAX {
            Err(TextFault::Time(at))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use ulid::Ulid;

    use super::*;

    /// Series, samples and days, or the error; the same for each size of pieces.
    fn check(text: impl AsRef<[u8]>, expected: Result<(u64, u64, usize), &str>) {
        for piece_bytes in [1, 40, PIECE_BYTES] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("in");
            std::fs::write(&path, &text).unwrap();
            let mut reader = TextReader { piece_bytes, ..TextReader::new(TimestampMs(1_800_000_000_000)) };
            let mut block = BlockBuilder::new(folder.path(), Ulid(1)).unwrap();
            match (reader.read(&path, &mut block, &mut Progress::hidden()), expected) {
                (Ok(()), Ok(expected)) => {
                    let stats = block.finish().unwrap().unwrap().stats;
                    assert_eq!((stats.num_series, stats.num_samples, reader.days().len()), expected);
                }
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{piece_bytes}: {error}"),
                (read, _) => panic!("{expected:?}: {read:?}"),
            }
        }
    }

    #[test]
    fn samples_come_in_any_order() {
        check("\u{feff}a 1 200000\r\nb 1 5\r\na 2 1\r\na 2 1\r\n# EOF", Ok((2, 3, 2)));
        let buckets = "h_bucket{le=\"1\"} 1 1\nh_bucket{le=\"1\"} 1 2\nh_bucket{le=\"1\"} 1 3\n";
        check(format!("# TYPE h histogram\n{buckets}# EOF\n"), Ok((1, 3, 1)));
    }

    #[test]
    fn a_fault_is_named_with_its_line() {
        check("# TYPE a gauge\na 1 1\na 1 1735000000000\n# EOF\n", Err("line 3: the time looks like milliseconds"));
        check("a 1 1\na 1 1900000000\n# EOF\n", Err("line 2: the time 2030-03-17T17:46:40Z is before"));
        check(b"\x1f\x8b\x08", Err("line 1: the file is compressed"));
        check("a 1 -1\n# EOF\n", Err("line 1: the time 1969"));
        check("a 1 1\na 1\n# EOF\n", Err("line 2: the sample has no time"));
        check("# TYPE a gauge\na 1 1\na{ 1 1\n# EOF\n", Err("line 3: "));
        check("a 1 1\na 1 2\n", Err("does not end with # EOF"));
    }
}
