//! The settings of `--web.config.file`: TLS, passwords and headers. As in Prometheus, a connection or request reads the
//! file, and the files that it names, again if they have changed. Whether the listener uses TLS at all is decided at
//! its start, and only a restart removes the last user.
//!
//! Not supported, and rejected with an error: rate limits, allowed names in client certificates, verifying client
//! certificates against the system's authorities, and ciphers that rustls lacks.
//! Source of the behaviour: `web/handler.go` and `tls_config.go` of prometheus/exporter-toolkit.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use config::Secret;
use config::http_client::ValueSource;
use parking_lot::Mutex;
use tokio_rustls::TlsAcceptor;
use tracing::{error, warn};

use crate::{LoginStatus, TokenChecker};
use auth::Passwords;

mod auth;
mod clients;
mod tls;
pub(crate) mod x509;

#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// The file, or one that it names, cannot be read.
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("parse {path}")]
    Parse {
        path: PathBuf,
        #[source]
        source: config::TextError,
    },
    #[error("{path}: {what} is not supported by this version")]
    Unsupported { path: PathBuf, what: String },
    #[error("{path}: use {what}: {why}")]
    Tls { path: PathBuf, what: &'static str, why: String },
    /// The listener started with TLS, and the file no longer configures it.
    #[error("{path}: the file no longer configures TLS; restart to serve without TLS")]
    NoTls { path: PathBuf },
}

/// The web configuration file, and its contents when they were last read.
pub struct Web {
    file: PathBuf,
    has_tls: bool,
    /// Connections and requests share it. The lock is held while the files are checked for changes, and while changed
    /// files are read.
    current: Mutex<Arc<Current>>,
    passwords: Passwords,
}

struct Current {
    stamp: Stamp,
    acceptor: Option<TlsAcceptor>,
    headers: HeaderMap,
    /// bcrypt hashes by user name.
    users: BTreeMap<String, Secret>,
}

/// Modification time, length and inode of each file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp(Vec<(PathBuf, Option<(SystemTime, u64, u64)>)>);

impl Stamp {
    fn from_files(files: impl Iterator<Item = PathBuf>) -> Stamp {
        use std::os::unix::fs::MetadataExt;
        let of = |file: &PathBuf| fs::metadata(file).ok().and_then(|m| Some((m.modified().ok()?, m.len(), m.ino())));
        Stamp(
            files
                .map(|file| {
                    let stamp = of(&file);
                    (file, stamp)
                })
                .collect(),
        )
    }

    fn refreshed(&self) -> Stamp {
        Stamp::from_files(self.0.iter().map(|(file, _)| file.clone()))
    }
}

impl Web {
    pub fn open(file: &Path) -> Result<Web, WebError> {
        let current = Current::read(file)?;
        let has_tls = current.acceptor.is_some();
        Ok(Web {
            file: file.to_owned(),
            has_tls,
            current: Mutex::new(Arc::new(current)),
            passwords: Passwords::default(),
        })
    }

    pub fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Whether the file had users when it was last read.
    pub fn has_users(&self) -> bool {
        !self.current.lock().users.is_empty()
    }

    /// The current settings; reads the files again if they have changed.
    fn current(&self) -> Result<Arc<Current>, WebError> {
        let mut current = self.current.lock();
        if current.stamp.refreshed() != current.stamp {
            let mut changed = Current::read(&self.file)?;
            // A file is empty or incomplete for a moment while it is written.
            if changed.users.is_empty() && !current.users.is_empty() {
                warn!(file = %self.file.display(), "the web configuration has no users any more; the last ones stay until a restart");
                changed.users.clone_from(&current.users);
            }
            *current = Arc::new(changed);
        }
        Ok(current.clone())
    }

