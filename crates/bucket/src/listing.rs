//! Repairs the pages of listings for the client library, which knows only `ListObjectsV2`, takes a page without a
//! token for the last one, and rejects a whole page for one odd key.

use std::ops::Range;

use bytes::Bytes;
use object_store::path::Path as Key;

/// The XML elements of entries and of their keys: of S3 and GCS, then of Azure.
const ENTRIES: [(&str, &str); 4] =
    [("Contents", "Key"), ("CommonPrefixes", "Prefix"), ("Blob", "Name"), ("BlobPrefix", "Name")];
const TOKEN: &str = "NextContinuationToken";

/// A request for a page of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListingRequest {
    /// `ListObjects` of S3.
    ByMarker,
    /// `ListObjectsV2`, which GCS has too.
    ByToken,
    Azure,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ListingPageError {
    #[error("the response is no listing; check `endpoint` in the file of the bucket")]
    NoListing,
    #[error("the listing is cut off, and the server names no next page; for S3, try `list_objects_version: v1`")]
    CutOff,
}

impl ListingRequest {
    /// The kind of listing that the library requests with this query string.
    pub(crate) fn from_query(query: &str) -> Option<ListingRequest> {
        query.split('&').find_map(|pair| match pair {
            "list-type=2" => Some(ListingRequest::ByToken),
            "comp=list" => Some(ListingRequest::Azure),
            _ => None,
        })
    }

    /// The page as the library needs it. `url` is that of the request.
    pub(crate) fn repair(self, url: &str, page: Bytes) -> Result<Bytes, ListingPageError> {
        if self == ListingRequest::Azure {
            return Ok(without_odd_keys(page));
        }
        // The library takes any XML for an empty listing.
        let text = String::from_utf8_lossy(&page);
        if !["ListBucket", "ListObjects", "IsTruncated"].iter().any(|name| text.contains(name)) {
            return Err(ListingPageError::NoListing);
        }
        if !element(&text, "IsTruncated").is_some_and(|is| is.trim().eq_ignore_ascii_case("true")) {
            return Ok(without_odd_keys(page));
        }
        let token = element(&text, TOKEN);
        let marker = || element(&text, "NextMarker").or_else(|| entries(&text).map(|(_, key)| key).max());
        let next = token.or_else(|| marker().filter(|_| self == ListingRequest::ByMarker));
        // A server that ignores the marker would send the same page for ever.
        let next = next.filter(|next| start_of(url).as_deref() != Some(*next)).ok_or(ListingPageError::CutOff)?;
        if token.is_some() {
            return Ok(without_odd_keys(page));
        }
        let with_token = text.replacen("</IsTruncated>", &format!("</IsTruncated><{TOKEN}>{next}</{TOKEN}>"), 1);
        Ok(without_odd_keys(with_token.into()))
    }
}

