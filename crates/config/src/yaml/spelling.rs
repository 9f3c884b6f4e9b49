//! Finds the key that a user has probably meant.

/// Longer names are no misspelled keys, and would take long to compare.
const NAME_BYTES_MAX: usize = 64;

/// The key that differs least from `name`, if the difference looks like a typing mistake.
pub(super) fn closest<'k>(name: &str, keys: &[&'k str]) -> Option<&'k str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase().replace('-', "_");
    let distances = keys.iter().map(|key| (distance(name.as_bytes(), key.to_ascii_lowercase().as_bytes()), *key));
    let (distance, key) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= (name.len() / 4).min(3)).then_some(key)
}

/// The number of insertions, deletions, substitutions and swaps of neighbours ("optimal string alignment").
fn distance(a: &[u8], b: &[u8]) -> usize {
    let mut rows = vec![Vec::from_iter(0..=b.len())];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let substituted = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let is_swapped = i > 1 && j > 1 && (a[i - 1], a[i - 2]) == (b[j - 2], b[j - 1]);
            let swapped = if is_swapped { rows[i - 2][j - 2] + 1 } else { usize::MAX };
            row.push(substituted.min(swapped).min(rows[i - 1][j] + 1).min(row[j - 1] + 1));
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_look_mistyped_get_a_suggestion() {
        let keys = ["scrape_interval", "scrape_timeout", "static_configs", "labels", "for", "expr"];
        for (name, expected) in [
            ("scrape_intervall", Some("scrape_interval")),
            ("scrapeInterval", Some("scrape_interval")),
            ("Scrape-Timeout", Some("scrape_timeout")),
            ("static_config", Some("static_configs")),
            ("lables", Some("labels")),
            ("For", Some("for")),
            ("foo", None),
            ("scrape_configs", None),
            ("", None),
        ] {
            assert_eq!(closest(name, &keys), expected, "{name}");
        }
    }
}
