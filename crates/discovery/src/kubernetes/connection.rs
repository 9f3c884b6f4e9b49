//! Clients of an API server.
//!
//! `kube` reads kubeconfig files and runs their credential plugins. All other access uses our HTTP client, which has
//! the options of `http_config` and accepts the certificates that Go accepts. `kube` uses HTTP/1.1, because it
//! opens no second HTTP/2 connection when an API server allows no more streams.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use config::http_client::{Authentication, Authorization, BasicAuth, ValueSource};
use config::url::Url;
use config::{HttpClientConfig, Secret};
use http_body_util::BodyExt;
use httpclient::{Client, UnsupportedOption};
use hyper::{Request, StatusCode};
use k8s_openapi::jiff::Timestamp;
use kube::client::Body;
use kube::config::{AuthInfo, Cluster, ExecInteractiveMode, Kubeconfig};
use secrecy::{ExposeSecret, SecretString};

use super::api::{ClientIdentity, KubernetesError};

pub(super) enum Connection {
    Http { server: String, client: Box<Client> },
    Kube(kube::Client),
}

/// A response whose body has not been read.
pub(crate) enum Response {
    Http(httpclient::Response),
    Kube(hyper::Response<Body>),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubeconfigError {
    /// Only the first line of the error is shown. The other lines of a syntax error quote the file, which has secrets.
    #[error("{}", .0.to_string().lines().next().unwrap_or_default())]
    Read(#[from] kube::config::KubeconfigError),
    #[error("current-context is not set")]
    NoContext,
    #[error("there is no {0} {1:?}")]
    Missing(&'static str, String),
    #[error("{0} is not valid")]
    Invalid(&'static str),
    #[error("{0}")]
    Unsupported(#[from] UnsupportedOption),
    #[error("{0}")]
    Client(#[from] kube::Error),
}

impl Connection {
    pub(super) fn new(
        url: &str,
        http_client: &HttpClientConfig,
        identity: &ClientIdentity,
    ) -> Result<Connection, UnsupportedOption> {
        let server = url.trim_end_matches('/');
        // As in client-go, a host without a scheme is reached without TLS.
        let server = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };
        let client = Client::new(http_client, &identity.environment, &identity.user_agent)?;
        Ok(Connection::Http { server, client: Box::new(client) })
    }

    /// Blocks while it reads the file and runs its credential plugin. Must be called within a Tokio runtime.
    pub(super) fn from_kubeconfig(file: &str, identity: &ClientIdentity) -> Result<Connection, KubeconfigError> {
        let kubeconfig = Kubeconfig::read_from(file)?;
        let (cluster, user) = current_context(&kubeconfig)?;
        if user.exec.is_none() && user.auth_provider.is_none() && user.impersonate.is_none() {
            let server = given(&cluster.server).ok_or(KubeconfigError::Invalid("server"))?;
            return Ok(Connection::new(&server, &http_client(&cluster, &user)?, identity)?);
        }
        let mut config = kube::Config::try_from(kubeconfig)?;
        // Watches retry by themselves.
        config.default_retry = false;
        config.headers.extend(identity.user_agent.parse().ok().map(|value| (hyper::header::USER_AGENT, value)));
        if let Some(exec) = &mut config.auth_info.exec {
            exec.interactive_mode = Some(ExecInteractiveMode::Never);
        }
        Ok(Connection::Kube(kube::Client::try_from(config)?))
    }

    /// Whether the certificate from a credential plugin has expired.
    pub(super) fn is_expired(&self) -> bool {
        matches!(self, Connection::Kube(client) if client.valid_until().is_some_and(|until| until <= Timestamp::now()))
    }

    /// Sends a request whose URI is a path with its query.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response, KubernetesError> {
        match self {
            Connection::Http { server, client } => {
                let (head, body) = request.into_parts();
                let url = format!("{server}{}", head.uri);
                Ok(Response::Http(client.send(head.method, &url, &head.headers, body).await?))
            }
            Connection::Kube(client) => Ok(Response::Kube(client.send(request.map(Body::from)).await?)),
        }
    }
}

impl Response {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Response::Http(response) => response.status(),
            Response::Kube(response) => response.status(),
        }
    }

    /// The next piece of the body; `None` at the end. Cancel-safe because a frame that was not returned stays in the body.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>, KubernetesError> {
        match self {
            Response::Http(response) => Ok(response.chunk().await?),
            Response::Kube(response) => {
                let frame = response.body_mut().frame().await.transpose()?;
                Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
            }
        }
    }

    /// The body, or its start if it has more than `bytes_max`.
    pub(super) async fn read(mut self, bytes_max: usize) -> Result<Vec<u8>, KubernetesError> {
        let mut body = Vec::new();
        while body.len() < bytes_max
            && let Some(chunk) = self.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

fn current_context(kubeconfig: &Kubeconfig) -> Result<(Cluster, AuthInfo), KubeconfigError> {
    let missing = |what, name: &str| KubeconfigError::Missing(what, name.to_owned());
    let name = given(&kubeconfig.current_context).ok_or(KubeconfigError::NoContext)?;
    let context = kubeconfig.contexts.iter().find(|named| named.name == name).and_then(|named| named.context.as_ref());
    let context = context.ok_or_else(|| missing("context", &name))?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster);
    let cluster =
        cluster.and_then(|named| named.cluster.clone()).ok_or_else(|| missing("cluster", &context.cluster))?;
    let Some(name) = given(&context.user) else { return Ok((cluster, AuthInfo::default())) };
    let user = kubeconfig.auth_infos.iter().find(|named| named.name == name).ok_or_else(|| missing("user", &name))?;
    Ok((cluster, user.auth_info.clone().unwrap_or_default()))
}

/// Source of the precedences: `clientcmd` of `client-go`.
fn http_client(cluster: &Cluster, user: &AuthInfo) -> Result<HttpClientConfig, KubeconfigError> {
    let secret = |text: &Option<SecretString>| given(&text.as_ref().map(|text| text.expose_secret().to_owned()));
    let mut client = HttpClientConfig::parse("{}", "").expect("an empty mapping is a client with defaults");
    let proxy = given(&cluster.proxy_url).map(|url| Url::parse(&url)).transpose();
    client.proxy.url = proxy.map_err(|_| KubeconfigError::Invalid("proxy-url"))?;
    let tls = &mut client.tls;
    tls.insecure_skip_verify = cluster.insecure_skip_tls_verify.unwrap_or(false);
    tls.server_name = given(&cluster.tls_server_name);
    tls.ca =
        pem("certificate-authority-data", &cluster.certificate_authority_data, &cluster.certificate_authority, |t| t)?;
    tls.cert = pem("client-certificate-data", &user.client_certificate_data, &user.client_certificate, |t| t)?;
    tls.key = pem("client-key-data", &secret(&user.client_key_data), &user.client_key, Secret::new)?;
    if tls.cert.is_some() != tls.key.is_some() {
        return Err(KubeconfigError::Invalid(
            "a client certificate without its key, or a key without its certificate,",
        ));
    }
    let inline = |text: String| ValueSource::Inline(Secret::new(text));
    let token = given(&user.token_file).map(ValueSource::File).or_else(|| secret(&user.token).map(inline));
    let bearer =
        |token| Authentication::Header(Authorization { scheme: "Bearer".to_owned(), credentials: Some(token) });
    let password = secret(&user.password).map(inline);
    let basic = |name| Authentication::Basic(BasicAuth { username: Some(ValueSource::Inline(name)), password });
    client.authentication = token.map(bearer).or_else(|| given(&user.username).map(basic));
    Ok(client)
}

/// Returns the decoded base64 `data` if it is set, and otherwise the `file`.
fn pem<T>(
    key: &'static str,
    data: &Option<String>,
    file: &Option<String>,
    inline: impl FnOnce(String) -> T,
) -> Result<Option<ValueSource<T>>, KubeconfigError> {
    let Some(data) = given(data) else { return Ok(given(file).map(ValueSource::File)) };
    let text =
        BASE64_STANDARD.decode(data.replace(['\r', '\n'], "")).ok().and_then(|text| String::from_utf8(text).ok());
    Ok(Some(ValueSource::Inline(inline(text.ok_or(KubeconfigError::Invalid(key))?))))
}

fn given(text: &Option<String>) -> Option<String> {
    text.clone().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
clusters:
- {name: a, cluster: {server: 'https://a:6443', certificate-authority: ca.crt, tls-server-name: kubernetes}}
- {name: b, cluster: {server: 'https://b:6443', certificate-authority-data: cGVt, insecure-skip-tls-verify: true}}
users:
- {name: files, user: {client-certificate: /pki/a.crt, client-key: a.key, token: t, tokenFile: token}}
- {name: data, user: {client-certificate-data: cGVt, client-key-data: a2V5, token: hunter2}}
contexts:
- {name: one, context: {cluster: a, user: files, namespace: x}}
- {name: two, context: {cluster: b, user: data}}
- {name: three, context: {cluster: b, user: nobody}}
- {name: four, context: {cluster: c, user: data}}
current-context: ";

    /// The client's settings or the error, with `DIR` for the folder of the file.
    fn settings(text: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("config");
        std::fs::write(&file, text).unwrap();
        let read = || {
            let (cluster, user) = current_context(&Kubeconfig::read_from(&file)?)?;
            http_client(&cluster, &user)
        };
        let text = read().map_or_else(|error| error.to_string(), |client| format!("{client:?}"));
        text.replace(folder.path().to_str().unwrap(), "DIR")
    }

    #[test]
    fn the_current_context_gives_certificates_and_token() {
        for (context, expected) in [
            ("one", r#"ca: Some(File("DIR/ca.crt"))"#),
            ("one", r#"cert: Some(File("/pki/a.crt"))"#),
            ("one", r#"key: Some(File("DIR/a.key"))"#),
            ("one", r#"credentials: Some(File("DIR/token"))"#),
            ("one", r#"server_name: Some("kubernetes")"#),
            ("two", r#"ca: Some(Inline("pem"))"#),
            ("two", "credentials: Some(Inline("),
            ("two", "insecure_skip_verify: true"),
            ("three", r#"there is no user "nobody""#),
            ("four", r#"there is no cluster "c""#),
            ("five", r#"there is no context "five""#),
            ("", "current-context is not set"),
        ] {
            let found = settings(&format!("{FILE}{context}\n"));
            assert!(found.contains(expected), "{context}: {found}");
        }
    }

    #[test]
    fn a_syntax_error_shows_no_secret() {
        let error = settings(&FILE.replace("hunter2}}", "hunter2}]"));
        assert!(error.contains("line 7") && !error.contains("hunter2"), "{error}");
    }
}
