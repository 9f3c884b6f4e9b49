//! Fuzz targets: arbitrary bytes as files of a block must not cause a panic. Each is also tested without comparing
//! checksums, so that fuzzers get past them.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use model::{MatchOp, Matcher, TenantId, TimeRange, TimestampMs};
use storage::{SelectRequest, Shard, WantedLabels, WantedSamples};

pub use crate::parquet_pages::fuzzing::fuzz_page;
use crate::read::Block;
use crate::source::{Checksums, MemoryBlock, MemoryFile, OpenFile};
use crate::{BlockFile, Format, IndexHeader, ReadError};

const META: &str = r#"{"ulid":"01ARZ3NDEKTSV4RRFFQ69G5FAV","minTime":0,"maxTime":1,"version":1}"#;

/// Opens and queries a block with these files.
pub fn fuzz_index_and_chunks(index: &[u8], segment: &[u8], tombstones: &[u8]) {
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let files = [
            (BlockFile::Meta, Bytes::from_static(META.as_bytes())),
            (BlockFile::Index, Bytes::copy_from_slice(index)),
            (BlockFile::Segment(1), Bytes::copy_from_slice(segment)),
            (BlockFile::Tombstones, Bytes::copy_from_slice(tombstones)),
        ];
        let source = Arc::new(MemoryBlock(HashMap::from(files)));
        if let Ok(block) = Block::open_with(source, checksums) {
            query_everything(&block);
        }
    }
}

/// Splits the bytes into an index, a chunk file and tombstones. They start with the first two lengths, four bytes each,
/// little-endian.
pub fn fuzz_files(bytes: &[u8]) {
    let Some((lengths, rest)) = bytes.split_first_chunk::<8>() else { return };
    let [a, b, c, d, e, f, g, h] = *lengths;
    let cut = |len: [u8; 4], rest: usize| (u32::from_le_bytes(len) as usize).min(rest);
    let (index, rest) = rest.split_at(cut([a, b, c, d], rest.len()));
    let (segment, tombstones) = rest.split_at(cut([e, f, g, h], rest.len()));
    fuzz_index_and_chunks(index, segment, tombstones);
}

/// Opens the bytes as an index header. All other reads of the block fail.
pub fn fuzz_header(bytes: &[u8]) {
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let file = Arc::new(MemoryFile(Bytes::copy_from_slice(bytes)));
        let remote = Arc::new(MemoryBlock::default());
        if let Ok(header) = IndexHeader::read(file, Path::new("header"), remote, checksums)
            && let Ok(block) = Block::open_with(Arc::new(header), checksums)
        {
            query_everything(&block);
        }
    }
}

/// Parses the bytes as `meta.json`, and checks that the result is equal after encoding and parsing it again.
pub fn fuzz_meta(bytes: &[u8]) {
    let source = |bytes: Vec<u8>| MemoryBlock(HashMap::from([(BlockFile::Meta, Bytes::from(bytes))]));
    let Ok(meta) = Block::read_meta(&source(bytes.to_vec())) else { return };
    let written = serde_json::to_vec(&meta).expect("only strings and numbers");
    let again = Block::read_meta(&source(written)).expect("we wrote it");
    assert_eq!(meta, again);
}

/// Runs every kind of query. Both results and errors are fine.
fn query_everything(block: &Block) {
    let regex = |name: &str, op, value: &str| Matcher::new(name, op, value).expect("a valid expression");
    let matcher_sets = [
        vec![],
        vec![Matcher::equal("__name__", "up")],
        vec![regex("job", MatchOp::Regex, "a.*"), regex("instance", MatchOp::NotEqual, "")],
        vec![regex("job", MatchOp::NotRegex, "a|b")],
    ];
    let mut errors: Vec<ReadError> = Vec::new();
    errors.extend(block.label_names(&[]).err());
    errors.extend(block.label_values("job", &[]).err());
    for matchers in matcher_sets {
        let request = SelectRequest {
            tenant: TenantId::anonymous(),
            range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
            matchers: matchers.clone(),
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::All,
            series_max: 10_000,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        errors.extend(block.select(&request, &mut |_| ControlFlow::Continue(())).err());
        let sets = [matchers];
        errors.extend(block.label_names(&sets).err());
        errors.extend(block.label_values("instance", &sets).err());
    }
    // Every error must have a text.
    assert!(errors.iter().all(|error| !error.to_string().is_empty()));
}

/// Reads the bytes as the skeletons of a block, whose ULID is taken from them.
pub fn fuzz_skeletons(bytes: &[u8]) {
    let ulid = bytes.last_chunk::<32>().and_then(|end| end.first_chunk()).copied().unwrap_or_default();
    let series: Vec<_> = (0..64).map(crate::SeriesRef).collect();
    let windows = storage::StepWindows::new(0, 3_600_000, 1 << 20, 3_600_000, storage::SkeletonUse::Summary);
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let file = Arc::new(MemoryFile(Bytes::copy_from_slice(bytes)));
        let file = OpenFile::new(file, BlockFile::Skeletons, checksums).expect("it is in memory");
        crate::read::read_skeleton_file(file, ulid.into(), &series, &windows.expect("valid windows"));
    }
}

/// Reads the bytes as a compressed file. Whatever can be read of it is the same in one read and in several.
pub fn fuzz_pieces(bytes: &[u8]) {
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let file = Arc::new(MemoryFile(Bytes::copy_from_slice(bytes)));
        let file = OpenFile::new(file, BlockFile::Index, checksums).expect("it is in memory");
        let Ok((file, end)) = file.content_with_end(Format::CompactParquet, 1) else { continue };
        let start = file.len.saturating_sub(1 << 20);
        let middle = start.midpoint(file.len);
        let whole = end.read(start, file.len - start).ok().map(Vec::from);
        let mut joined = Vec::new();
        let visited = file.visit_many(&[start..middle, middle..file.len], |_, part| {
            joined.extend(part);
            Ok(())
        });
        assert_eq!(visited.ok().map(|()| joined), whole);
    }
}
