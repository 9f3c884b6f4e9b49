//! A range query whose result must be complete and equal on every path and from every system.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use harness::{Client, percent};
use serde::Deserialize;

use crate::phases::History;
use crate::phases::cluster::OFF_GRID_MS;
use crate::response::{ERROR, compare, parse, seconds};

const STEP_MS: i64 = 60_000;
/// The first step has a whole window of `rate`.
const FIRST_STEP_MS: i64 = 5 * 60_000 + OFF_GRID_MS;

#[derive(Clone, Copy, Debug)]
pub(super) enum Mode {
    /// Like a dashboard's query: with tasks and the result cache.
    Cached,
    /// With tasks, without the result cache.
    Tasks,
    /// Without both.
    Plain,
    /// With this engine of Thanos.
    Thanos(&'static str),
}

pub(super) struct Query {
    text: String,
    start_ms: i64,
    end_ms: i64,
    first_response: Option<Vec<u8>>,
    /// Of the last request.
    pub(super) latency: Duration,
}

#[derive(Deserialize)]
struct Warnings {
    #[serde(default)]
    warnings: Vec<String>,
}

impl Query {
    pub(super) fn over(text: &str, history: History) -> Query {
        let start_ms = history.start_ms + FIRST_STEP_MS;
        let end_ms = history.end_ms();
        Query { text: text.to_owned(), start_ms, end_ms, first_response: None, latency: Duration::ZERO }
    }

    /// With each step a little later.
    pub(super) fn later(self, ms: i64) -> Query {
        Query { start_ms: self.start_ms + ms, ..self }
    }

    pub(super) fn without_first_steps(self, steps: i64) -> Query {
        self.later(steps * STEP_MS)
    }

    pub(super) fn spans_most_of(&self, minutes: u64) -> bool {
        2 * (self.end_ms - self.start_ms) > minutes as i64 * 60_000
    }

    /// Fails if the result is empty, has a warning, or differs from the first one.
    pub(super) fn send(&mut self, client: &mut Client, mode: Mode) -> Result<()> {
        let body = self.request(client, mode)?;
        match &self.first_response {
            Some(first) if *first == body => {}
            Some(first) => {
                if let Some(difference) = compare(first, &body, ERROR)? {
                    bail!("{} as {mode:?} differs from the first answer: {difference}", self.text);
                }
            }
            None => {
                ensure!(!parse(&body)?.is_empty(), "{} as {mode:?} has no series", self.text);
                self.first_response = Some(body);
            }
        }
        Ok(())
    }

    /// Returns the body of a response without warnings.
    pub(super) fn request(&mut self, client: &mut Client, mode: Mode) -> Result<Vec<u8>> {
        let [start, end, step] = [self.start_ms, self.end_ms, STEP_MS].map(seconds);
        let mut form = format!("query={}&start={start}&end={end}&step={step}", percent(&self.text));
        match mode {
            Mode::Cached | Mode::Tasks => {}
            Mode::Plain => form.push_str("&pushdown=false"),
            Mode::Thanos(engine) => form.push_str(&format!("&engine={engine}")),
        }
        let mut headers = vec![("Content-Type", "application/x-www-form-urlencoded")];
        if !matches!(mode, Mode::Cached) {
            headers.push(("Cache-Control", "no-store"));
        }
        let began = Instant::now();
        let response = client.request("POST", "/api/v1/query_range", &headers, form.as_bytes())?;
        self.latency = began.elapsed();
        let body = response.success(&self.text)?.body;
        let Warnings { warnings } = serde_json::from_slice(&body)?;
        ensure!(warnings.is_empty(), "{} as {mode:?}: {warnings:?}", self.text);
        Ok(body)
    }
}
