//! Finds the key that a user has probably meant.

/// Longer names are no misspelled keys, and would take long to compare.
const NAME_BYTES_MAX: usize = 64;

/// The key that differs least from `name`, if the difference looks like a typing mistake.
pub(super) fn closest<'k>(name: &str, keys: &[&'k str]) -> Option<&'k str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase().replace('-', "_");
    let distances = keys.iter().map(|key| (strsim::osa_distance(&name, &key.to_ascii_lowercase()), *key));
    let (distance, key) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= (name.len() / 4).min(3)).then_some(key)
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
