//! `push metrics`: sends metrics in the text format to a receiver of remote write.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};

use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use model::{Labels, LabelsBuilder, Metadata, SampleValue, TimestampMs};
use remote_write::{SentItem, SentValue, compress, encode_metadata, encode_v1, encode_v2};
use sample_transfer::Endpoint;

use crate::console::{CommandOutcome, Console};
use crate::files;
use crate::query::HttpReply;

/// The version of remote write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteVersion {
    V1,
    V2,
}

/// Options of the command.
#[derive(Clone, Debug)]
pub struct PushOptions {
    pub url: String,
    /// Appended to `url`, unless that ends with it. Mimir's `/api/v1/push` counts as `/api/v1/write`.
    pub path: String,
    pub message: WriteVersion,
    /// Added to each series that lacks them. A series' own `job` becomes `exported_job`.
    pub labels: Vec<(String, String)>,
    /// The time of samples without a timestamp.
    pub now: TimestampMs,
}

/// A `POST` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushPost {
    pub url: String,
    pub headers: [(&'static str, &'static str); 3],
    pub body: Vec<u8>,
}

type Client<'a> = &'a dyn Fn(PushPost) -> Result<HttpReply, String>;

#[derive(Debug, thiserror::Error)]
enum PushError {
    #[error("text format parsing error in line {}: {}", .0.line, .0)]
    Syntax(#[from] exposition::ParseError),
    #[error(transparent)]
    Labels(#[from] exposition::LabelsError),
    #[error("{0}")]
    NoResponse(String),
    #[error("server returned HTTP status {status}: {text}")]
    Rejected { status: u16, text: String },
}

/// Sends each file in a request of its own. Without files, it sends `stdin`.
pub fn run(
    push: &PushOptions,
    files: &[String],
    stdin: &mut dyn Read,
    send: Client<'_>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    if files.is_empty() {
        let mut text = Vec::new();
        stdin.read_to_end(&mut text)?;
        writeln!(console.out, "Parsing standard input")?;
        return report(push.send(text, send), "metrics", console);
    }
    let mut outcome = CommandOutcome::Good;
    for file in files {
        let of_file = match fs::read(file) {
            Ok(text) => {
                writeln!(console.out, "Parsing metrics file {file}")?;
                report(push.send(text, send), &format!("metrics file {file}"), console)?
            }
            Err(e) => console.fail(format!("  FAILED: open {file}: {}", files::reason(&e)))?,
        };
        if of_file != CommandOutcome::Good {
            outcome = of_file;
        }
    }
    Ok(outcome)
}

fn report(sent: Result<(), PushError>, what: &str, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    match sent {
        Ok(()) => writeln!(console.out, "  SUCCESS: {what} pushed to remote write.").map(|()| CommandOutcome::Good),
        Err(error) => console.fail(format!("  FAILED: {error}")),
    }
}

impl PushOptions {
    fn send(&self, text: Vec<u8>, send: Client<'_>) -> Result<(), PushError> {
        let (items, metadata) = self.parse(text)?;
        let (content_type, version, body) = match self.message {
            WriteVersion::V1 => {
                // Two messages in a row are one with the fields of both.
                let metadata = encode_metadata(metadata.iter().map(|(family, metadata)| (family.as_str(), metadata)));
                ("application/x-protobuf", "0.1.0", [encode_v1(&items), metadata].concat())
            }
            WriteVersion::V2 => (
                "application/x-protobuf;proto=io.prometheus.write.v2.Request",
                "2.0.0",
                encode_v2(&items, |name| metadata.get(name).cloned()),
            ),
        };
        let headers = [
            ("content-type", content_type),
            ("content-encoding", "snappy"),
            ("x-prometheus-remote-write-version", version),
        ];
        let HttpReply { status, body } =
            send(PushPost { url: self.url(), headers, body: compress(&body) }).map_err(PushError::NoResponse)?;
        match status {
            200..300 => Ok(()),
            _ => Err(PushError::Rejected { status, text: String::from_utf8_lossy(&body).trim().to_owned() }),
        }
    }

    fn url(&self) -> String {
        let path = format!("/{}", self.path.trim_matches('/'));
        let url = self.url.split('?').next().unwrap_or_default().trim_end_matches('/');
        let is_mimirs = path == "/api/v1/write" && url.ends_with("/api/v1/push");
        let has_path = path == "/" || url.ends_with(&path) || is_mimirs;
        Endpoint::new(&self.url, if has_path { "" } else { &path }).with_query("")
    }

    fn parse(&self, mut text: Vec<u8>) -> Result<(Vec<SentItem>, BTreeMap<String, Metadata>), PushError> {
        text.push(b'\n');
        let mut parser = Parser::new(ExpositionFormat::Text, &text);
        let mut scratch = LabelsScratch::new();
        let mut items = Vec::new();
        let mut metadata = BTreeMap::<String, Metadata>::new();
        let name = |family: &[u8]| String::from_utf8_lossy(family).into_owned();
        while let Some(entry) = parser.next()? {
            match entry {
                Entry::Series(series) => {
                    series.labels(&mut scratch)?;
                    items.push(SentItem {
                        labels: self.labels_of(&scratch.to_labels()?),
                        timestamp: series.sample.timestamp.unwrap_or(self.now).0,
                        value: SentValue::Sample(SampleValue::Float(series.sample.value)),
                    });
                }
                Entry::Type { family, metric_type } => {
                    metadata.entry(name(family)).or_default().metric_type = metric_type
                }
                Entry::Help { family, text } => metadata.entry(name(family)).or_default().help = text.into_owned(),
                Entry::Unit { .. } | Entry::Comment(_) => {}
            }
        }
        Ok((items, metadata))
    }

    fn labels_of(&self, own: &Labels) -> Labels {
        let mut labels = LabelsBuilder::default();
        for (name, value) in &self.labels {
            labels.set(name, value);
        }
        for label in own {
            labels.set(if label.name == "job" { "exported_job" } else { label.name }, label.value);
        }
        labels.build()
    }
}
