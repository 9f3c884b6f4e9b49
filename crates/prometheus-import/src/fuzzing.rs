//! Entry points for fuzzing, and encoders of what Prometheus writes, for tests and seeds.

use bytes::Bytes;
use model::varint::{put_uvarint, put_varint};
use model::{Histogram, Labels};

use crate::chunk_files::{self, HeadChunk};
use crate::segment::{self, Checksums, FRAGMENT_HEADER_BYTES, PAGE_BYTES};
use crate::unwritten::Unwritten;

/// Fuzzes a segment, with and without checksums, and what its records lead to.
pub fn fuzz_log(bytes: &[u8]) {
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let mut unwritten = Unwritten::default();
        segment::read(bytes, checksums, |record, _| unwritten.add_record(record));
        segment::read(bytes, checksums, |record, _| unwritten.add_late_record(record));
        unwritten.finish();
    }
}

/// Fuzzes a file of chunks, with and without checksums.
pub fn fuzz_chunk_file(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    for checksums in [Checksums::Compared, Checksums::Ignored] {
        let mut unwritten = Unwritten::default();
        chunk_files::read(&bytes, checksums, |chunk| unwritten.add_chunk(chunk));
        unwritten.add_record(&series_record(&[(1, &Labels::empty())]));
        unwritten.finish();
    }
}

/// A segment with these records.
pub fn segment_of(records: &[Vec<u8>]) -> Vec<u8> {
    let mut segment = Vec::new();
    for record in records {
        let mut rest = &record[..];
        let mut is_first = true;
        loop {
            let left = PAGE_BYTES - segment.len() % PAGE_BYTES;
            if left <= FRAGMENT_HEADER_BYTES {
                segment.resize(segment.len() + left, 0);
                continue;
            }
            let (part, after) = rest.split_at(rest.len().min(left - FRAGMENT_HEADER_BYTES));
            let kind = match (is_first, after.is_empty()) {
                (true, true) => 1,
                (true, false) => 2,
                (false, false) => 3,
                (false, true) => 4,
            };
            segment.push(kind);
            segment.extend_from_slice(&(part.len() as u16).to_be_bytes());
            segment.extend_from_slice(&crc32c::crc32c(part).to_be_bytes());
            segment.extend_from_slice(part);
            (rest, is_first) = (after, false);
            if rest.is_empty() {
                break;
            }
        }
    }
    segment
}

/// Segments with this record, compressed with snappy and with zstd.
pub fn compressed_segments(record: &[u8]) -> [Vec<u8>; 2] {
    let snappy = snap::raw::Encoder::new().compress_vec(record).expect("a record of less than 4 GiB");
    let zstd = zstd::bulk::compress(record, 1).expect("zstd takes any bytes");
    [(snappy, segment::SNAPPY), (zstd, segment::ZSTD)].map(|(data, flag)| {
        let mut segment = segment_of(&[data]);
        segment[0] |= flag;
        segment
    })
}

/// A record that defines series.
pub fn series_record(series: &[(u64, &Labels)]) -> Vec<u8> {
    let mut record = vec![1];
    for (id, labels) in series {
        record.extend_from_slice(&id.to_be_bytes());
        put_uvarint(&mut record, labels.len() as u64);
        for text in labels.iter().flat_map(|label| [label.name, label.value]) {
            put_uvarint(&mut record, text.len() as u64);
            record.extend_from_slice(text.as_bytes());
        }
    }
    record
}

/// A record with samples: series, timestamp and value of each.
pub fn float_record(samples: &[(u64, i64, f64)]) -> Vec<u8> {
    let mut record = vec![2];
    let (first_id, first_at) = samples.first().map_or((0, 0), |(id, at, _)| (*id, *at));
    record.extend_from_slice(&first_id.to_be_bytes());
    record.extend_from_slice(&first_at.to_be_bytes());
    for (id, at, value) in samples {
        put_varint(&mut record, id.wrapping_sub(first_id).cast_signed());
        put_varint(&mut record, at.wrapping_sub(first_at));
        record.extend_from_slice(&value.to_bits().to_be_bytes());
    }
    record
}