/// The URL of `ListObjects` for one of `ListObjectsV2`.
pub(crate) fn by_marker(url: &str) -> String {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let marker = value("continuation-token").or_else(|| value("start-after"));
    let pairs = [("delimiter", value("delimiter")), ("marker", marker), ("prefix", value("prefix"))];
    let pairs: Vec<String> = pairs.iter().filter_map(|(name, value)| Some(format!("{name}={}", (*value)?))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

/// The marker or token of a request.
fn start_of(url: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(url.split_once('?')?.1.as_bytes());
    let (_, start) = pairs.find(|(name, _)| name == "marker" || name == "continuation-token")?;
    Some(start.into_owned())
}

/// The text of the first element with this name, unless it is empty.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}"))?;
    let (attributes, rest) = rest.split_once('>')?;
    rest.split_once('<').map(|(text, _)| text).filter(|text| !text.is_empty() && !attributes.ends_with('/'))
}

/// The byte range and the key of each entry.
fn entries(page: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    ENTRIES.into_iter().flat_map(move |(kind, name)| {
        let end = format!("</{kind}>");
        let starts: Vec<usize> = page.match_indices(&format!("<{kind}>")).map(|(start, _)| start).collect();
        starts.into_iter().filter_map(move |start| {
            let (entry, _) = page[start..].split_once(&end)?;
            Some((start..start + entry.len() + end.len(), element(entry, name)?))
        })
    })
}

/// Removes keys that the library cannot parse, such as `a//b`. Narthex writes no such keys.
fn without_odd_keys(page: Bytes) -> Bytes {
    let Ok(text) = std::str::from_utf8(&page) else { return page };
    let mut odd: Vec<Range<usize>> = entries(text).filter(|(_, key)| is_odd(key)).map(|(entry, _)| entry).collect();
    if odd.is_empty() {
        return page;
    }
    odd.sort_unstable_by_key(|entry| entry.start);
    let mut kept = String::with_capacity(text.len());
    let mut from = 0;
    for entry in odd {
        // Entries of a malformed page can overlap.
        kept.push_str(text.get(from..entry.start).unwrap_or_default());
        from = entry.end;
    }
    kept.push_str(&text[from..]);
    kept.into()
}

fn is_odd(key: &str) -> bool {
    // Character references can stand for control characters, but also for others.
    let control = |number: &str| {
        let (number, _) = number.split_once(';')?;
        let code = match number.strip_prefix('x') {
            Some(hex) => u32::from_str_radix(hex, 16),
            None => number.parse(),
        };
        char::from_u32(code.ok()?).filter(char::is_ascii_control)
    };
    Key::parse(key).is_err() || key.split("&#").skip(1).any(|number| control(number).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_is_cut_off_names_the_next_one_or_fails() {
        use {ListingPageError::*, ListingRequest::*};
        let keys = "<Contents><Key>a</Key></Contents><CommonPrefixes><Prefix>b/</Prefix></CommonPrefixes>";
        let next = |listing: ListingRequest, query: &str, more: &str| {
            let page = format!("<ListBucketResult><IsTruncated>true</IsTruncated>{more}</ListBucketResult>");
            let page = listing.repair(&format!("http://h/b?{query}"), page.into())?;
            Ok(element(std::str::from_utf8(&page).unwrap(), TOKEN).unwrap().to_owned())
        };
        for (listing, query, more, expected) in [
            (ByToken, "", "<NextContinuationToken>t</NextContinuationToken>", Ok("t")),
            (ByToken, "continuation-token=t", "<NextContinuationToken>t</NextContinuationToken>", Err(CutOff)),
            (ByToken, "", "<NextContinuationToken/> <NextMarker>m</NextMarker>", Err(CutOff)),
            (ByToken, "", keys, Err(CutOff)),
            (ByMarker, "", "<NextMarker>m</NextMarker>", Ok("m")),
            (ByMarker, "marker=0", keys, Ok("b/")),
            (ByMarker, "marker=b%2F", keys, Err(CutOff)),
            (ByMarker, "", "<Contents><Key>a//b</Key></Contents>", Ok("a//b")),
            (ByMarker, "", "", Err(CutOff)),
        ] {
            assert_eq!(next(listing, query, more), expected.map(str::to_owned), "{listing:?} {query} {more}");
        }
        assert_eq!(ByToken.repair("http://h/b", "<html>Welcome</html>".into()), Err(NoListing));
    }

    #[test]
    fn odd_keys_are_left_out_and_nothing_else() {
        let object = |key: &str| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
        let folder = |name: &str| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>");
        let page = |entries: &[String]| format!("<R><Prefix>//</Prefix>{}<IsTruncated/></R>", entries.concat());
        for (odd, even) in [
            (object("a//b"), object("a/b")),
            (object("../b"), object("..b")),
            (object("a/./b"), object("a&#39;&#x26;b/")),
            (object("a&#x1;b"), object("")),
            (object("a&#13;"), object("&lt;")),
            (folder("./"), folder("a/")),
            ("<Blob><Name>a//b</Name></Blob>".to_owned(), "<Blob><Name>a/b</Name></Blob>".to_owned()),
            (r#"<BlobPrefix><Name Encoded="true">%01//</Name></BlobPrefix>"#.to_owned(), folder("a/")),
        ] {
            let entries = [even.clone(), odd.clone(), odd.clone(), even.clone(), odd];
            let found = without_odd_keys(page(&entries).into());
            assert_eq!(found, page(&[even.clone(), even.clone()]));
            assert_eq!(without_odd_keys(found.clone()).as_ptr(), found.as_ptr(), "nothing is copied without need");
        }
    }
}
