//! Calls Thanos' StoreAPI with curl, which speaks HTTP/2. Source of the field numbers: `pkg/store/storepb/rpc.proto`.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::{process, wait};
use harness::now_ms;
use harness::protobuf::{put_bytes, put_whole};

use super::messages::any_name;
use super::tenant::Headers;

pub(super) struct Call {
    pub(super) path: &'static str,
    message: Vec<u8>,
    /// What a tenant must find of its own data.
    pub(super) shows: &'static [&'static str],
}

/// Each method, for all series.
pub(super) fn calls() -> [Call; 4] {
    let end_ms = (now_ms() + 3_600_000).cast_unsigned();
    let message = |end_field, matchers_field| {
        let mut message = Vec::new();
        put_whole(&mut message, end_field, end_ms);
        put_bytes(&mut message, matchers_field, &any_name());
        message
    };
    let mut values = message(5, 7);
    put_bytes(&mut values, 1, b"secret");
    [
        Call { path: "/thanos.Store/Series", message: message(2, 3), shows: &["VALUE", "old_only_WORD", "job-WORD"] },
        Call { path: "/thanos.Store/LabelNames", message: message(4, 6), shows: &["label_WORD"] },
        Call { path: "/thanos.Store/LabelValues", message: values, shows: &["value-WORD"] },
        Call { path: "/thanos.info.Info/Info", message: Vec::new(), shows: &[] },
    ]
}

impl Call {
    pub(super) fn empty(path: &'static str) -> Call {
        Call { path, message: Vec::new(), shows: &[] }
    }

    /// The headers and the body of the response.
    pub(super) fn send(&self, address: &str, headers: &Headers) -> Result<Vec<u8>> {
        // Some versions of curl drop a rejection that arrives before they have sent the whole request.
        wait::until_ok("curl gets a response", PATIENCE, || self.send_once(address, headers))
    }

    fn send_once(&self, address: &str, headers: &Headers) -> Result<Vec<u8>> {
        let mut curl = process::command(Path::new("curl"));
        curl.args(["-q", "--silent", "--show-error", "--include", "--noproxy", "*", "--max-time", "120"]);
        curl.args(["--http2-prior-knowledge", "--data-binary", "@-", "-H", "Content-Type: application/grpc"]);
        curl.args(headers.iter().flat_map(|(name, value)| ["-H".to_owned(), format!("{name}: {value}")]));
        curl.arg(format!("http://{address}{}", self.path));
        let curl = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = curl.spawn().context("start curl")?;
        let frame = [&[0][..], &u32::try_from(self.message.len())?.to_be_bytes(), &self.message].concat();
        child.stdin.take().context("the input of curl")?.write_all(&frame)?;
        let output = child.wait_with_output()?;
        ensure!(!output.stdout.is_empty(), "{}: {}", self.path, String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }
}