/// A record with exemplars of a series: timestamp, value and trace id of each.
pub fn exemplar_record(id: u64, exemplars: &[(i64, f64, &str)]) -> Vec<u8> {
    let mut record = vec![4];
    record.extend_from_slice(&id.to_be_bytes());
    record.extend_from_slice(&0i64.to_be_bytes());
    for (at, value, trace) in exemplars {
        put_varint(&mut record, 0);
        put_varint(&mut record, *at);
        record.extend_from_slice(&value.to_bits().to_be_bytes());
        put_uvarint(&mut record, 1);
        put_text(&mut record, "trace_id");
        put_text(&mut record, trace);
    }
    record
}

/// A record with the metadata of a series.
pub fn metadata_record(id: u64, metric_type: u8, help: &str) -> Vec<u8> {
    let mut record = vec![6];
    put_uvarint(&mut record, id);
    record.push(metric_type);
    put_uvarint(&mut record, 2);
    ["UNIT", "", "HELP", help].iter().for_each(|text| put_text(&mut record, text));
    record
}

fn put_text(record: &mut Vec<u8>, text: &str) {
    put_uvarint(record, text.len() as u64);
    record.extend_from_slice(text.as_bytes());
}

/// A record with integer histograms of a series.
pub fn histogram_record(id: u64, samples: &[(i64, Histogram)]) -> Vec<u8> {
    let mut record = vec![9];
    record.extend_from_slice(&id.to_be_bytes());
    record.extend_from_slice(&0i64.to_be_bytes());
    for (at, h) in samples {
        put_varint(&mut record, 0);
        put_varint(&mut record, *at);
        record.push(h.counter_reset_hint as u8);
        put_varint(&mut record, h.schema.into());
        record.extend_from_slice(&h.zero_threshold.to_bits().to_be_bytes());
        put_uvarint(&mut record, h.zero_count);
        put_uvarint(&mut record, h.count);
        record.extend_from_slice(&h.sum.to_bits().to_be_bytes());
        for spans in [&h.positive_spans, &h.negative_spans] {
            put_uvarint(&mut record, spans.len() as u64);
            for span in spans {
                put_varint(&mut record, span.offset.into());
                put_uvarint(&mut record, span.length.into());
            }
        }
        for buckets in [&h.positive_buckets, &h.negative_buckets] {
            put_uvarint(&mut record, buckets.len() as u64);
            buckets.iter().for_each(|bucket| put_varint(&mut record, *bucket));
        }
        if h.uses_custom_buckets() {
            put_uvarint(&mut record, h.custom_values.len() as u64);
            h.custom_values.iter().for_each(|bound| record.extend_from_slice(&bound.to_bits().to_be_bytes()));
        }
    }
    record
}

/// A record that deletes the samples of a series between two times, both inclusive.
pub fn deletion_record(id: u64, first: i64, last: i64) -> Vec<u8> {
    let mut record = vec![3];
    record.extend_from_slice(&id.to_be_bytes());
    put_varint(&mut record, first);
    put_varint(&mut record, last);
    record
}

pub(crate) fn chunk_file_of(chunks: &[HeadChunk]) -> Vec<u8> {
    let mut file = chunk_files::MAGIC.to_vec();
    for HeadChunk { series, is_late, chunk } in chunks {
        let start = file.len();
        file.extend_from_slice(&series.to_be_bytes());
        file.extend_from_slice(&chunk.mint.0.to_be_bytes());
        file.extend_from_slice(&chunk.maxt.0.to_be_bytes());
        file.push(chunk.encoding.number() | u8::from(*is_late) << 7);
        put_uvarint(&mut file, chunk.data.len() as u64);
        file.extend_from_slice(&chunk.data);
        let crc = crc32c::crc32c(&file[start..]);
        file.extend_from_slice(&crc.to_be_bytes());
    }
    file
}

/// A file with one chunk of series 1, for seeds.
pub fn chunk_file_with(chunk: storage::Chunk) -> Vec<u8> {
    chunk_file_of(&[HeadChunk { series: 1, is_late: false, chunk }])
}
