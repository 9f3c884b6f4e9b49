//! Entry points for fuzzing: responses of servers.

use config::url::Url;
use futures::FutureExt;
use hyper::Uri;

use crate::address::{port, uri_of};
use crate::body::BodyError;
use crate::oauth2::token_in_form;
use crate::pool::streams_max_of;
use crate::proxy::spares;
use crate::{Inflate, socks};

const LIMIT_BYTES: usize = 64 << 10;

/// Reads a body as the settings of HTTP/2, and as a form with a token. Decompresses it at once and in pieces; the results
/// must be equal and within the limit.
pub fn fuzz_body(bytes: &[u8]) {
    assert_eq!(streams_max_of([bytes].into_iter()), streams_max_of(bytes.chunks(7)));
    assert!(token_in_form(bytes).is_none_or(|token| !token.access_token.is_empty()));
    let whole = inflate(bytes, bytes.len().max(1));
    for piece in [1, 7] {
        let pieces = inflate(bytes, piece);
        match (&whole, &pieces) {
            (Ok(a), Ok(b)) => assert_eq!(a, b),
            (Err(BodyError::TooLong { .. }), Err(_)) | (Err(_), Err(BodyError::TooLong { .. })) => {}
            (Err(a), Err(b)) => assert_eq!(a.to_string().is_empty(), b.to_string().is_empty()),
            (a, b) => panic!("whole: {}, in pieces: {}", a.is_ok(), b.is_ok()),
        }
    }
}

fn inflate(bytes: &[u8], piece_bytes: usize) -> Result<Vec<u8>, BodyError> {
    let mut inflate = Inflate::new("gzip", LIMIT_BYTES, bytes.len());
    bytes.chunks(piece_bytes).try_for_each(|piece| inflate.push(piece))?;
    let body = inflate.finish()?;
    assert!(body.len() < LIMIT_BYTES);
    Ok(body)
}

/// The first line of the input is the requested URL, the second the `Location` of the response, the third a rule of
/// `NO_PROXY`.
pub fn fuzz_location(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.split('\n');
    let mut line = || lines.next().unwrap_or_default();
    let base = line();
    let location = line();
    let rule = line();
    let next = Url::parse(base).and_then(|base| base.join(location));
    if let Some(uri) = next.ok().and_then(|url| uri_of(&url).ok()) {
        assert!(port(&uri).is_err() || uri.host().is_some_and(|host| !host.is_empty()), "{uri:?}");
    }
    spares(rule, location, 80, location.parse().ok());
}

/// Reads the replies of a SOCKS5 proxy. A handshake that succeeds needs every byte that it has read, and no other.
pub fn fuzz_socks(replies: &[u8]) {
    for proxy in ["socks5://proxy", "socks5://user:password@proxy"].map(Uri::from_static) {
        let unread_bytes = |mut replies: &[u8]| {
            let mut stream = tokio::io::join(&mut replies, Vec::<u8>::new());
            let connected = socks::connect(&mut stream, &proxy, "target", 80).now_or_never();
            connected.expect("memory does not block").ok().map(|()| replies.len())
        };
        if let Some(unread) = unread_bytes(replies) {
            let read = replies.len() - unread;
            assert_eq!(unread_bytes(&replies[..read]), Some(0));
            assert_eq!(unread_bytes(&replies[..read - 1]), None);
        }
    }
}