    /// The TLS settings for the next connection; `None` without TLS.
    pub(crate) fn acceptor(&self) -> Result<Option<TlsAcceptor>, WebError> {
        if !self.has_tls {
            return Ok(None);
        }
        match self.current()?.acceptor.clone() {
            Some(acceptor) => Ok(Some(acceptor)),
            None => Err(WebError::NoTls { path: self.file.clone() }),
        }
    }

    /// Returns who has logged in and the headers to add to the response, or an error response if the request is not
    /// allowed.
    pub(crate) async fn admit(
        &self,
        headers: &HeaderMap,
        tokens: Option<&dyn TokenChecker>,
    ) -> Result<(LoginStatus, HeaderMap), Box<Response>> {
        let current = match self.current() {
            Ok(current) => current,
            Err(e) => {
                error!(error = storage::chain(&e), "web configuration cannot be used");
                return Err(Box::new(error_response(StatusCode::INTERNAL_SERVER_ERROR, HeaderMap::new())));
            }
        };
        let login = if current.users.is_empty() {
            LoginStatus::NotNeeded
        } else if !tokens.is_some_and(|tokens| tokens.is_token(headers))
            && self.passwords.allow(&current.users, headers).await
        {
            LoginStatus::User
        } else {
            LoginStatus::Missing
        };
        if login != LoginStatus::Missing || tokens.is_some_and(TokenChecker::are_checked) {
            return Ok((login, current.headers.clone()));
        }
        let mut more = current.headers.clone();
        more.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Basic"));
        Err(Box::new(error_response(StatusCode::UNAUTHORIZED, more)))
    }
}

/// An error response with the status as text, like Go's `http.Error`.
fn error_response(status: StatusCode, more: HeaderMap) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    let mut response = (status, headers, format!("{}\n", status.canonical_reason().unwrap_or(""))).into_response();
    response.headers_mut().extend(more);
    response
}

impl Current {
    fn read(file: &Path) -> Result<Current, WebError> {
        // Take the stamp first, so that a change during the read is noticed the next time.
        let own = Stamp::from_files([file.to_owned()].into_iter());
        let text = read(file)?;
        let folder = file.parent().unwrap_or(Path::new("")).to_string_lossy().into_owned();
        let parsed =
            config::parse_web(&text, &folder).map_err(|source| WebError::Parse { path: file.to_owned(), source })?;
        if parsed.rate_limit.is_some() {
            return Err(WebError::Unsupported { path: file.to_owned(), what: "rate_limit".to_owned() });
        }
        let named = parsed.tls.as_ref().map(named_files).unwrap_or_default();
        let stamp = Stamp([own.0, Stamp::from_files(named.into_iter()).0].concat());
        let acceptor = match &parsed.tls {
            Some(tls) => Some(TlsAcceptor::from(Arc::new(tls::server_config(file, tls, parsed.http2)?))),
            None => None,
        };
        let mut headers = HeaderMap::new();
        for (name, value) in &parsed.headers {
            let pair = (HeaderName::from_bytes(name.as_bytes()).ok(), HeaderValue::from_str(value).ok());
            let (Some(name), Some(value)) = pair else {
                return Err(WebError::Unsupported {
                    path: file.to_owned(),
                    what: format!("the value of header {name}"),
                });
            };
            headers.insert(name, value);
        }
        Ok(Current { stamp, acceptor, headers, users: parsed.users })
    }
}

fn read(file: &Path) -> Result<String, WebError> {
    fs::read(file).and_then(config::text_of).map_err(|source| WebError::Read { path: file.to_owned(), source })
}

fn named_files(tls: &config::web::ServerTls) -> Vec<PathBuf> {
    fn file<T>(source: &ValueSource<T>) -> Option<PathBuf> {
        match source {
            ValueSource::File(file) => Some(PathBuf::from(file)),
            ValueSource::Inline(_) | ValueSource::Reference(_) => None,
        }
    }
    [file(&tls.cert), file(&tls.key), tls.client_ca.as_ref().and_then(file)].into_iter().flatten().collect()
}
