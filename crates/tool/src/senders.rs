//! `narthex admin senders`: prints the response of `/api/v1/status/senders`.

use std::fmt::{self, Write};

use model::DurationMs;
use serde::Deserialize;

use crate::usage::printable;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SendersError {
    #[error("{0} lists no senders; it must be one process or a querier, as new as this binary")]
    NotServed(String),
    #[error(transparent)]
    Request(#[from] sample_transfer::Error),
    #[error("read the response of the server")]
    Response(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct Envelope {
    data: Senders,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Senders {
    sites: Vec<Site>,
    connections: Vec<Connection>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Site {
    selector: String,
    state: String,
    lag_seconds: f64,
    targets: u64,
    hint: Option<String>,
    unconfirmed_seconds: Option<f64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Connection {
    state: String,
    address: String,
    user_agent: String,
    token: String,
    idle_seconds: f64,
    samples_per_second: f64,
    last_refusal: Option<LastRejection>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LastRejection {
    reason: String,
    message: String,
    age_seconds: f64,
}

/// Returns the text, and the server's warnings.
pub fn run(server: &sample_transfer::Connection) -> Result<(String, Vec<String>), SendersError> {
    let response = match server.get("/api/v1/status/senders") {
        Err(sample_transfer::Error::Rejected { status: 404, .. }) => {
            return Err(SendersError::NotServed(server.name()));
        }
        response => response?,
    };
    let Envelope { data: senders, warnings } = serde_json::from_slice(&response.read(RESPONSE_BYTES_MAX)?)?;
    let mut text = String::new();
    write_senders(&mut text, &senders).expect("a String takes every write");
    Ok((text, warnings))
}

fn write_senders(out: &mut String, senders: &Senders) -> fmt::Result {
    writeln!(out, "{:8} {:>9} {:>10}  SITE", "STATE", "BEHIND", "TARGETS")?;
    for Site { selector, state, lag_seconds, targets, hint, unconfirmed_seconds } in &senders.sites {
        let selector = printable(selector);
        if let Some(age) = unconfirmed_seconds {
            writeln!(out, "{:8} {:>9} {targets:>10}  {selector}", "unknown", "-")?;
            writeln!(out, "  {state} at the last successful read, {} ago", duration(*age))?;
        } else {
            writeln!(out, "{state:8} {:>9} {targets:>10}  {selector}", duration(*lag_seconds))?;
        }
        if let Some(hint) = hint {
            writeln!(out, "  {}", printable(hint))?;
        }
    }
    writeln!(out, "\n{:8} {:>9} {:>10}  {:15}  {:12}  USER AGENT", "STATE", "IDLE", "SAMPLES/S", "ADDRESS", "TOKEN")?;
    for connection in &senders.connections {
        let Connection { state, address, user_agent, token, samples_per_second, .. } = connection;
        let cell = |text: &String| if text.is_empty() { "-".to_owned() } else { printable(text) };
        let [address, token, user_agent] = [address, token, user_agent].map(cell);
        let idle = duration(connection.idle_seconds);
        writeln!(out, "{state:8} {idle:>9} {samples_per_second:>10.1}  {address:15}  {token:12}  {user_agent}")?;
        if let Some(LastRejection { reason, message, age_seconds }) = &connection.last_refusal {
            writeln!(out, "  {reason}, {} ago: {}", duration(*age_seconds), printable(message))?;
        }
    }
    Ok(())
}

fn duration(seconds: f64) -> String {
    let sign = if seconds <= -1.0 { "-" } else { "" };
    format!("{sign}{}", DurationMs::secs((seconds.abs() as u32).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_may_be_ahead_or_unconfirmed() {
        let site = |unconfirmed_seconds| Site {
            selector: "up".to_owned(),
            state: "current".to_owned(),
            lag_seconds: -120.0,
            targets: 1,
            hint: None,
            unconfirmed_seconds,
        };
        let mut text = String::new();
        write_senders(&mut text, &Senders { sites: vec![site(None), site(Some(40.0))], connections: Vec::new() })
            .unwrap();
        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            words.contains("current -2m 1 up unknown - 1 up current at the last successful read, 40s ago"),
            "{text}"
        );
    }
}
