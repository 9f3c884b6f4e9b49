//! Entry points for fuzzing. They must return for any input.

use crate::{ScraperRequest, read, response};

/// Decodes the input as each type of response. Valid responses must not change when they are written and read again.
pub fn fuzz_response(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(mut snapshot) = read::targets(text) {
        // The last digit of a float may change.
        snapshot.active.iter_mut().for_each(|t| t.last_scrape_seconds = 0.0);
        assert_eq!(read::targets(&String::from_iter(response::targets(snapshot.clone()))), Ok(snapshot));
    }
    if let Ok(scrape) = read::next_scrape(text) {
        assert_eq!(read::next_scrape(&response::next_scrape(&scrape)), Ok(scrape));
    }
    if let Ok(names) = read::scrape_pools(text) {
        assert_eq!(read::scrape_pools(&response::scrape_pools(&names)), Ok(names));
    }
    if let Ok(all) = read::metadata(text) {
        assert_eq!(read::metadata(&String::from_iter(response::metadata(all.clone()))), Ok(all));
    }
    if let Ok(rules) = read::relabel_rules(text) {
        let again = response::relabel_rules(&rules);
        assert_eq!(read::relabel_rules(&again).map(|rules| response::relabel_rules(&rules)), Ok(again));
    }
}

/// The first line of the input is the path, the rest the query. A valid request must not change when it is written and
/// read again.
pub fn fuzz_request(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let (path, query) = text.split_once('\n').unwrap_or((text, ""));
    if let Ok(request) = ScraperRequest::parse(path, query) {
        assert_eq!(ScraperRequest::parse(request.path(), &request.query()), Ok(request));
    }
}
