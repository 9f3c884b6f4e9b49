//! A block with an index header must return the same results as the block itself, and read little of it.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::WriterLimits;
use crate::source::MemoryBlock;
use crate::testing::{in_memory, open, random_series, request, select, select_result};
use harness::Random;
use model::Matcher;

/// Counts reads of series and chunks, and reads of everything else.
struct Counted {
    inner: MemoryBlock,
    reads: Arc<AtomicUsize>,
}

struct CountedFile(Arc<dyn RangeRead>, Arc<AtomicUsize>);

impl BlockSource for Counted {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(CountedFile(self.inner.open(file)?, self.reads.clone())))
    }
}

impl RangeRead for CountedFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.1.fetch_add(1, Ordering::SeqCst);
        self.0.read(offset, len)
    }
}

#[test]
fn a_block_with_an_index_header_gives_the_same_answers() {
    let folder = tempfile::tempdir().unwrap();
    for seed in harness::seeds(19) {
        let memory = in_memory(&random_series(&mut Random::new(seed), 200), WriterLimits::default());
        let near = open(&memory).unwrap();
        let reads = Arc::new(AtomicUsize::new(0));
        let far = Arc::new(Counted { inner: memory.clone(), reads: reads.clone() });
        let path = folder.path().join(seed.to_string());
        IndexHeader::write(&*far, &path).unwrap();
        reads.store(0, Ordering::SeqCst);
        let block = IndexHeader::open(&path, far).unwrap().into_block().unwrap();
        assert_eq!(block.label_names(&[]).unwrap(), near.label_names(&[]).unwrap());
        assert_eq!(reads.load(Ordering::SeqCst), 0, "opening reads the header alone");
        for matchers in [vec![], vec![Matcher::equal("__name__", "up")], vec![Matcher::equal("__name__", "none")]] {
            reads.store(0, Ordering::SeqCst);
            let found = select(&block, &request(matchers.clone())).unwrap();
            // One read for series and one for chunks. The header of the chunk file is only read once.
            assert!(reads.load(Ordering::SeqCst) <= 3, "{} reads", reads.load(Ordering::SeqCst));
            assert_eq!(select_result(&found), select_result(&select(&near, &request(matchers)).unwrap()));
        }
    }
}

#[test]
fn damage_anywhere_in_a_header_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let memory = in_memory(&random_series(&mut Random::new(7), 20), WriterLimits::default());
    let path = folder.path().join("header");
    IndexHeader::write(&memory, &path).unwrap();
    let whole = fs::read(&path).unwrap();
    let check = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        IndexHeader::open(&path, Arc::new(memory.clone())).map(drop)
    };
    check(&whole).unwrap();
    for at in (0..whole.len()).step_by(37) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        assert!(matches!(check(&bytes), Err(HeaderError::Corrupt { .. })), "flipped at {at}");
        assert!(matches!(check(&whole[..at]), Err(HeaderError::Corrupt { .. })), "cut at {at}");
    }
    // A footer whose numbers do not fit together, with a valid checksum.
    let footer = whole.len() - FOOTER_BYTES as usize;
    for number in 0..5 {
        for value in [0, 1, u64::MAX, u64::MAX / 2, 1 << 40] {
            let mut bytes = whole.clone();
            bytes[footer + number * 8..][..8].copy_from_slice(&u64::to_le_bytes(value));
            let end = bytes.len() - 4;
            let crc = crc32c::crc32c(&bytes[..end]);
            bytes[end..].copy_from_slice(&crc.to_le_bytes());
            if bytes != whole {
                assert!(matches!(check(&bytes), Err(HeaderError::Corrupt { .. })), "number {number} is {value}");
            }
        }
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "nothing unfinished is left");
}

#[test]
fn arbitrary_bytes_as_a_header_never_panic() {
    let folder = tempfile::tempdir().unwrap();
    let mut random = Random::new(11);
    for seed in harness::seeds(4) {
        let memory = in_memory(&random_series(&mut Random::new(seed), 30), WriterLimits::default());
        let path = folder.path().join("header");
        IndexHeader::write(&memory, &path).unwrap();
        let whole = fs::read(&path).unwrap();
        crate::fuzzing::fuzz_header(&whole);
        for _ in 0..1000 {
            let mut bytes = whole.clone();
            for _ in 0..1 + random.below(4) {
                // Change the footer as often as the rest of the file.
                let len = bytes.len() as u64;
                let from = if random.below(2) == 0 { len - FOOTER_BYTES } else { 0 };
                let at = from + random.below(len - from);
                bytes[at as usize] = random.below(256) as u8;
            }
            if random.below(4) == 0 {
                bytes.truncate(random.below(whole.len() as u64) as usize);
            }
            crate::fuzzing::fuzz_header(&bytes);
        }
    }
}
