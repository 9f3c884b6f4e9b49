//! The requests in which Azure Blob Storage differs from S3. Listings have one page.

use std::collections::BTreeSet;

use crate::State;
use crate::handler::{error, response};
use crate::http::{Request, Response, decoded};

/// Objects are read as in S3.
pub(crate) fn handles(request: &Request) -> bool {
    let reads_object = matches!(request.method.as_str(), "GET" | "HEAD") && !request.query.contains_key("comp");
    request.headers.contains_key("x-ms-version") && !reads_object
}

pub(crate) fn respond(state: &mut State, request: &Request, body: Vec<u8>) -> Response {
    let query = |name: &str| request.query.get(name).map_or("", String::as_str);
    let key = request.key.clone();
    match (request.method.as_str(), query("comp")) {
        ("GET", "list") => return list(state, query("prefix"), query("delimiter")),
        ("POST", "batch") => return delete(state, &String::from_utf8_lossy(&body)),
        ("PUT", "") if request.header("if-none-match") == "*" && state.objects.contains_key(&key) => {
            return error(409, "BlobAlreadyExists", "The specified blob already exists.");
        }
        ("PUT", "") => drop(state.objects.insert(key, body.into())),
        ("PUT", "block") => drop(state.staged.insert((key, query("blockid").to_owned()), body)),
        ("PUT", "blocklist") => {
            let list = String::from_utf8_lossy(&body);
            let ids = list.split("<Uncommitted>").skip(1).filter_map(|rest| rest.split_once('<'));
            let parts: Option<Vec<_>> = ids.map(|(id, _)| state.staged.remove(&(key.clone(), id.to_owned()))).collect();
            let Some(parts) = parts else { return error(400, "InvalidBlockList", "") };
            state.objects.insert(key, parts.concat().into());
        }
        _ => return error(405, "UnsupportedHttpVerb", ""),
    }
    response(201, vec![("ETag", "\"e\"".to_owned())], "")
}

fn list(state: &State, prefix: &str, delimiter: &str) -> Response {
    let mut folders = BTreeSet::new();
    let mut blobs = String::new();
    for (key, object) in &state.objects {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        match rest.split_once(delimiter).filter(|_| !delimiter.is_empty()) {
            Some((name, _)) => drop(folders.insert(format!("<BlobPrefix><Name>{prefix}{name}/</Name></BlobPrefix>"))),
            None => {
                blobs += &format!(
                    "<Blob><Name>{key}</Name><Properties><Last-Modified>Thu, 24 Dec 2026 00:00:00 GMT</Last-Modified>\
                     <Content-Length>{}</Content-Length><Content-Type>a/b</Content-Type></Properties></Blob>",
                    object.len()
                );
            }
        }
    }
    let folders: String = folders.into_iter().collect();
    response(200, Vec::new(), format!("<EnumerationResults><Blobs>{folders}{blobs}</Blobs></EnumerationResults>"))
}

/// Handles a batch, whose parts have lines like `DELETE /container/key HTTP/1.1`.
fn delete(state: &mut State, batch: &str) -> Response {
    let targets = batch.lines().filter_map(|line| line.strip_prefix("DELETE /")?.split([' ', '?']).next());
    let mut parts = String::new();
    for (id, target) in targets.enumerate() {
        let key = decoded(target.split_once('/').map_or("", |(_, key)| key));
        let status = if state.objects.remove(&key).is_some() { "202 Accepted" } else { "404 Not Found" };
        parts += &format!("--b\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status}\r\n\r\n");
    }
    response(202, vec![("Content-Type", "multipart/mixed; boundary=b".to_owned())], parts + "--b--\r\n")
}
