//! `narthex tool push`: the command line.

use std::io::{self, Read};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use process::clock;
use tool::push::{self, WriteVersion};
use tool::{CommandOutcome, Console};

use super::connection::{ConnectionFlags, Header, header};
use super::tsdb::label;
use crate::flags::duration;

#[derive(Args, Debug, Clone)]
pub(super) struct Push {
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(subcommand)]
    kind: PushKind,
}

#[derive(Subcommand, Debug, Clone)]
enum PushKind {
    /// Sends metrics in the text format by remote write.
    Metrics(Metrics),
}

#[derive(Args, Debug, Clone)]
struct Metrics {
    /// The receiver's URL.
    #[arg(value_name = "URL")]
    url: String,
    /// The metrics files. Default: standard input.
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// A label for every series. May be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", default_value = "job=promtool", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Request timeout.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// Extra HTTP header. May be repeated.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<Header>,
    /// Remote write protocol version.
    #[arg(long = "protobuf_message", value_name = "MESSAGE", default_value = "prometheus.WriteRequest")]
    message: MessageName,
    /// The path of the receiver, unless the URL ends with it.
    #[arg(long = "remote-write.path", value_name = "PATH", default_value = "/api/v1/write")]
    path: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum MessageName {
    #[value(name = "prometheus.WriteRequest")]
    V1,
    #[value(name = "io.prometheus.write.v2.Request")]
    V2,
}

impl Push {
    pub(super) fn run(&self, stdin: &mut dyn Read, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let PushKind::Metrics(Metrics { url, files, labels, timeout, headers, message, path }) = &self.kind;
        let message = if *message == MessageName::V1 { WriteVersion::V1 } else { WriteVersion::V2 };
        let push = push::PushOptions {
            url: url.clone(),
            path: path.clone(),
            message,
            labels: labels.clone(),
            now: clock::now(),
        };
        self.connection.with(headers, *timeout, console, |connection, console| {
            push::run(&push, files, stdin, &|post| connection.post(post), console)
        })
    }
}
