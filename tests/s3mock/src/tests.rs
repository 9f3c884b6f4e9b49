use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::*;

/// Sends a request on its own connection and returns the whole response.
fn send_request(mock: &MockS3, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(mock.address()).unwrap();
    let length = body.len();
    write!(stream, "{line} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {length}\r\n\r\n{body}").unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn status(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or("none")
}

#[test]
fn objects_come_and_go() {
    let mock = MockS3::start().unwrap();
    assert_eq!(status(&send_request(&mock, "GET /b/x%20y", "", "")), "404");
    assert_eq!(status(&send_request(&mock, "PUT /b/x%20y", "If-None-Match: *\r\n", "0123456789")), "200");
    assert_eq!(status(&send_request(&mock, "PUT /b/x%20y", "If-None-Match: *\r\n", "other")), "412");
    assert_eq!(&*mock.get("x y").unwrap(), b"0123456789");
    for (range, expected) in [("bytes=2-4", "234"), ("bytes=8-", "89"), ("bytes=-3", "789")] {
        let response = send_request(&mock, "GET /b/x%20y", &format!("Range: {range}\r\n"), "");
        assert!(
            response.starts_with("HTTP/1.1 206") && response.ends_with(&format!("\r\n\r\n{expected}")),
            "{response}"
        );
    }
    assert_eq!(status(&send_request(&mock, "DELETE /b/x%20y", "", "")), "204");
    assert_eq!(mock.keys(), Vec::<String>::new());
    let requests = mock.take_requests();
    assert_eq!((requests.len(), requests[0].method.as_str(), requests[0].key.as_str()), (7, "GET", "x y"));
}

#[test]
fn listings_have_pages_prefixes_and_folders() {
    let mock = MockS3::start().unwrap();
    for key in ["a/1", "a/2", "b//x", "c", "d/1"] {
        mock.put(key, *b"x");
    }
    let listed = |query: &str| {
        let response = send_request(&mock, &format!("GET /b/?list-type=2&{query}"), "", "");
        let names = response.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
        let folders = response.split("<Prefix>").skip(1).filter_map(|rest| rest.split_once("</Prefix>"));
        let next = response.contains("<NextContinuationToken>");
        (names.chain(folders).map(|(name, _)| name.to_owned()).collect::<Vec<_>>().join(" "), next)
    };
    for (query, expected, is_cut) in [
        ("", "a/1 a/2 b//x c d/1", false),
        ("prefix=a/", "a/1 a/2", false),
        ("delimiter=/", "c a/ b/ d/", false),
        ("delimiter=/&prefix=b/", "b//", false),
        ("max-keys=2", "a/1 a/2", true),
        ("continuation-token=a/2&max-keys=3", "b//x c d/1", false),
        ("start-after=c", "d/1", false),
    ] {
        assert_eq!(listed(query), (expected.to_owned(), is_cut), "{query}");
    }
}

#[test]
fn trouble_comes_as_often_as_it_was_asked_for() {
    let mock = MockS3::start().unwrap();
    mock.doom(Trouble::Conflict, 1, |request| request.method == "PUT");
    mock.doom(Trouble::SlowDown, 1, |request| request.method == "PUT");
    mock.doom(Trouble::LoseResponse, 1, |request| request.method == "PUT");
    let statuses = [(); 4].map(|()| status(&send_request(&mock, "PUT /b/k", "", "v")).to_owned());
    assert_eq!(statuses, ["409", "503", "none", "200"]);
    mock.change(|nature| nature.region = Some("eu-west-1".to_owned()));
    let signed =
        |region: &str| format!("Authorization: AWS4-HMAC-SHA256 Credential=a/20260102/{region}/s3/aws4_request\r\n");
    assert_eq!(status(&send_request(&mock, "GET /b/k", &signed("us-east-1"), "")), "400");
    assert_eq!(status(&send_request(&mock, "GET /b/k", &signed("eu-west-1"), "")), "200");
}

#[test]
fn a_stalled_request_is_never_answered_until_the_server_stops() {
    let mock = MockS3::start().unwrap();
    mock.put("k", *b"0123456789");
    mock.doom(Trouble::StallInBody, 1, |_| true);
    let mut stream = TcpStream::connect(mock.address()).unwrap();
    stream.write_all(b"GET /b/k HTTP/1.1\r\n\r\n").unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let mut read = Vec::new();
    assert!(stream.read_to_end(&mut read).is_err());
    assert!(read.ends_with(b"\r\n\r\n01234"));
    drop(mock);
    stream.set_read_timeout(None).unwrap();
    assert_eq!(stream.read_to_end(&mut read).unwrap(), 0);
}
