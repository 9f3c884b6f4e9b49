//! Settings of HTTP clients: authentication, TLS, proxy and headers.

use std::collections::BTreeMap;

use crate::error::TextError;
use crate::raw::http_client::{
    RawAuthorization, RawBasicAuth, RawHttpClient, RawHttpClientFile, RawOAuth2, RawProxy, RawTls,
};
use crate::read::read_into;
use crate::scrape_config::given;
use crate::secret::Secret;
use crate::url::Url;
use crate::yaml::Encode;
use crate::yaml::record::Paths;

#[derive(Clone, Debug, PartialEq)]
pub struct HttpClientConfig {
    /// At most one of the ways to authenticate.
    pub authentication: Option<Authentication>,
    pub tls: TlsConfig,
    pub follow_redirects: bool,
    /// Whether to offer HTTP/2.
    pub enable_http2: bool,
    /// Whether each connection tries the addresses of a host in a random order. Only `remote_write` sets it.
    pub round_robin_dns: bool,
    pub proxy: ProxyConfig,
    /// Headers of each request, except those that the client sets itself.
    pub headers: BTreeMap<String, HeaderValues>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Authentication {
    /// `basic_auth`
    Basic(BasicAuth),
    /// `authorization`, or the deprecated `bearer_token` and `bearer_token_file`.
    Header(Authorization),
    /// `oauth2`
    OAuth2(Box<OAuth2>),
}

/// A value in the configuration or elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueSource<T> {
    /// The value itself.
    Inline(T),
    /// The name of a file with the value. The file is read again when it changes.
    File(String),
    /// A name in a secret manager. Prometheus has none.
    Reference(String),
}

