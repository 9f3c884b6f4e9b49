use bytes::Bytes;
use chunkenc::{PackedValues, Packer};
use model::{Labels, TimestampMs, stale_nan};
use parquet::basic::ColumnOrder;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::{Field, ListAccessor, RowAccessor};

use super::*;
use crate::Format;

const FORMATS: [Format; 2] = [Format::Parquet, Format::CompactParquet];

fn pages(chunk: &[u8]) -> [Page<'_>; 2] {
    let (values, encoded) = PackedValues::split(chunk).unwrap();
    [Page::Values { values, times: 77 }, Page::Times { count: values.count, encoded }]
}

/// Writes a file, checks that each page is at its offset, and opens the file with the reader of the crate `parquet`.
fn file_of(format: Format, rows: &[(Labels, Page<'_>)]) -> SerializedFileReader<Bytes> {
    let mut writer = FileWriter::new(rows[0].1.kind(), format);
    let mut bytes = Vec::new();
    let mut offsets = Vec::new();
    for (labels, page) in rows {
        offsets.push(writer.position() as usize);
        let row = Row { page: *page, times: 77, first: TimestampMs(0), last: TimestampMs(1000), labels };
        bytes.extend(writer.add(&row).unwrap());
    }
    let bytes_max = writer.bytes_max();
    bytes.extend(writer.finish().unwrap());
    assert!(bytes.len() as u64 <= bytes_max);
    for ((_, page), offset) in rows.iter().zip(offsets) {
        assert_eq!(Page::parse(&bytes[offset..]).as_ref(), Ok(page));
    }
    SerializedFileReader::new(Bytes::from(bytes)).unwrap()
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

#[test]
fn another_reader_finds_the_same_bits() {
    let wide = |n: i32| f64::from(n).powi(7) * if n % 2 == 0 { 1.0 } else { -1.0 };
    let lists: [Vec<f64>; 7] = [
        vec![7.0],
        vec![stale_nan(); 3],
        vec![0.25, stale_nan(), -3.0, stale_nan()],
        (0..500).map(wide).collect(),
        vec![i64::MIN as f64, 0.0, i64::MAX as f64, -1.0],
        vec![-0.0, stale_nan(), f64::NAN, f64::INFINITY],
        (0..1920).map(|n| f64::from(n).sqrt()).collect(),
    ];
    for (format, values) in FORMATS.into_iter().flat_map(|format| lists.clone().map(|values| (format, values))) {
        let times: Vec<i64> = (0..values.len() as i64).map(|n| n * 15_000 + n % 7 - 20_000).collect();
        let chunk = Packer::default().pack(&times, &values);
        let [of_values, of_times] = pages(&chunk).map(|page| {
            let file = file_of(format, &[(Labels::empty(), page), (Labels::empty(), page)]);
            file.get_row_iter(None).unwrap().nth(1).unwrap().unwrap()
        });
        let bits = of_values.get_list(0).unwrap().elements().iter().map(|element| match element {
            Field::Null => stale_nan().to_bits(),
            Field::Double(value) => value.to_bits(),
            Field::Long(integer) => {
                (*integer as f64 / f64::from(10i32.pow(of_values.get_int(4).unwrap() as u32))).to_bits()
            }
            other => panic!("{other:?}"),
        });
        assert!(bits.eq(values.iter().map(|value| value.to_bits())), "{values:?}");
        let list = of_times.get_list(0).unwrap();
        assert!((0..list.len()).map(|at| list.get_timestamp_millis(at).unwrap()).eq(times));
    }
}

#[test]
fn rows_have_their_labels_in_several_groups() {
    let chunk = Packer::default().pack(&[0, 1000], &[1.5, 2.0]);
    let kinds =
        [labels(&[("__name__", "up")]), labels(&[("__name__", "x"), ("a", "1"), ("ü", "2")]), labels(&[("a", "3")])];
    let rows: Vec<_> = kinds.iter().cycle().take(4098).map(|labels| (labels.clone(), pages(&chunk)[0])).collect();
    let file = file_of(Format::CompactParquet, &rows);
    assert_eq!((file.num_row_groups(), file.metadata().file_metadata().num_rows()), (2, 4098));
    let texts: Vec<String> = file.get_row_iter(None).unwrap().skip(4095).map(|row| row.unwrap().to_string()).collect();
    let ends = [
        r#"scale: 1, name: "up", labels: {}}"#,
        r#"scale: 1, name: "x", labels: {"a" -> "1", "ü" -> "2"}}"#,
        r#"scale: 1, name: "", labels: {"a" -> "3"}}"#,
    ];
    assert_eq!(texts.len(), ends.len());
    for (text, end) in texts.iter().zip(ends) {
        assert!(text.starts_with("{i: [15, 20], times: 77, first: ") && text.ends_with(end), "{text}");
    }
    let names = file.metadata().row_group(1).column(5).statistics().unwrap();
    assert_eq!((names.min_bytes_opt(), names.max_bytes_opt()), (Some(&b""[..]), Some(&b"x"[..])));
}

#[test]
fn every_changed_bit_of_a_page_is_found() {
    let chunk = Packer::default().pack(&[1, 5, 6], &[1.5, stale_nan(), 2.0]);
    for (format, page) in FORMATS.into_iter().flat_map(|format| pages(&chunk).map(|page| (format, page))) {
        let mut bytes = Vec::new();
        page.put(format, &mut bytes).unwrap();
        let size = bytes.len();
        assert!((0..size).all(|end| Page::parse(&bytes[..end]).is_err()));
        // Other pages follow it.
        bytes.extend_from_within(..);
        for bit in 0..8 * size {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Page::parse(&bytes).is_err(), "bit {bit}");
            fuzzing::fuzz_page(&bytes);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}

#[test]
fn compact_files_have_only_the_column_order_that_polars_knows() {
    let chunk = Packer::default().pack(&[0], &[f64::NAN]);
    let file = file_of(Format::CompactParquet, &[(Labels::empty(), pages(&chunk)[0])]);
    let orders = file.metadata().file_metadata().column_orders().unwrap();
    assert!(orders.iter().all(|order| matches!(order, ColumnOrder::TYPE_DEFINED_ORDER(_))), "{orders:?}");
}
