//! Reads OpenMetrics text of any size and order.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use flate2::bufread::MultiGzDecoder;
use model::{Labels, SampleValue};
use sample_transfer::TransferProgress;
use storage::chunks::Sample;

use crate::import::files::BlockSorter;
use crate::import::{Error, TextDefect};

/// Maximum size of the text that is parsed at once, and of a line. Its samples take a few times as much memory.
const PIECE_BYTES: usize = 8 << 20;
const END: &[u8] = b"# EOF";
/// The first byte of gzip. No text begins with it.
const GZIP: u8 = 0x1f;

/// Lines that are not blank, with their numbers in the file.
#[derive(Clone, Default)]
struct Piece {
    text: Vec<u8>,
    numbers: Vec<usize>,
}

/// `-` is standard input. `progress` advances by bytes, and counts lines.
pub(crate) fn read(path: &Path, into: &mut BlockSorter, progress: &mut TransferProgress) -> Result<(), Error> {
    read_in_pieces(path, PIECE_BYTES, into, progress)
}

fn read_in_pieces(
    path: &Path,
    piece_bytes: usize,
    into: &mut BlockSorter,
    progress: &mut TransferProgress,
) -> Result<(), Error> {
    let mut file = open(path).map_err(sample_transfer::Error::file("read", path))?;
    let at_line = |line, defect| Error::Text { path: path.to_owned(), line, defect };
    let mut piece = Piece::default();
    let mut buffer = Vec::new();
    // The type decides how `le` and `quantile` are spelled, so each piece begins with the last one.
    let mut last_type = Piece::default();
    for number in 1.. {
        buffer.clear();
        let read = (&mut file).take(PIECE_BYTES as u64).read_until(b'\n', &mut buffer);
        let bytes = read.map_err(sample_transfer::Error::file("read", path))?;
        progress.advance(bytes as u64, 1);
        if bytes == PIECE_BYTES {
            return Err(at_line(number, TextDefect::TooLong));
        }
        let mut line = buffer.trim_ascii_end();
        if number == 1 {
            let text = str::from_utf8(line).map_err(|_| at_line(1, TextDefect::NoText))?;
            line = text.trim_start_matches('\u{feff}').as_bytes();
        }
        // Metadata is not imported, and an empty help or unit would need its trailing blank.
        if bytes > 0 && (line.is_empty() || line.starts_with(b"# HELP ") || line.starts_with(b"# UNIT ")) {
            continue;
        }
        if bytes == 0 || piece.text.len() >= piece_bytes {
            // The last piece must bring its own end, or the file is cut off.
            if bytes > 0 {
                piece.push(END, number);
            }
            let number_of = |line: usize| piece.numbers.get(line.saturating_sub(1)).copied().unwrap_or(number);
            let parsed = parse(&piece.text, into).map_err(|(line, defect)| at_line(number_of(line), defect))?;
            for (labels, samples) in parsed {
                into.add(labels, samples)?;
            }
            piece.clone_from(&last_type);
        }
        if bytes == 0 {
            break;
        }
        if line.starts_with(b"# TYPE ") {
            last_type = Piece::default();
            last_type.push(line, number);
        }
        piece.push(line, number);
    }
    Ok(())
}

fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut file: Box<dyn BufRead> =
        if path == Path::new("-") { Box::new(io::stdin().lock()) } else { Box::new(BufReader::new(File::open(path)?)) };
    let is_gzip = file.fill_buf()?.first() == Some(&GZIP);
    Ok(if is_gzip { Box::new(BufReader::new(MultiGzDecoder::new(file))) } else { file })
}

impl Piece {
    fn push(&mut self, line: &[u8], number: usize) {
        self.text.extend_from_slice(line);
        self.text.push(b'\n');
        self.numbers.push(number);
    }
}

/// Parses a piece. The line number in an error is relative to the piece.
fn parse(piece: &[u8], sorter: &mut BlockSorter) -> Result<HashMap<Labels, Vec<Sample>>, (usize, TextDefect)> {
    let mut parsed: HashMap<Labels, Vec<Sample>> = HashMap::new();
    let mut parser = Parser::new(ExpositionFormat::OpenMetrics, piece);
    let mut scratch = LabelsScratch::new();
    // OpenMetrics has an entry in each line.
    let mut line = 0;
    while let Some(entry) = parser.next().map_err(|e| (e.line, e.into()))? {
        line += 1;
        let Entry::Series(series) = entry else { continue };
        let at = series.sample.timestamp.ok_or((line, TextDefect::NoTime))?;
        sorter.admit(at).map_err(|fault| (line, fault))?;
        let labels = series.labels(&mut scratch).and_then(|()| scratch.to_labels());
        let samples = parsed.entry(labels.map_err(|e| (line, e.into()))?).or_default();
        samples.push((at.0, SampleValue::Float(series.sample.value)));
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    /// Series, samples and days, or the error; the same for each size of pieces.
    fn check(text: impl AsRef<[u8]>, expected: Result<(u64, u64, usize), &str>) {
        for piece_bytes in [1, 40, PIECE_BYTES] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("in");
            std::fs::write(&path, &text).unwrap();
            let mut sorter = BlockSorter::new(folder.path(), TimestampMs(1_800_000_000_000)).unwrap();
            match (read_in_pieces(&path, piece_bytes, &mut sorter, &mut TransferProgress::hidden()), expected) {
                (Ok(()), Ok(expected)) => {
                    let stats = sorter.builder.finish().unwrap().unwrap().meta.stats;
                    assert_eq!((stats.num_series, stats.num_samples, sorter.days.len()), expected);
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
    fn text_may_have_blanks_and_gzip() {
        let text = "\n# HELP a \n# TYPE a gauge \na 1 1 \t\n \n\na 1 2\n# EOF \n\n";
        check(text, Ok((1, 2, 1)));
        check(text.replace("a 1 2", "a 1"), Err("line 7: the sample has no time"));
        let mut gzip = Vec::new();
        flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
        check(&gzip, Ok((1, 2, 1)));
        check(&gzip[..gzip.len() - 1], Err("read "));
    }

    #[test]
    fn a_fault_is_named_with_its_line() {
        check("# TYPE a gauge\na 1 1\na 1 1735000000000\n# EOF\n", Err("line 3: the time looks like milliseconds"));
        check("a 1 1\na 1 1900000000\n# EOF\n", Err("line 2: the time 2030-03-17T17:46:40Z is before"));
        check(b"\x28\xb5\x2f", Err("line 1: the file is neither"));
        check("a 1 -1\n# EOF\n", Err("line 1: the time 1969"));
        check("a 1 1\na 1\n# EOF\n", Err("line 2: the sample has no time"));
        check("# TYPE a gauge\na 1 1\na{ 1 1\n# EOF\n", Err("line 3: "));
        check("a 1 1\na 1 2\n", Err("does not end with # EOF"));
    }
}
