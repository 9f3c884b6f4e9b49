//! Handles requests and writes responses.

use std::collections::BTreeMap;
use std::io::{self, BufReader};
use std::net::TcpStream;
use std::ops::Bound;
use std::time::Duration;

use crate::http::{self, Request, Response};
use crate::{Conditions, Nature, Shared, State, Trouble, azure};

/// How often a stalled request checks whether the server was stopped.
const STALL_INTERVAL: Duration = Duration::from_millis(50);

/// Handles the requests of a connection until the client closes it or the server stops.
pub(crate) fn serve(shared: &Shared, connection: &TcpStream) -> io::Result<()> {
    connection.set_nodelay(true)?;
    let mut reader = BufReader::new(connection);
    while let Some((mut request, body)) = http::read(&mut reader)? {
        if shared.is_stopped() {
            return Ok(());
        }
        let (trouble, nature, number) = {
            let mut state = shared.state();
            state.received += 1;
            request.in_a_row = state.in_a_row + 1;
            state.requests.push(request.clone());
            (state.trouble(&request), state.nature.clone(), state.received)
        };
        std::thread::sleep(nature.delay);
        if nature.is_distant {
            std::thread::sleep(Duration::from_millis(if number.is_multiple_of(100) {
                2000
            } else {
                30 + number * 29 % 71
            }));
        }
        let is_head = request.method == "HEAD";
        let response = match trouble {
            Some(Trouble::Stall) => {
                while !shared.is_stopped() {
                    std::thread::sleep(STALL_INTERVAL);
                }
                return Ok(());
            }
            Some(Trouble::Conflict) => {
                error(409, "ConditionalRequestConflict", "A conflicting conditional operation is under way. Try again.")
            }
            Some(Trouble::Denied) => error(403, "AccessDenied", "Access Denied"),
            Some(Trouble::SlowDown) => error(503, "SlowDown", "Please reduce your request rate."),
            Some(Trouble::StallInBody | Trouble::LoseResponse) | None => {
                rejection(&request, &nature).unwrap_or_else(|| respond(&mut shared.state(), &request, body))
            }
        };
        {
            let mut state = shared.state();
            // Otherwise the request was taken meanwhile.
            if state.received - number < state.requests.len() as u64 {
                state.in_a_row = state.in_a_row.max(request.in_a_row);
            }
        }
        match trouble {
            Some(Trouble::LoseResponse) => return Ok(()),
            Some(Trouble::StallInBody) => {
                response.write(connection, is_head, response.body.len() / 2)?;
                while !shared.is_stopped() {
                    std::thread::sleep(STALL_INTERVAL);
                }
                return Ok(());
            }
            _ => response.write(connection, is_head, usize::MAX)?,
        }
    }
    Ok(())
}

impl State {
    fn trouble(&mut self, request: &Request) -> Option<Trouble> {
        let doomed = self.doomed.iter_mut().find(|doomed| doomed.times > 0 && (doomed.matches)(request))?;
        doomed.times -= 1;
        Some(doomed.trouble)
    }
}

