//! Requests to a collector, by gRPC or HTTP. A failed request is not repeated.

use std::io::{Read, Write};

use config::TracingConfig;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use httpclient::{Client, EnvironmentProxy, HeaderMap, HeaderName, HeaderValue, Method};
use protowire::{Content, Fields};

use crate::Cause;

const GRPC_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const USER_AGENT: &str = concat!("Narthex/", env!("CARGO_PKG_VERSION"));
/// A longer response is cut off. It only has a count and an error message.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The spans of a request that the collector has not accepted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rejected {
    pub(crate) spans: u64,
    pub(crate) reason: String,
}

pub(crate) struct Collector {
    config: TracingConfig,
    client: Client,
    url: String,
    headers: HeaderMap,
}

impl Collector {
    pub(crate) fn new(config: &TracingConfig) -> Result<Collector, Cause> {
        if config.endpoint.contains(['/', '@']) {
            return Err("tracing: endpoint must be HOST:PORT".into());
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            headers.extend([header.ok_or_else(|| format!("tracing: header {name:?} cannot be sent"))?]);
        }
        let mut set = |name: &'static str, value| headers.insert(name, HeaderValue::from_static(value));
        let mut client = Client::new(&config.http_client, &EnvironmentProxy::default(), USER_AGENT)?;
        if config.is_grpc {
            client = client.for_grpc();
            set("content-type", "application/grpc");
            set("te", "trailers");
        } else {
            set("content-type", "application/x-protobuf");
        }
        if config.is_gzipped {
            set(if config.is_grpc { "grpc-encoding" } else { "content-encoding" }, "gzip");
        }
        let scheme = if config.is_insecure { "http" } else { "https" };
        let path = if config.is_grpc { GRPC_PATH } else { "/v1/traces" };
        Ok(Collector { config: config.clone(), client, url: format!("{scheme}://{}{path}", config.endpoint), headers })
    }

    pub(crate) async fn send(&self, message: Vec<u8>) -> Result<Rejected, Cause> {
        let TracingConfig { endpoint, timeout, .. } = &self.config;
        let sent = tokio::time::timeout(timeout.to_std(), self.post(message)).await;
        sent.map_err(|_| format!("{endpoint} does not respond within {timeout}"))?
    }

    async fn post(&self, mut body: Vec<u8>) -> Result<Rejected, Cause> {
        let TracingConfig { endpoint, is_grpc, is_gzipped, .. } = &self.config;
        if *is_gzipped {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&body)?;
            body = encoder.finish()?;
        }
        if *is_grpc {
            body = [&[u8::from(*is_gzipped)][..], &u32::try_from(body.len())?.to_be_bytes(), &body].concat();
        }
        let mut response = self.client.send(Method::POST, &self.url, &self.headers, body.into()).await?;
        if !response.status().is_success() {
            return Err(format!("{endpoint} responds with {}", response.status()).into());
        }
        // The status of gRPC follows the body.
        let mut message = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            message.extend(chunk.iter().take(RESPONSE_BYTES_MAX - message.len()));
        }
        if *is_grpc {
            message = grpc_message(&message).unwrap_or_default();
        }
        match response.header(&HeaderName::from_static("grpc-status")) {
            code if *is_grpc && code != "0" => Err(format!("{endpoint} responds with the gRPC status {code:?}").into()),
            _ => Ok(partial_success(&message).unwrap_or_default()),
        }
    }
}

/// A gRPC server may compress its response if the request was compressed.
fn grpc_message(frame: &[u8]) -> Option<Vec<u8>> {
    let (header, payload) = frame.split_at_checked(5)?;
    if header[0] == 0 {
        return Some(payload.to_vec());
    }
    let mut message = Vec::new();
    GzDecoder::new(payload).take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut message).ok()?;
    Some(message)
}

/// Decodes the only field of an `ExportTraceServiceResponse`.
fn partial_success(response: &[u8]) -> Option<Rejected> {
    let (1, Content::Bytes(message)) = Fields::new(response).next().ok()?? else { return None };
    let mut fields = Fields::new(message);
    let mut rejected = Rejected::default();
    while let Some(field) = fields.next().ok()? {
        match field {
            (1, Content::Varint(spans)) => rejected.spans = spans,
            (2, Content::Bytes(text)) => rejected.reason = String::from_utf8_lossy(text).into_owned(),
            _ => {}
        }
    }
    Some(rejected)
}

#[cfg(test)]
pub(crate) mod tests {
    use axum::body::Bytes;
    use axum::routing::post;

    use super::*;

    pub(crate) fn config(fields: &str) -> TracingConfig {
        let text = format!("tracing: {{insecure: true, {fields}}}");
        config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap().tracing.unwrap()
    }

    #[tokio::test]
    async fn grpc_is_the_default_and_its_status_counts() {
        let export = |headers: HeaderMap, body: Bytes| async move {
            assert_eq!(&body[..], b"\0\0\0\0\x02ab");
            [("grpc-status", if headers["key"] == "right" { "0" } else { "16" })]
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        process::task::spawn_short(
            axum::serve(listener, axum::Router::new().route(GRPC_PATH, post(export))).into_future(),
        );
        for (key, error) in
            [("right", None), ("wrong", Some(format!("{address} responds with the gRPC status \"16\"")))]
        {
            let collector =
                Collector::new(&config(&format!("endpoint: '{address}', headers: {{key: {key}}}"))).unwrap();
            assert_eq!(collector.send(b"ab".to_vec()).await.err().map(|error| error.to_string()), error);
        }
    }

    #[test]
    fn a_url_is_no_endpoint() {
        let error = Collector::new(&config("endpoint: 'http://127.0.0.1:1'")).err().unwrap();
        assert_eq!(error.to_string(), "tracing: endpoint must be HOST:PORT");
    }

    #[tokio::test]
    async fn a_partial_success_counts_the_rejected_spans() {
        const FRAME: &[u8] = b"\0\0\0\0\x09\x0a\x07\x08\x02\x12\x03old";
        let router = axum::Router::new()
            .route(GRPC_PATH, post(|_: Bytes| async { ([("grpc-status", "0")], FRAME) }))
            .route("/v1/traces", post(|_: Bytes| async { &FRAME[5..] }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        process::task::spawn_short(axum::serve(listener, router).into_future());
        for protocol in ["grpc", "http"] {
            let collector =
                Collector::new(&config(&format!("endpoint: '{address}', client_type: {protocol}"))).unwrap();
            assert_eq!(collector.send(b"ab".to_vec()).await.unwrap(), Rejected { spans: 2, reason: "old".to_owned() });
        }
    }
}
