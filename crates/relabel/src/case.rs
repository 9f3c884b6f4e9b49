//! Changes letter case like Go's `strings.ToLower` and `strings.ToUpper`: character by character, with the simple
//! mappings of Unicode 15.0. Rust's functions map some characters to several (`ß` to `SS`) and support newer
//! characters.

use regexp::is_assigned;

/// Converts `text` to lower case.
pub fn to_lower(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(lower).collect() }
}

/// Converts `text` to upper case.
pub fn to_upper(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().map(upper).collect() }
}

fn lower(c: char) -> char {
    match c {
        'İ' => 'i',
        c => simple(c, c.to_lowercase()),
    }
}

fn upper(c: char) -> char {
    let shifted = |by| char::from_u32(u32::from(c) + by).unwrap_or(c);
    match c {
        // Greek letters with iota subscript. Their full mapping has two letters, the simple one is the title case.
        '\u{1F80}'..='\u{1F87}' | '\u{1F90}'..='\u{1F97}' | '\u{1FA0}'..='\u{1FA7}' => shifted(8),
        '\u{1FB3}' | '\u{1FC3}' | '\u{1FF3}' => shifted(9),
        c => simple(c, c.to_uppercase()),
    }
}

/// The mapped character, or `c` if the mapping has several characters or is newer than Unicode 15.0.
fn simple(c: char, mut mapped: impl ExactSizeIterator<Item = char>) -> char {
    match (mapped.len(), mapped.next()) {
        (1, Some(mapped)) if is_assigned(c) && is_assigned(mapped) => mapped,
        _ => c,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_mapped_one_to_one() {
        for (text, lower, upper) in [
            ("bAr123Foo", "bar123foo", "BAR123FOO"),
            ("Straße", "straße", "STRAßE"),
            ("ΣΊΣΥΦΟΣ", "σίσυφοσ", "ΣΊΣΥΦΟΣ"),
            ("İı", "iı", "İI"),
            ("ǅ", "ǆ", "Ǆ"),
            ("ᾳ", "ᾳ", "ᾼ"),
            ("ŉﬁ", "ŉﬁ", "ŉﬁ"),
            ("ɤ\u{A7CB}", "ɤ\u{A7CB}", "ɤ\u{A7CB}"),
        ] {
            assert_eq!((to_lower(text).as_str(), to_upper(text).as_str()), (lower, upper), "{text}");
        }
    }

    /// The FNV-1a hash over the lower and upper case of every character, little-endian, computed with Go 1.26.
    #[test]
    fn case_mapping_equals_that_of_go() {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for c in '\0'..=char::MAX {
            for byte in [lower(c), upper(c)].into_iter().flat_map(|c| u32::from(c).to_le_bytes()) {
                hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        assert_eq!(format!("{hash:016x}"), "18278947e8e72bce");
    }
}
