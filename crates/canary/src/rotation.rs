//! Spreads reads over the servers that respond, so that a server with wrong results is noticed.

use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Rotation {
    urls: Vec<String>,
    /// The error of each URL whose last query failed.
    errors: BTreeMap<String, String>,
}

impl Rotation {
    pub(crate) fn set_urls(&mut self, urls: Vec<String>) {
        self.urls = urls;
    }

    /// The order in which a query tries the URLs. Unreachable ones come last.
    pub(crate) fn order(&self, turn: usize) -> Vec<String> {
        let (unreachable, mut order): (Vec<_>, Vec<_>) =
            self.urls.iter().cloned().partition(|url| self.errors.contains_key(url));
        let first = turn % order.len().max(1);
        order.rotate_left(first);
        order.extend(unreachable);
        order
    }

    pub(crate) fn record(&mut self, url: &str, error: Option<String>) {
        match error {
            Some(error) => self.errors.insert(url.to_owned(), error),
            None => self.errors.remove(url),
        };
    }

    /// The URLs that reads skip, with their errors. If all URLs fail, reads skip none.
    pub(crate) fn skipped(&self) -> Vec<(String, String)> {
        let failed =
            Vec::from_iter(self.urls.iter().filter_map(|url| Some((url.clone(), self.errors.get(url)?.clone()))));
        if failed.len() < self.urls.len() { failed } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_rotate_over_the_reachable_servers() {
        let mut rotation = Rotation::default();
        rotation.set_urls(["a", "b", "c"].map(str::to_owned).into());
        rotation.record("a", Some("down".to_owned()));
        assert_eq!([0, 1, 2].map(|turn| rotation.order(turn).concat()), ["bca", "cba", "bca"]);
        assert_eq!(rotation.skipped(), [("a".to_owned(), "down".to_owned())]);
        rotation.record("a", None);
        assert_eq!([0, 1, 2].map(|turn| rotation.order(turn).concat()), ["abc", "bca", "cab"]);
    }
}
