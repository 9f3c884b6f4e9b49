//! The entry point for fuzzing.

use crate::Format;
use crate::parquet_pages::Page;

/// Parses the bytes as a page, with and without its checksum. A page is the same after it is written again.
pub fn fuzz_page(bytes: &[u8]) {
    let unchecked = Page::parse_unchecked(bytes);
    assert!(Page::parse(bytes).ok().is_none_or(|page| unchecked == Some(page)));
    let Some(page) = unchecked else { return };
    assert!(Page::size(bytes).is_ok_and(|size| size <= bytes.len()));
    let is_bounded = !matches!(page, Page::Values { values, .. } if values.plain_bytes > 1 << 30);
    for format in [Format::Parquet, Format::CompactParquet] {
        let mut again = Vec::new();
        if is_bounded && page.put(format, &mut again).is_ok() {
            assert_eq!((Page::size(&again), Page::parse(&again)), (Ok(again.len()), Ok(page)));
        }
    }
}
