use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};

use harness::Random;
use model::{Labels, Matcher};

use super::*;
use crate::pieces::PieceEncoder;
use crate::source::{Checksums, read_each};
use crate::testing::*;
use crate::{Block, BlockFile, BlockSource, Format, IndexHeader, MemoryBlock, MemoryFile, RangeRead, VerifyError};

const PIECE: usize = PIECE_BYTES as usize;

/// Counts the requests in a row, as an object store has them.
struct Remote<T>(T, Arc<AtomicUsize>);

impl BlockSource for Remote<MemoryBlock> {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(Remote(self.0.open(file)?, self.1.clone())))
    }
}

impl RangeRead for Remote<Arc<dyn RangeRead>> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.1.fetch_add(1, Ordering::SeqCst);
        self.0.read(offset, len)
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        self.1.fetch_add(1, Ordering::SeqCst);
        read_each(&*self.0, ranges)
    }
}

fn compress(content: &[u8], part_bytes: usize) -> Vec<u8> {
    let mut encoder = PieceEncoder::new();
    let mut stored: Vec<u8> = content.chunks(part_bytes).flat_map(|part| encoder.add(part).unwrap()).collect();
    stored.extend(encoder.finish().unwrap());
    stored
}

fn open_file(stored: &[u8]) -> Result<OpenFile, ReadError> {
    let file = Arc::new(MemoryFile(Bytes::copy_from_slice(stored)));
    OpenFile::new(file, BlockFile::Index, Checksums::Compared)?.decompressing()
}

/// Their index has pieces of symbols, of series, of postings and of the table.
fn many_series() -> Vec<Written> {
    let one = |n: u64| {
        let pairs = [("n", format!("{n:05}-{:040}", n * n)), ("pod", format!("p{}", n % 1000))];
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, value.as_str()))).unwrap();
        Written { labels, chunks: vec![vec![(n as i64, n)]] }
    };
    (0..12_000).map(one).collect()
}

#[test]
fn any_range_of_any_content_is_read_back() {
    let mut random = Random::new(harness::seed("pieces"));
    for len in [0, 1, PIECE - 1, PIECE, PIECE + 1, 40 * PIECE + 7] {
        // The first piece cannot be compressed.
        let content: Vec<u8> =
            (0..len).map(|at| if at < PIECE { random.bits() as u8 } else { (at / 99) as u8 }).collect();
        let stored = compress(&content, 1 + random.below(3 * PIECE_BYTES) as usize);
        assert!(stored.len() < len.min(PIECE) + 100 + len / 10);
        crate::fuzzing::fuzz_pieces(&stored);
        let file = open_file(&stored).unwrap();
        let mut any_range = |_| {
            let start = random.below(len as u64 + 1);
            start..file.len.min(start + random.below(3 * PIECE_BYTES))
        };
        let ranges = Vec::from_iter((0..20).map(&mut any_range).chain([0..file.len, file.len..file.len]));
        let expected = |range: &Range<u64>| &content[range.start as usize..range.end as usize];
        assert!(ranges.iter().all(|range| file.read(range.start, range.end - range.start).unwrap() == expected(range)));
        let mut visited = Vec::new();
        let visit = |_, bytes| {
            visited.push(bytes);
            Ok(())
        };
        file.visit_many(&ranges, visit).unwrap();
        assert!(visited.into_iter().eq(ranges.iter().map(expected)), "{len} bytes");
        assert!(matches!(
            file.read(file.len, 1),
            Err(ReadError::Corrupt { corruption: BlockCorruption::Truncated, .. })
        ));
    }
}

#[test]
fn every_changed_byte_and_every_cut_is_damage_of_that_file() {
    let whole = compress(&b"series".repeat(PIECE / 4), PIECE);
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        for corrupt in [&flipped[..], &whole[..at]] {
            crate::fuzzing::fuzz_pieces(corrupt);
            let error = open_file(corrupt).and_then(|file| file.read(0, file.len)).unwrap_err();
            let text = error.into_select_error("B").to_string();
            assert!(text.contains("block B") && text.contains("index is corrupt"), "{at}: {text}");
        }
    }
}