impl<T> ValueSource<T> {
    pub(crate) fn from_fields(inline: Option<T>, file: &str, reference: &str) -> Option<ValueSource<T>> {
        match inline {
            Some(value) => Some(ValueSource::Inline(value)),
            None if !file.is_empty() => Some(ValueSource::File(file.to_owned())),
            None if !reference.is_empty() => Some(ValueSource::Reference(reference.to_owned())),
            None => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasicAuth {
    /// Empty if not set.
    pub username: Option<ValueSource<String>>,
    /// Empty if not set.
    pub password: Option<ValueSource<Secret>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// The scheme, usually `Bearer`. `Basic` is not allowed.
    pub scheme: String,
    /// Without credentials, no header is sent.
    pub credentials: Option<ValueSource<Secret>>,
}

/// Authentication with tokens from an OAuth 2 server.
#[derive(Clone, Debug, PartialEq)]
pub struct OAuth2 {
    /// The id of the client. Not empty.
    pub client_id: String,
    /// The secret of the client, for the grant type `client_credentials`.
    pub client_secret: Option<ValueSource<Secret>>,
    /// The key that signs JWTs.
    pub client_certificate_key: Option<ValueSource<Secret>>,
    /// The id of that key.
    pub client_certificate_key_id: String,
    /// `client_credentials` (the default if empty) or `urn:ietf:params:oauth:grant-type:jwt-bearer`.
    pub grant_type: String,
    /// `RS256` (the default if empty), `RS384` or `RS512`.
    pub signature_algorithm: String,
    /// Issuer of the JWT. Empty for the client id.
    pub iss: String,
    /// Audience of the JWT. Empty for the token URL.
    pub audience: String,
    /// Additional claims of the JWT, as YAML.
    pub claims: BTreeMap<String, String>,
    /// The requested scopes.
    pub scopes: Vec<String>,
    /// The URL that returns tokens. Not empty.
    pub token_url: String,
    /// Additional parameters of the request.
    pub endpoint_params: BTreeMap<String, String>,
    /// TLS for the OAuth server.
    pub tls: TlsConfig,
    /// The proxy for the OAuth server.
    pub proxy: ProxyConfig,
}

/// A token as an OAuth 2 server returns it.
pub struct OAuth2Token {
    /// Not empty.
    pub access_token: String,
    /// The token's scheme in the header `Authorization`. Empty for `Bearer`.
    pub token_type: String,
    /// The token's lifetime in seconds, if the server reports it.
    pub expires_in: Option<u64>,
}

impl OAuth2Token {
    /// Reads the body of a response. `None` if it has no token.
    pub fn parse(body: &[u8]) -> Option<OAuth2Token> {
        let body: serde_json::Value = serde_json::from_slice(body).ok()?;
        let text = |name: &str| body[name].as_str().map(str::to_owned);
        let seconds = &body["expires_in"];
        // Some servers write the number as a text.
        let expires_in = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok()).filter(|seconds| *seconds > 0);
        Some(OAuth2Token {
            access_token: text("access_token").filter(|token| !token.is_empty())?,
            token_type: text("token_type").unwrap_or_default(),
            expires_in,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// `TLS10`
    Tls10,
    /// `TLS11`
    Tls11,
    /// `TLS12`
    Tls12,
    /// `TLS13`
    Tls13,
}

impl TlsVersion {
    pub fn parse(text: &str) -> Option<TlsVersion> {
        match text {
            "TLS10" => Some(TlsVersion::Tls10),
            "TLS11" => Some(TlsVersion::Tls11),
            "TLS12" => Some(TlsVersion::Tls12),
            "TLS13" => Some(TlsVersion::Tls13),
            _ => None,
        }
    }
}

/// TLS settings of a client. Certificate and key are either both set or both missing.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsConfig {
    /// Certificate authorities in PEM format. `None` uses those of the system.
    pub ca: Option<ValueSource<String>>,
    /// The client's certificate in PEM format.
    pub cert: Option<ValueSource<String>>,
    /// The key of the certificate in PEM format.
    pub key: Option<ValueSource<Secret>>,
    /// The name that the server's certificate must have. `None` uses the host.
    pub server_name: Option<String>,
    /// Whether to accept any server certificate.
    pub insecure_skip_verify: bool,
    /// `None` means TLS 1.2.
    pub min_version: Option<TlsVersion>,
    /// `None` means TLS 1.3.
    pub max_version: Option<TlsVersion>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ProxyConfig {
    pub url: Option<Url>,
    /// Hosts, domains and networks that are accessed without the proxy, in the format of `NO_PROXY`.
    pub no_proxy: String,
    /// Whether to use `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` from the environment.
    pub from_environment: bool,
    /// Headers of `CONNECT` requests.
    pub connect_header: BTreeMap<String, Vec<Secret>>,
}

/// The values of a header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderValues {
    pub values: Vec<String>,
    /// Values that are never printed.
    pub secrets: Vec<Secret>,
    /// Files whose trimmed content is a value.
    pub files: Vec<String>,
}

impl HttpClientConfig {
    /// Parses a file that only contains client settings. File names in it are relative to `dir`.
    pub fn parse(text: &str, dir: &str) -> Result<HttpClientConfig, TextError> {
        let mut raw = RawHttpClientFile { client: RawHttpClient::defaults(), ..RawHttpClientFile::default() };
        read_into(text, &mut raw)?;
        raw.client.set_directory(dir);
        Ok(HttpClientConfig::from_raw(&raw.client))
    }

    pub(crate) fn from_raw(raw: &RawHttpClient) -> HttpClientConfig {
        let authentication = match (&raw.basic_auth, &raw.authorization, &raw.oauth2) {
            (Some(basic), _, _) => Some(Authentication::Basic(BasicAuth::from_raw(basic))),
            (None, Some(header), _) => Some(Authentication::Header(Authorization::from_raw(header))),
            (None, None, Some(oauth2)) => Some(Authentication::OAuth2(Box::new(OAuth2::from_raw(oauth2)))),
            (None, None, None) => None,
        };
        let headers = raw.http_headers.iter().flat_map(|h| &h.0).map(|(name, header)| {
            let values = HeaderValues {
                values: header.values.clone(),
                secrets: header.secrets.clone(),
                files: header.files.clone(),
            };
            (name.clone(), values)
        });
        HttpClientConfig {
            authentication,
            tls: TlsConfig::from_raw(&raw.tls_config),
            follow_redirects: raw.follow_redirects,
            enable_http2: raw.enable_http2,
            round_robin_dns: false,
            proxy: ProxyConfig::from_raw(&raw.proxy),
            headers: headers.collect(),
        }
    }
}

fn given_secret(secret: &Secret) -> Option<Secret> {
    (!secret.is_empty()).then(|| secret.clone())
}

impl BasicAuth {
    fn from_raw(raw: &RawBasicAuth) -> BasicAuth {
        BasicAuth {
            username: ValueSource::from_fields(given(&raw.username), &raw.username_file, &raw.username_ref),
            password: ValueSource::from_fields(given_secret(&raw.password), &raw.password_file, &raw.password_ref),
        }
    }
}

impl Authorization {
    fn from_raw(raw: &RawAuthorization) -> Authorization {
        Authorization {
            scheme: raw.kind.clone(),
            credentials: ValueSource::from_fields(
                given_secret(&raw.credentials),
                &raw.credentials_file,
                &raw.credentials_ref,
            ),
        }
    }
}

impl OAuth2 {
    fn from_raw(raw: &RawOAuth2) -> OAuth2 {
        OAuth2 {
            client_id: raw.client_id.clone(),
            client_secret: ValueSource::from_fields(
                given_secret(&raw.client_secret),
                &raw.client_secret_file,
                &raw.client_secret_ref,
            ),
            client_certificate_key: ValueSource::from_fields(
                given_secret(&raw.client_certificate_key),
                &raw.client_certificate_key_file,
                &raw.client_certificate_key_ref,
            ),
            client_certificate_key_id: raw.client_certificate_key_id.clone(),
            grant_type: raw.grant_type.clone(),
            signature_algorithm: raw.signature_algorithm.clone(),
            iss: raw.iss.clone(),
            audience: raw.audience.clone(),
            claims: raw.claims.iter().map(|(name, value)| (name.clone(), value.encode().print())).collect(),
            scopes: raw.scopes.clone(),
            token_url: raw.token_url.clone(),
            endpoint_params: raw.endpoint_params.clone(),
            tls: TlsConfig::from_raw(&raw.tls_config),
            proxy: ProxyConfig::from_raw(&raw.proxy),
        }
    }
}

impl TlsConfig {
    pub(crate) fn from_raw(raw: &RawTls) -> TlsConfig {
        TlsConfig {
            ca: ValueSource::from_fields(given(&raw.ca), &raw.ca_file, &raw.ca_ref),
            cert: ValueSource::from_fields(given(&raw.cert), &raw.cert_file, &raw.cert_ref),
            key: ValueSource::from_fields(given_secret(&raw.key), &raw.key_file, &raw.key_ref),
            server_name: given(&raw.server_name),
            insecure_skip_verify: raw.insecure_skip_verify,
            min_version: TlsVersion::parse(&raw.min_version.0),
            max_version: TlsVersion::parse(&raw.max_version.0),
        }
    }
}

impl ProxyConfig {
    fn from_raw(raw: &RawProxy) -> ProxyConfig {
        ProxyConfig {
            url: raw.proxy_url.clone().filter(|url| !url.reveal().is_empty()),
            no_proxy: raw.no_proxy.clone(),
            from_environment: raw.proxy_from_environment,
            connect_header: raw.proxy_connect_header.clone(),
        }
    }
}