pub(crate) fn response(status: u16, headers: Vec<(&'static str, String)>, body: impl Into<Vec<u8>>) -> Response {
    Response { status, headers, body: body.into() }
}

pub(crate) fn error(status: u16, code: &str, message: &str) -> Response {
    let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>");
    response(status, Vec::new(), body)
}

/// Returns the error for requests that the server always rejects with these settings.
fn rejection(request: &Request, nature: &Nature) -> Option<Response> {
    // "AWS4-HMAC-SHA256 Credential=KEY/20260102/us-east-1/s3/aws4_request, …"
    let signed_for = request.header("authorization").split('/').nth(2);
    if let Some(region) = nature.region.as_deref().filter(|region| signed_for != Some(region)) {
        let what = format!("The authorization header is malformed; the region is wrong; expecting '{region}'");
        let body = format!(
            "<Error><Code>AuthorizationHeaderMalformed</Code><Message>{what}</Message><Region>{region}</Region></Error>"
        );
        return Some(response(400, vec![("x-amz-bucket-region", region.to_owned())], body));
    }
    let has_checksum = request.headers.keys().any(|name| name == "content-md5" || name.starts_with("x-amz-checksum-"));
    if nature.needs_checksum && request.method == "PUT" && !has_checksum {
        let what = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters";
        return Some(error(400, "InvalidRequest", what));
    }
    match nature.conditions {
        Conditions::Rejected(status) if request.header("if-none-match") == "*" => {
            Some(error(status, "NotImplemented", ""))
        }
        _ => None,
    }
}

fn respond(state: &mut State, request: &Request, body: Vec<u8>) -> Response {
    let query = |name: &str| request.query.get(name);
    let key = &request.key;
    if azure::handles(request) {
        return azure::respond(state, request, body);
    }
    let only_creates = request.header("if-none-match") == "*" || request.header("x-goog-if-generation-match") == "0";
    let only_creates = only_creates && state.nature.conditions == Conditions::Honoured;
    match request.method.as_str() {
        "GET" if request.is_listing() => list(state, request),
        "GET" | "HEAD" => match state.objects.get(key) {
            Some(object) => get(object, request.header("range")),
            None => error(404, "NoSuchKey", "The specified key does not exist."),
        },
        "PUT" => {
            if let Some((upload, part)) = query("uploadId").zip(query("partNumber")) {
                let Some(parts) = state.uploads.get_mut(upload) else { return error(404, "NoSuchUpload", "") };
                parts.insert(part.parse().unwrap_or(0), body);
            } else if only_creates && state.objects.contains_key(key) {
                return error(
                    412,
                    "PreconditionFailed",
                    "At least one of the pre-conditions you specified did not hold",
                );
            } else {
                state.objects.insert(key.clone(), body.into());
            }
            response(200, vec![("ETag", "\"e\"".to_owned())], "")
        }
        "DELETE" => {
            match query("uploadId") {
                Some(upload) => drop(state.uploads.remove(upload)),
                None => drop(state.objects.remove(key)),
            }
            response(204, Vec::new(), "")
        }
        "POST" if query("uploads").is_some() => {
            state.uploads_begun += 1;
            let upload = format!("upload{}", state.uploads_begun);
            state.uploads.insert(upload.clone(), BTreeMap::new());
            let body = format!("<R><Bucket>b</Bucket><Key>k</Key><UploadId>{upload}</UploadId></R>");
            response(200, Vec::new(), body)
        }
        "POST" if query("delete").is_some() && state.nature.deletes_in_bulk => {
            let body = String::from_utf8_lossy(&body);
            let keys = body.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
            let deleted = keys.map(|(key, _)| {
                state.objects.remove(&unescaped(key));
                format!("<Deleted><Key>{key}</Key></Deleted>")
            });
            response(200, Vec::new(), format!("<DeleteResult>{}</DeleteResult>", deleted.collect::<String>()))
        }
        "POST" => match query("uploadId").and_then(|upload| state.uploads.remove(upload)) {
            Some(parts) => {
                state.objects.insert(key.clone(), parts.into_values().flatten().collect());
                response(200, Vec::new(), "<R><Bucket>b</Bucket><Key>k</Key><ETag>\"e\"</ETag></R>")
            }
            None => error(501, "NotImplemented", "A header you provided implies functionality that is not implemented"),
        },
        _ => error(405, "MethodNotAllowed", ""),
    }
}

fn get(object: &[u8], range: &str) -> Response {
    let mut headers = vec![("ETag", "\"e\"".to_owned()), ("Last-Modified", "Thu, 24 Dec 2026 00:00:00 GMT".to_owned())];
    let Some((first, last)) = range.strip_prefix("bytes=").and_then(|range| range.split_once('-')) else {
        return response(200, headers, object);
    };
    let len = object.len();
    let (start, end) = match (first.parse::<usize>(), last.parse::<usize>()) {
        (Ok(first), Ok(last)) => (first, len.min(last + 1)),
        (Ok(first), Err(_)) => (first, len),
        (Err(_), Ok(last)) => (len.saturating_sub(last), len),
        (Err(_), Err(_)) => (0, len),
    };
    if start >= end {
        return error(416, "InvalidRange", "The requested range is not satisfiable");
    }
    headers.push(("Content-Range", format!("bytes {start}-{}/{len}", end - 1)));
    response(206, headers, &object[start..end])
}

/// Handles `ListObjects` and `ListObjectsV2`: returns one page.
fn list(state: &State, request: &Request) -> Response {
    let query = |name: &str| request.query.get(name).map_or("", String::as_str);
    let prefix = query("prefix");
    let delimiter = if state.nature.lists_folders { query("delimiter") } else { "" };
    let keys_max = query("max-keys").parse().unwrap_or(usize::MAX).min(state.nature.page_keys);
    let by_token = state.nature.lists_by_token && query("list-type") == "2";
    let after =
        if by_token { query("continuation-token").max(query("start-after")) } else { query("marker") }.to_owned();
    let mut from = if after.as_str() < prefix { Bound::Included(prefix.to_owned()) } else { Bound::Excluded(after) };
    let mut page = String::new();
    let mut count = 0;
    let mut last = String::new();
    while let Some((key, object)) = state.objects.range((from, Bound::Unbounded)).next() {
        if !key.starts_with(prefix) {
            break;
        }
        if count == keys_max {
            page += "<IsTruncated>true</IsTruncated>";
            if by_token {
                page += &format!("<NextContinuationToken>{}</NextContinuationToken>", escaped(&last));
            } else if !delimiter.is_empty() {
                page += &format!("<NextMarker>{}</NextMarker>", escaped(&last));
            }
            break;
        }
        let folder = key[prefix.len()..].split_once(delimiter).filter(|_| !delimiter.is_empty());
        match folder {
            Some((name, _)) => {
                let folder = format!("{prefix}{name}{delimiter}");
                page += &format!("<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>", escaped(&folder));
                // The next page starts after all keys in the folder.
                last = format!("{folder}\u{10ffff}");
            }
            None => {
                page += &format!(
                    "<Contents><Key>{}</Key><LastModified>2026-12-24T00:00:00.000Z</LastModified><ETag>\"e\"</ETag>\
                     <Size>{}</Size></Contents>",
                    escaped(key),
                    object.len()
                );
                last.clone_from(key);
            }
        }
        count += 1;
        from = Bound::Excluded(last.clone());
    }
    response(200, Vec::new(), format!("<?xml version=\"1.0\"?><ListBucketResult>{page}</ListBucketResult>"))
}

fn escaped(text: &str) -> String {
    let escape = |c: char| match c {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        '\0'..=' ' => format!("&#{};", u32::from(c)),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Decodes percent-encoding and `+` in URLs.
fn unescaped(text: &str) -> String {
    let named = [("&lt;", "<"), ("&gt;", ">"), ("&apos;", "'"), ("&quot;", "\""), ("&amp;", "&")];
    named.into_iter().fold(text.to_owned(), |text, (name, character)| text.replace(name, character))
}