#[test]
fn a_piece_and_a_read_expand_no_further_than_their_limits() {
    let mut stored = zstd::bulk::compress(&vec![0; 2 * PIECE], 1).unwrap();
    crate::cursor::put_crc(&mut stored, 0);
    let table_at = stored.len();
    stored.extend([&(table_at as u32).to_be_bytes()[..], &PIECE_BYTES.to_be_bytes(), b"NXZP\x01"].concat());
    crate::cursor::put_crc(&mut stored, table_at);
    assert!(matches!(
        open_file(&stored).unwrap().read(0, 1),
        Err(ReadError::Corrupt { corruption: BlockCorruption::Piece, .. })
    ));

    let file = open_file(&compress(&vec![0; 3 * PIECE], PIECE)).unwrap();
    file.limit_reads(PIECE_BYTES);
    assert!(file.read(1, PIECE_BYTES).is_ok());
    assert!(matches!(
        file.read(0, PIECE_BYTES + 1),
        Err(ReadError::Corrupt { corruption: BlockCorruption::Expansion(_), .. })
    ));
}

#[test]
fn a_compressed_index_is_smaller_and_gives_the_same_answers_in_no_more_requests_in_a_row() {
    let series = many_series();
    let folder = tempfile::tempdir().unwrap();
    let requests = [vec![Matcher::equal("pod", "p7")], vec![Matcher::equal("pod", "none")], vec![]].map(request);
    let [plain, compressed] = [Format::Parquet, Format::CompactParquet].map(|format| {
        let memory = in_rows(&series, format, 1 << 30);
        let meta = Arc::new(Block::read_meta(&memory).unwrap());
        let count = Arc::new(AtomicUsize::new(0));
        let remote = Arc::new(Remote(memory.clone(), count.clone()));
        let path = folder.path().join(format.version().to_string());
        let mut figures = Vec::new();
        let mut note = || figures.push(count.swap(0, Ordering::SeqCst));
        IndexHeader::write(&*remote, &path).unwrap();
        note();
        for request in &requests {
            let with_header = || IndexHeader::open(&path, remote.clone()).unwrap().into_block();
            let opens: [&dyn Fn() -> Result<Block, ReadError>; 3] =
                [&with_header, &|| Block::open_known(remote.clone(), meta.clone()), &|| open(&memory)];
            for open in opens {
                let block = open().unwrap().with_cache(Arc::default());
                note();
                assert!(select_result(&select(&block, request).unwrap()) == naive(&series, request));
                note();
            }
        }
        let index_bytes = memory.0[&BlockFile::Index].len();
        assert_eq!(meta.size_of(BlockFile::Index), Some(index_bytes as u64));
        let verify =
            |bytes| Block::verify(Arc::new(memory.clone()), meta.clone(), bytes, &|| ControlFlow::Continue(()));
        assert_eq!(verify(1 << 30).unwrap().stats, meta.stats);
        assert!(matches!(verify(2 << 20), Err(VerifyError::Memory { .. })), "the content counts");
        (index_bytes, std::fs::metadata(path).unwrap().len(), figures)
    });
    assert!(2 * compressed.0 < plain.0 && compressed.1 < compressed.0 as u64, "{compressed:?} {plain:?}");
    assert!(compressed.2.iter().zip(&plain.2).all(|(new, old)| new <= old), "{compressed:?} {plain:?}");
    assert_eq!(compressed.2[1], 0, "opening reads the header alone");
}

#[test]
fn a_cache_keeps_pieces_within_its_size_and_tells_files_of_the_same_name_apart() {
    let count = Arc::new(AtomicUsize::new(0));
    let cache = Arc::new(ReadCache::new(10 * PIECE));
    let open = |content: &[u8]| {
        let file: Arc<dyn RangeRead> = Arc::new(MemoryFile(compress(content, PIECE).into()));
        let file = OpenFile::new(Arc::new(Remote(file, count.clone())), BlockFile::Skeletons, Checksums::Compared);
        let file = file.unwrap().decompressing().unwrap();
        file.use_cache(&cache, ULID);
        file
    };
    let misses = |file: &OpenFile, pieces: u64, expected: u8| {
        count.store(0, Ordering::SeqCst);
        assert!((0..pieces).all(|piece| file.read(piece * PIECE_BYTES, 1).unwrap() == [expected][..]));
        count.load(Ordering::SeqCst)
    };
    let first = open(&vec![1; 5 * PIECE]);
    assert_eq!([misses(&first, 5, 1), misses(&first, 5, 1)], [5, 0]);
    let second = open(&vec![2; 30 * PIECE]);
    assert!(misses(&second, 30, 2) == 30 && misses(&second, 30, 2) >= 20);
}
